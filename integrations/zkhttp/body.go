// SPDX-License-Identifier: Apache-2.0

package zkhttp

import (
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// bodySource gives each attempt the body of a request. The caller's Body is
// closed once, however many attempts there are.
type bodySource struct {
	req   *http.Request
	given bool  // an attempt has had the Body
	loan  *loan // the last attempt's, if the request has a Body and no GetBody
}

// next returns the body for an attempt.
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

// rewind reports whether another attempt can have the whole body.
func (b *bodySource) rewind() bool {
	if b.loan == nil {
		return true
	}
	b.given = b.loan.settle(false)
	return !b.given
}

// failed reports whether the last attempt could not read the body.
func (b *bodySource) failed() bool { return b.loan != nil && b.loan.failed.Load() }

// watch calls stalled when the next attempt has taken a part of a
// streamed body and then no more for stalledAfter. A proxy does not notice that its
// caller has gone while some of the body is unread, so such an attempt may never end.
// stalled reports whether it has blamed the instance, and is then not called again.
// stop reports the same.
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
	l.stall.Stop() // until the first Read
	return func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.stall.Stop()
		l.stall = nil
		return blamed
	}
}

// waitingSince returns since when an attempt has waited for its instance, and not
// for the caller's body. The wait for a "100 Continue" is added, because a proxy
// notices that its caller has gone only afterwards, when it reads the body.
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

// release leaves the Body to the attempt that has it, or closes it.
func (b *bodySource) release() {
	if !b.given && b.req.Body != nil {
		b.req.Body.Close()
	} else if b.loan != nil {
		b.loan.settle(true)
	}
}

// loan is a body that can be taken back until its first Read. A proxy's requests
// have no GetBody, and a RoundTripper closes the body even if it cannot dial. It
// may also read or close it after RoundTrip has returned.
type loan struct {
	body   io.ReadCloser
	failed atomic.Bool

	mu                    sync.Mutex // guards the fields below
	settled, kept, closed bool
	reading               bool
	firstRead             time.Time   // when the first Read began
	lastRead              time.Time   // when the last Read returned
	stall                 *time.Timer // runs between two Reads; nil once the attempt has ended
}

// settle decides whether the attempt keeps the body. The first call wins.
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
