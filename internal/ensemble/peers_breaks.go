// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// steadyFor is how long streams must keep breaking to make a link bad, and how long one must
// last to prove it good.
const steadyFor = raftnet.BreakGap * 3 / 2

// keepsBreaking reports whether the streams to a member have broken again and again until now.
func (p *peers) keepsBreaking(id string) bool {
	first, last := p.net.Breaks(id)
	return last.Sub(first) >= steadyFor && time.Since(last) < raftnet.BreakGap
}

func (p *peers) brokeSince(id string, since time.Time) bool {
	_, last := p.net.Breaks(id)
	return last.After(since)
}

// broke reports whether a broken stream may be why a call has just failed.
func (p *peers) broke(id string, err error) bool {
	_, rejected := errors.AsType[*raftnet.RemoteError](err)
	_, responded := errors.AsType[state.Code](err)
	if err == nil || rejected || responded || errors.Is(err, syscall.ECONNREFUSED) {
		return false
	}
	return p.brokeSince(id, time.Now().Add(-raftnet.BreakGap))
}

// outlastBreaks repeats a call to a member for as long as its streams break.
func (p *peers) outlastBreaks(ctx context.Context, id string, call func() error) error {
	err := call()
	for p.broke(id, err) && wait.Sleep(ctx, retryEvery) {
		err = call()
	}
	return err
}
