// SPDX-License-Identifier: Apache-2.0

package zkhttp

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

// refusals lists fragments of the error messages with which net/http rejects a
// malformed request, which would fail on every instance. The errors must be
// matched by their text, because net/http has no types for them.
var refusals = []string{
	"net/http: invalid header",
	"net/http: invalid trailer",
	"net/http: invalid method",
	"net/http: can't write control character",
	"unsupported protocol scheme",
	"http: nil Request.Header",
	"http: invalid Host header",
	"http: ContentLength=",
	"http: Request.ContentLength=",
	"request body larger than specified content length",
	"invalid Trailer key",
}

// malformed reports whether err was caused by the request itself, and not by
// the instance that it was sent to.
func malformed(err error) bool {
	text := err.Error()
	return slices.ContainsFunc(refusals, func(refusal string) bool { return strings.Contains(text, refusal) })
}

// abandoned reports whether the caller has stopped waiting for req.
func abandoned(req *http.Request) bool {
	select {
	case <-req.Cancel: //nolint:staticcheck // http.Client.Timeout closes it, often before the context ends
		return true
	default:
		return req.Context().Err() != nil
	}
}

const (
	// hungAfter is how long an instance must have kept callers waiting, without
	// sending any response, before a request that times out or is canceled
	// counts as a failure of that instance.
	hungAfter = 250 * time.Millisecond

	// stalledAfter is how long an instance may stop reading a streamed request
	// body before the upload counts as stalled. It is longer than hungAfter,
	// because the caller has not given up, and may be content to wait.
	stalledAfter = time.Second

	// forgetAfter is how long silences keeps its record of an address that is
	// no longer used.
	forgetAfter = 10 * time.Minute
)

// silences tracks how long each instance has kept callers waiting since its
// last response, in order to tell a hung instance from an impatient caller. The
// request's error cannot tell them apart, because in a reverse proxy a caller's
// timeout looks like any other cancellation.
type silences struct {
	mu     sync.Mutex // guards the fields below
	byAddr map[string]silence
	swept  time.Time
}

// silence records when one instance last responded, and how long it has kept
// callers waiting since then.
type silence struct {
	answered time.Time
	waited   time.Duration // total wait of abandoned requests; overlapping waits count once
	until    time.Time     // the time up to which waits have been counted
}

// answered records a response from addr, which resets the time that addr has
// kept callers waiting.
func (s *silences) answered(addr string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.set(addr, silence{answered: now, until: now})
}

// hangs records that a request has waited in vain for the instance at addr
// since the given time. It is called when a request is abandoned by its caller,
// or when its upload has stalled. hangs reports whether the instance should be
// considered hung. That is the case once such waits add up to hungAfter, with
// no response in between.
func (s *silences) hangs(addr string, began time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, of := time.Now(), s.byAddr[addr]
	if of.answered.After(began) { // the instance has answered another request in the meantime
		return false
	}
	of.waited += min(now.Sub(began), now.Sub(of.until))
	of.until = now
	s.set(addr, of)
	return of.waited >= hungAfter
}

// set stores the record for addr, and occasionally deletes the records of
// addresses that are no longer used. The caller must hold s.mu.
func (s *silences) set(addr string, to silence) {
	if s.byAddr == nil {
		s.byAddr = map[string]silence{}
	}
	s.byAddr[addr] = to
	if to.until.Sub(s.swept) > forgetAfter {
		s.swept = to.until
		maps.DeleteFunc(s.byAddr, func(_ string, of silence) bool { return s.swept.Sub(of.until) > forgetAfter })
	}
}
