// SPDX-License-Identifier: Apache-2.0

package shard

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
)

// Router looks up owners for a Partitioner that is not running. It reads the
// few znodes that it needs each time, and keeps no watch. The zero value is
// ready for use.
type Router struct {
	last atomic.Pointer[List] // the last stored list that it had to read
}

// Holder returns the holder of key's shard. own maps the key if no stored list
// is in effect.
func (r *Router) Holder(ctx context.Context, s *zk.Session, l *Layout, own *List, key string) (Holder, error) {
	list, err := r.list(ctx, s, l, own)
	if err != nil {
		return Holder{}, err
	}
	item := list.Of(key)
	if item == "" {
		return Holder{}, nil
	}
	st := newState(l)
	if err = st.readHolder(ctx, s, item); err == nil && st.holder(item).Token != 0 && st.holder(item).ID == "" {
		err = st.readChildren(ctx, s, l.party)
	}
	return st.holder(item), err
}

func (r *Router) list(ctx context.Context, s *zk.Session, l *Layout, own *List) (*List, error) {
	data, _, err := s.GetString(ctx, l.keys)
	if err != nil && !fault.NoNode(err) {
		return nil, err
	}
	d := parseKeys(data).list
	if d == 0 || d == own.digest {
		return own, nil
	}
	// After a rollback, the members map keys by their own lists again.
	if hosts, _, err := s.Exists(ctx, l.hosts); err != nil || hosts.NumChildren == 0 {
		return own, err
	}
	if last := r.last.Load(); last != nil && last.digest == d {
		return last, nil
	}
	st := newState(l)
	if err := st.readChildren(ctx, s, l.lists); err != nil {
		return nil, err
	}
	list := joinParts(d, st.parts[d])
	if list == nil {
		return own, nil // the list has just been replaced, and Do rejects a request that goes astray
	}
	r.last.Store(list)
	return list, nil
}

// Departed reports whether h is known to be gone, meaning that it has lost the
// lock and that its session is no longer in the group. Losing the lock is not
// enough, because an instance that has handed a shard over will still answer.
func (*Router) Departed(ctx context.Context, s *zk.Session, l *Layout, h Holder) bool {
	st := newState(l)
	return st.readHolder(ctx, s, h.Item) == nil && st.departed(h) &&
		st.readChildren(ctx, s, l.party) == nil && st.departed(h)
}

func (s *state) departed(h Holder) bool {
	return s.holder(h.Item).Token != h.Token &&
		!slices.ContainsFunc(s.members, func(m member) bool { return m.session == h.Session })
}

// readHolder adds the first contender for a shard's lock to s.
func (s *state) readHolder(ctx context.Context, session *zk.Session, item string) error {
	return call.ForEachSequential(ctx, session, s.Lock(item), func(z zk.Znode) bool {
		return s.apply(zk.Znode{}, z) == ""
	})
}

// readChildren adds the children of dir to s.
func (s *state) readChildren(ctx context.Context, session *zk.Session, dir string) error {
	children, err := call.ReadChildren(ctx, session, dir)
	for _, z := range children {
		s.apply(zk.Znode{}, z)
	}
	s.derive(nil)
	return err
}
