// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"sync"
)

// sharedSession holds the session that all parts of a program share, and opens
// a new one when it is needed. The zero value is ready to use, and has no
// session yet.
type sharedSession struct {
	mu      sync.Mutex // guards the fields below, and the fields of the opening struct
	current *Session
	opening *opening // the attempt in progress, or nil
}

// opening tracks an attempt to open the shared session, so that concurrent
// callers can wait for it instead of opening sessions of their own.
type opening struct {
	done    chan struct{}      // closed when the attempt ends
	waiting int                // number of waiting callers, excluding the one that started the attempt
	cancel  context.CancelFunc // set once the attempt runs in the background for the waiting callers
}

// get returns the shared session. If there is none yet, or it has ended, get
// calls open to create one.
//
// Only one caller at a time opens a session. Other callers wait for that
// attempt, and give up if the channel stop is closed or their context is done.
// If the context is done, get calls the argument explain to build an error that
// says what delayed the session.
func (ss *sharedSession) get(
	ctx context.Context, stop <-chan struct{},
	open func(context.Context) (*Session, error), explain func(context.Context) error,
) (*Session, error) {
	if ctx == nil {
		return nil, badContext("session")
	}
	for {
		ss.mu.Lock()
		s, o := ss.current, ss.opening
		if s != nil && s.Err() == nil && !s.lease.Closing() {
			ss.mu.Unlock()
			return s, nil
		}
		if o == nil {
			ss.opening = &opening{done: make(chan struct{})}
			ss.mu.Unlock()
			return ss.attempt(ctx, open)
		}
		o.waiting++
		ss.mu.Unlock()
		var err error
		select {
		case <-o.done:
			continue
		case <-ctx.Done():
			err = &Error{Op: "session", Code: ErrUnavailable, Err: public(explain(ctx))}
		case <-stop:
			err = &Error{Op: "session", Code: ErrClosed}
		}
		ss.leave(o)
		return nil, err
	}
}

// attempt calls open and stores the result.
//
// Suppose that the caller's context is done and the function open fails, while
// other callers are still waiting for the session. This method then calls open
// again in the background, and lets that call run for as long as any caller
// waits. Without this retry, a series of callers with short deadlines could
// each start an attempt and fail, while a caller with a long deadline keeps
// waiting.
func (ss *sharedSession) attempt(ctx context.Context, open func(context.Context) (*Session, error)) (*Session, error) {
	s, err := open(ctx)
	ss.mu.Lock()
	defer ss.mu.Unlock()
	o := ss.opening
	if err != nil && ctx.Err() != nil && o.waiting > 0 && o.cancel == nil {
		ctx, o.cancel = context.WithCancel(context.WithoutCancel(ctx))
		go ss.attempt(ctx, open)
		return nil, err
	}
	close(o.done)
	ss.current, ss.opening = s, nil
	return s, err
}

// leave records that a caller has stopped waiting for o, which is an attempt to
// open the shared session. If the attempt runs in the background and no other
// caller is waiting for it, leave cancels the attempt and waits for it to end.
func (ss *sharedSession) leave(o *opening) {
	ss.mu.Lock()
	o.waiting--
	last, cancel := o.waiting == 0, o.cancel
	ss.mu.Unlock()
	if last && cancel != nil {
		cancel()
		<-o.done
	}
}
