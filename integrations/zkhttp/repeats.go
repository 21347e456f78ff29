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

// maxKeptSends is how many connections to one instance may break on a request before its last try.
const maxKeptSends = 2

var errKeepsBreaking = errors.New("one connection after the other broke before the response")

// repeatLimiter keeps net/http from repeating a request on one kept connection after the
// other. After maxKeptSends it closes idle ones unused: to give up instead would fail a
// request whose connections are only stale. One that is new or was just freed is the last try.
type repeatLimiter struct{ base http.RoundTripper }

func (l repeatLimiter) RoundTrip(req *http.Request) (*http.Response, error) {
	// Only a context ends the repeats on connections that net/http takes for reused.
	ctx, cancel := context.WithCancelCause(req.Context())
	var sends atomic.Int32
	var spent, returned atomic.Bool
	resp, err := l.base.RoundTrip(req.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		WroteHeaderField: func(key string, _ []string) {
			if key == "Host" { // HTTP/2 has none, and other requests share its connection
				sends.Add(1)
			}
		},
		GotFirstResponseByte: func() { // a Base that retries has lost no connection
			sends.Store(0)
			spent.Store(false)
		},
		GotConn: func(got httptrace.GotConnInfo) {
			switch {
			case returned.Load(): // this is another request, made with the response's context
			case spent.Load():
				cancel(errKeepsBreaking)
				got.Conn.Close()
			case !got.Reused || sends.Load() < maxKeptSends:
			case got.WasIdle:
				got.Conn.Close()
			default: // It has overtaken a dial. If it were closed, that dial would overtake the next, and so on.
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
		cancel(nil) // net/http has finished, or handed the connection over
	} else {
		resp.Body = &cancelingBody{resp.Body, cancel} // a pointer, because callers may compare bodies
	}
	return resp, nil
}

// responseContext ends with the caller's context and not with the body, because a proxy's
// ModifyResponse uses it afterwards. It also has the values that a Base has added.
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

// cancelingBody frees the context of its request, also if it is read to its end and never closed.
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
