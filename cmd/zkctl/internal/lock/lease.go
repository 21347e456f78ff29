// SPDX-License-Identifier: Apache-2.0

package lock

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/supervisor"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
)

// Run acquires the lock at path, runs the command, and releases the lock. With
// try it does not wait for another holder; a positive wait bounds the wait.
func Run(
	ctx context.Context, c *tree.Client, path string, try bool, wait time.Duration, command supervisor.Command,
) error {
	waiting := ctx
	if wait > 0 {
		var cancel context.CancelFunc
		waiting, cancel = context.WithTimeoutCause(ctx, wait, errHeld)
		defer cancel()
	}
	me, token, err := enqueue(ctx, c, path)
	if err != nil {
		return err
	}
	defer func() { // also after an interrupt; if it fails, the session's end deletes the znode
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		c.Delete(ctx, me, zk.AnyVersion)
	}()
	if err := awaitTurn(waiting, c, path, me, try); err != nil {
		return err
	}
	return runLocked(ctx, c, me, token, command)
}

// runLocked runs a command for as long as the znode me is sure to exist.
func runLocked(ctx context.Context, c *tree.Client, me string, token zk.Zxid, command supervisor.Command) error {
	var first supervisor.Lease
	err := c.WithTimeout(ctx, func(ctx context.Context) (err error) {
		// A slow answer leaves too little of it.
		for err == nil && time.Until(first.Term) < c.Timeout()/4 {
			first, err = confirmLock(ctx, c, me, token)
		}
		return err
	})
	if err != nil {
		return err
	}
	// An interrupt is the command's matter, so it must not end the renewals.
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	leases := make(chan supervisor.Lease)
	var renewing sync.WaitGroup
	defer renewing.Wait()
	defer cancel()
	renewing.Go(func() { renewLock(ctx, c, me, token, leases) })
	command.Env = append(slices.Clip(command.Env), "ZK_TOKEN="+strconv.FormatInt(int64(token), 10))
	return supervisor.Run(command, first, leases)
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
	return supervisor.Lease{Term: term, Kill: term.Add(timeout / 12)}, nil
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
			l = supervisor.Lease{Term: time.Now(), Kill: time.Now().Add(c.Timeout() / 12)}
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
