// SPDX-License-Identifier: Apache-2.0

package zkhttp_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk/integrations/zkhttp"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/adaptertest"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/transport/memnet"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var must = testkit.Must

// fleet is the service "search" and its caller, in simulated time.
type fleet struct {
	adaptertest.Service
	net       *memnet.Network // of the HTTP traffic
	transport *zkhttp.Transport[struct{}]
	client    *http.Client
}

func newFleet(s adaptertest.Service) *fleet {
	f := &fleet{Service: s, net: memnet.New(1), transport: zkhttp.NewTransport(s.Callers, "search")}
	f.net.Latency(time.Millisecond, 3*time.Millisecond)
	f.transport.Base, f.client = f.dialer("caller"), &http.Client{Transport: f.transport, Timeout: 5 * time.Second}
	f.T.Cleanup(f.transport.Close)
	f.Start, f.Load = func(name string) { f.start(name) }, f.load
	f.Call = func() (string, error) {
		return text(f.client.Post("http://search/", "text/plain", strings.NewReader("")))
	}
	return f
}

func adapt(s adaptertest.Service) *adaptertest.Service { return &newFleet(s).Service }

// onMemberAndClient runs fn with registries of member 0, and of clients.
func onMemberAndClient(t *testing.T, members int, fn func(t *testing.T, f *fleet)) {
	adaptertest.Run(t, members, func(e *adaptertest.Ensemble) { fn(e.T, newFleet(adaptertest.NewService(e))) })
}

// dialer returns a plain transport on a host of its own.
func (f *fleet) dialer(name string) *http.Transport {
	host := f.net.Host(name)
	f.T.Cleanup(func() { host.Close() })
	return &http.Transport{DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
		return host.Dial(ctx, addr)
	}}
}

// listener also closes its connections, so a request that is still under way
// when a server shuts down fails.
type listener struct{ *memnet.Host }

func (listener) Addr() net.Addr { return &net.TCPAddr{} }

// listen serves h at name:80.
func (f *fleet) listen(name string, h http.Handler) *http.Server {
	host, server := f.net.Host(name+":80"), &http.Server{Handler: h}
	go server.Serve(listener{host})
	f.T.Cleanup(func() { server.Close() })
	return server
}

// offer registers name:80.
func (f *fleet) offer(name string) *recipes.Registration[struct{}] {
	here, err := f.Servers.Offer(f.Ctx, "search", name+":80", struct{}{})
	must(f.T, err)
	return here
}

// start runs and registers instances that answer with their name and the body.
func (f *fleet) start(names ...string) {
	for _, name := range names {
		f.listen(name, echo(name))
		f.offer(name)
	}
	time.Sleep(100 * time.Millisecond) // the caller hears of them
}

func echo(name string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		time.Sleep(5 * time.Millisecond)
		fmt.Fprintf(w, "%s%s", name, body)
	}
}

// text returns the body of a response with the status 200.
func text(resp *http.Response, err error) (string, error) {
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("status %s", resp.Status)
	}
	return string(body), err
}
