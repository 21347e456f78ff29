// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/wait"
)

// broke reports whether a call to a member that has just failed with err may
// have failed because a connection broke.
func (p *peers) broke(id string, err error) bool {
	_, rejected := errors.AsType[*raftnet.RemoteError](err)
	_, responded := errors.AsType[state.Code](err)
	if err == nil || rejected || responded || errors.Is(err, syscall.ECONNREFUSED) {
		return false
	}
	return p.net.BrokeWithin(id, time.Second)
}

// retryOnBrokenConn runs call, and retries it for as long as it fails because
// connections to the member break, or until ctx is done. It returns the result
// of the last attempt.
func (p *peers) retryOnBrokenConn(ctx context.Context, id string, call func() error) error {
	err := call()
	for p.broke(id, err) && wait.Sleep(ctx, retryEvery) {
		err = call()
	}
	return err
}
