// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"
	"unicode/utf8"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/jobrun"
	"github.com/zk/zk/recipes/internal/shard"
)

// Run joins the group, and works on the shards that are assigned to this
// instance until ctx is canceled. For each such shard, it acquires the shard's
// lock, calls Load if that is set, and then calls your function, own, on a
// separate goroutine. The lock is not released before own has returned. When
// shards are reassigned, those that remain with this instance are not disturbed.
//
// The context passed to own is canceled in these cases:
//
//   - The context is canceled if the shard's lock is lost, because the session
//     was lost or an operator intervened. Run then acquires the lock again.
//   - It is canceled if the shard is assigned to another instance, if it restarts
//     because the list of shards has changed, or if the context passed to Run is
//     canceled. In these cases, Run first drains the shard; see [Partitioner.Do].
//
// If your function returns nil while its shard is still assigned to this
// instance, the instance keeps the shard. Run calls the function again for that
// shard only after a restart or a loss of the shard's lock. If handing
// over a shard takes longer than a session timeout, Run logs a warning that
// names the shard.
//
// # Stopping
//
// With a Planner, canceling ctx marks the instance as leaving. The instance
// keeps serving each shard until the plan moves it, so the shard is handed over
// directly. After a session timeout, or if no other instance can take the
// remaining shards, Run stops as it does without a Planner.
//
// Without a Planner, Run leaves the group immediately. Each shard can then
// move as soon as your function has returned for that shard, without waiting
// for the other shards. Run returns only after all calls of your function have
// returned. By then, Run has either released the shards and left the group, or
// continues to do so in the background.
//
// While Run is stopping on a member, [zk.Member.Shutdown] on the other members
// keeps the quorum, so that your function can save its shard. Shutdown gives up
// on a Run that has been stopping for two session timeouts plus 7 s.
//
// # Errors
//
// Run returns the context's error when ctx is canceled. If your function
// returns errors while Run is stopping, they are joined to the error that Run
// returns. Run also stops with an error in these cases:
//
//   - Run stops if your function returns an error or calls runtime.Goexit, and
//     Retry is nil. Returning the error of the function's own context does not
//     stop Run. Neither does an error that is returned after the shard was lost
//     or has moved, which is only logged.
//   - Run fails at its start, with a [zk.ErrNoAuth] that names the path, if an
//     ACL refuses the plan.
//   - Run stops if it cannot join the group, follow it or acquire a shard's lock.
//     It does not stop if the cause is the end of a session, or a resource limit
//     such as a quota. If Retry is set, Run retries the lock whatever the cause.
//
// Joining the group or locking a shard can fail because the tree is full, or
// because a quota or a per-session limit has been reached. Run then logs a
// warning, waits and tries again. The plan needs no additional room for a shard
// to move.
//
// If the function that you pass to Run panics and Retry is nil, Run logs the
// function's stack trace and panics with the same value. If the program crashes
// as a result, the crash output includes that stack trace too.
func (p *Partitioner) Run(ctx context.Context, own func(ctx context.Context, item string, h *Held) error) error {
	s, err := call.Session(ctx, p.Session, "partition", p.Path)
	if err != nil {
		return err
	}
	if own == nil {
		return fault.BadArgument("partition", p.Path, "nil function")
	}
	cfg, err := p.config(s)
	if err != nil {
		return err
	}
	list, err := p.begin()
	if err != nil {
		return err
	}
	defer p.setTable(nil)
	// The wait for the plan and the drain can each take a session timeout.
	saving, stop := call.WithGrace(ctx, 2*s.Timeout()+callGrace)
	defer stop()
	defer jobrun.AnnounceJobs(ctx, saving, s, func() bool { return len(p.Owned()) > 0 })()
	in := shard.NewInstance(cfg, s, list)
	following, unfollow, err := p.follow(ctx, in)
	if err != nil {
		return err
	}
	defer unfollow()
	defer func() {
		rest, cancel := call.FinishContext(ctx, s, s.Timeout())
		defer cancel()
		in.Close(rest, ctx.Err() == nil)
	}()
	joining, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(following, func() { cancel(context.Cause(following)) })()
	if err := in.Join(joining); err != nil {
		return cmp.Or(context.Cause(following), fault.PreferContextError(ctx, err))
	}
	f := newWorkers(ctx, p, in, s, own)
	p.setTable(f.table)
	return f.run(ctx, following)
}

// config validates p's settings, and fills in their defaults.
func (p *Partitioner) config(s *zk.Session) (shard.Config, error) {
	cfg := shard.Config{
		Session: p.Session, Layout: p.layout(), Path: p.Path, ID: p.ID, Addr: p.Addr, Data: p.Data,
		Quiet: cmp.Or(p.Quiet, time.Second), Assign: p.Assign, Retry: p.Retry != nil,
		Limits: &call.LimitWaiter{Src: p.Session, Warning: "no room to own shards", About: slog.String("path", p.Path)},
	}
	if cfg.Assign == nil {
		cfg.Assign = Rendezvous
	}
	if planner := p.Planner; planner != nil {
		cfg.Planner = func(ctx context.Context, f shard.Fleet) (map[string][]string, error) {
			return planner(context.WithValue(ctx, groupPath{}, s.FullPath(p.Path)), fleetOf(f))
		}
	}
	switch {
	case p.Quiet < 0:
		return cfg, fault.BadArgument("partition", p.Path, "a negative Quiet")
	case !utf8.ValidString(p.Data):
		return cfg, fault.BadArgument("partition", p.Path, "Data is not valid UTF-8")
	}
	_, _, err := (&Group{Path: p.Path, Layout: Shallow}).name(p.ID, nil)
	return cfg, err
}

// begin marks p as running, and returns its shards.
func (p *Partitioner) begin() (*shard.List, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.running {
		return nil, fault.BadArgument("partition", p.Path, "it is running")
	}
	if !p.replaced {
		p.list = nil // Items may have changed since the last Run
	}
	list, err := p.listLocked()
	p.running = err == nil
	return list, err
}

// setTable records that Run has joined the group or, if table is nil, that Run
// is returning.
func (p *Partitioner) setTable(table *shardTable) {
	p.mu.Lock()
	p.table, p.running = table, table != nil
	if table != nil {
		table.in.SetList(p.list) // in case SetItems was called in the meantime
	}
	p.mu.Unlock()
	p.fleetChanged()
}

// follow shows the group's znodes to in, now and after each change, until stop
// is called. If that becomes impossible, the returned context is canceled with
// the reason. ctx bounds only the first read.
func (p *Partitioner) follow(ctx context.Context, in *shard.Instance) (_ context.Context, stop func(), err error) {
	var cache *Cache
	err = call.RetryAtLimit(ctx, p.Session, call.NoRoomToFollow, p.Path, func() error {
		cache = &Cache{Session: p.Session, Root: p.Path, Depth: shard.Depth}
		err := cmp.Or(cache.Start(ctx), cache.Err())
		if err != nil {
			cache.Close()
		}
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	following, end := context.WithCancelCause(context.Background())
	go func() {
		// If an ACL denies access later, the cache keeps its contents, and so the
		// instance keeps its shards. Otherwise one wrong ACL would stop them all.
		end(cache.eachSnapshot(following, "partition", func(at *cacheSnapshot) bool {
			if in.Update(at.tree, at.zxid) {
				p.fleetChanged()
			}
			return true
		}))
	}()
	return following, func() {
		cache.Close()
		<-following.Done()
	}, nil
}

// run is the main loop of Run. It keeps a worker running for each shard that the
// plan gives to this instance.
func (f *workers) run(ctx, following context.Context) (err error) {
	defer func() {
		// Leave the group before stopping the workers, because other instances
		// do not take over the shards of an instance that is still in the
		// group.
		f.in.Withdraw()
		panicked, late := f.stopAll(context.Cause(ctx))
		if panicked != nil {
			panicked.Repanic()
		}
		if ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
			err = errors.Join(wait.Cause(ctx), err)
		}
		err = errors.Join(err, late)
	}()
	if err := f.obey(ctx, following, nil); err != nil || f.panicked != nil || !f.in.CanHandOver() {
		return err
	}
	f.moved = context.Cause(ctx) // so that the functions' errors count as those of a Run that is stopping
	f.in.Leave()
	leaving, cancel := call.FinishContext(ctx, f.session, f.session.Timeout())
	defer cancel()
	err = f.obey(leaving, following, f.in.CanHandOver)
	if errors.Is(leaving.Err(), context.DeadlineExceeded) {
		f.log.Warn("stopping although the plan has not moved all shards away", "shards", len(f.wants))
	}
	return err
}

// obey follows the plan until ctx is done, a worker fails, or the optional
// function goOn returns false.
func (f *workers) obey(ctx, following context.Context, goOn func() bool) error {
	for {
		var changed <-chan struct{}
		if goOn != nil {
			changed = f.in.Changed()
			if !goOn() {
				return nil
			}
		}
		select {
		case <-changed:
		case <-f.in.Reassigned():
			f.reassign(f.in.Reassignments())
		case gone := <-f.exits:
			if err := f.recordExit(gone); err != nil || f.panicked != nil {
				return err
			}
			f.start(gone.item)
		case err := <-f.in.Panics():
			return f.recordPanic(err)
		case <-following.Done():
			return context.Cause(following)
		case <-ctx.Done():
			return nil
		}
	}
}
