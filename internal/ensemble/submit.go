// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/zk/zk/internal/state"
)

var errQueueFull = errors.New("as many writes wait as may (Config.MaxQueuedWrites, Config.MaxQueuedBytes)")

// maxRawBytes leaves room for a frame's head.
const maxRawBytes = state.MaxEntryBytes - 4<<10

// Enqueue puts a call at the end of the queue. A full queue makes it wait if ctx has a deadline or can be
// cancelled, and is state.ErrThrottled otherwise.
func (e *Ensemble) Enqueue(ctx context.Context, c *Call, wait bool) error {
	p := e.writes
	if len(c.Raw) > maxRawBytes {
		return &Error{Code: state.ErrTooLarge, Err: fmt.Errorf("bytes of one request: at most %d", maxRawBytes)} // no leader would take the frame
	}
	for {
		p.mu.Lock()
		if p.closed != nil {
			defer p.mu.Unlock()
			return p.closed
		}
		if len(p.queue) == 0 || len(p.queue) < p.maxCount && p.bytes+len(c.Raw) <= p.maxBytes {
			p.queue = append(p.queue, c)
			p.bytes += len(c.Raw)
			p.mu.Unlock()
			Signal(p.wake)
			return nil
		}
		if p.space == nil {
			p.space = make(chan struct{})
		}
		space := p.space
		p.mu.Unlock()
		if !wait || ctx.Done() == nil {
			return &Error{Code: state.ErrThrottled, Err: errQueueFull}
		}
		select {
		case <-space:
		case <-ctx.Done():
			return &Error{Code: state.ErrThrottled, Err: fmt.Errorf("%w: %w", errQueueFull, Cause(ctx))}
		case <-e.stop:
			return state.ErrClosed
		}
	}
}

// Request makes one request, which is refused with an error that has the outcome's code.
func (e *Ensemble) Request(ctx context.Context, op string, q *state.Request) (state.Outcome, error) {
	out, err := e.Submit(ctx, op, "", NewCall(state.AppendRequest(nil, q)), nil)
	if err == nil && out.Code != 0 {
		err = &Error{Op: op, Code: out.Code}
	}
	return out, err
}

// Submit carries one call to its outcome. The error says whether it may have been applied. late, if not nil, is for callers that must
// know how it ended: if ctx ends when nobody knows yet whether the request is applied, late is called with the outcome when it is
// known, on a goroutine of its own. AwaitLate waits for it.
func (e *Ensemble) Submit(ctx context.Context, op, path string, c *Call, late func(state.Outcome, error)) (state.Outcome, error) {
	began := time.Now()
	if err := e.Enqueue(ctx, c, true); err != nil {
		return state.Outcome{}, &Error{Op: op, Path: path, Code: state.CodeOf(err), Err: UnlessCode(err)}
	}
	select {
	case <-c.Done:
	case <-ctx.Done():
		if e.writes.withdraw(c) {
			return state.Outcome{}, &Error{Op: op, Path: path, Code: state.ErrUnavailable, Err: e.whyWaited(ctx)}
		}
		if e.writes.leave(c, late) {
			e.stats.Failures.Add(1)
			return state.Outcome{}, &Error{Op: op, Path: path, Code: state.ErrUnavailable, MaybeApplied: true, Err: e.whyWaited(ctx)}
		}
		<-c.Done // it was answered all the same
	}
	if c.Err != nil {
		return state.Outcome{}, &Error{Op: op, Path: path, Code: state.CodeOf(c.Err), MaybeApplied: c.framed, Err: UnlessCode(c.Err)}
	}
	e.Answered(op, len(c.Raw), time.Since(began), c.Out.Code)
	return c.Out, nil
}
