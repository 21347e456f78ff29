// SPDX-License-Identifier: Apache-2.0

package proposer

import (
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/state"
)

// Call is one request that waits for its outcome.
type Call struct {
	Raw   []byte
	After func(state.Outcome, error) // optional; called once with the result, in queue order; must not block

	// Remote is set if the caller is a client in another process, which needs a
	// round trip before it can write again.
	Remote bool

	Done chan struct{} // closed when the fields below are set
	Out  state.Outcome
	Err  error
	Gone []string // the znodes that a sweep deleted, or the ephemerals of a session that the request ended

	queued   time.Time
	admitted bool // the Gate has found space for the call; used only by the goroutine of Run
	batched  bool // the call is in a batch, so it may be applied
	finished atomic.Bool
}

// NewCall returns a call for an encoded request.
func NewCall(raw []byte) *Call { return &Call{Raw: raw, Done: make(chan struct{})} }

// MaybeApplied reports whether a failed call may have taken effect, or may
// still do so.
func (c *Call) MaybeApplied() bool { return c.batched }

func (c *Call) finish(out state.Outcome, err error) {
	if c.finished.Swap(true) {
		return
	}
	c.Out, c.Err = out, err
	close(c.Done)
	if c.After != nil {
		c.After(out, err)
	}
}
