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
// Only one call to the open function runs at a time. Concurrent callers wait
// for that call, unless the stop channel is closed or their context is done
// first. If a waiting caller's context is done, get uses the explain function
// to build an error that says what delayed the session.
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
// The open function may fail after the caller's context is done, while other
// callers are still waiting for the session. In that case this method calls
// open again in the background, and lets it run for as long as any caller
// waits. Without that retry, callers with short deadlines could take turns at
// starting an attempt and failing, and keep a caller with a long deadline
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

// leave records that a caller has stopped waiting for the attempt o. If that
// was the last waiting caller and the attempt is running in the background,
// leave cancels the attempt and waits for it to end.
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
