// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/transport/httpport"
	"github.com/zk/zk/wire"
)

const nginxProgram = "/usr/sbin/nginx"

// nginx has one server in front of each backend, with the location that the
// documentation of httpport gives.
type nginx struct {
	*testproc.Process
	t             *testing.T
	dir           string
	fronts, backs []string
}

func (n *nginx) configure(idleTimeout string) {
	doc, err := os.ReadFile("../../../transport/httpport/doc.go")
	if err != nil {
		n.t.Fatal(err)
	}
	location := strings.ReplaceAll(regexp.MustCompile(`(?s)location = .*?}`).FindString(string(doc)), "\n//", "\n")
	text := "daemon off; pid nginx.pid; error_log stderr notice; worker_shutdown_timeout 100ms; events {}\nhttp {\n" +
		"access_log off; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;\n"
	for i, front := range n.fronts {
		text += fmt.Sprintf("server { listen %s;\n%s\n}\n", front,
			strings.NewReplacer("127.0.0.1:8080", n.backs[i], "15m", idleTimeout).Replace(location))
	}
	if err := os.WriteFile(filepath.Join(n.dir, "nginx.conf"), []byte(text+"}\n"), 0o600); err != nil {
		n.t.Fatal(err)
	}
}

// awaitLog waits until nginx has logged a text the given number of times.
func (n *nginx) awaitLog(ctx context.Context, text string, times int) {
	n.t.Helper()
	if err := n.Await(ctx, func() bool { return strings.Count(n.Stderr(), text) >= times }); err != nil {
		n.t.Fatalf("nginx has not logged %q: %v", text, err)
	}
}

// Members and a client reach each other only through nginx, which closes their
// connections on a reload and when they are idle.
func TestOnePortBehindNginx(t *testing.T) {
	needFiles(t, nginxProgram)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	secret, clientSecret, quiet := transport.NewSecret(), transport.NewSecret(), slog.New(slog.DiscardHandler)
	proxy := &nginx{t: t, dir: t.TempDir()}
	var ports []*httpport.Port
	var services []*httptest.Server
	var peers []zk.Peer
	for i := range 3 {
		port, mux := &httpport.Port{Secret: secret, ClientSecret: clientSecret}, http.NewServeMux()
		mux.Handle(httpport.DefaultPath, port)
		service := httptest.NewServer(mux)
		defer service.Close()
		ports, services = append(ports, port), append(services, service)
		proxy.fronts, proxy.backs = append(proxy.fronts, testproc.FreeAddr(t)), append(proxy.backs, service.Listener.Addr().String())
		peers = append(peers, zk.Peer{ID: fmt.Sprint(i), Addr: proxy.fronts[i]})
	}
	proxy.configure("15m")
	proxy.Process = testproc.Start(t, exec.Command(nginxProgram, "-p", proxy.dir, "-c", "nginx.conf", "-e", "stderr"))
	defer proxy.Stop(t, syscall.SIGTERM) // this stops its workers too
	proxy.awaitLog(ctx, "start worker process ", 1)

	members, errs := make([]*zk.Member, 3), make([]error, 3)
	var all sync.WaitGroup
	for i, port := range ports {
		all.Go(func() {
			members[i], errs[i] = zk.Open(ctx, zk.Config{ID: peers[i].ID, Peers: peers, Secret: port, Logger: quiet})
			if errs[i] == nil {
				server := &wire.Server{Member: members[i], Logger: quiet}
				go server.Serve(port.Clients())
				t.Cleanup(func() { server.Close(); members[i].Close() })
				errs[i] = members[i].Ready(ctx)
			}
		})
	}
	all.Wait()
	check(errors.Join(errs...))

	dialer, dialed := httpport.Dialer{Secret: clientSecret}, make(chan struct{}, 1000)
	client, err := wire.Open(ctx, wire.ClientConfig{
		Servers: proxy.fronts, Timeout: time.Minute, // so it renews less often than nginx's idle timeout
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			defer func() { dialed <- struct{}{} }()
			return dialer.Dial(ctx, addr)
		},
	})
	check(err)
	defer client.Close()
	c, err := client.Session(ctx)
	check(err)
	_, err = c.Create(ctx, "/held", nil, zk.Ephemeral)
	check(err)
	feed, err := c.Feed(ctx, "/held", zk.FeedOptions{})
	check(err)
	defer feed.Close()

	// works writes through each member, and checks that the client keeps its
	// session and gets each change once.
	works := func(members ...*zk.Member) {
		t.Helper()
		for _, m := range members {
			s, err := m.Session(ctx)
			check(err)
			st, err := s.Set(ctx, "/held", nil, zk.AnyVersion)
			check(err)
			var u zk.Update
			for len(u.Changes) == 0 { // it may report that it is stale meanwhile
				u = <-feed.Updates()
				check(feed.Err())
			}
			if u.Zxid != st.Mzxid {
				t.Fatalf("the client got %+v, after a write at %v; want that zxid", u, st.Mzxid)
			}
		}
	}
	awaitRedial := func() {
		t.Helper()
		for len(dialed) > 0 {
			<-dialed
		}
		select {
		case <-dialed:
		case <-ctx.Done():
			t.Fatal("nginx has not closed the idle client's connection")
		}
	}
	works(members...)

	proxy.configure("2s")
	check(proxy.Signal(syscall.SIGHUP))
	proxy.awaitLog(ctx, "exited with code", 1) // the old worker, and all its connections
	works(members...)
	awaitRedial()
	works(members...)

	// For a service that is gone, nginx answers 502.
	leader, _ := members[0].Leader()
	gone := max(0, strings.Index("012", leader.ID))
	members[gone].Close()
	services[gone].Close()
	if _, err := dialer.Dial(ctx, proxy.fronts[gone]); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("a dial of a service that is gone: %v, want ECONNREFUSED", err)
	}
	works(members[(gone+1)%3], members[(gone+2)%3])
}
