// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/shard"
)

// Do serves a request for key, if this instance owns the key's shard. It calls
// fn with the shard's name and the shard's lock, which fn must not release. If
// this instance does not own the shard, if it is loading or draining the shard,
// or if the key is moving to another shard, Do returns [ErrNotOwner].
//
// Calls of Do run concurrently with each other, and with the function that Run
// has started for the shard. If fn returns ErrNotOwner, [Partitioner.Route]
// sends the request again. However, if fn passes on the error of its own call of
// Route or Do, the result does not match ErrNotOwner, because fn may already have
// had an effect.
//
// Do returns fn's error, joined with [ErrLost] if the lock was lost or the
// shard's save began during the call. It makes no read and sends no message.
//
// # During a handover
//
// When the shard's drain begins, [Held.Revoked] of fn's Held is closed, so that a
// stream can end. The drain waits for fn to return. After a session timeout, Do
// cancels fn's context, and 2 s later the save begins regardless. That context is
// also canceled when ctx is canceled, and when the shard's lock is lost.
//
// If fn passes its context to Route or Do, the draining shards of this instance
// still admit that request. The drain and fn can nevertheless wait for each other
// until fn is canceled. That happens if the request reaches a shard that is
// draining on another instance, if its key is moving to another shard, or if it
// makes fn's own shard restart, as described next.
//
// Do waits in only one case. If a shard was locked before the last change of the
// list, its first hashed key restarts it. Calls for that shard then wait until it
// is loaded again, unless ctx is done or stopping it takes a session timeout.
func (p *Partitioner) Do(
	ctx context.Context, key string, fn func(ctx context.Context, item string, h *Held) error,
) error {
	if err := fault.CheckContext(ctx, "serve key", p.Path); err != nil {
		return err
	}
	if fn == nil {
		return fault.BadArgument("serve key", p.Path, "nil function")
	}
	_, s, err := p.current()
	if err != nil {
		return err
	}
	defer p.noteNested(ctx, key)()
	serving, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	c, err := s.admit(ctx, key, cancel)
	if err != nil {
		return &missedError{fmt.Errorf("%w: %q %w", ErrNotOwner, p.ID, err)}
	}
	t := c.shard
	defer c.pass.Return()
	defer t.leave()
	defer context.AfterFunc(t.overdue, func() { cancel(context.Cause(t.overdue)) })()
	if err = fn(context.WithValue(serving, insideDo{p}, c), t.item, t.held); missed(err) || failedToDial(err) {
		err = &servedError{err}
	}
	if lost := t.held.Err(); lost != nil {
		return errors.Join(err, lost)
	}
	if t.saving.Err() != nil {
		return errors.Join(err, fmt.Errorf("%w: item %q has stopped during the request", ErrLost, t.item))
	}
	return err
}

// shardTable has the shards that one call of Run has loaded, and admits the calls
// of Do to them.
type shardTable struct {
	in  *shard.Instance
	log *slog.Logger

	mu       sync.Mutex // guards the fields below
	owned    map[string]*shardOwnership
	restarts map[string]*shardRestart // by shard
	callers  map[string][]*shardCall  // by key: the calls that wait for a request for it
}

// shardCall is a call of Do that has been admitted.
type shardCall struct {
	shard *shardOwnership
	pass  *shard.Pass
}

// shardRestart is a restart that a call of Do has caused, and that calls wait for.
type shardRestart struct {
	context.Context // canceled when the calls should try again
	end             context.CancelFunc
	limit           *time.Timer // calls end if the shard is not locked again in time
}

// admit admits a call, or returns why not. s is nil unless Run is running.
func (s *shardTable) admit(ctx context.Context, key string, cancel context.CancelCauseFunc) (*shardCall, error) {
	for s != nil {
		pass := s.in.Admit(key, cancel)
		if pass == nil {
			break
		}
		t, restart := s.enter(pass)
		if t != nil {
			return &shardCall{t, pass}, nil
		}
		pass.Return()
		if restart == nil {
			return nil, fmt.Errorf("does not serve item %q", pass.Item)
		}
		select {
		case <-restart.Done():
		case <-ctx.Done():
			return nil, fmt.Errorf("is restarting item %q: %w", pass.Item, wait.Cause(ctx))
		}
	}
	return nil, errors.New("does not serve the key at the moment")
}

// enter adds a call to its shard, and returns the shard. If it cannot, it may
// return a restart after which the call should try again.
func (s *shardTable) enter(pass *shard.Pass) (*shardOwnership, *shardRestart) {
	s.mu.Lock()
	defer s.mu.Unlock()
	item := pass.Item
	if t := s.owned[item]; t != nil && t.held.Valid() && pass.Covers(t.keeper) {
		serving := t.draining.Err() == nil
		open := serving || t.calls > 0 && t.overdue.Err() == nil && s.delaysDrainLocked(pass.Key, map[string]bool{})
		if open && pass.Keep(t.keeper) {
			t.calls++
			return t, nil
		}
		if serving {
			ctx, end := context.WithCancel(context.Background())
			s.restarts[item] = &shardRestart{ctx, end, time.AfterFunc(t.held.Session().Timeout(), end)}
			t.end(errRestart)
		}
	}
	if r := s.restarts[item]; r != nil && r.Err() == nil {
		return nil, r
	}
	return nil, nil
}

// resumeRestart lifts the limit of a shard's restart, if there is one, because
// Load may take any time. The returned function lets the waiting calls go on.
func (s *shardTable) resumeRestart(item string) (end func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.restarts[item]; r != nil && r.limit.Stop() {
		return r.end
	}
	delete(s.restarts, item) // it is over
	return func() {}
}

// insideDo is the key under which the context of a call of Do has its shardCall.
type insideDo struct{ p *Partitioner }

// noteNested records that a call of Do waits for a request for key, if ctx comes
// from such a call. The request is known only by its key, because it may arrive
// over the network.
func (p *Partitioner) noteNested(ctx context.Context, key string) (done func()) {
	c, nested := ctx.Value(insideDo{p}).(*shardCall)
	if !nested {
		return func() {}
	}
	s := c.shard.table
	s.mu.Lock()
	defer s.mu.Unlock()
	s.callers[key] = append(s.callers[key], c)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		i := slices.Index(s.callers[key], c)
		if s.callers[key] = slices.Delete(s.callers[key], i, i+1); len(s.callers[key]) == 0 {
			delete(s.callers, key)
		}
	}
}

// delaysDrainLocked reports whether a drain waits for a request for key, through
// one or more calls. A drain admits no other request, or it might never end.
func (s *shardTable) delaysDrainLocked(key string, seen map[string]bool) bool {
	seen[key] = true
	return slices.ContainsFunc(s.callers[key], func(c *shardCall) bool {
		return c.shard.draining.Err() != nil || !seen[c.pass.Key] && s.delaysDrainLocked(c.pass.Key, seen)
	})
}
