// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/zookeeper"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

// localScript is what a client with a local session can see of the server that
// it came to and of another one: an answer a line. Everything happens below
// root.
func localScript(t *testing.T, root, here, elsewhere string) (lines []string) {
	t.Helper()
	c := dial(t, here)
	if !c.connect(zkproto.ConnectRequest{
		Timeout: 10_000, Password: make([]byte, zkproto.PasswordSize), HasReadOnly: true,
	}) {
		t.Fatal("the connect request got no session, want one")
	}
	say := func(what string, op zkproto.Opcode, body []byte) {
		p := c.call(op, body)
		text := fmt.Sprintf("%s %d", what, int32(p.Code))
		if op == zkproto.OpMulti && p.Code == 0 {
			text += ": " + codes(t, &p)
		}
		if op == zkproto.OpGetEphemerals && p.Code == 0 {
			paths := p.Texts()
			slices.Sort(paths) // DM-49
			text += ": " + strings.Join(paths, " ")
		}
		lines = append(lines, strings.ReplaceAll(text, root+"/", ""))
	}
	attach := func(what string, addr string) {
		d := dial(t, addr)
		lines = append(lines, fmt.Sprint(what, " ",
			d.connect(zkproto.ConnectRequest{Timeout: 10_000, Session: c.session, Password: c.password,
				HasReadOnly: true}), " ", d.session == c.session, " ", d.timeout))
		if d.session != 0 {
			c = d
		}
	}
	say("create", zkproto.OpCreate, createBody(root, "", 0))
	say("set", zkproto.OpSetData, setBody(root, "", 0))
	say("container", zkproto.OpCreateContainer, createBody(root+"/c", "", 4))
	say("ttl", zkproto.OpCreateTTL, createTTL(root+"/t", 5, 100_000))
	say("multi", zkproto.OpMulti,
		zkproto.MultiEnd.Append(multiRequest{}.step(zkproto.OpCreate,
			createBody(root+"/m", "", 0)).step(zkproto.OpSetData, setBody(root+"/m", "", 0))))
	say("ephemerals", zkproto.OpGetEphemerals, path("/"))
	attach("another server", elsewhere)
	attach("the same server", here)
	say("watch", zkproto.OpExists, pathWatch(root+"/e", true))
	say("a bad multi", zkproto.OpMulti,
		zkproto.MultiEnd.Append(multiRequest{}.step(zkproto.OpCreate, createBody(root+"/x", "",
			0)).step(zkproto.OpCreate, createBody(root+"/none/e", "", 1)).step(zkproto.OpDelete,
			pathVersion(root+"/m", -1))))
	say("ephemeral", zkproto.OpCreate, createBody(root+"/e", "", 1))
	say("sequential", zkproto.OpCreate2, createBody(root+"/s-", "", 3))
	say("a bad path", zkproto.OpCreate, createBody(root[1:], "", 1))
	say("no parent", zkproto.OpCreate, createBody(root+"-none/e", "", 1))
	say("multi", zkproto.OpMulti,
		zkproto.MultiEnd.Append(multiRequest{}.step(zkproto.OpCreate, createBody(root+"/x", "",
			0)).step(zkproto.OpCreate, createBody(root+"/x/e", "", 1)).step(zkproto.OpDelete,
			pathVersion(root+"/m", -1))))
	say("ephemerals", zkproto.OpGetEphemerals, path("/"))
	say("exists", zkproto.OpExists, pathWatch(root+"/x", false))
	lines = append(lines, strings.ReplaceAll(fmt.Sprint("events ", c.events), root+"/", ""))
	attach("another server", elsewhere)
	say("ephemerals", zkproto.OpGetEphemerals, path("/"))
	return lines
}

// A local session behaves as on Apache ZooKeeper, with and without upgrades, on
// the leader and on a follower. Where ZooKeeper's servers disagree, zk behaves
// like the leader (SS-22, SS-23, DM-67).
func TestLocalSessionsMatchZooKeeper(t *testing.T) {
	zookeeper.Require(t)
	for _, upgrade := range []bool{false, true} {
		t.Run(fmt.Sprint("upgrade ", upgrade), func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			servers, err := zookeeper.StartEnsemble(ctx, 3, zookeeper.Options{
				Config: []string{"localSessionsEnabled=true", fmt.Sprint("localSessionsUpgradingEnabled=", upgrade)},
			})
			must(t, err)
			leader, follower := "", ""
			for _, s := range servers {
				defer s.Stop()
				answer, err := s.Word("srvr")
				must(t, err)
				if strings.Contains(answer, "Mode: leader") {
					leader = s.Addr
				} else {
					follower = s.Addr
				}
			}
			c, err := zktest.Open(ctx, 3, zktest.Config{})
			must(t, err)
			t.Cleanup(func() { c.Close() })
			l, err := c.Leader(ctx)
			must(t, err)
			port := func(i int) string {
				s := &Server{Member: c.Member(i % 3)}
				localSessions(upgrade)(s)
				return serve(t, s)
			}
			ourLeader, ourFollower := port(l), port(l+1)
			for _, v := range []struct{ root, here, elsewhere, ourHere, ourElsewhere string }{
				{"/led", leader, follower, ourLeader, ourFollower},
				{"/followed", follower, leader, ourFollower, ourLeader},
			} {
				want, got := localScript(t, v.root, v.here, v.elsewhere),
					localScript(t, v.root, v.ourHere, v.ourElsewhere)
				if len(got) != len(want) {
					t.Fatalf("%d answers, of ZooKeeper %d", len(got), len(want))
				}
				for i := range want {
					// a multi is refused by the leader alone, which does not
					// know the session
					if !upgrade && v.here == follower {
						want[i] = strings.ReplaceAll(want[i], "-112", "-120")
					}
					if got[i] != want[i] {
						t.Errorf("%s: %q, of ZooKeeper %q", v.root, got[i], want[i])
					}
				}
			}
		})
	}
}
