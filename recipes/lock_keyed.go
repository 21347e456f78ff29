// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkpath"
)

// KeyedLock has a Lock for each key, which you lock and unlock by that key. Use
// it where you cannot pass a Held on, as behind another library's interface with
// Lock(name) and Unlock(name). Any string is a key, up to the length of a path.
//
// A key stays locked in this KeyedLock until Unlock, even if its lock is lost,
// for example with the session. Other instances can then have it, but other
// callers of this KeyedLock still wait. So a late Unlock never releases the lock
// of the next caller. Held tells you of a loss, and fences your writes. Relock
// gets the lock back.
//
// Layout: the Lock at PATH/KEY.lock, with the key escaped as by url.PathEscape.
//
// Cost: that of a Lock. Callers of one KeyedLock wait for each other locally, so
// it has one place in a key's wait queue. A key that nobody has locked or waits
// for takes no memory, and its znode is reaped. It is not reentrant. All methods
// are safe for concurrent use, and any goroutine may unlock a key.
type KeyedLock struct {
	_ noCopy

	Session zk.SessionSource
	Path    string

	mu   sync.Mutex // guards keys, and the guarded fields of keyGate and keyHold
	keys map[string]*keyGate
}

// keyGate admits the local callers for one key, one at a time.
type keyGate struct {
	taken   wait.Mutex // held from before the lock is acquired until after its release
	callers int        // how many hold taken or wait for it; guarded by KeyedLock.mu
	hold    *keyHold   // nil unless the key is locked; guarded by KeyedLock.mu
}

// keyHold lasts from a Lock to its Unlock.
type keyHold struct {
	held      *Held      // the latest lock, which Relock replaces; guarded by KeyedLock.mu
	relocking wait.Mutex // held during a Relock, so that another does not queue behind it
}

// NewKeyedLock returns the locks below path.
func NewKeyedLock(s zk.SessionSource, path string) *KeyedLock {
	return &KeyedLock{Session: s, Path: path}
}

// Lock waits for the lock of a key. If the session expires meanwhile, it waits
// again on the next one. Otherwise its errors are those of [Lock.Acquire]. On any
// error, the key is not locked.
func (k *KeyedLock) Lock(ctx context.Context, key string) (err error) {
	if err := k.check(ctx, "lock", key); err != nil {
		return err
	}
	gate, l := k.join(key), k.lockOf(key)
	if gate.taken.TryLock() {
		return k.lock(ctx, key, gate, l.Acquire)
	}
	// The metrics count the wait at the gate and the one in the tree as one.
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

// TryLock is Lock without waiting for a holder. It returns false and no error if
// another caller has the key, or waits for it.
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

// Unlock releases the lock of a key, as [Held.Close] does: it waits for at most the
// session's timeout, and the release then continues in the background. The key is
// unlocked whatever the error. A lost lock is no error. A key that is not locked
// is [ErrReleased].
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

// Held returns the lock of a key that is locked here, valid or lost, for its
// Fenced, Token and Context. It is false for other keys. Call [KeyedLock.Unlock], and not the
// Held's Release. It takes no I/O.
func (k *KeyedLock) Held(key string) (*Held, bool) {
	hold, held := k.holdOf(key)
	return held, hold != nil
}

// Relock waits for the lock of a locked key again, if that was lost. It then
// reports true: others may have had the lock meanwhile, so read again what it
// protects. Held returns the new lock. While the lock is valid, Relock takes no
// I/O. Errors: those of Lock, after which the key is still locked and its lock
// still lost, and [ErrReleased] if the key is not locked or was unlocked meanwhile.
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

// regain acquires the lock again for hold, unless another Relock has done that.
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

// lock acquires the lock for the caller that holds gate.taken. If that fails, it
// lets the next caller try.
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

// acquireAgain calls acquire, and again after a loss.
func acquireAgain(ctx context.Context, acquire func(context.Context) (*Held, error)) (held *Held, err error) {
	err = Again(ctx, func(ctx context.Context) (err error) {
		held, err = acquire(ctx)
		return err
	})
	return held, err
}

// check rejects a call before it waits for anybody.
func (k *KeyedLock) check(ctx context.Context, op, key string) error {
	if err := checkContext(ctx, op, k.Path); err != nil {
		return err
	}
	if err := zk.ValidPath(k.Path); err != nil {
		return err
	}
	return zk.ValidPath(k.lockOf(key).Path)
}

// lockOf returns the lock of a key. Its name has a suffix, so that "", "." and
// ".." are keys, and no key's lock is the grace record of another.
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

// join counts a caller for a key, until leave or pass.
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

// pass is leave for the caller that holds gate.taken.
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
