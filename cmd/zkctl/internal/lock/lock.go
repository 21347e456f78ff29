// SPDX-License-Identifier: Apache-2.0

package lock

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/supervisor"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/recipes"
)

// Job is a command to run under a lock.
type Job struct {
	Path    string
	Try     bool          // do not wait for another holder
	Wait    time.Duration // bounds the wait, if it is positive
	Command supervisor.Command
	OnStart func() // called before the command starts
}

var errHeld = exit.WithCode(errors.New("another client holds the lock"), zk.ErrNodeExists)

var errDeleted = exit.WithCode(errors.New("another client deleted this waiter's znode"),
	zk.ErrSessionExpired)

func strayError(path string) error {
	return fmt.Errorf("%s is in the way and is not ephemeral: delete it", path)
}

// holderData returns the data of our contender's znode: the host and the process
// id.
func holderData() []byte {
	host, _ := os.Hostname()
	return fmt.Appendf(nil, "%s %d", host, os.Getpid())
}

// waitContext returns a context that is canceled when j.Wait is over.
func (j Job) waitContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if j.Wait > 0 {
		return context.WithTimeoutCause(ctx, j.Wait, errHeld)
	}
	return context.WithCancel(ctx)
}

// explainTimeout returns errHeld instead of err if --wait has expired.
func explainTimeout(ctx context.Context, err error) error {
	if errors.Is(context.Cause(ctx), errHeld) {
		return errHeld
	}
	return err
}

// releaseTimeout bounds the release. If that fails, the end of the session
// releases the lock.
const releaseTimeout = time.Second

// Run acquires a recipes.Lock, runs the command, and releases the lock.
func (j Job) Run(ctx context.Context, s *zk.Session) error {
	waiting, cancel := j.waitContext(ctx)
	defer cancel()
	if j.Try {
		waiting, cancel = context.WithTimeout(waiting, s.Timeout())
		defer cancel()
	}
	held, err := j.acquire(waiting, s)
	if err == nil {
		defer func() { // also after an interrupt
			ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
			defer cancel()
			held.Release(ctx)
		}()
		err = j.awaitOthers(waiting, held)
	}
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, recipes.ErrNotAcquired):
		return errHeld
	case errors.Is(err, recipes.ErrBroken):
		return errDeleted
	case errors.Is(err, recipes.ErrLost):
		return exit.WithCode(errors.New(err.Error()), zk.ErrSessionExpired) // the new error drops the code of the cause
	case err != nil:
		return explainTimeout(waiting, err)
	}
	renew := func(ctx context.Context, leases chan<- supervisor.Lease) { followLease(ctx, held, leases) }
	return j.supervise(ctx, zk.Zxid(held.Token()), leaseOf(s), renew)
}

// acquire takes the lock with its parent's ACL. Members up to release 99c02c43 cannot fill
// that in, and get an open lock as from their own zkctl.
func (j Job) acquire(ctx context.Context, s *zk.Session) (*recipes.Held, error) {
	if err := s.Sync(ctx); err != nil { // the operator may just have closed the parent on another member
		return nil, err
	}
	on := func(s *zk.Session) (*recipes.Held, error) {
		l := &recipes.Lock{Session: s, Path: j.Path, Data: holderData()}
		if j.Try {
			return l.TryAcquire(ctx)
		}
		return l.Acquire(ctx)
	}
	held, err := on(s.WithACL(zk.ACL{Scheme: layout.ACLForLock}))
	if errors.Is(err, zk.ErrInvalidACL) {
		return on(s)
	}
	return held, err
}

// awaitOthers waits for earlier contenders whose names recipes.Lock ignores and
// zkctl lock respects, such as the plain lock-0000000001 of ZooKeeper's manual.
func (j Job) awaitOthers(ctx context.Context, held *recipes.Held) error {
	ctx, cancel := held.Context(ctx)
	defer cancel()
	for s := held.Session(); ; {
		z, blocked, err := s.Preceding(ctx, held.Path(), func(name string) bool { return layout.LockNumber(name) >= 0 })
		switch {
		case errors.Is(err, zk.ErrNoNode):
			return errDeleted
		case !held.Valid():
			return held.Err()
		case err != nil || !blocked:
			return err
		case z.Stat.Czxid != 0 && z.Stat.EphemeralOwner == 0:
			return strayError(z.Path)
		case j.Try:
			return errHeld
		}
		_, exists, changed, err := s.ExistsW(ctx, z.Path)
		if err != nil && held.Valid() {
			return err
		}
		if exists {
			<-changed
		}
	}
}

// leaseOf returns a lease that stops the command by the end of the session's.
func leaseOf(s *zk.Session) supervisor.Lease {
	// The supervisor sees only wall clock times. So convert the deadline each time, in
	// case that clock was changed.
	kill := time.Now().Add(time.Until(s.Deadline()))
	return supervisor.Lease{Term: kill.Add(-stopTime(s.Timeout())), Kill: kill}
}

// stopTime is how long a command has between SIGTERM and SIGKILL.
func stopTime(sessionTimeout time.Duration) time.Duration { return sessionTimeout / 12 }

// followLease sends the session's leases until ctx is canceled or the lock is
// lost. In the second case the last one ends at once.
func followLease(ctx context.Context, held *recipes.Held, leases chan<- supervisor.Lease) {
	s := held.Session()
	tick := time.NewTicker(stopTime(s.Timeout()) / 4)
	defer tick.Stop()
	for valid := true; valid; {
		select {
		case <-tick.C:
		case <-held.Lost():
		case <-ctx.Done():
			return
		}
		l := leaseOf(s)
		valid = held.Valid()
		if !valid && time.Until(l.Term) > 0 {
			l = supervisor.Lease{Term: time.Now(), Kill: time.Now().Add(stopTime(s.Timeout()))}
		}
		select {
		case leases <- l:
		case <-ctx.Done():
		}
	}
}

// supervise runs the command under the first lease, and under those that renew
// sends until its context is canceled.
func (j Job) supervise(
	ctx context.Context, token zk.Zxid, first supervisor.Lease, renew func(context.Context, chan<- supervisor.Lease),
) error {
	j.OnStart()
	// The command handles an interrupt itself, so that must not end the renewals.
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	leases := make(chan supervisor.Lease)
	var renewing sync.WaitGroup
	defer renewing.Wait()
	defer cancel()
	renewing.Go(func() { renew(ctx, leases) })
	j.Command.Env = append(slices.Clip(j.Command.Env), "ZK_TOKEN="+strconv.FormatInt(int64(token), 10))
	return supervisor.Run(j.Command, first, leases)
}
