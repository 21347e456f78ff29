// SPDX-License-Identifier: Apache-2.0

package zkhttp_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkhttp"
	"github.com/zk/zk/internal/testkit"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/zktest"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var must = testkit.Must

// fleet is the service "search" and its caller, in simulated time.
type fleet struct {
	t                *testing.T
	ctx              context.Context
	c                *zktest.Cluster
	net              *memnet.Network // of the HTTP traffic
	servers, callers *recipes.Registry[struct{}]
	transport        *zkhttp.Transport[struct{}]
	client           *http.Client
}

// onMemberAndClient runs fn with registries of member 0, and of clients.
func onMemberAndClient(t *testing.T, members int, fn func(t *testing.T, f *fleet)) {
	for _, kind := range []string{"member", "client"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			cfg := zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}
			zktest.Run(t, members, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				registry := func(name string) *recipes.Registry[struct{}] {
					if kind == "member" {
						return recipes.NewRegistry[struct{}](c.Member(0), "/services")
					}
					client, err := c.Client(ctx, name)
					must(t, err)
					return recipes.NewRegistry[struct{}](client, "/services")
				}
				f := &fleet{t: t, ctx: ctx, c: c, net: memnet.New(1), servers: registry("servers"), callers: registry("callers")}
				f.net.Latency(time.Millisecond, 3*time.Millisecond)
				f.transport = zkhttp.NewTransport(f.callers, "search")
				defer f.transport.Close()
				f.transport.Base, f.client = f.dialer("caller"), &http.Client{Transport: f.transport, Timeout: 5 * time.Second}
				fn(t, f)
			})
		})
	}
}

// dialer returns a plain transport on a host of its own.
func (f *fleet) dialer(name string) *http.Transport {
	host := f.net.Host(name)
	f.t.Cleanup(func() { host.Close() })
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
	f.t.Cleanup(func() { server.Close() })
	return server
}

// offer registers name:80.
func (f *fleet) offer(name string) *recipes.Registration[struct{}] {
	here, err := f.servers.Offer(f.ctx, "search", name+":80", struct{}{})
	must(f.t, err)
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

// spread checks that requests go to the named instances, and equally often.
func (f *fleet) spread(names ...string) {
	f.t.Helper()
	got := map[string]int{}
	for range 4 * len(names) {
		name, err := text(f.client.Post("http://search/", "text/plain", strings.NewReader("")))
		must(f.t, err)
		got[name]++
	}
	for _, name := range names {
		if got[name] != 4 {
			f.t.Fatalf("the requests went to %v, want 4 each for %v", got, names)
		}
	}
}
