// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/admin"
)

// fault serves a request in place of the member's handler, which it may call.
type fault func(w http.ResponseWriter, r *http.Request, member http.Handler)

// faultyProxy stands between the browser and a member.
type faultyProxy struct{ fault atomic.Pointer[fault] }

// breaks applies f to the requests whose method and path, such as
// "GET /write/api/v1/status", contain text.
func (p *faultyProxy) breaks(text string, f fault) {
	p.fault.Store(new(fault(func(w http.ResponseWriter, r *http.Request, member http.Handler) {
		if strings.Contains(r.Method+" "+r.URL.Path, text) {
			f(w, r, member)
		} else {
			member.ServeHTTP(w, r)
		}
	})))
}

func (p *faultyProxy) heal() { p.fault.Store(nil) }

func badGateway(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
	w.WriteHeader(http.StatusBadGateway)
}

// heldUntil returns a fault that delays requests until release is closed, like
// a process that is stopped.
func heldUntil(release <-chan struct{}) fault {
	return func(w http.ResponseWriter, r *http.Request, member http.Handler) {
		select {
		case <-release:
			member.ServeHTTP(w, r)
		case <-r.Context().Done():
		}
	}
}

// consoleBehindProxy is like consoleOf, and also returns the proxy in between.
func consoleBehindProxy(t *testing.T) (*zk.Member, *browser, *faultyProxy) {
	m := must(zk.Open(t.Context(), zk.Config{ID: "shop-7d9f6c-x2k4p", Logger: slog.New(slog.DiscardHandler), SessionTimeout: 40 * time.Second}))(t)
	t.Cleanup(func() { m.Close() })
	mux, p := http.NewServeMux(), &faultyProxy{}
	mux.Handle("/write/", &admin.Handler{Member: m, Auth: admin.Local(admin.Write)})
	mux.Handle("/read/", &admin.Handler{Member: m, Auth: admin.Local(admin.Read)})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f := p.fault.Load(); f != nil {
			(*f)(w, r, mux)
		} else {
			mux.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	return m, browse(t, server.URL), p
}

// A proxy answers 502 while the service is deployed. A znode's page says that
// it is out of date, and afterwards shows what has changed meanwhile.
func TestConsoleCatchesUpAfterADeploy(t *testing.T) {
	t.Parallel()
	m, b, proxy := consoleBehindProxy(t)
	put(t, m, "/flag", "one")
	b.expects("Failed to load resource")
	proxy.breaks("/znodes", badGateway)
	b.open("/read/#/tree/flag")
	b.shows("#old", "This page is not loaded yet. HTTP status 502")
	proxy.heal()
	b.shows(".data pre", "one")
	b.shows(".row.now", "flag")
	b.gone("#old *")

	proxy.breaks("/znodes", badGateway)
	b.shows("#old", "This page was last updated at")
	b.fits("tree-old")
	put(t, m, "/flag", "two")
	put(t, m, "/late", "")
	proxy.heal()
	b.shows(".data pre", "two")
	b.shows(".row .name", "late")
	b.gone("#old *")
}
