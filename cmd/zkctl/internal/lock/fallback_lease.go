// SPDX-License-Identifier: Apache-2.0

package lock

import (
	"context"
	"errors"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/supervisor"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
)

// RunFallback is Run for Apache ZooKeeper and older members, which give a client
// no zk.Session.
func (j Job) RunFallback(ctx context.Context, c *tree.Client) error {
	waiting, cancel := j.waitContext(ctx)
	defer cancel()
	me, token, err := enqueue(ctx, c, j.Path)
	if err != nil {
		return err
	}
	defer func() { // also after an interrupt
		ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
		defer cancel()
		c.Delete(ctx, me, zk.AnyVersion)
	}()
	if err := awaitFirst(waiting, c, j.Path, me, j.Try); err != nil {
		return err
	}
	var first supervisor.Lease
	err = c.WithTimeout(ctx, func(ctx context.Context) (err error) {
		// After a slow answer too little of the lease is left, so ask again.
		for err == nil && time.Until(first.Term) < c.Timeout()/4 {
			first, err = confirmLock(ctx, c, me, token)
		}
		return err
	})
	if err != nil {
		return err
	}
	return j.supervise(ctx, token, first, func(ctx context.Context, leases chan<- supervisor.Lease) {
		renewLock(ctx, c, me, token, leases)
	})
}

// confirmLock returns a lease if the holder's znode still exists.
//
// A connection proves nothing, because a partitioned server goes on answering
// pings. A sync reaches the leader, and the session then lasts for two thirds
// of its timeout. The lease ends early enough for the command to stop by then.
func confirmLock(ctx context.Context, c *tree.Client, me string, token zk.Zxid) (supervisor.Lease, error) {
	sent, timeout := time.Now(), c.Timeout()
	if err := c.Sync(ctx); err != nil {
		return supervisor.Lease{}, err
	}
	st, ok, err := c.Exists(ctx, me)
	if err != nil {
		return supervisor.Lease{}, err
	}
	if !ok || st.Czxid != token {
		return supervisor.Lease{}, errDeleted
	}
	timeout = min(timeout, c.Timeout()) // a new connection negotiates it again
	// The supervisor sees wall clock times only, so follow a clock that was set.
	now := time.Now()
	term := now.Add(timeout/2 - now.Sub(sent))
	return supervisor.Lease{Term: term, Kill: term.Add(stopTime(timeout))}, nil
}

// renewLock sends leases until ctx ends or the lock is lost. In the second case
// the last one ends at once.
func renewLock(ctx context.Context, c *tree.Client, me string, token zk.Zxid, leases chan<- supervisor.Lease) {
	var changed <-chan zk.Event
	for ctx.Err() == nil {
		if changed == nil { // if this fails, the next confirmation notices a deletion
			_, _, changed, _ = c.ExistsW(ctx, me)
		}
		l, err := confirmLock(ctx, c, me, token)
		lost := errors.Is(err, zk.ErrSessionExpired) || c.Err() != nil
		if lost {
			l = supervisor.Lease{Term: time.Now(), Kill: time.Now().Add(stopTime(c.Timeout()))}
		}
		if lost || err == nil {
			select {
			case leases <- l:
			case <-ctx.Done():
			}
		}
		if lost {
			return
		}
		select {
		case <-changed:
			changed = nil
		case <-time.After(c.Timeout() / 12):
		case <-ctx.Done():
		}
	}
}
