// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// Lock is a distributed mutual exclusion lock on a path. It is fair: contenders
// get it in arrival order.
//
// Layout: PATH/_c_UUID-lock-SEQ, ephemeral. PATH is a container, created with
// the first contender and reaped after the last. Programs that use Curator's
// InterProcessMutex, go-zookeeper's Lock, or kazoo's Lock on the same path take
// part. With kazoo, set Layout: Kazoo here, or extra_lock_patterns=["-lock-"]
// there. Curator and kazoo must not share a path with each other, and neither
// must a Lock and an [RWLock].
//
// Cost: one write to acquire and one to release. Reads are local on a member;
// on a client each is a round trip. A waiter has two watches and is woken once.
// On a client it is woken twice, and needs no round trip when it gets the lock.
// A [Lock.TryAcquire] of a busy lock costs one round trip and no write.
//
// It is not reentrant: a second Acquire waits for the first, even on the same
// goroutine. Pass the Held on, or use [Held.Retain]. If a holder is paused for
// longer than its lease, it keeps working until it checks. So write to the tree
// through [Held.Fenced], and send [Held.Token] with everything else.
type Lock struct {
	_ noCopy

	Session zk.SessionSource
	Path    string
	Data    []byte // shown by Contenders; default: the member's id and the session's
	Layout  Layout // Curator or Kazoo; any other counts as Curator

	// Grace keeps the lock closed for a while if its holder vanishes without a
	// release, so that requests of the dead holder can still arrive. Consul calls
	// it lock-delay. 0 means none. It begins when the first contender sees that
	// the holder is gone, even if that one stops waiting. It lasts as long as the
	// dead holder has asked for.
	//
	// It costs the znode PATH-grace and a goroutine while the lock is held, and one
	// more write for each grant and every 20 minutes. If no contender comes after a
	// crash, the znode expires about an hour after the grace would have ended. With
	// zk.Config.RefuseTTL it stays until the lock is used again.
	Grace time.Duration

	once  sync.Once
	mixed layoutMix
}

// NewLock returns a lock on path.
func NewLock(s zk.SessionSource, path string) *Lock { return &Lock{Session: s, Path: path} }

// Acquire waits for the lock. Errors: ctx's, with [ErrNotAcquired] if others had
// the lock all the time, and with [zk.ErrSuspended] or [zk.ErrUnavailable] if there
// was no quorum; [zk.ErrSessionExpired], at once, if the session ends; [ErrBroken]
// if another client deletes the contender's znode; [ErrMismatch] if the first
// contender is a znode that no session owns, because it would stay forever; and
// those of every write. On any error, nothing is left in the wait queue. While
// the session is suspended, it keeps its place, but does not get the lock.
func (l *Lock) Acquire(ctx context.Context) (_ *Held, err error) {
	s, err := l.session(ctx, "lock")
	if err != nil {
		return nil, err
	}
	defer endWait(ctx, beginWait(s, l.Path), &err)
	return l.acquireOn(ctx, s)
}

// acquireOn is Acquire for a caller that measures the wait.
func (l *Lock) acquireOn(ctx context.Context, s *zk.Session) (*Held, error) {
	c, err := createContender(ctx, s, l.createOp(s))
	if err != nil {
		return nil, err
	}
	return l.hold(ctx, c)
}

// session checks Grace, and returns the session for a call that acquires the lock.
func (l *Lock) session(ctx context.Context, op string) (*zk.Session, error) {
	if l.Grace < 0 {
		return nil, badArgument(op, l.Path, "Grace is negative")
	}
	return session(ctx, l.Session, op, l.Path)
}

// createOp returns the operation that joins the wait queue.
func (l *Lock) createOp(s *zk.Session) zk.Op {
	return zk.OpCreate(zkpath.Join(l.Path, contenderPrefix(layout.Lock, l.Layout)), contenderData(s, l.Data),
		zk.Ephemeral|zk.Sequential|zk.Parents)
}

// waitQueue makes a contender wait for all earlier ones.
func (l *Lock) waitQueue() waitQueue {
	l.once.Do(func() { l.mixed.what, l.mixed.path, l.mixed.layout = "Lock", l.Path, cmp.Or(l.Layout, Curator) })
	return waitQueue{
		blocks:    func(name string) bool { return l.mixed.contends(name, layout.Lock) },
		afterScan: l.mixed.warnIfMixed,
	}
}

// acquireCondition returns the check for awaitCondition that is done when c may
// have the lock: c is first, and the grace of a crashed holder is over. It
// stores in releaseOps what the release must also do.
func (l *Lock) acquireCondition(
	ctx context.Context, c *contender, releaseOps *[]zk.Op,
) func(watching context.Context) (bool, wakeup, error) {
	var g grace
	h := &handoff{queue: l.waitQueue(), gracePath: l.Path + graceSuffix}
	watch := h.queue.watchPredecessor
	if c.s.Member() == nil {
		watch = h.watch
	}
	return func(watching context.Context) (done bool, w wakeup, err error) {
		blocked, w, err := watch(watching, c)
		if blocked || err != nil {
			return false, w, err
		}
		for {
			if h.noGrace {
				h.noGrace = false // the handoff saves only the first read of the grace record
			} else if g, err = l.readGrace(watching, c.s, g); err != nil {
				return false, wakeup{}, err
			}
			if steps := g.deadlineOps(l.Path); steps != nil {
				// If this fails, the next contender only waits for longer.
				c.s.Txn(ctx, append(steps, c.guard())...)
			}
			if left := g.remaining(c.s); left > 0 {
				return false, wakeup{after: left}, nil
			}
			// This comes before writeGrace, which may store the record and still fail.
			*releaseOps = l.clearGraceOps()
			err = l.writeGrace(ctx, c, g)
			// These two errors mean that the record has expired or changed
			// since it was read, so the loop reads it again.
			if !noNode(err) && !errors.Is(err, zk.ErrNodeExists) {
				return err == nil, wakeup{}, err
			}
		}
	}
}

// hold waits until c has the lock.
func (l *Lock) hold(ctx context.Context, c *contender) (*Held, error) {
	var releaseOps []zk.Op
	r, err := c.awaitAndGrant(ctx, l.acquireCondition(ctx, c, &releaseOps))
	if err != nil {
		c.removeAsync(releaseOps...)
		return nil, err
	}
	r.onRelease(releaseOps)
	if l.Grace > 0 {
		go l.renewGrace(r)
	}
	return &Held{grant: r}, nil
}

// TryAcquire is [Lock.Acquire] without waiting for a holder. The error is
// [ErrNotAcquired] if there is one, or if the grace of a crashed one is not over,
// and [ErrMismatch] if no session owns the znode that is first in the wait queue.
// No znode of this call is left then, now or later.
func (l *Lock) TryAcquire(ctx context.Context) (*Held, error) {
	s, err := l.session(ctx, "try lock")
	if err != nil {
		return nil, err
	}
	c, err := l.waitQueue().tryJoin(ctx, s, l.Path, l.createOp(s))
	l.mixed.warnIfOtherLock(s.Logger())
	if err != nil {
		return nil, err
	}
	g, err := l.readGrace(ctx, s, grace{})
	if err == nil && g.remaining(s) <= 0 {
		return l.hold(ctx, c)
	}
	return nil, c.giveUp(ctx, err, g.deadlineOps(l.Path)...)
}

// Do acquires the lock, calls fn, and releases the lock, even if fn panics.
// fn's context is canceled when the lock is lost, or when ctx is done. The
// error joins those of fn and of the release, and [ErrLost] if the lock was lost
// before fn returned. The release waits for at most the session's timeout.
// After that the znode is deleted in the background.
func (l *Lock) Do(ctx context.Context, fn func(ctx context.Context, h *Held) error) error {
	if fn == nil {
		return badArgument("lock", l.Path, "nil function")
	}
	h, err := l.Acquire(ctx)
	if err != nil {
		return err
	}
	return h.do(ctx, func(ctx context.Context) error { return fn(ctx, h) }, h.Release)
}

// Contenders lists the wait queue, the holder first. If it is empty, the lock
// is free, unless a [Lock.Grace] is not over. It is for operators, and for Revoke
// and [Lock.Break], but not for deciding who may do something. It shows what this
// member knows, may or may not reflect concurrent changes, and may be out of
// date when it returns. It costs no message, write or watch, but time and
// memory grow with the queue, so do not call it in a loop. Errors: those of
// every read.
func (l *Lock) Contenders(ctx context.Context) ([]Contender, error) {
	s, err := session(ctx, l.Session, "contenders", l.Path)
	if err != nil {
		return nil, err
	}
	return contenders(ctx, s, l.Path, layout.Lock.Contends)
}

// Break is a force release, for operators. It deletes a contender's znode, and
// only that one. If it is the holder's znode, the next contender gets the lock.
// Until the holder's member has applied the deletion, only tokens and guards
// keep the two apart. It costs one write, and returns nil if the znode is
// already gone. Only Path and Token of c count. Errors: those of every write.
// To ask first, see Revoke.
func (l *Lock) Break(ctx context.Context, c Contender) error {
	err := onSession(ctx, l.Session, "break", c.Path, func(s *zk.Session) error {
		_, err := s.Txn(ctx, deleteOps(c.Path, c.Token, zk.AnyVersion)...)
		return err
	})
	if errors.Is(err, zk.ErrGuard) {
		return nil
	}
	return err
}

// Revoke asks a contender to release what it holds. Its [Held.Revoked] is closed
// as soon as its member has applied that. This ends nothing by itself: a holder
// that does not look at Revoked keeps what it has. A contender that still waits
// is notified when it becomes the holder. Contenders come from [Lock.Contenders],
// [RWLock.Contenders], [Semaphore.Holders] and [Election.Candidates]. Only Path and
// Token of c count, so a later contender with the same name is not asked.
//
// Layout: the data of the contender's znode becomes "__REVOKE__", the mark of
// Curator's Revoker. Our holders also understand "unlock", the mark of
// ZooKeeper's recipes page. The mark replaces the old data. So [Contender.Data]
// is lost, and observers of an Election see the mark as the leader's value.
// Whatever overwrites the mark hides it from those who have not seen it yet:
// [Leadership.Proclaim], and [RWLock.Downgrade] with its new znode.
//
// Cost: one write. A holder that has called Revoked has one local watch and one
// goroutine for each znode of its Held.
//
// The request cannot be withdrawn, and you do not learn whether the holder
// complies. [Lock.Break] uses force. Do not use Revoke on a TimedLease: the data
// of its znode is the lease itself, so the holder would lose it ([ErrLost],
// [ErrMismatch]) instead of being asked.
//
// It returns nil if that znode is already gone. Errors: those of every write.
// If [zk.MaybeApplied] is true, the holder may have been asked, and asking again
// does no harm.
func Revoke(ctx context.Context, src zk.SessionSource, c Contender) error {
	err := onSession(ctx, src, "revoke", c.Path, func(s *zk.Session) error {
		_, err := s.Txn(ctx, zk.OpCheckCreated(c.Path, c.Token), zk.OpSet(c.Path, []byte(revokeData), zk.AnyVersion))
		return err
	})
	if errors.Is(err, zk.ErrGuard) {
		return nil
	}
	return err
}
