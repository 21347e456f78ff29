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

// refusals are in the errors of net/http for a request that no instance could
// take. It has no types for them.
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

// malformed reports whether err is the fault of the request itself.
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
	// hungAfter is how long an instance must have kept its callers waiting, without
	// any response, before a request that they abandon counts against it.
	hungAfter = 250 * time.Millisecond

	// stalledAfter is how long an instance may take no more of an upload. It is longer
	// than hungAfter, because the caller may still be waiting gladly.
	stalledAfter = time.Second

	// forgetAfter is how long the silence of an unused address is remembered.
	forgetAfter = 10 * time.Minute
)

// silences tell an instance that hangs from a caller that is impatient. The error
// does not: behind a proxy, a caller's timeout is a cancellation like any other.
type silences struct {
	mu     sync.Mutex // guards the fields below
	byAddr map[string]silence
	swept  time.Time
}

// silence is what has happened since an instance's last response.
type silence struct {
	answered time.Time
	waited   time.Duration // by abandoned requests; those that overlap count once
	until    time.Time     // the end of what is counted
}

// answered notes a response from addr.
func (s *silences) answered(addr string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.set(addr, silence{answered: now, until: now})
}

// hangs notes that a request which has waited for addr since began was abandoned,
// or has stalled. It reports whether the instance is to blame.
func (s *silences) hangs(addr string, began time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, of := time.Now(), s.byAddr[addr]
	if of.answered.After(began) { // only this request is slow
		return false
	}
	of.waited += min(now.Sub(began), now.Sub(of.until))
	of.until = now
	s.set(addr, of)
	return of.waited >= hungAfter
}

// set also forgets the addresses that are no longer used. The caller holds mu.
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
