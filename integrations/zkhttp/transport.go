// SPDX-License-Identifier: Apache-2.0

package zkhttp

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"github.com/zk/zk/recipes"
)

// maxSends bounds the instances that get one request, since it may be what has
// made them fail.
const maxSends = 3

var errHung = errors.New("no response")

// Transport is an http.RoundTripper that balances requests over the instances
// of one service. Make it with NewTransport, and set its fields before the first
// request. It is safe for concurrent use.
//
// If an instance cannot be dialed, the request goes to the next one. If it fails
// later, without a response, it is sent again only if that is safe by the rules
// of net/http: its method is GET, HEAD, OPTIONS or TRACE, or it has an
// Idempotency-Key header, and it has no body or a GetBody. It is sent to at most
// three instances. net/http repeats it if a kept connection breaks, so each may get
// it three times, or with a body once on each idle connection. A response is returned
// whatever its status. A key helps only if your instances share the keys that they
// have seen.
//
// An instance that keeps failing is tried last for a while, by the rule of
// recipes.Provider.NoteResult. Every response is a success. A request that times
// out or is canceled is a failure only if the instance has kept its callers
// waiting for 250 ms without any response. So is a streamed body of which it takes
// no more for 1 s without any response, but that request goes on. A malformed request
// is none, nor is a caller's slow or broken upload. A wait for "100 Continue" counts.
//
// Without a quorum, the instances that were known last stay in use, also after the
// session has expired. On a client, a Transport that was never used has none.
type Transport[T any] struct {
	// Provider picks the instances. Replace it for a strategy other than
	// recipes.RoundRobin.
	Provider *recipes.Provider[T]

	// Base sends the requests. If it is nil, instances are dialed without a proxy,
	// for at most 5 s each, and other hosts are left to http.DefaultTransport.
	Base http.RoundTripper

	service  string
	direct   *http.Transport
	silences *silences
}

// NewTransport returns a transport for the URLs whose host is service, without
// a port. It sends other requests, such as redirects to other hosts, unchanged.
func NewTransport[T any](r *recipes.Registry[T], service string) *Transport[T] {
	direct := &http.Transport{
		DialContext:           (&net.Dialer{Timeout: 5 * time.Second}).DialContext,
		ForceAttemptHTTP2:     true,
		TLSHandshakeTimeout:   10 * time.Second,
		ExpectContinueTimeout: time.Second,
		IdleConnTimeout:       90 * time.Second,
		MaxIdleConnsPerHost:   64,
	}
	return &Transport[T]{Provider: r.Provider(service, nil), service: service, direct: direct, silences: &silences{}}
}

// RoundTrip implements http.RoundTripper. The Host header stays the request's,
// and the response's Request has the URL of the instance. For https it uses the
// instance's TLS port if it has one. It skips an instance without an address or a
// port, and then tries it last. So if some have only a TLS port, use one Transport
// for each scheme. Errors: that of the last instance that was tried, or those of
// recipes.Provider.Picks, such as recipes.ErrNoInstance.
func (t *Transport[T]) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.URL == nil || req.URL.Host != t.service {
		return t.baseOr(http.DefaultTransport).RoundTrip(req)
	}
	body := &bodySource{req: req}
	defer body.release()
	var failure error
	sends := 0
	for in, err := range t.Provider.Picks(req.Context()) {
		addr, ok := in.DialAddr(req.URL.Scheme == "https")
		if err == nil && !ok {
			t.Provider.NoteError(in) // Its turns would otherwise skew those of the others.
			continue
		}
		out := addressedTo(addr, req)
		if err == nil {
			out.Body, err = body.next()
		}
		if err != nil {
			return nil, fmt.Errorf("service %s: %w", t.service, errors.Join(err, failure))
		}
		began := time.Now()
		stopWatch := body.watch(func() bool { return t.blameIfHung(in, out.URL.Host, time.Now().Add(-stalledAfter)) })
		resp, sent, err := t.send(out)
		blamed := stopWatch()
		if err == nil {
			t.silences.answered(out.URL.Host)
			t.Provider.NoteResult(in, nil)
			return resp, nil
		}
		failure = fmt.Errorf("instance %s: %w", out.URL.Host, err)
		if abandoned(req) {
			if !blamed {
				t.blameIfHung(in, out.URL.Host, body.waitingSince(began))
			}
			break
		}
		if body.failed() || malformed(err) {
			break
		}
		if !blamed {
			t.Provider.NoteResult(in, err)
		}
		if sent {
			sends++
		}
		if sends > 0 && !repeatable(req) || sends == maxSends || !body.rewind() {
			break
		}
	}
	if failure == nil {
		failure = fmt.Errorf("service %s: %w: none has an address and a port", t.service, recipes.ErrNoInstance)
	}
	return nil, failure
}

// blameIfHung counts a wait for the instance at addr, and reports whether that was a failure.
func (t *Transport[T]) blameIfHung(in recipes.Instance[T], addr string, since time.Time) bool {
	hung := t.silences.hangs(addr, since)
	if hung {
		t.Provider.NoteResult(in, errHung)
	}
	return hung
}

// send makes one attempt. If that fails, sent says whether the instance may have
// got the request.
func (t *Transport[T]) send(req *http.Request) (_ *http.Response, sent bool, _ error) {
	// net/http closes the connection if it finds a request malformed while writing
	// it. It may then return the error of its reader, which would blame the instance.
	var refusal atomic.Pointer[error]
	trace := &httptrace.ClientTrace{WroteRequest: func(wrote httptrace.WroteRequestInfo) {
		if wrote.Err != nil && malformed(wrote.Err) {
			refusal.Store(new(wrote.Err))
		}
	}}
	// When a kept connection fails, net/http dials again for a repeatable request.
	// The error of that dial hides that the instance has had it.
	var written atomic.Bool
	base := t.baseOr(t.direct)
	if repeatable(req) {
		trace.WroteHeaders = func() { written.Store(true) }
		if req.Body == nil || req.Body == http.NoBody { // net/http gives up if it cannot write a body
			base = repeatLimiter{base}
		}
	}
	resp, err := base.RoundTrip(req.WithContext(httptrace.WithClientTrace(req.Context(), trace)))
	if cause := refusal.Load(); cause != nil && err != nil && !malformed(err) {
		err = *cause
	}
	op, ok := errors.AsType[*net.OpError](err)
	return resp, !ok || op.Op != "dial" || written.Load(), err
}

func (t *Transport[T]) baseOr(fallback http.RoundTripper) http.RoundTripper {
	if t.Base != nil {
		return t.Base
	}
	return fallback
}

// addressedTo returns a copy of req for an instance.
func addressedTo(addr string, req *http.Request) *http.Request {
	out, url := *req, *req.URL
	if out.Host == "" {
		out.Host = url.Host
	}
	out.URL, url.Host = &url, addr
	return &out
}

// repeatable reports whether req does no harm if two instances handle it.
func repeatable(req *http.Request) bool {
	switch req.Method {
	case "", http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		return true
	}
	_, key := req.Header["Idempotency-Key"]
	_, oldKey := req.Header["X-Idempotency-Key"]
	return key || oldKey
}

// Close closes the Provider, and the idle connections unless they are Base's.
// Later requests for the service fail with zk.ErrClosed. It is idempotent.
func (t *Transport[T]) Close() {
	t.Provider.Close()
	t.direct.CloseIdleConnections()
}
