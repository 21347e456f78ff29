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

// maxSends is the most instances to which one request is sent. There is a limit
// because the request itself may be what makes the instances fail.
const maxSends = 3

var errHung = errors.New("no response")

// Transport is an http.RoundTripper that balances requests over the instances
// of one service. Create it with [NewTransport], and set its fields before the
// first request. It is safe for concurrent use.
//
// # Retries
//
// If an instance cannot be dialed, the request is sent to the next instance. If
// an instance responds, the response is returned, whatever its status code.
//
// If a request fails after the dial but without a response, the instance may
// have processed it. The request is then sent to another instance only if that
// is safe, which requires both of these:
//
//   - The request is idempotent: its method is GET, HEAD, OPTIONS or TRACE, or
//     it has an Idempotency-Key header. That header prevents duplicate
//     processing only if each instance knows which keys the other instances
//     have seen.
//   - The whole body can still be sent: the request has no body, or it has a
//     GetBody function, or no attempt has begun to read its body.
//
// The Transport sends a request to at most three instances. Each of them may
// receive the request more than once, because net/http does its own retries
// when a keep-alive connection breaks. An instance might receive a request
// without a body three times. It might receive a request with a body once for
// each idle connection to that instance.
//
// # Failing instances
//
// An instance that keeps failing is tried last for a while.
// [recipes.Provider.NoteResult] describes how many failures that takes. For
// this purpose, the Transport classifies requests as follows:
//
//   - Every response is a success, whatever its status code.
//   - A failed dial or a broken connection is a failure.
//   - A request that times out or is canceled is a failure only if the instance
//     is unresponsive. An instance is unresponsive once such requests have
//     waited for it for a total of 250 ms since its last response. Overlapping
//     waits count only once. Time spent waiting for "100 Continue" is included.
//   - A request with a streamed body is a failure if the instance stops reading
//     the body for 1 s without sending any response. The request itself
//     continues.
//   - A malformed request is not a failure of the instance, and neither is a
//     slow or broken upload by the caller.
//
// # Without a quorum
//
// While the ensemble has no quorum, the Transport keeps using the last known
// instances, even after the session has expired. If the registry uses a client
// of the ensemble instead of a member, the Transport knows no instances before
// its first request. If that request comes during the outage, there are no
// known instances to fall back on.
type Transport[T any] struct {
	// Provider picks the instance for each request. Replace it to use a
	// strategy other than recipes.RoundRobin.
	Provider *recipes.Provider[T]

	// Base is the RoundTripper that sends the requests. If Base is nil,
	// instances are dialed directly, without a proxy and with a timeout of 5 s
	// each, and requests for other hosts are sent with http.DefaultTransport.
	Base http.RoundTripper

	service  string
	direct   *http.Transport
	silences *silences
}

// NewTransport returns a Transport for the given service in r. The Transport
// balances the requests whose URL has the service's name as its host, without a
// port. It sends all other requests, such as redirects to other hosts,
// unchanged.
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

// RoundTrip implements http.RoundTripper. It replaces the host in the URL with
// an instance's address, but keeps the request's Host header. The Request field
// of the response has the instance's URL.
//
// For https, RoundTrip uses an instance's TLS port if the instance has one.
// RoundTrip skips an instance that lacks an address or a usable port, and the
// Transport tries that instance last in later requests.
//
// If some instances have only a TLS port, use separate Transports for http and
// https. Otherwise an http request, which has to skip those instances, makes
// the Transport try them last for https requests too.
//
// If the request fails, RoundTrip returns the error from the last instance that
// it tried, or an error of [recipes.Provider.Picks], such as
// [recipes.ErrNoInstance].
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
			// This instance has no usable address. Report it as failed, so that
			// the Provider tries it last for a while. If it were only skipped,
			// the requests that were meant for it would be spread unevenly over
			// the other instances.
			t.Provider.NoteError(in)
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

// blameIfHung records that a request has been waiting for the instance at addr
// since the given time. If the instance now counts as hung, blameIfHung reports
// a failure to the Provider and returns true.
func (t *Transport[T]) blameIfHung(in recipes.Instance[T], addr string, since time.Time) bool {
	hung := t.silences.hangs(addr, since)
	if hung {
		t.Provider.NoteResult(in, errHung)
	}
	return hung
}

// send makes one attempt to send req. If the attempt fails, sent reports
// whether the instance may have received the request.
func (t *Transport[T]) send(req *http.Request) (_ *http.Response, sent bool, _ error) {
	// If net/http finds out that a request is malformed while writing it,
	// net/http closes the connection, and may return the resulting read error.
	// That error would be blamed on the instance, so capture the original error
	// here.
	var refusal atomic.Pointer[error]
	trace := &httptrace.ClientTrace{WroteRequest: func(wrote httptrace.WroteRequestInfo) {
		if wrote.Err != nil && malformed(wrote.Err) {
			refusal.Store(new(wrote.Err))
		}
	}}
	// Track whether the request has been written, because a dial error does not
	// prove that nothing was sent. net/http may send an idempotent request on a
	// keep-alive connection that then breaks. It dials again in that case, and
	// returns the error of that dial.
	var written atomic.Bool
	base := t.baseOr(t.direct)
	if repeatable(req) {
		trace.WroteHeaders = func() { written.Store(true) }
		// repeatLimiter works only for requests without a body. It closes idle
		// connections to make net/http move on to another connection. With a
		// body, net/http would fail to write the body to the closed connection,
		// and would give up instead of retrying.
		if req.Body == nil || req.Body == http.NoBody {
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

// addressedTo returns a shallow copy of req whose URL points to addr, and whose
// Host header is unchanged.
func addressedTo(addr string, req *http.Request) *http.Request {
	out, url := *req, *req.URL
	if out.Host == "" {
		out.Host = url.Host
	}
	out.URL, url.Host = &url, addr
	return &out
}

// repeatable reports whether req is idempotent, judging by its method and
// headers, so that it is safe for two instances to handle it.
func repeatable(req *http.Request) bool {
	switch req.Method {
	case "", http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		return true
	}
	_, key := req.Header["Idempotency-Key"]
	_, oldKey := req.Header["X-Idempotency-Key"]
	return key || oldKey
}

// Close closes the Provider and the Transport's own idle connections, but not
// the connections of Base. Later requests for the service fail with
// zk.ErrClosed. It is safe to call Close more than once.
func (t *Transport[T]) Close() {
	t.Provider.Close()
	t.direct.CloseIdleConnections()
}
