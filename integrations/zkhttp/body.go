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

// waitingSince returns since when an attempt has waited for its instance, and not
// for the caller's body.
func (b *bodySource) waitingSince(began time.Time) time.Time {
	if b.loan == nil {
		return began
	}
	b.loan.mu.Lock()
	defer b.loan.mu.Unlock()
	switch {
	case b.loan.reading:
		return time.Now()
	case b.loan.lastRead.IsZero():
		return began
	}
	return b.loan.lastRead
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
	lastRead              time.Time // when the last Read began or returned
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
	l.setReading(true)
	defer l.setReading(false)
	n, err := l.body.Read(p)
	if err != nil && err != io.EOF {
		l.failed.Store(true)
	}
	return n, err
}

func (l *loan) setReading(reading bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reading, l.lastRead = reading, time.Now()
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
