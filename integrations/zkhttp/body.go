// SPDX-License-Identifier: Apache-2.0

package zkhttp

import (
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// bodySource supplies a request's body to each attempt to send the request. It
// ensures that the caller's Body is closed exactly once, however many attempts
// there are.
type bodySource struct {
	req   *http.Request
	given bool  // req.Body has been handed to an attempt
	loan  *loan // the last attempt's body, if req has a Body but no GetBody
}

// next returns the body to use for the next attempt.
func (b *bodySource) next() (io.ReadCloser, error) {
	again := b.given
	b.given = true
	switch {
	case b.req.Body == nil || b.req.Body == http.NoBody:
	case b.req.GetBody == nil:
		b.loan = &loan{body: b.req.Body}
		return b.loan, nil
	case again:
		return b.req.GetBody()
	}
	return b.req.Body, nil
}

// rewind prepares for another attempt, and reports whether the complete body
// can be sent again. It cannot if the request has no GetBody and the last
// attempt has begun to read the body.
func (b *bodySource) rewind() bool {
	if b.loan == nil {
		return true
	}
	b.given = b.loan.settle(false)
	return !b.given
}

// failed reports whether reading the caller's body failed during the last
// attempt.
func (b *bodySource) failed() bool { return b.loan != nil && b.loan.failed.Load() }

// watch detects a stalled upload in the attempt that is about to start. If the
// attempt reads part of a streamed body (one without GetBody) and then reads no
// more for stalledAfter, watch calls the stalled callback. Such an attempt
// might otherwise never end, because a reverse proxy does not notice that its
// caller has disconnected while part of the body is unread.
//
// The callback must return true if it has recorded a failure of the instance.
// Once it has returned true, it is not called again. watch returns a function
// that ends the watch, and that reports whether the callback ever returned
// true.
func (b *bodySource) watch(stalled func() bool) (stop func() bool) {
	l := b.loan
	if l == nil {
		return func() bool { return false }
	}
	blamed := false
	l.stall = time.AfterFunc(stalledAfter, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.stall != nil && !l.reading && !blamed {
			blamed = stalled()
		}
	})
	l.stall.Stop() // the first Read starts the timer
	return func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.stall.Stop()
		l.stall = nil
		return blamed
	}
}

// waitingSince returns the time since which an attempt has been waiting for the
// instance, given the time at which the attempt began. Time spent waiting for
// the caller to supply the body is not the instance's fault, so the wait is
// normally measured from the last Read of the body.
//
// A request with an Expect header also waits for the instance before the first
// Read, until "100 Continue" arrives. waitingSince includes that wait, by
// returning a time that is earlier by the same amount. The wait would otherwise
// never be counted, because a reverse proxy notices that its caller has
// disconnected only later, when it reads the body.
func (b *bodySource) waitingSince(began time.Time) time.Time {
	if b.loan == nil {
		return began
	}
	b.loan.mu.Lock()
	defer b.loan.mu.Unlock()
	since := b.loan.lastRead
	switch {
	case b.loan.reading:
		since = time.Now()
	case since.IsZero():
		return began
	}
	if b.req.Header.Get("Expect") != "" {
		since = since.Add(-b.loan.firstRead.Sub(began))
	}
	return since
}

// release is called when there will be no more attempts. If an attempt has the
// caller's Body, that attempt becomes responsible for closing it. Otherwise
// release closes the Body.
func (b *bodySource) release() {
	if !b.given && b.req.Body != nil {
		b.req.Body.Close()
	} else if b.loan != nil {
		b.loan.settle(true)
	}
}

// loan wraps a request body that is lent to one attempt. Until the attempt
// first reads from it, the body can be taken back and given to another attempt.
//
// A loan makes it possible to retry a reverse proxy's request. Such a request
// has no GetBody, so a retry needs the original body, but a RoundTripper closes
// the body even if it fails to dial. A RoundTripper may also read or close the
// body after RoundTrip has returned.
type loan struct {
	body   io.ReadCloser
	failed atomic.Bool

	mu                    sync.Mutex // guards the fields below
	settled, kept, closed bool
	reading               bool
	firstRead             time.Time   // when the first Read began
	lastRead              time.Time   // when the last Read returned
	stall                 *time.Timer // runs between Reads to detect a stall; nil once the attempt has ended
}

// settle decides whether the attempt keeps the body or has to give it back, and
// returns the decision. Only the first call decides, and later calls return the
// same result.
func (l *loan) settle(keep bool) (kept bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.settled {
		l.settled, l.kept = true, keep
		if keep && l.closed {
			l.body.Close()
		}
	}
	return l.kept
}

func (l *loan) Read(p []byte) (int, error) {
	if !l.settle(true) {
		return 0, http.ErrBodyReadAfterClose
	}
	l.beginRead()
	n, err := l.body.Read(p)
	l.endRead(err == nil)
	if err != nil && err != io.EOF {
		l.failed.Store(true)
	}
	return n, err
}

func (l *loan) beginRead() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reading = true
	if l.firstRead.IsZero() {
		l.firstRead = time.Now()
	}
	if l.stall != nil {
		l.stall.Stop()
	}
}

func (l *loan) endRead(more bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reading, l.lastRead = false, time.Now()
	if l.stall != nil && more {
		l.stall.Reset(stalledAfter)
	}
}

func (l *loan) Close() error {
	l.mu.Lock()
	now := l.kept && !l.closed
	l.closed = true
	l.mu.Unlock()
	if now {
		return l.body.Close()
	}
	return nil
}
