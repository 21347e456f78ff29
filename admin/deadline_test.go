// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

func TestDeadlinesHoldWithoutLeader(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, leader int) {
		host := (leader + 1) % 3
		h := &Handler{Member: c.Member(host), Auth: Local(Operate)}
		post := func(h *Handler, target string) struct{ ID, Session, Lock string } {
			return as[struct{ ID, Session, Lock string }](t, ask(h, "POST", "/api/v1/"+target+"?ttl=1m", ""))
		}
		held, own := post(h, "locks/held"), post(h, "sessions")
		elsewhere := post(&Handler{Member: c.Member(leader), Auth: Local(Write)}, "sessions")
		var wg sync.WaitGroup
		fails := func(within time.Duration, request, body string, headers ...string) {
			wg.Go(func() {
				method, target, _ := strings.Cut(request, " ")
				began := time.Now()
				r := ask(h, method, "/api/v1/"+target, body, headers...)
				if took := time.Since(began); took > within || r.StatusCode != 503 && r.StatusCode != 504 {
					t.Errorf("%s: status %d after %v, want 503 or 504 within %v: %s", request, r.StatusCode, took, within, r.body)
				}
				if strings.Contains(request, "wait=") && as[problem](t, r).MaybeApplied {
					t.Errorf("%s: got %s, want no maybeApplied", request, r.body)
				}
			})
		}
		fails(6*time.Second+withdrawTime, "POST locks/held?wait=6s&ttl=1m", "")
		time.Sleep(time.Second)
		c.Isolate(host)
		time.Sleep(5 * time.Second)
		fails(3*time.Second, "POST locks/a?wait=3s", "")
		fails(3*time.Second, "POST elections/b?wait=3s", "", "Idempotency-Key", "1")
		fails(minOpenTime, "POST locks/a", "")
		fails(leaderTimeout, "DELETE locks/held", "", "Zk-Lock", held.Lock)
		fails(leaderTimeout, "DELETE sessions/"+own.ID, "", "Zk-Session", own.Session)
		fails(leaderTimeout, "GET znodes/", "", "Zk-Session", elsewhere.Session)
		fails(leaderTimeout, "PUT znodes/", "", "If-Match", `"0-1-2"`)
		fails(leaderTimeout, "PUT znodes/", "", "Idempotency-Key", "2")
		fails(leaderTimeout, "POST txn", `{"ops":[{"op":"create","path":"/a"}]}`)
		fails(leaderTimeout, "POST multiread?consistency=linearizable", `{"paths":["/"]}`)
		fails(leaderTimeout, "POST members", `{"id":"new","addr":"new"}`)
		fails(leaderTimeout, "POST leader", `{}`)
		for _, request := range []string{
			"PUT znodes/", "POST znodes/a", "DELETE znodes/a?recursive", "POST sessions", "DELETE sessions/" + own.ID,
			"GET znodes/?consistency=linearizable", "GET locks/held?consistency=linearizable", "DELETE members/x?force",
		} {
			fails(leaderTimeout, request, "")
		}
		ask(h, "GET", "/api/v1/watch/a?wait=1s", "").wants(t, 204, "")
		wg.Wait()
	})
}

// pipeListener accepts the connections that the test sends it.
type pipeListener chan net.Conn

func (l pipeListener) Accept() (net.Conn, error) {
	if conn, ok := <-l; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}
func (l pipeListener) Close() error   { close(l); return nil }
func (l pipeListener) Addr() net.Addr { return &net.UnixAddr{Net: "pipe"} }

func TestShutdownEndsWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, m, s := single(t, zk.Config{})
		h := &Handler{Member: m, Auth: func(*http.Request) (Caller, error) { return Caller{Access: Write}, nil }}
		ask(h, "POST", "/api/v1/locks/job?ttl=1m", "").wants(t, 200, "")
		server, listener := &http.Server{Handler: h}, make(pipeListener)
		go server.Serve(listener)
		defer server.Close()
		send := func(request, header string) net.Conn {
			ours, theirs := net.Pipe()
			t.Cleanup(func() { ours.Close() })
			listener <- theirs
			fmt.Fprintf(ours, "%s HTTP/1.1\r\nHost: zk\r\n%s\r\n", request, header)
			return ours
		}
		var wg sync.WaitGroup
		expect := func(conn net.Conn, status int, code string) {
			wg.Go(func() {
				r, err := http.ReadResponse(bufio.NewReader(conn), nil)
				if err != nil {
					t.Error(err)
					return
				}
				read(r).wants(t, status, code)
			})
		}
		send("GET /api/v1/watch/unread", "")
		expect(send("GET /api/v1/watch/a", ""), 200, "")
		expect(send("GET /api/v1/watch/a?wait=1h", ""), 503, "ShuttingDown")
		expect(send("POST /api/v1/locks/job?wait=1h", ""), 503, "ShuttingDown")
		expect(send("POST /api/v1/locks/job?wait=1h", "Idempotency-Key: 1\r\n"), 503, "ShuttingDown")
		ask(h, "HEAD", "/api/v1/watch/a", "").wants(t, 200, "")
		time.Sleep(time.Second)

		soon, cancel := context.WithTimeout(ctx, 3*lastWriteTimeout)
		defer cancel()
		must(t, server.Shutdown(soon))
		wg.Wait()
		if names, _, err := s.Children(ctx, "/job"); len(names) != 1 {
			t.Errorf("the contenders are %v, %v, want one", names, err)
		}
	})
}
