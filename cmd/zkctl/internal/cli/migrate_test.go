// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/transfer"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/test/zookeeper"
	"github.com/zk/zk/wire"
)

// A tree moves from Apache ZooKeeper to zk and back again, while clients keep
// writing.
func TestMigrateCopiesUnderWrites(t *testing.T) {
	testsize.LongOnly(t, "it writes for as long as a migration takes")
	t.Parallel()
	_, ours := serve(t)
	theirs := ""
	if !testsize.Long() || zookeeper.Installed() != nil {
		t.Log("between two zk ensembles")
		_, theirs = serve(t)
	} else {
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		s, err := zookeeper.Start(ctx, zookeeper.Options{})
		must(t, err)
		defer s.Stop()
		theirs = s.Addr
	}
	for _, way := range [...]struct{ name, from, to string }{{"there", theirs, ours}, {"back", ours, theirs}} {
		t.Run(way.name, func(t *testing.T) {
			root := "/" + way.name
			run := func(at string, code int, out string, args ...string) {
				t.Helper()
				zkctl(t, "", append([]string{"--server", at}, args...)...).want(t, code, out)
			}
			hers := "digest:ann:" + digestOf("ann:1") + ":cdrwa"
			run(way.from, 0, root+"\n", "create", root, "top")
			run(way.from, 0, root+"/hers\n", "create", root+"/hers", "0x00ff", hers)
			for i := range 3 {
				run(way.from, 0, fmt.Sprintf("%s/job-%010d\n", root, i+1), "create", "-s", root+"/job-")
			}
			run(way.from, 0, "", "delete", root+"/job-0000000001")
			run(way.from, 0, "", "setquota", "-n", "1000", root)
			run(way.from, 0, "", "setquota", "-B", "99999", root)
			limits := fmt.Sprintf("setquota -n 1000 -B 99999 %s\n", root)
			run(way.to, exit.Differs, fmt.Sprintf("create %[1]s\ncreate %[1]s/hers\ncreate %[1]s/job-0000000002\ncreate %[1]s/job-0000000003\n", root)+limits,
				"migrate", "--verify", "--from", way.from, "--auth", "digest:ann:1", root)

			c, err := wire.Dial(t.Context(), wire.ClientConfig{Servers: []string{way.from}})
			must(t, err)
			defer c.Close()
			follower := start(t, "--server", way.to, "--auth", "digest:ann:1", "migrate", "--follow", "--from", way.from, root)
			var writers sync.WaitGroup
			for k := range 4 {
				writers.Go(func() {
					for i := range 200 {
						p := fmt.Sprintf("%s/w%d-%d", root, k, i%20)
						if _, err := c.Create(t.Context(), p, fmt.Append(nil, i), zk.Persistent); err != nil {
							if i%3 == 0 {
								err = c.Delete(t.Context(), p, zk.AnyVersion)
							} else {
								_, err = c.Set(t.Context(), p, fmt.Append(nil, i), zk.AnyVersion)
							}
							if err != nil {
								t.Error(err)
							}
						}
					}
				})
			}
			writers.Wait()
			follower.awaitStderr("following")
			eventually(t, "the quota alone is left for the end", func() bool {
				return zkctl(t, "", "--server", way.to, "--auth", "digest:ann:1", "migrate", "--verify", "--delete", "--from", way.from, root).out == limits
			})
			if code := follower.end(os.Interrupt); code != 0 || !strings.Contains(follower.Stderr(), "both are the same") {
				t.Errorf("code %d, want 0 and \"both are the same\": %s", code, follower.Stderr())
			}
			run(way.to, exit.Auth, "", "get", root+"/hers")
			if r := zkctl(t, "", "--server", way.to, "create", "-s", root+"/job-"); r.out <= root+"/job-0000000003\n" {
				t.Errorf("the next job is %q, want one after job-0000000003", r.out)
			}

			quota := func(path string) string { return zkctl(t, "", "--server", way.to, "listquota", path).out }
			if got := quota(root); !strings.Contains(got, "countLimit = 1000\nbytesLimit = -1\ncountHardLimit = -1\nbytesHardLimit = 99999\n") || strings.HasPrefix(got, "count = 0\n") {
				t.Errorf("the quota is\n%s\nwant a count above 0, countLimit 1000, bytesHardLimit 99999 and no other limit", got)
			}
			part := root + "-part" // into another chroot, which does not contain the quota
			run(way.to, 0, part+"\n", "create", part)
			run(way.to+part, 0, "", "migrate", "--yes", "--from", way.from+root, "--auth", "digest:ann:1")
			if got := quota(part); !strings.Contains(got, "countLimit = 1000\n") {
				t.Errorf("with a chroot the quota is\n%s\nwant countLimit = 1000", got)
			}
			run(way.from, 0, "", "delquota", root)
			run(way.to+part, exit.Differs, "delquota /\n", "migrate", "--verify", "--delete", "--from", way.from+root, "--auth", "digest:ann:1")
			run(way.to+part, 0, "", "migrate", "--yes", "--delete", "--from", way.from+root, "--auth", "digest:ann:1")
			run(way.to, exit.NoNode, "", "listquota", part)
		})
	}
	zkctl(t, "", "migrate", "/").want(t, exit.Usage, "")
	zkctl(t, "", "--server", ours, "migrate", "--from", "127.0.0.1:1").want(t, exit.Unreachable, "")
}

// The target deletes empty containers and expired znodes by itself, at about
// the same time as the source.
func TestMigrateToleratesReapingInTarget(t *testing.T) {
	t.Parallel()
	_, old := serve(t)
	_, copied := serve(t)
	var clients [2]*wire.Client
	for i, addr := range [...]string{old, copied} {
		c, err := wire.Dial(t.Context(), wire.ClientConfig{Servers: []string{addr}})
		must(t, err)
		defer c.Close()
		clients[i] = c
	}
	const znodes = 1000
	var ops []wire.Op
	for i := range znodes {
		ops = append(ops, wire.OpCreate(fmt.Sprint("/n", i), nil, zk.Persistent))
	}
	_, err := clients[0].Txn(t.Context(), ops...)
	must(t, err)
	follower := start(t, "--server", copied, "migrate", "--follow", "--from", old)
	follower.awaitStderr("following")
	var deleting sync.WaitGroup
	for _, c := range clients {
		deleting.Go(func() {
			for _, i := range rand.Perm(znodes) {
				if err := c.Delete(t.Context(), fmt.Sprint("/n", i), zk.AnyVersion); err != nil && zk.CodeOf(err) != zk.ErrNoNode {
					t.Errorf("got %v, want no error or ErrNoNode", err)
				}
			}
		})
	}
	deleting.Wait()
	if code := follower.end(os.Interrupt); code != 0 {
		t.Errorf("code %d, want 0", code)
	}
	zkctl(t, "", "--server", copied, "ls", "/").want(t, 0, "zookeeper\n")
}

// Changes and deletions that happen while the connection or the session to the
// source is lost are copied afterwards.
func TestMigrateCatchesUpAfterDisconnect(t *testing.T) {
	testsize.LongOnly(t, "it reconnects in real time")
	t.Parallel()
	server := start(t, "serve", "--client-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0", "--admin-access", "operate")
	line := server.line()
	old, page := field(t, line, "client"), field(t, line, "admin")
	_, copied := serve(t)
	between := relay(t, old)
	c, err := wire.Dial(t.Context(), wire.ClientConfig{Servers: []string{old}})
	must(t, err)
	defer c.Close()
	const znodes = transfer.SweepBatch + 100 // more than one batch of comparisons
	for i := 0; i < znodes; i += 100 {
		ops := []wire.Op{wire.OpCreate(fmt.Sprintf("/d%d", i), nil, zk.Persistent)}
		for k := range 99 {
			ops = append(ops, wire.OpCreate(fmt.Sprintf("/d%d/n%d", i, k), nil, zk.Persistent))
		}
		_, err := c.Txn(t.Context(), ops...)
		must(t, err)
	}
	zkctl(t, "", "--server", copied, "create", "/ours").want(t, 0, "/ours\n")
	follower := start(t, "--server", copied, "migrate", "--follow", "--from", between.addr)
	follower.awaitStderr("following")

	for i, expire := range [...]bool{false, true} {
		between.cut(true)
		zkctl(t, "", "--server", old, "deleteall", "--yes", fmt.Sprintf("/d%d00", i+1)).want(t, 0, "")
		zkctl(t, "", "--server", old, "create", "-p", fmt.Sprintf("/new%d/one", i), "1").want(t, 0, fmt.Sprintf("/new%d/one\n", i))
		zkctl(t, "", "--server", old, "set", "/d500", fmt.Sprint(i)).want(t, 0, "")
		if expire {
			closeOtherSessions(t, page, c.ID())
		}
		between.cut(false)
		eventually(t, "both are the same but for what was there before", func() bool {
			return zkctl(t, "", "--server", copied, "migrate", "--verify", "--delete", "--from", old).out == "delete /ours\n"
		})
	}
	if !strings.Contains(follower.Stderr(), "session expired; trying again") {
		t.Errorf("it says %s, want \"session expired; trying again\"", follower.Stderr())
	}
	zkctl(t, "", "--server", old, "setAcl", "/d300", "world:anyone:r").want(t, 0, "") // no watch reports this
	if code := follower.end(os.Interrupt); code != 0 {
		t.Errorf("code %d, want 0", code)
	}
	zkctl(t, "", "--server", copied, "getAcl", "/d300").want(t, 0, "world:anyone:r\n")
}

// closeOtherSessions closes all sessions but one, through the server's console.
func closeOtherSessions(t *testing.T, page string, but zk.SessionID) {
	t.Helper()
	answer, err := http.Get(page + "api/v1/sessions")
	must(t, err)
	defer answer.Body.Close()
	var list struct{ Sessions []struct{ ID string } }
	must(t, json.NewDecoder(answer.Body).Decode(&list))
	for _, s := range list.Sessions {
		if s.ID == but.String() {
			continue
		}
		r, err := http.NewRequestWithContext(t.Context(), "DELETE", page+"api/v1/sessions/"+s.ID, nil)
		must(t, err)
		answer, err := http.DefaultClient.Do(r)
		must(t, err)
		answer.Body.Close()
		if answer.StatusCode >= 300 {
			t.Errorf("session %s: %s, want a status below 300", s.ID, answer.Status)
		}
	}
	http.DefaultClient.CloseIdleConnections()
}

// relayed is a proxy to a server, whose connections can be cut.
type relayed struct {
	addr string
	mu   sync.Mutex
	off  bool
	open []net.Conn
}

func relay(t *testing.T, to string) *relayed {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	r := &relayed{addr: l.Addr().String()}
	var all sync.WaitGroup
	all.Go(func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", to)
			r.mu.Lock()
			if r.off || err != nil {
				in.Close()
				if err == nil {
					out.Close()
				}
				r.mu.Unlock()
				continue
			}
			r.open = append(r.open, in, out)
			r.mu.Unlock()
			for _, way := range [...][2]net.Conn{{in, out}, {out, in}} {
				all.Go(func() {
					io.Copy(way[0], way[1])
					way[0].Close()
				})
			}
		}
	})
	t.Cleanup(func() {
		l.Close()
		r.cut(true)
		all.Wait()
	})
	return r
}

// all returns the connections that are open.
func (r *relayed) all() []net.Conn {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.open
}

// cut closes all connections, and sets whether new ones are refused.
func (r *relayed) cut(off bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.off = off
	for _, c := range r.open {
		c.Close()
	}
	r.open = nil
}
