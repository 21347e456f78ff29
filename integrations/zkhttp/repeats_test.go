// SPDX-License-Identifier: Apache-2.0

package zkhttp_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// A connection becomes free while a request dials for its third try. net/http hands that
// one over, and takes the connection of the overtaken dial for reused too.
func TestFreedConnectionIsTheLastTry(t *testing.T) {
	for _, breaks := range []int32{2, 1000} {
		onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
			var runs, dials atomic.Int32
			f.listen("a", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/unlucky" && runs.Add(1) <= breaks {
					panic(http.ErrAbortHandler)
				}
				time.Sleep(100 * time.Millisecond)
			}))
			f.offer("a")
			time.Sleep(time.Second)
			base := f.transport.Base.(*http.Transport)
			dial := base.DialContext
			base.MaxIdleConnsPerHost = 10
			base.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
				dials.Add(1)
				time.Sleep(200 * time.Millisecond)
				return dial(ctx, network, addr)
			}
			var callers sync.WaitGroup
			get := func() { text(f.client.Get("http://search/")) }
			for range 3 {
				callers.Go(get)
			}
			callers.Wait()
			dials.Store(0)
			callers.Go(get)
			time.Sleep(time.Millisecond)
			_, err := text(f.client.Get("http://search/unlucky"))
			if (err == nil) != (breaks == 2) || errors.Is(err, context.Canceled) || runs.Load() != 3 || dials.Load() > 2 {
				t.Errorf("if %d tries break: %d runs, %d dials, %v; want 3 runs and at most 2 dials", breaks, runs.Load(), dials.Load(), err)
			}
			time.Sleep(time.Second) // for the last dial
		})
	}
}

// tagging is a Base that adds a value to the context of each request, and remembers the last.
type tagging struct {
	http.RoundTripper
	last context.Context
}

type tag struct{}

func (b *tagging) RoundTrip(req *http.Request) (*http.Response, error) {
	b.last = context.WithValue(req.Context(), tag{}, "tagged")
	return b.RoundTripper.RoundTrip(req.WithContext(b.last))
}

// A poller's context must not collect those of its requests, and a proxy's ModifyResponse
// makes calls with the response's.
func TestBodyEndsTheContextOfItsRequestButNotOfItsResponse(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		f.start("a")
		base := &tagging{RoundTripper: f.transport.Base}
		f.transport.Base = base
		for name, row := range map[string]struct {
			method string
			finish func(io.ReadCloser)
		}{
			"no body": {"HEAD", func(io.ReadCloser) {}},
			"read":    {"GET", func(body io.ReadCloser) { io.ReadAll(body) }},
			"closed":  {"GET", func(body io.ReadCloser) { body.Close() }},
		} {
			ctx, cancel := context.WithCancelCause(f.Ctx)
			req, err := http.NewRequestWithContext(ctx, row.method, "http://search/", nil)
			must(t, err)
			resp, err := f.transport.RoundTrip(req)
			must(t, err)
			if row.method == "GET" && base.last.Err() != nil {
				t.Errorf("%s: the request's context has ended before its body", name)
			}
			if !reflect.ValueOf(resp.Body).Comparable() {
				t.Errorf("%s: the body is a %T, so middleware that compares it would panic", name, resp.Body)
			}
			row.finish(resp.Body)
			if base.last.Err() == nil {
				t.Errorf("%s: the request's context lives on", name)
			}
			shown := resp.Request.Context()
			if shown.Err() != nil || shown.Value(tag{}) != "tagged" {
				t.Errorf("%s: the response's context has %v and the value %v, want no error and the Base's value", name, shown.Err(), shown.Value(tag{}))
			}
			cancel(io.ErrClosedPipe)
			if got := context.Cause(shown); got != io.ErrClosedPipe {
				t.Errorf("%s: the response's context ends with %v, want the caller's cause", name, got)
			}
		}
	})
}

func TestCallsWithAResponsesContextAreNotLimited(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		f.keepConnections(5, "a")
		resp, err := f.client.Get("http://search/")
		must(t, err)
		defer resp.Body.Close()
		base := f.transport.Base.(*http.Transport)
		base.DialContext = func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("it dials") }
		var callers sync.WaitGroup
		for range 4 {
			callers.Go(func() {
				req, _ := http.NewRequestWithContext(resp.Request.Context(), "PUT", "http://a/", nil)
				if _, err := text(base.RoundTrip(req)); err != nil {
					t.Errorf("got %v, want a response on a kept connection", err)
				}
			})
			time.Sleep(10 * time.Millisecond)
		}
		callers.Wait()
	})
}

func TestUpgradedConnectionStaysOpen(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		f.listen("a", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			conn, _, _ := http.NewResponseController(w).Hijack()
			defer conn.Close()
			io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
			io.CopyN(conn, conn, 4)
		}))
		f.offer("a")
		time.Sleep(time.Second)
		req, err := http.NewRequestWithContext(f.Ctx, "GET", "http://search/", nil)
		must(t, err)
		req.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"echo"}}
		resp, err := f.transport.RoundTrip(req)
		must(t, err)
		defer resp.Body.Close()
		time.Sleep(time.Second)
		_, err = io.WriteString(resp.Body.(io.Writer), "ping")
		must(t, err)
		if got, err := io.ReadAll(resp.Body); string(got) != "ping" {
			t.Errorf("got %q, %v; want the echo", got, err)
		}
	})
}
