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
	After func(state.Outcome, error) // optional; called once, in order; must not block

	Done chan struct{} // closed when the fields below are set
	Out  state.Outcome
	Err  error
	Gone []string // what it has swept, or the ephemerals of a session that it has ended

	queued   time.Time
	admitted bool // there is space for it; belongs to the proposer's goroutine
	batched  bool // it may be applied from here on
	finished atomic.Bool
}

// NewCall returns a call for an encoded request.
func NewCall(raw []byte) *Call { return &Call{Raw: raw, Done: make(chan struct{})} }

// MaybeApplied reports whether a call that has failed may take effect anyway.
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
