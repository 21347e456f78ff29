// SPDX-License-Identifier: Apache-2.0

package zkhttp_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// On a kept connection net/http repeats the request itself, and then returns the
// error of a dial.
func TestRequestThatCrashesInstancesReachesThree(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		base := f.dialer("counting")
		dial := base.DialContext
		var reached atomic.Int32
		base.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if reached.Load() > 0 {
				return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
			}
			return dial(ctx, network, addr)
		}
		f.transport.Base = base
		var names []string
		for i := range 8 {
			names = append(names, fmt.Sprint("s", i))
			f.listen(names[i], http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/crash" {
					reached.Add(1)
					panic(http.ErrAbortHandler)
				}
				fmt.Fprint(w, "s", i)
			}))
			f.offer(names[i])
		}
		time.Sleep(time.Second)
		f.Spread(names...)
		if _, err := text(f.client.Get("http://search/crash")); err == nil || reached.Load() != 3 {
			t.Errorf("it reached %d instances, %v; want 3 and an error", reached.Load(), err)
		}
	})
}

func TestMalformedRequestsCountAgainstNoInstance(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		f.start("a", "b", "c", "d")
		f.transport.Provider.Threshold = 1
		for name, spoil := range map[string]func(*http.Request){
			"header":     func(r *http.Request) { r.Header.Set("Authorization", "token\n") },
			"nil header": func(r *http.Request) { r.Header = nil },
			"trailer":    func(r *http.Request) { r.Trailer = http.Header{"a b": nil} },
			"method":     func(r *http.Request) { r.Method = "a b" },
			"scheme":     func(r *http.Request) { r.URL.Scheme = "ftp" },
			"query":      func(r *http.Request) { r.URL.RawQuery = "\n" },
			"short body": func(r *http.Request) { r.ContentLength++ },
			"no body":    func(r *http.Request) { r.Body = nil },
		} {
			req, err := http.NewRequest("POST", "http://search/", strings.NewReader("order"))
			must(t, err)
			spoil(req)
			if _, err = text(f.transport.RoundTrip(req)); err == nil {
				t.Errorf("%s: got a response, want an error", name)
			}
			t.Log(name, err)
			f.Spread("a", "b", "c", "d")
		}
	})
}

// net/http closes the connection if it cannot write a request, and its reader may
// report that first. The trace forces this order.
func TestClosedConnectionDoesNotHideAMalformedRequest(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		f.start("a", "b")
		f.transport.Provider.Threshold = 1
		var conn net.Conn
		ctx := httptrace.WithClientTrace(f.Ctx, &httptrace.ClientTrace{
			GotConn:      func(got httptrace.GotConnInfo) { conn = got.Conn },
			WroteRequest: func(httptrace.WroteRequestInfo) { conn.Close(); synctest.Wait() },
		})
		req, err := http.NewRequestWithContext(ctx, "POST", "http://search/", strings.NewReader("order"))
		must(t, err)
		req.ContentLength++
		if _, err = text(f.transport.RoundTrip(req)); err == nil || !strings.Contains(err.Error(), "ContentLength") {
			t.Errorf("got %v, want an error about ContentLength", err)
		}
		f.Spread("a", "b")
	})
}

// hangOn answers with name, but never a request for path.
func hangOn(name, path string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == path {
			<-r.Context().Done()
		}
		echo(name)(w, r)
	}
}

func TestHungInstanceBehindAProxyIsTriedLast(t *testing.T) {
	for _, patience := range []time.Duration{50 * time.Millisecond, time.Second} {
		onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
			f.listen("hung", hangOn("hung", "/"))
			f.offer("hung")
			f.start("a", "b")
			proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "search"})
			proxy.Transport = f.transport
			proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) {}
			f.listen("proxy", proxy)
			browser := &http.Client{Transport: f.dialer("browser"), Timeout: patience}
			for range 30 {
				text(browser.Get("http://proxy/"))
			}
			f.Spread("a", "b")
		})
	}
}

// trickle is an upload that takes 100 ms for each byte, and never ends.
type trickle struct{}

func (trickle) Read(p []byte) (int, error) {
	time.Sleep(100 * time.Millisecond)
	return copy(p, "."), nil
}

func TestImpatientCallersCountAgainstNoInstance(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		for _, name := range []string{"a", "b"} {
			f.listen(name, hangOn(name, "/poll"))
			f.offer(name)
		}
		time.Sleep(time.Second)
		f.transport.Provider.Threshold = 1
		send := func(path string, body io.Reader, patience time.Duration, legacy bool) {
			ctx, cancel := context.WithTimeout(f.Ctx, patience)
			defer cancel()
			req, _ := http.NewRequestWithContext(ctx, "GET", "http://search"+path, body)
			if legacy { // as http.Client.Timeout does
				req = req.WithContext(f.Ctx)
				req.Cancel = ctx.Done() //nolint:staticcheck // net/http still uses it
			}
			if _, err := text(f.transport.RoundTrip(req)); err == nil {
				t.Errorf("%s: got a response, want a timeout", path)
			}
		}
		send("/", nil, time.Millisecond, false)
		f.Spread("a", "b")
		send("/", nil, time.Millisecond, true)
		f.Spread("a", "b")
		send("/", trickle{}, 950*time.Millisecond, false)
		f.Spread("a", "b")

		stopLoad := f.load()
		send("/poll", nil, 2*time.Second, false)
		stopLoad()
		f.Spread("a", "b")
	})
}

// A proxy does not notice that its caller has gone while some of the body is unread.
func TestInstanceThatHangsBeforeAnUploadIsTriedLast(t *testing.T) {
	for expect, size := range map[string]int{"": 1536 << 10, "100-continue": 2} {
		onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
			resume := make(chan struct{})
			defer time.Sleep(time.Second) // a server lingers before it closes a connection with unread data
			defer close(resume)
			f.listen("hung", http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-resume }))
			f.offer("hung")
			time.Sleep(time.Second)
			f.transport.Base.(*http.Transport).ExpectContinueTimeout = time.Second
			proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "search"})
			proxy.Transport = f.transport
			proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) {}
			f.listen("proxy", proxy)
			browser := &http.Client{Transport: f.dialer("browser"), Timeout: 400 * time.Millisecond}
			for range 2 {
				req, err := http.NewRequest("POST", "http://proxy/", strings.NewReader(strings.Repeat(".", size)))
				must(t, err)
				if expect != "" {
					req.Header.Set("Expect", expect)
				}
				text(browser.Do(req))
			}
			time.Sleep(2 * time.Second)
			f.start("a", "b")
			f.Spread("a", "b")
		})
	}
}

func TestSlowUploadsCountAgainstNoHealthyInstance(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		for _, name := range []string{"a", "b"} {
			f.listen(name, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch r.URL.Path {
				case "/busy":
					time.Sleep(2 * time.Second)
				case "/work":
					io.Copy(io.Discard, r.Body)
					time.Sleep(2 * time.Second)
				}
				echo(name)(w, r)
			}))
			f.offer(name)
		}
		time.Sleep(time.Second)
		f.transport.Provider.Threshold = 1
		upload := func(path string, body io.Reader) {
			_, err := text(f.client.Post("http://search"+path, "text/plain", io.MultiReader(body)))
			must(t, err)
		}
		upload("/work", strings.NewReader("order"))
		f.Spread("a", "b")

		paused, caller := io.Pipe()
		time.AfterFunc(2*time.Second, func() { caller.Close() })
		upload("/", io.MultiReader(strings.NewReader("order"), paused))
		f.Spread("a", "b")

		stopLoad := f.load()
		upload("/busy", strings.NewReader(strings.Repeat(".", 1536<<10)))
		stopLoad()
		f.Spread("a", "b")
	})
}

// keepConnections leaves n idle connections, spread over the instances. The path /bug
// panics, and runs counts that.
func (f *fleet) keepConnections(n int, names ...string) (runs *atomic.Int32) {
	runs = new(atomic.Int32)
	f.transport.Base.(*http.Transport).MaxIdleConnsPerHost = n
	for _, name := range names {
		f.listen(name, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/bug" {
				runs.Add(1)
				panic(http.ErrAbortHandler)
			}
			time.Sleep(time.Second)
		}))
		f.offer(name)
	}
	time.Sleep(time.Second)
	var callers sync.WaitGroup
	for range n {
		callers.Go(func() { text(f.client.Get("http://search/")) })
	}
	callers.Wait()
	return runs
}

func TestRequestThatPanicsRunsOnFewKeptConnections(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		runs := f.keepConnections(30, "a", "b", "c")
		if _, err := text(f.client.Get("http://search/bug")); err == nil || runs.Load() != 9 {
			t.Errorf("it ran %d times, %v; want 9 and an error", runs.Load(), err)
		}
	})
}

// forgotten is a connection that a firewall resets at its first write after since.
type forgotten struct {
	net.Conn
	dialed time.Time
	since  *atomic.Pointer[time.Time]
}

func (c forgotten) Write(p []byte) (int, error) {
	if since := c.since.Load(); since != nil && c.dialed.Before(*since) {
		return len(p), c.Close()
	}
	return c.Conn.Write(p)
}

func TestStaleConnectionsFailNoRepeatableRequest(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		var since atomic.Pointer[time.Time]
		base := f.transport.Base.(*http.Transport)
		dial := base.DialContext
		base.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			return forgotten{conn, time.Now(), &since}, err
		}
		f.keepConnections(10, "a")
		for _, body := range []string{"", strings.Repeat("x", 100_000)} {
			f.keepConnections(10)
			since.Store(new(time.Now()))
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://search/", strings.NewReader(body))
			must(t, err)
			req.Header.Set("Idempotency-Key", "1")
			_, err = text(f.client.Do(req))
			must(t, err)
		}
	})
}

// fourTimes is a Base that repeats a request by itself, as it might after a 503.
type fourTimes struct{ http.RoundTripper }

func (b fourTimes) RoundTrip(req *http.Request) (*http.Response, error) {
	for range 3 {
		text(b.RoundTripper.RoundTrip(req))
	}
	return b.RoundTripper.RoundTrip(req)
}

func TestBaseThatRetriesKeepsItsConnection(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		f.keepConnections(1, "a")
		base := f.transport.Base.(*http.Transport)
		base.DialContext = func(context.Context, string, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED }
		f.transport.Base = fourTimes{base}
		_, err := text(f.client.Get("http://search/"))
		must(t, err)
	})
}

func TestFewBrokenConnectionsEjectNoInstance(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		var calls atomic.Int32
		f.listen("a", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if calls.Add(1)%20 == 0 {
				panic(http.ErrAbortHandler)
			}
			echo("a")(w, r)
		}))
		f.offer("a")
		f.start("b")
		for range 120 {
			f.Call()
		}
		f.Spread("a", "b")
	})
}
