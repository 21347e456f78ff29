// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/fault"
)

// KeyedLock is a set of distributed locks that you lock and unlock by key. Use
// it where you cannot pass a [Held] around, for example to implement another
// library's interface with Lock(name) and Unlock(name) methods. Any string is a
// valid key, as long as the resulting path is not too long.
//
//	files := recipes.NewKeyedLock(m, "/app/files")
//	if err := files.Lock(ctx, name); err != nil {
//		return err
//	}
//	defer files.Unlock(name)
//
// A KeyedLock is not reentrant. All its methods are safe for concurrent use,
// and a key may be unlocked by a different goroutine than the one that locked
// it.
//
// # Losing a lock
//
// The distributed lock of a key can be lost, for example when the session
// expires, and other instances can then acquire it. Within this KeyedLock,
// however, the key stays locked until Unlock is called, and other callers keep
// waiting. Otherwise a second caller could lock the key, and the first caller's
// Unlock would then release the second caller's lock.
//
// Use [KeyedLock.Held] to detect the loss of a key's lock and to fence your
// writes, and [KeyedLock.Relock] to acquire a lost lock again.
//
// # Cost
//
// Each key costs the same as a [Lock]. Callers that share a KeyedLock wait for
// each other inside the process, so together they take only one place in a
// key's wait queue. A key that nobody holds or waits for uses no memory, and
// its znode is deleted automatically.
//
// # Znodes
//
// The lock of a key is the Lock at PATH/KEY.lock, where the key is escaped as
// by url.PathEscape.
type KeyedLock struct {
	_ noCopy

	Session zk.SessionSource
	Path    string

	mu   sync.Mutex // guards keys, and the guarded fields of keyGate and keyHold
	keys map[string]*keyGate
}

// keyGate is the in-process mutex for one key. It lets only one caller of the
// KeyedLock at a time contend for or hold the key's distributed lock.
type keyGate struct {
	taken   wait.Mutex // locked before the distributed lock is acquired, unlocked after its release
	callers int        // how many callers hold or wait for the taken mutex; guarded by KeyedLock.mu
	hold    *keyHold   // nil unless the key is locked; guarded by KeyedLock.mu
}

// keyHold is the state of a locked key, from a successful KeyedLock.Lock until
// the matching Unlock.
type keyHold struct {
	held *Held // the key's distributed lock, which Relock replaces; guarded by KeyedLock.mu

	// relocking serializes calls to Relock, so that a second call does not join
	// the wait queue behind the lock that the first call acquires.
	relocking wait.Mutex
}

// NewKeyedLock returns a KeyedLock that keeps its locks under path.
func NewKeyedLock(src zk.SessionSource, path string) *KeyedLock {
	return &KeyedLock{Session: src, Path: path}
}

// Lock blocks until the caller holds the lock for key or ctx is done. If the
// session expires during the wait, Lock starts waiting again on the next
// session, as [Again] does. Apart from that, it can return the errors of
// [Lock.Acquire]. If Lock returns an error, the caller has not locked the key.
func (k *KeyedLock) Lock(ctx context.Context, key string) (err error) {
	if err := k.check(ctx, "lock", key); err != nil {
		return err
	}
	gate, l := k.join(key), k.lockOf(key)
	if gate.taken.TryLock() {
		return k.lock(ctx, key, gate, l.Acquire)
	}
	// The caller must first wait for other callers in this process, and then
	// for the distributed lock. Record both as a single wait in the metrics.
	if s, noSession := l.session(ctx, "lock"); noSession == nil {
		defer endWait(ctx, beginWait(s, l.Path), &err)
	}
	if err := gate.taken.Lock(ctx); err != nil {
		k.leave(key, gate)
		return fmt.Errorf("%w: %w", ErrNotAcquired, err)
	}
	return k.lock(ctx, key, gate, func(ctx context.Context) (*Held, error) {
		s, err := l.session(ctx, "lock")
		if err != nil {
			return nil, err
		}
		return l.acquireOn(ctx, s)
	})
}

// TryLock is like [KeyedLock.Lock], but does not wait for another holder. It
// returns false and no error if another caller holds the key or is waiting for
// it.
func (k *KeyedLock) TryLock(ctx context.Context, key string) (bool, error) {
	if err := k.check(ctx, "try lock", key); err != nil {
		return false, err
	}
	gate := k.join(key)
	if !gate.taken.TryLock() {
		k.leave(key, gate)
		return false, nil
	}
	err := k.lock(ctx, key, gate, k.lockOf(key).TryAcquire)
	if errors.Is(err, ErrNotAcquired) && ctx.Err() == nil {
		return false, nil
	}
	return err == nil, err
}

// Unlock releases the lock for key. Like [Held.Close], it waits for at most the
// session's timeout, after which the release continues in the background. The
// key is unlocked even if Unlock returns an error.
//
// It is not an error to unlock a key whose lock has been lost. Unlock returns
// [ErrReleased] if the key is not locked.
func (k *KeyedLock) Unlock(key string) error {
	k.mu.Lock()
	gate := k.keys[key]
	if gate == nil || gate.hold == nil {
		k.mu.Unlock()
		return notLocked(key)
	}
	held := gate.hold.held
	gate.hold = nil
	k.mu.Unlock()
	defer k.pass(key, gate)
	return held.Close()
}

// Held returns the [Held] of a key that is locked through this KeyedLock, so
// that you can call its Fenced, Token and Context methods. The Held is returned
// even if the lock has been lost. If the key is not locked through this
// KeyedLock, the second result is false. Held does no I/O.
//
// To release the lock, call [KeyedLock.Unlock], not [Held.Release].
func (k *KeyedLock) Held(key string) (*Held, bool) {
	hold, held := k.holdOf(key)
	return held, hold != nil
}

// Relock acquires the lock for key again if it was lost while the key was
// locked. If the lock is still valid, Relock returns false without any I/O.
//
// If the lock was lost, Relock blocks until it has acquired the lock again, and
// returns true. Others may have held the lock in the meantime, so reread the
// data that it protects. [KeyedLock.Held] returns the new lock from then on.
//
// Relock can return the errors of [KeyedLock.Lock]. After such an error you do
// not hold the distributed lock, but the key is still locked within this
// KeyedLock, so you must still call Unlock. Relock returns [ErrReleased] if the
// key is not locked, or is unlocked during the call.
func (k *KeyedLock) Relock(ctx context.Context, key string) (wasLost bool, err error) {
	if err := k.check(ctx, "relock", key); err != nil {
		return false, err
	}
	hold, held := k.holdOf(key)
	if hold == nil {
		return false, notLocked(key)
	}
	if held.Valid() {
		return false, nil
	}
	if err := hold.relocking.Lock(ctx); err != nil {
		return true, fmt.Errorf("%w: %w", ErrNotAcquired, err)
	}
	defer hold.relocking.Unlock()
	return true, k.regain(ctx, key, hold)
}

// regain acquires the lost lock of a key again and stores it in hold, unless a
// concurrent Relock has already done so.
func (k *KeyedLock) regain(ctx context.Context, key string, hold *keyHold) error {
	if now, held := k.holdOf(key); now != hold {
		return notLocked(key)
	} else if held.Valid() {
		return nil
	}
	held, err := acquireAgain(ctx, k.lockOf(key).Acquire)
	if err != nil {
		return err
	}
	k.mu.Lock()
	gate := k.keys[key]
	locked := gate != nil && gate.hold == hold
	hold.held = held
	k.mu.Unlock()
	if !locked {
		return errors.Join(notLocked(key), held.Close())
	}
	return nil
}

// lock acquires the distributed lock for a caller that holds gate.taken. If
// that fails, it unlocks gate.taken so that the next caller can try.
func (k *KeyedLock) lock(
	ctx context.Context, key string, gate *keyGate, acquire func(context.Context) (*Held, error),
) error {
	held, err := acquireAgain(ctx, acquire)
	if err != nil {
		k.pass(key, gate)
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	gate.hold = &keyHold{held: held}
	return nil
}

// acquireAgain calls acquire, and retries after the errors that Again recovers
// from, such as an expired session.
func acquireAgain(ctx context.Context, acquire func(context.Context) (*Held, error)) (held *Held, err error) {
	err = Again(ctx, func(ctx context.Context) (err error) {
		held, err = acquire(ctx)
		return err
	})
	return held, err
}

// check validates the context, the path and the key, so that an invalid call
// fails before it waits for other callers.
func (k *KeyedLock) check(ctx context.Context, op, key string) error {
	if err := fault.CheckContext(ctx, op, k.Path); err != nil {
		return err
	}
	if err := zk.ValidPath(k.Path); err != nil {
		return err
	}
	return zk.ValidPath(k.lockOf(key).Path)
}

// lockOf returns the Lock for a key. The lock's name ends in ".lock" for two
// reasons. Without a suffix, the keys "", "." and ".." would not be valid znode
// names, and one key's lock could have the same path as another key's grace
// record.
func (k *KeyedLock) lockOf(key string) *Lock {
	return NewLock(k.Session, zkpath.Join(k.Path, layout.Escape(key)+".lock"))
}

func (k *KeyedLock) holdOf(key string) (*keyHold, *Held) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if gate := k.keys[key]; gate != nil && gate.hold != nil {
		return gate.hold, gate.hold.held
	}
	return nil, nil
}

// join returns the gate for key, creating it if necessary, and counts the
// caller as one of its users. The caller must later call leave or pass.
func (k *KeyedLock) join(key string) *keyGate {
	k.mu.Lock()
	defer k.mu.Unlock()
	gate := k.keys[key]
	if gate == nil {
		if k.keys == nil {
			k.keys = map[string]*keyGate{}
		}
		gate = &keyGate{}
		k.keys[key] = gate
	}
	gate.callers++
	return gate
}

// pass unlocks gate.taken for the next caller, and then calls leave.
func (k *KeyedLock) pass(key string, gate *keyGate) {
	gate.taken.Unlock()
	k.leave(key, gate)
}

func (k *KeyedLock) leave(key string, gate *keyGate) {
	k.mu.Lock()
	defer k.mu.Unlock()
	gate.callers--
	if gate.callers == 0 {
		delete(k.keys, key)
	}
}

func notLocked(key string) error { return fmt.Errorf("%w: key %q is not locked", ErrReleased, key) }
