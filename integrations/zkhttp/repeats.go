// SPDX-License-Identifier: Apache-2.0

package zkhttp

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
)

// maxKeptSends is how many times a request may be sent to one instance over
// keep-alive connections that then break. After that, the request gets one last
// try on that instance.
const maxKeptSends = 2

var errKeepsBreaking = errors.New("one connection after the other broke before the response")

// repeatLimiter limits net/http's own retries. When a reused keep-alive
// connection breaks, net/http sends an idempotent request again on the next
// connection, and could go through its whole pool in this way.
//
// After maxKeptSends sends, the request gets one last try, on a connection that
// is new or has only just become available. To get such a connection,
// repeatLimiter closes each idle connection that net/http picks, before the
// request is written to it. Without the last try, a request would fail merely
// because the pool's connections were stale.
type repeatLimiter struct{ base http.RoundTripper }

func (l repeatLimiter) RoundTrip(req *http.Request) (*http.Response, error) {
	// Canceling the context is the only way to stop net/http from retrying on
	// connections that it considers reused.
	ctx, cancel := context.WithCancelCause(req.Context())
	var sends atomic.Int32
	var spent, returned atomic.Bool
	resp, err := l.base.RoundTrip(req.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		WroteHeaderField: func(key string, _ []string) {
			// Count only HTTP/1 sends. HTTP/2 writes no Host header, and its
			// connection is shared with other requests.
			if key == "Host" {
				sends.Add(1)
			}
		},
		// A response has arrived, so start counting again. If a custom Base now
		// retries, the reason is not a broken connection.
		GotFirstResponseByte: func() {
			sends.Store(0)
			spent.Store(false)
		},
		GotConn: func(got httptrace.GotConnInfo) {
			switch {
			case returned.Load(): // a different request, made with the response's context
			case spent.Load():
				cancel(errKeepsBreaking)
				got.Conn.Close()
			case !got.Reused || sends.Load() < maxKeptSends:
			case got.WasIdle:
				got.Conn.Close()
			// This connection was not idle in the pool, but became available
			// while the request's own dial was still in progress. Use it for
			// the last try, because closing it could cause a loop. net/http
			// would dial again, and would get the earlier dial's connection in
			// the meantime. That connection would be closed for the same
			// reason, and so on.
			default:
				spent.Store(true)
			}
		},
	})))
	returned.Store(true)
	if err != nil || resp == nil {
		cancel(nil)
		return resp, err
	}
	if resp.Request != nil {
		values := context.WithoutCancel(resp.Request.Context())
		resp.Request = resp.Request.WithContext(responseContext{req.Context(), values})
	}
	if resp.Body == nil || resp.Body == http.NoBody || resp.StatusCode == http.StatusSwitchingProtocols {
		cancel(nil) // net/http has finished with the request, or has handed over the connection
	} else {
		resp.Body = &cancelingBody{resp.Body, cancel} // a pointer, because callers may compare bodies with ==
	}
	return resp, nil
}

// responseContext is the context of a response's Request. It is canceled with
// the caller's context, and not when the response body is finished, because a
// reverse proxy's ModifyResponse may still use it after that. It also carries
// the values that a custom Base has added to the request's context.
type responseContext struct {
	context.Context
	values context.Context
}

func (c responseContext) Value(key any) any {
	if v := c.values.Value(key); v != nil {
		return v
	}
	return c.Context.Value(key)
}

// cancelingBody is a response body that cancels its request's context, to free
// the context's resources. It does so when it is closed, and also when a Read
// reaches the end or fails, in case the caller never closes it.
type cancelingBody struct {
	io.ReadCloser
	cancel context.CancelCauseFunc
}

func (b *cancelingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil {
		b.cancel(nil)
	}
	return n, err
}

func (b *cancelingBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}
