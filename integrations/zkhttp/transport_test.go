// SPDX-License-Identifier: Apache-2.0

package zkhttp_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkhttp"
	"github.com/zk/zk/internal/test/testkit/adaptertest"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
)

func TestRequestsAreBalanced(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		if _, err := f.client.Get("http://search/"); !errors.Is(err, recipes.ErrNoInstance) {
			t.Errorf("without instances: %v, want ErrNoInstance", err)
		}
		var names []string
		for i := range 50 {
			names = append(names, fmt.Sprint("s", i))
		}
		f.start(names...)
		f.Spread(names...)
		f.transport.Close()
		if _, err := f.client.Get("http://search/"); !errors.Is(err, zk.ErrClosed) {
			t.Errorf("after Close: %v, want ErrClosed", err)
		}
	})
}

// load sends requests that cannot be repeated, directly and through a proxy,
// until stop is called. None may fail.
func (f *fleet) load() (stop func()) {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "search"})
	proxy.Transport = f.transport
	f.listen("proxy", proxy)
	var stopped atomic.Bool
	var callers sync.WaitGroup
	for to, client := range map[string]*http.Client{"search": f.client, "proxy": {Transport: f.dialer("browser")}} {
		callers.Go(func() {
			for ; !stopped.Load(); time.Sleep(20 * time.Millisecond) {
				got, err := text(client.Post("http://"+to, "text/plain", strings.NewReader(" order")))
				if err != nil || !strings.HasSuffix(got, " order") {
					f.T.Errorf("%s answered %q, %v; want it to end in \" order\"", to, got, err)
					return
				}
			}
		})
	}
	return func() {
		stopped.Store(true)
		callers.Wait()
	}
}

func TestRollingRestartFailsNoRequest(t *testing.T) {
	onMemberAndClient(t, 3, func(t *testing.T, f *fleet) {
		f.ClientNetwork().Latency(20*time.Millisecond, 40*time.Millisecond)
		run := func(name string) (stop func()) {
			ctx, cancel := context.WithCancel(f.Ctx)
			server, done := f.listen(name, echo(name)), make(chan error)
			go func() { done <- offerUntilDone(ctx, f.Servers, server, name+":80") }()
			time.Sleep(time.Second)
			return func() {
				cancel()
				must(t, <-done)
			}
		}
		stops := []func(){run("a"), run("b"), run("c")}
		stopLoad := f.load()
		for i, name := range []string{"a", "d", "e"} { // at the same address, and at new ones
			stops[i]()
			stops[i] = run(name)
		}
		stopLoad()
		f.Spread("a", "d", "e")
		for _, stop := range stops {
			stop()
		}
	})
}

func TestLastAddressesStayWithoutAQuorum(t *testing.T) {
	onMemberAndClient(t, 3, func(t *testing.T, f *fleet) {
		f.start("a", "b")
		f.Spread("a", "b")
		f.offer("gone").Close() // a change that the caller has not read yet
		time.Sleep(time.Second)
		must(t, f.Crash(1))
		must(t, f.Crash(2))
		for _, pause := range []time.Duration{5 * time.Second, 10 * time.Second, 70 * time.Second} {
			time.Sleep(pause)
			f.Spread("a", "b")
		}
		must(t, f.Restart(f.Ctx, 1))
		f.start("c")
		time.Sleep(15 * time.Second)
		f.Spread("a", "b", "c")
	})
}

func TestSessionsExpire(t *testing.T) { adaptertest.CheckExpiry(t, adapt) }

func TestClosedServiceDoesNotLookEmpty(t *testing.T) { adaptertest.CheckRefusal(t, adapt) }

func TestFleetWithAServerThatFlaps(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	adaptertest.CheckFleet(t, adapt)
}

// stream is a body that can be read only once.
type stream struct {
	io.Reader
	closes atomic.Int32
}

func (s *stream) Read(p []byte) (int, error) {
	if s.closes.Load() > 0 {
		return 0, http.ErrBodyReadAfterClose
	}
	return s.Reader.Read(p)
}

func (s *stream) Close() error {
	s.closes.Add(1)
	return nil
}

// Every instance reads the request and then drops the connection.
func TestOnlySafeRequestsAreRepeated(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		bodies := make(chan string, 10)
		for _, name := range []string{"a", "b", "c", "d"} {
			f.listen(name, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				body, _ := io.ReadAll(r.Body)
				bodies <- string(body)
				panic(http.ErrAbortHandler)
			}))
			f.offer(name)
		}
		f.offer("refuses")
		time.Sleep(time.Second)
		for _, row := range []struct {
			method, header, body string
			once                 bool // the body is a stream
			sends                int
		}{
			{method: "GET", sends: 3},
			{method: "HEAD", sends: 3},
			{method: "OPTIONS", sends: 3},
			{method: "TRACE", sends: 3},
			{method: "GET", body: "query", sends: 3},
			{method: "GET", body: "query", once: true, sends: 1},
			{method: "POST", sends: 1},
			{method: "POST", body: "order", sends: 1},
			{method: "PUT", body: "order", sends: 1},
			{method: "PATCH", body: "order", sends: 1},
			{method: "DELETE", sends: 1},
			{method: "POST", header: "Idempotency-Key", body: "order", sends: 3},
			{method: "POST", header: "X-Idempotency-Key", body: "order", sends: 3},
			{method: "POST", header: "Idempotency-Key", body: "order", once: true, sends: 1},
		} {
			var body io.Reader = strings.NewReader(row.body)
			if row.once {
				body = &stream{Reader: body}
			}
			req, err := http.NewRequest(row.method, "http://search/", body)
			must(t, err)
			if row.header != "" {
				req.Header.Set(row.header, "7")
			}
			if _, err := f.client.Do(req); err == nil || len(bodies) != row.sends {
				t.Errorf("%+v was sent %d times: %v, want an error after %d", row, len(bodies), err, row.sends)
			}
			for len(bodies) > 0 {
				if got := <-bodies; got != row.body {
					t.Errorf("%+v arrived with %q, want %q", row, got, row.body)
				}
			}
		}
	})
}

func TestResponseIsReturnedWhateverItsStatus(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		f.listen("busy", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusServiceUnavailable)
		}))
		f.offer("busy")
		f.start("a")
		busy := 0
		for range 10 {
			resp, err := f.client.Get("http://search/")
			must(t, err)
			resp.Body.Close()
			if resp.StatusCode == http.StatusServiceUnavailable {
				busy++
			}
		}
		if busy != 5 {
			t.Errorf("%d of 10 responses are the 503 of one of two instances, want 5", busy)
		}
	})
}

// A request that no instance has seen goes to the next, also with a stream as
// its body. Instances that have all failed are used as soon as one is back.
func TestUnsentRequestsMoveOn(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		post := func() (string, error) {
			body := &stream{Reader: strings.NewReader(" order")}
			got, err := text(f.client.Post("http://search/", "text/plain", body))
			time.Sleep(time.Millisecond)
			if body.closes.Load() != 1 {
				t.Errorf("the body was closed %d times, want once: %v", body.closes.Load(), err)
			}
			return got, err
		}
		if _, err := post(); !errors.Is(err, recipes.ErrNoInstance) {
			t.Errorf("without instances: %v, want ErrNoInstance", err)
		}
		for _, name := range []string{"a", "b", "c", "d", "e"} {
			f.offer(name)
		}
		time.Sleep(time.Second)
		for range 3 {
			if _, err := post(); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("while all refuse: %v, want ECONNREFUSED", err)
			}
		}
		f.listen("c", echo("c"))
		for range 5 {
			if got, err := post(); got != "c order" {
				t.Errorf("the answer is %q, %v; want %q", got, err, "c order")
			}
		}
	})
}

func TestOnlyAnInstancesOwnFaultsCount(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		f.start("a", "b")
		f.Spread("a", "b")
		for range 3 { // two for one instance, which would then be skipped
			broken := iotest.ErrReader(io.ErrUnexpectedEOF)
			if _, err := f.client.Post("http://search/", "text/plain", broken); err == nil {
				t.Error("a broken upload succeeded")
			}
		}
		f.Spread("a", "b")
		for range 3 {
			ctx, cancel := context.WithCancel(f.Ctx)
			time.AfterFunc(time.Millisecond, cancel)
			req, err := http.NewRequestWithContext(ctx, "GET", "http://search/", nil)
			must(t, err)
			if _, err := f.client.Do(req); !errors.Is(err, context.Canceled) {
				t.Errorf("a canceled request: %v, want context.Canceled", err)
			}
		}
		f.Spread("a", "b")
		f.net.Stall("caller", "b:80")
		for range 4 {
			text(f.client.Post("http://search/", "text/plain", nil))
		}
		f.Spread("a")
	})
}

func TestOnlyTheServicesURLsAreChanged(t *testing.T) {
	onMemberAndClient(t, 1, func(t *testing.T, f *fleet) {
		f.listen("login", echo("login"))
		f.listen("a", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/away" {
				http.Redirect(w, r, "http://login/", http.StatusFound)
				return
			}
			fmt.Fprint(w, r.Host, r.RequestURI)
		}))
		f.offer("a")
		time.Sleep(time.Second)
		for path, want := range map[string]string{"/a%2Fb?q=1": "search/a%2Fb?q=1", "/away": "login"} {
			req, err := http.NewRequest("GET", "http://search"+path, nil)
			must(t, err)
			req.Host = ""
			if got, err := text(f.client.Do(req)); got != want || req.URL.Host != "search" || req.Host != "" {
				t.Errorf("%s: %q, %v, and the request is now for %s; want %q and the request unchanged", path, got, err, req.URL, want)
			}
		}
	})
}

func TestHTTPSUsesTheTLSPort(t *testing.T) {
	m, err := zk.Open(t.Context(), zk.Config{})
	must(t, err)
	defer m.Close()
	server := httptest.NewTLSServer(echo("secure"))
	defer server.Close()
	addr := server.Listener.Addr().(*net.TCPAddr)
	services := recipes.NewRegistry[struct{}](m, "/services")
	_, err = services.Register(t.Context(), recipes.Instance[struct{}]{Name: "search", Address: addr.IP.String(), TLS: addr.Port, Enabled: true})
	must(t, err)
	search := zkhttp.NewTransport(services, "search")
	defer search.Close()
	search.Base = server.Client().Transport
	if got, err := text((&http.Client{Transport: search}).Get("https://search/")); got != "secure" {
		t.Errorf("the answer is %q, %v; want %q", got, err, "secure")
	}
}

func TestLastAddressesStayAfterAnExpiry(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	onMemberAndClient(t, 3, func(t *testing.T, f *fleet) {
		f.Servers = adaptertest.Registry(f.Member(1))
		f.start("a", "b")
		f.Spread("a", "b")
		f.ExpireSessions(f.Callers.Session)
		f.Isolate(0)
		time.Sleep(5 * time.Second)
		f.Spread("a", "b")
		time.Sleep(70 * time.Second)
		began := time.Now()
		f.Spread("a", "b")
		if took := time.Since(began); took >= time.Second {
			t.Errorf("later requests took %v, want no wait for a session", took)
		}
		f.Heal()
		f.start("c")
		time.Sleep(30 * time.Second)
		f.Spread("a", "b", "c")
	})
}
