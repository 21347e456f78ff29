// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"errors"
	"fmt"
	"runtime"
	"time"
)

// errEnded is reported for a function that did not return, because its
// goroutine was ended by runtime.Goexit.
var errEnded = errors.New("its goroutine exited")

// spawn runs f on a new goroutine, and returns a channel that receives f's
// result. The channel also receives an error if f panics, faults on
// memory-mapped data or calls runtime.Goexit.
func spawn(f func() error) <-chan error {
	done := make(chan error, 1)
	go func() {
		err := errEnded
		defer func() { done <- err }()
		err = Protect(f)
	}()
	return done
}

// call runs f on a new goroutine, and waits for the result. f accesses the
// underlying log, stable store or snapshot store. If the Store has failed or is
// closed, call returns an error without running f.
//
// The op argument names the operation in errors and warnings. The patience p
// selects how long call waits if f hangs.
//
// If the call times out, f keeps running in the background, so f must not use
// any memory that the caller may change after call has returned.
func (s *Store) call(op string, p patience, f func() error) error {
	s.mu.Lock()
	err := s.err
	if s.closed {
		err = ErrClosed
	}
	if err != nil {
		s.mu.Unlock()
		return err
	}
	s.calls++
	s.mu.Unlock()
	return s.await(spawn(func() error {
		defer s.endCall()
		return f()
	}), op, p, 0)
}

// endCall records that a call to an underlying store has finished. If it was
// the last call of a closed store, Close can now release the underlying stores.
func (s *Store) endCall() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls--
	if s.calls == 0 && s.closed {
		close(s.idle)
	}
}

// callOrFail is like Store.call, but treats any error other than ErrClosed as
// fatal, and marks the store as failed.
func (s *Store) callOrFail(op string, p patience, f func() error) error {
	err := s.call(op, p, f)
	if err == nil || err == ErrClosed {
		return err
	}
	if _, stalled := errors.AsType[*StallError](err); !stalled { // a StallError already includes op
		err = fmt.Errorf("%s: %w", op, err)
	}
	return s.fail(err)
}

// callHere is like callOrFail, but runs f on the calling goroutine, which saves
// a switch between goroutines. The drawback is that a timeout cannot unblock
// the caller: the store is marked as failed, but the caller stays in f. Use
// callHere only on a goroutine whose exit no other code waits for.
func (s *Store) callHere(op string, f func() error) (err error) {
	if s.timeout >= 0 {
		done := make(chan error)
		defer close(done)
		defer time.AfterFunc(s.tick(), func() {
			if stalled := s.await(done, op, stalls, 1); stalled != nil {
				s.fail(stalled)
			}
		}).Stop()
	}
	defer func() {
		if err != nil {
			err = s.fail(fmt.Errorf("%s: %w", op, err))
		}
	}()
	err = errEnded // this error remains if f calls runtime.Goexit
	return Protect(f)
}

// write is like callOrFail, but holds the write lock while f runs. It is for
// calls that modify the log or the stable store.
func (s *Store) write(op string, f func() error) error {
	return s.writes.do(op, func() error { return s.callOrFail(op, stalls, f) })
}

// fail marks the store as failed with err, and calls Config.Fail, unless the
// store has failed already. In both cases it returns the error with which the
// store first failed.
func (s *Store) fail(err error) error {
	s.mu.Lock()
	if s.err != nil {
		defer s.mu.Unlock()
		return s.err
	}
	s.err = err
	s.progress.Broadcast()
	close(s.dead)
	s.mu.Unlock()
	s.logger.Debug("store failed", "err", err)
	if s.onFail != nil {
		s.onFail(err)
	}
	return err
}

// failure returns the error with which the store first failed, or nil if it has
// not failed.
func (s *Store) failure() error { return s.currentStatus().err }

// exitOnError filters the errors that are about to be returned to raft. It
// returns err if that is nil or ErrClosed, which raft tolerates. Raft would
// panic on any other error, so exitOnError instead marks the store as failed
// and ends the calling goroutine with runtime.Goexit.
func (s *Store) exitOnError(err error) error {
	if err != nil && err != ErrClosed {
		s.fail(err)
		runtime.Goexit()
	}
	return err
}

// Guard runs f on a new goroutine and returns f's error. It also returns an
// error if f panics, or if the store fails and ends that goroutine. Use it for
// code that calls the store's raft methods on the caller's goroutine, such as
// raft.NewRaft.
func (s *Store) Guard(f func() error) error {
	err := <-spawn(f)
	if failure := s.failure(); err == errEnded && failure != nil {
		return failure
	}
	return err
}

// Failed reports whether the store has failed. A member whose store has failed
// must not vote, and must not send anything that it may not have written to
// disk. The other members then elect a leader whose store works.
func (s *Store) Failed() bool {
	select {
	case <-s.dead:
		return true
	default:
		return false
	}
}

// Close flushes the pending appends, rejects further calls, waits for the
// running calls to return, and then releases the underlying stores. It is safe
// to call Close more than once.
//
// If the disk hangs, Close waits only until a call counts as stalled, and it
// does not wait at all for a call that has already timed out. Close then
// returns a *StallError, and the underlying stores are released in the
// background if the hung call ever returns.
func (s *Store) Close() error {
	s.BeginClose()
	// The error is ignored, because a failed flush loses no entry that has been
	// acknowledged (see Store.Stored).
	s.Flushed(wholeLog)
	s.mu.Lock()
	again := s.closed
	s.closed = true
	s.progress.Broadcast()
	if s.calls == 0 && !again {
		close(s.idle)
	}
	stalled, hung := errors.AsType[*StallError](s.err)
	hung = hung && s.calls > 0
	s.mu.Unlock()
	if again {
		<-s.ended
		return s.closeErr
	}
	defer close(s.ended)
	done := spawn(func() error {
		defer s.released.Store(true)
		<-s.idle
		if s.release == nil {
			return nil
		}
		return s.release()
	})
	if hung {
		s.closeErr = stalled
	} else {
		s.closeErr = s.await(done, "closing the store", givesUp, 0)
	}
	return s.closeErr
}

// Released reports whether the underlying stores have been released. If Close
// has given up on a stalled call, Released returns false even after Close has
// returned, until that call ends.
func (s *Store) Released() bool { return s.released.Load() }
