// SPDX-License-Identifier: Apache-2.0

package shard

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/fault"
)

const (
	// batchSize is the most changes in one transaction.
	batchSize = 256

	// crampedFor is how long a writer assumes that there is still no room.
	crampedFor = time.Minute
)

// change is one write to a znode of the plan.
type change struct {
	kind    changeKind
	path    string
	data    []byte
	version int32 // for an update
}

type changeKind int

const (
	create changeKind = iota
	update
	remove
)

// writer writes znodes of the plan for one goroutine of an instance.
type writer struct {
	in      *Instance
	written zk.Zxid   // the zxid of the last write that created or updated a znode
	refused time.Time // when a write last found no room
}

// cramped reports whether the tree or a quota seems to be full. Znodes are then
// created as ephemerals, one at a time, which a full tree allows. They are
// written again once they have disappeared with their session.
func (w *writer) cramped() bool { return !w.refused.IsZero() && time.Since(w.refused) < crampedFor }

// errCramped asks for the changes to be computed again, for a full tree.
var errCramped = errors.New("no room for the plan")

// store makes the changes in order, provided that the instance still has the
// seat with the given token.
func (w *writer) store(ctx context.Context, seat zk.Token, changes []change) error {
	for cramped := w.cramped(); len(changes) > 0; {
		n := min(batchSize, len(changes))
		if i := slices.IndexFunc(changes[:n], func(c change) bool { return c.kind == create }); cramped && i >= 0 {
			n = max(i, 1)
		}
		err := call.WriteInHalves(changes[:n], fault.TooLarge, func(some []change) error {
			return w.commit(ctx, seat, some, cramped)
		})
		if fault.NoRoom(err) && !cramped {
			w.refused = time.Now()
			return errCramped
		}
		if err != nil {
			return err
		}
		changes = changes[n:]
	}
	return nil
}

func (w *writer) commit(ctx context.Context, seat zk.Token, changes []change, cramped bool) error {
	in := w.in
	ops := []zk.Op{zk.OpCheckCreated(in.seatPath(), seat)}
	for _, c := range changes {
		switch {
		case c.kind == remove:
			ops = append(ops, zk.OpDelete(c.path, zk.AnyVersion))
		case c.kind == update:
			ops = append(ops, zk.OpSet(c.path, c.data, c.version))
		case cramped:
			ops = append(ops, zk.OpCreate(c.path, c.data, zk.Ephemeral|zk.Parents))
		default:
			ops = append(ops, zk.OpCreate(c.path, c.data, zk.Persistent|zk.Parents))
		}
	}
	return call.OnSession(ctx, in.Session, "partition", in.Layout.plan, func(s *zk.Session) error {
		results, err := s.Txn(ctx, ops...)
		for _, r := range results {
			w.written = max(w.written, r.Stat.Mzxid)
		}
		return err
	})
}

// outdated reports whether a write has failed because it was based on an old
// copy of the znodes.
func outdated(err error) bool { return cas.IsConflict(err) || fault.NoNode(err) }

// checkAccess returns an error if an ACL would keep this instance from reading
// or writing the plan. Any instance may be elected later, when it would be too
// late to fail. The transaction never takes effect.
func (in *Instance) checkAccess(ctx context.Context) error {
	l := in.Layout
	return call.OnSession(ctx, in.Session, "partition", l.plan, func(s *zk.Session) error {
		var ops []zk.Op
		for _, dir := range []string{l.plan, l.hosts, l.shards, l.lists, l.failed} {
			probe := dir + "/" + in.run
			ops = append(ops, zk.OpCreate(probe, nil, zk.Parents), zk.OpDelete(probe, zk.AnyVersion))
		}
		written := []string{l.keys}
		for name, err := range s.ChildrenSeq(ctx, l.shards, "") {
			if err == nil {
				written = append(written, l.shards+"/"+name)
			}
			break
		}
		for _, path := range append(written, l.plan, l.hosts, l.shards, l.lists, l.failed) {
			data, _, err := s.Get(ctx, path)
			if err != nil && !fault.NoNode(err) {
				return err
			}
			if err == nil && slices.Contains(written, path) {
				ops = append(ops, zk.OpSet(path, data, zk.AnyVersion))
			}
		}
		_, err := s.Txn(ctx, append(ops, zk.OpCheckChildren(l.plan, zk.Less, 0))...)
		if fault.NoAuth(err) {
			return err
		}
		return nil // the writes that matter report any other problem
	})
}

// deletePlan deletes the plan, unless some instance has a seat.
func (in *Instance) deletePlan(ctx context.Context) error {
	l := in.Layout
	return call.OnSession(ctx, in.Session, "partition", l.plan, func(s *zk.Session) error {
		for {
			if st, _, err := s.Exists(ctx, l.hosts); err != nil || st.NumChildren > 0 {
				return err
			}
			paths, err := call.SubtreePaths(ctx, s, l.plan)
			if err != nil && !fault.NoNode(err) {
				return err
			}
			paths = slices.DeleteFunc(paths, func(path string) bool { // the containers are deleted once empty
				dir := zkpath.Parent(path)
				return path != l.keys && dir != l.shards && dir != l.lists
			})
			slices.Reverse(paths)
			err = call.WriteInHalves(paths, fault.TooLarge, func(some []string) error {
				ops := []zk.Op{zk.OpCheckChildren(l.hosts, zk.Equal, 0)}
				for _, path := range some {
					ops = append(ops, zk.OpDelete(path, zk.AnyVersion))
				}
				_, err := s.Txn(ctx, ops...)
				return err
			})
			if !outdated(err) { // otherwise another instance is starting or stopping
				return err
			}
		}
	})
}
