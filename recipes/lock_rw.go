// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkpath"
)

// RWLock is a lock that one writer holds, or any number of readers. All share
// one wait queue. A reader waits for the writers that came before it, and a
// writer for all earlier contenders, so neither can starve the other.
//
// Layout: PATH/_c_UUID-__READ__SEQ and PATH/_c_UUID-__WRIT__SEQ, ephemeral, as
// in Curator's InterProcessReadWriteLock, or with Layout: Kazoo the names of
// kazoo's ReadLock and WriteLock. We always understand both, but Curator and
// kazoo must not share a path with each other. They have two faults. The
// downgrade of Curator 5.4.0 lets in writers that wait (CURATOR-621). And
// kazoo's readers also wait for writers that came after them, while those wait
// for the readers (kazoo #649). PATH is a container, created with the first
// contender and reaped after the last.
//
// Cost: one write to acquire, to release and to downgrade. Reads cost what they
// do for a Lock. A waiter has two watches. A writer's release wakes the readers
// up to the next writer, who may all go in. Every other release wakes one
// contender at most. A reader's cost does not grow with the number of readers,
// unless those are Curator's, kazoo's or of an earlier release.
//
// A read lock cannot become a write lock, because two readers who both wanted
// that would wait for each other forever. Release the read lock, acquire the
// write lock, and read again, since another writer may have come in between.
// Like Lock, it is not reentrant: if you call Lock while you hold a read lock,
// you wait for yourself.
//
// A Lock and an RWLock on the same path do not exclude each other. If one passes
// a contender of the other, it warns, once for the path. Only if both have Layout
// Kazoo does a Lock count as a writer, and even then it does not wait for readers.
type RWLock struct {
	_ noCopy

	Session zk.SessionSource
	Path    string
	Data    []byte // shown by Contenders; default: the member's id and the session's
	Layout  Layout // Curator or Kazoo; any other counts as Curator

	once  sync.Once
	mixed layoutMix
}

// NewRWLock returns a read-write lock on path.
func NewRWLock(s zk.SessionSource, path string) *RWLock { return &RWLock{Session: s, Path: path} }

// RLock waits for a read lock, until every writer that came earlier has left.
// Errors are those of [Lock.Acquire]. On any error, nothing is left in the wait
// queue.
func (l *RWLock) RLock(ctx context.Context) (*Held, error) {
	return l.acquire(ctx, "read lock", layout.Read)
}

// Lock waits for the write lock, until every earlier contender has left. Errors
// are those of [Lock.Acquire]. On any error, nothing is left in the wait queue.
func (l *RWLock) Lock(ctx context.Context) (*Held, error) {
	return l.acquire(ctx, "write lock", layout.Write)
}

// TryRLock is [RWLock.RLock] without waiting. The error is [ErrNotAcquired] if there is a
// writer, even one that is waiting itself. No znode of this call is left then,
// now or later.
func (l *RWLock) TryRLock(ctx context.Context) (*Held, error) {
	return l.try(ctx, "try read lock", layout.Read)
}

// TryLock is Lock without waiting. The error is [ErrNotAcquired] if there is any
// contender. No znode of this call is left then, now or later.
func (l *RWLock) TryLock(ctx context.Context) (*Held, error) {
	return l.try(ctx, "try write lock", layout.Write)
}

// waitQueue makes a reader wait for earlier writers, and a writer for all
// earlier contenders.
func (l *RWLock) waitQueue(k layout.Kind) waitQueue {
	l.once.Do(func() { l.mixed.what, l.mixed.path, l.mixed.layout = "RWLock", l.Path, cmp.Or(l.Layout, Curator) })
	kinds := []layout.Kind{layout.Write}
	if k == layout.Write {
		kinds = append(kinds, layout.Read)
	}
	return waitQueue{
		blocks:    func(name string) bool { return l.mixed.contends(name, kinds...) },
		afterScan: l.mixed.warnIfMixed,
		reader:    k == layout.Read,
	}
}

func (l *RWLock) createOp(s *zk.Session, k layout.Kind) zk.Op {
	var prefix string
	if k == layout.Read {
		prefix = readerPrefix(l.Layout)
	} else {
		prefix = contenderPrefix(k, l.Layout)
	}
	return zk.OpCreate(zkpath.Join(l.Path, prefix), contenderData(s, l.Data), zk.Ephemeral|zk.Sequential|zk.Parents)
}

func (l *RWLock) acquire(ctx context.Context, op string, k layout.Kind) (_ *Held, err error) {
	s, err := session(ctx, l.Session, op, l.Path)
	if err != nil {
		return nil, err
	}
	defer endWait(ctx, beginWait(s, l.Path), &err)
	c, err := createContender(ctx, s, l.createOp(s, k))
	if err != nil {
		return nil, err
	}
	r, err := c.acquire(ctx, l.waitQueue(k))
	return c.held(r, err)
}

func (l *RWLock) try(ctx context.Context, op string, k layout.Kind) (*Held, error) {
	s, err := session(ctx, l.Session, op, l.Path)
	if err != nil {
		return nil, err
	}
	c, err := l.waitQueue(k).tryJoin(ctx, s, l.Path, l.createOp(s, k))
	l.mixed.warnIfOtherLock(s.Logger())
	if err != nil {
		return nil, err
	}
	r, err := c.awaitGrant(ctx)
	return c.held(r, err)
}

// Downgrade turns a write lock into a read lock in one step, so no waiting
// writer gets in between. Readers up to the next writer join in. The read lock
// keeps the write lock's token, because a new one would be higher than those of
// writers who came before. It has a guard of its own.
//
// write ends as if you had released it, here before another contender is let
// in. If the error is [zk.ErrBadArguments], nothing has changed: write is not a
// write lock of this path, or Retain has made other handles on it. With every
// other error you no longer hold anything: [ErrLost] and [ErrReleased] if write had
// already ended, [ErrBroken] if another client has deleted the znode, ctx's, and
// those of every write.
func (l *RWLock) Downgrade(ctx context.Context, write *Held) (*Held, error) {
	switch {
	case ctx == nil:
		return nil, badArgument("downgrade", l.Path, "nil context")
	case write == nil:
		return nil, badArgument("downgrade", l.Path, "nil write lock")
	}
	if dir, name := zkpath.Split(write.Path()); dir != l.Path || !layout.Write.Contends(name) {
		return nil, badArgument("downgrade", write.Path(),
			"it is not a write lock of "+l.Path+"; a read lock cannot be upgraded: release it and call Lock")
	}
	if err := write.Err(); err != nil {
		return nil, err
	}
	w := write.grant
	// The reader gets the writer's number, and so its place in the wait queue.
	number := strings.TrimPrefix(w.path, strings.TrimRight(w.path, "0123456789"))
	steps := append(w.deleteOps(),
		zk.OpCreate(zkpath.Join(l.Path, readerPrefix(l.Layout)+number), contenderData(w.s, l.Data), zk.Ephemeral))
	var read *contender
	var failure error // both are set once w.gone is closed
	alone := write.releaseWith(func() error {
		// A context that can be canceled makes the write wait, and not fail, if
		// too many are pending.
		life, cancel := context.WithCancel(context.Background())
		defer cancel()
		read, failure = createContender(life, w.s, steps...)
		if failure != nil {
			return w.contender.removeDetached()
		}
		return nil
	})
	if !alone {
		if err := write.Err(); err != nil { // another goroutine has released it meanwhile
			return nil, err
		}
		return nil, badArgument("downgrade", write.Path(), "there are other handles on the write lock")
	}
	w.free()
	if !awaitRelease(ctx, w.s, w.gone) {
		go func() {
			<-w.gone
			if read != nil {
				read.removeDetached()
			}
		}()
		return nil, wait.Cause(ctx)
	}
	switch {
	case errors.Is(failure, zk.ErrGuard):
		return nil, ErrBroken
	case failure != nil:
		return nil, failure
	case read == nil: // it was lost before it could be downgraded
		return nil, w.lost()
	}
	if endedByRelease(ctx) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), w.s.Timeout())
		defer cancel()
	}
	r, err := read.awaitGrant(ctx)
	if err == nil {
		r.fence = w.fence
	}
	return read.held(r, err)
}

// Contenders lists the wait queue, in order. Holding is true for the writer or
// the readers that need not wait. If the list is empty, the lock is free. It
// shows what this member knows, and may or may not reflect concurrent changes.
// It costs no message, but time and memory grow with the queue. Errors: those
// of every read.
func (l *RWLock) Contenders(ctx context.Context) ([]Contender, error) {
	s, err := session(ctx, l.Session, "contenders", l.Path)
	if err != nil {
		return nil, err
	}
	return contenders(ctx, s, l.Path, func(name string) bool {
		return layout.Read.Contends(name) || layout.Write.Contends(name)
	})
}
