// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/contend"
	"github.com/zk/zk/recipes/internal/fault"
)

// callsSuffix is appended to a Barrier's path to get the directory in which
// each running call of Barrier.Do has an ephemeral znode, its registration. The
// registrations are not children of the barrier's znode, because nobody could
// then lift the barrier.
const callsSuffix = "-zk-calls"

// errBarrierInUse means that a barrier was not lifted, because other calls of
// Do are registered.
var errBarrierInUse = errors.New("recipes: the barrier stays set until the session of another call of Do has expired")

// register records that a call of Do relies on the barrier z, unless the call
// is already registered on s. It returns zk.ErrGuard if z has been lifted. If an
// ACL or a limit rejects the registration, the call continues without one. So
// does a call at the path "/", which cannot have a sibling.
func (z *barrierZnode) register(ctx context.Context, s *zk.Session, path string) error {
	if c := z.call.Load(); path == "/" || c != nil && c.Session.ID() == s.ID() {
		return nil
	}
	// Also set and delete the registration once, to check that ACLs allow both.
	// A registration that cannot be deleted would keep the barrier set for as
	// long as the session lives, and one that cannot be set would make a nested
	// call wait forever for an answer (see awaitCall).
	create := zk.OpCreate(zkpath.Join(path+callsSuffix, contend.NewUUID()), call.LabelOf(s), zk.Ephemeral|zk.Parents)
	c, err := contend.Create(ctx, s, zk.OpCheckCreated(path, zk.Token(z.stat.Czxid)),
		create, zk.OpSet(create.Path(), nil, zk.AnyVersion), zk.OpDelete(create.Path(), zk.AnyVersion), create)
	if fault.NoAuth(err) || fault.OverLimit(err) {
		s.Logger().Warn("an overlapping call may lift a barrier while a function runs under it",
			"path", path, "err", err)
		return nil
	}
	z.call.Store(c)
	return call.Repeatable(err)
}

// unregister deletes the call's registration, if it has one.
func (z *barrierZnode) unregister(ctx context.Context, path string) error {
	c := z.call.Load()
	if c == nil {
		return nil
	}
	// If another call has registered after this one, it may have taken the
	// barrier over (see takeOver), and then finished without lifting it because
	// this call was still registered. This call must then lift the barrier in
	// spite of the takeover, even if its lift is late (see "Late lifts" in
	// Barrier.Do).
	dir, _, err := c.Session.Exists(ctx, path+callsSuffix, zk.Linearizable)
	if zk.Token(dir.Pzxid) > c.Token {
		z.anyVersion.Store(true)
	}
	if err == nil || ctx.Err() == nil { // delete the registration even if the read has failed
		err = c.Remove(ctx)
	}
	if fault.NoAuth(err) {
		z.compareACL(ctx, c.Session, path) // the operator may have changed the barrier's ACL too
	}
	if err != nil && !fault.SessionOver(err) {
		return err
	}
	z.call.CompareAndSwap(c, nil)
	return nil
}

// liftUnlessInUse runs steps, which delete the barrier at path, provided that no
// call of Do is registered. Otherwise it returns errBarrierInUse. It disregards
// the registrations if an ACL hides them.
func liftUnlessInUse(ctx context.Context, s *zk.Session, path string, steps ...zk.Op) error {
	// Deleting the directory also proves that it is empty. The plain check is
	// for a directory that does not exist or cannot be deleted.
	dir := path + callsSuffix
	var err error
	for _, unused := range []zk.Op{zk.OpDelete(dir, zk.AnyVersion), zk.OpCheckChildren(dir, zk.Equal, 0)} {
		_, err = s.Txn(ctx, append([]zk.Op{unused}, steps...)...)
		if txn, ok := errors.AsType[*zk.TxnError](err); !ok || txn.Index != 0 {
			return noteLift(s, err)
		}
		if errors.Is(err, zk.ErrNotEmpty) {
			if st, _, _ := s.Exists(ctx, dir); st.NumChildren > 0 { // no ACL hides the registrations
				return errBarrierInUse
			}
		}
	}
	if errors.Is(err, zk.ErrGuard) {
		return errBarrierInUse
	}
	_, err = s.Txn(ctx, steps...)
	return noteLift(s, err)
}

// handOver is used when Do has found other calls registered, on session s. The
// process may exit as soon as Do has returned, so handOver returns nil only once
// the lift does not depend on this process (see liftAfterOthers).
func (b *Barrier) handOver(ctx context.Context, s *zk.Session, z *barrierZnode) error {
	settled := b.liftAfterOthers(z)
	rest, cancel := call.FinishContext(ctx, s, call.CloseTimeout)
	defer cancel()
	select {
	case err := <-settled:
		return err
	case <-rest.Done():
	}
	// No timeout would be long enough for a dead process's session to expire,
	// because its timeout is unknown, and starts over with each new leader.
	ended := s.Context()
	select {
	case err := <-settled:
		return err
	case <-ctx.Done():
		ended = ctx
	case <-ended.Done():
	}
	return fmt.Errorf("%w: %w", errBarrierInUse, fault.UnknownOutcome(ended, "lift barrier", b.Path))
}

// liftAfterOthers lifts z in the background, once the calls of Do that are
// registered now are gone. The last of those calls normally lifts the barrier
// itself, but not if its process has died.
//
// If more calls have registered by then, the lift is left to them. Otherwise
// goroutines would pile up for as long as calls keep overlapping.
//
// The returned channel delivers nil as soon as another call has proved to be
// running, because that call will lift the barrier. Otherwise it delivers the
// result of the lift.
func (b *Barrier) liftAfterOthers(z *barrierZnode) <-chan error {
	z.anyVersion.Store(true)
	settled := make(chan error, 2)
	running := sync.OnceFunc(func() { settled <- nil })
	go func() {
		err := call.WriteDetached(b.Session, "lift barrier", b.Path, func(ctx context.Context, s *zk.Session) error {
			err := z.unregister(ctx, b.Path)
			if err == nil {
				err = awaitCalls(ctx, s, b.Path+callsSuffix, running)
			}
			if err == nil {
				_, err = z.remove(ctx, s, b.Path)
			}
			if errors.Is(err, errBarrierInUse) {
				return nil
			}
			return err
		})
		if err != nil && !fault.SessionOver(err) && !fault.NoAuth(err) {
			z.s.Logger().Warn("a barrier was not lifted after overlapping calls", "path", b.Path, "err", err)
		}
		settled <- err
	}()
	return settled
}

// awaitCalls blocks until the current registrations in dir have been deleted.
// It calls running as soon as one of their calls proves to be running, and asks
// no further calls after that.
func awaitCalls(ctx context.Context, s *zk.Session, dir string, running func()) error {
	names, _, err := s.Children(ctx, dir)
	ask := true
	answered := func() {
		ask = false
		running()
	}
	for _, name := range names {
		if err := awaitCall(ctx, s, zkpath.Join(dir, name), ask, answered); !fault.NoNode(err) {
			return err
		}
	}
	if fault.NoNode(err) {
		return nil
	}
	return err
}

// awaitCall blocks until the registration at path has been deleted, and then
// returns zk.ErrNoNode.
//
// A registration outlives its process until the session expires. To find out
// whether the call is still running, awaitCall clears the registration's data,
// and calls running once the data is back (see answerCalls). If ask is false, or
// if an ACL or a limit rejects that question, awaitCall only waits.
func awaitCall(ctx context.Context, s *zk.Session, path string, ask bool, running func()) error {
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	asked := false
	if ask {
		// Write only if the registration still exists, and no other call is
		// already waiting for its answer.
		data, _, err := s.Get(ctx, path)
		if len(data) > 0 {
			_, err = s.Txn(ctx, zk.OpSet(path, nil, zk.AnyVersion))
		}
		asked = err == nil
		if err := unlessRefused(err); err != nil {
			return err
		}
	}
	for {
		data, _, changed, err := s.GetW(watching, path)
		if err != nil {
			return err
		}
		if asked && len(data) > 0 {
			running()
		}
		<-changed // the channel is closed when the session ends, so this cannot hang
	}
}

// answerCalls restores the data of the registration c whenever another call has
// cleared it (see awaitCall). By doing so, it promises that this call will lift
// the barrier. It returns when ctx is done or the registration is gone.
func (z *barrierZnode) answerCalls(ctx context.Context, c *contend.Contender, path string) {
	stillSet := zk.OpCheckCreated(path, zk.Token(z.stat.Czxid))
	answer := zk.OpSet(c.Path, call.LabelOf(c.Session), zk.AnyVersion)
	call.RetryWhileDenied(ctx, c.Session, func() error {
		for {
			data, _, changed, err := c.Session.GetW(ctx, c.Path)
			if err == nil && len(data) == 0 {
				z.anyVersion.Store(true) // the other call may have taken the barrier over
				_, err = c.Session.Txn(ctx, stillSet, answer)
			}
			if err != nil {
				return err
			}
			<-changed // the channel is closed when ctx is done, so this cannot hang
		}
	})
}
