// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

// Authorized clients can change the members, with ZooKeeper's checks (DM-54,
// WP-87, DM-15, OP-42 to OP-44, OP-47).
func TestReconfigChangesMembers(t *testing.T) {
	super := zk.DigestID("super:secret")
	bubble(t, 3, zktest.Config{Base: zk.Config{SuperDigest: super}}, func(s *Server) {
		s.Reconfig = true
	}, func(t *testing.T, e *ensemble) {
		l := e.leader()
		c := e.open(l)
		c.want(0, zkproto.OpGetData, pathWatch("/zookeeper/config", true))
		read := func() (string, int64) {
			p := c.want(0, zkproto.OpGetData, pathWatch("/zookeeper/config", false))
			text := string(p.Buffer())
			return text, int64(p.Stat().Mzxid)
		}
		text, version := read()
		if !strings.HasSuffix(text, fmt.Sprintf("\nversion=%x", version)) || strings.Count(text, ":participant") != 3 {
			t.Fatalf("config %q, version %x; want 3 participants, and that version at its end", text, version)
		}
		name := zktest.Name((l + 1) % 3)
		gone := fmt.Sprint(crc32.ChecksumIEEE([]byte(name)))
		if !strings.Contains(text, "#name."+gone+"="+name+"\n") ||
			!strings.Contains(text, "server."+gone+"="+name+":0:1:participant\n") {
			t.Fatalf("config %q, want %s as participant %s", text, name, gone)
		}
		if p := c.want(0, zkproto.OpExists, pathWatch("/zookeeper/config", false)); p.Stat().DataLength != len(text) {
			t.Error("exists and getData report different lengths")
		}
		c.want(zk.ErrNoAuth, zkproto.OpReconfig, reconfigBody("", gone, "", -1))
		c.want(0, zkproto.OpAuth, authBodyOf("digest", "super:secret"))
		c.want(zk.ErrBadVersion, zkproto.OpReconfig, reconfigBody("", gone, "", version+1))
		c.want(zk.ErrBadArguments, zkproto.OpReconfig, reconfigBody("nonsense", "", "", -1))
		p := c.want(0, zkproto.OpReconfig, reconfigBody("server."+gone+"="+name+":1:1:observer", "", "", version))
		if text := string(p.Buffer()); !strings.Contains(text, "server."+gone+"="+name+":0:1:observer\n") {
			t.Errorf("config %q, want %s as observer %s", text, name, gone)
		}
		c.takeEvents()
		c.want(0, zkproto.OpGetData, pathWatch("/zookeeper/config", true))
		p = c.want(0, zkproto.OpReconfig, reconfigBody("", gone, "", -1))
		text = string(p.Buffer())
		if st := p.Stat(); int64(st.Mzxid) <= version || st.Version != -1 ||
			strings.Contains(text, "server."+gone+"=") || strings.Count(text, ":participant") != 2 {
			t.Errorf("config %q, %+v; want 2 participants without server %s, at version -1 and a later Mzxid", text, st, gone)
		}
		if ev := c.takeEvents(); ev != "3:/zookeeper/config" {
			t.Errorf("events %q, want %q", ev, "3:/zookeeper/config")
		}
		c.want(0, zkproto.OpReconfig, reconfigBody("", "nobody", "", -1)) // OP-44
		c.want(zk.ErrNoQuorumForConfig, zkproto.OpReconfig,
			reconfigBody("server.7=nowhere:1:2:participant", "", "", -1))
		// which starts later
		p = c.want(0, zkproto.OpReconfig, reconfigBody("server.7=nowhere:1:2:observer;2181", "", "", -1))
		if text := string(p.Buffer()); !strings.Contains(text, "server.7=nowhere:1:2:observer;nowhere:2181\n") {
			t.Errorf("config %q, want server 7 as an observer at nowhere", text)
		}
	})
	// Disabled, and on a single member.
	m := member(t, zk.Config{SuperDigest: super})
	for _, tc := range []struct {
		on   bool
		want zk.Code
	}{{false, zk.ErrReconfigDisabled}, {true, zk.ErrUnimplemented}} {
		c := open(t, serve(t, &Server{Member: m, Reconfig: tc.on}))
		c.want(0, zkproto.OpAuth, authBodyOf("digest", "super:secret"))
		c.want(tc.want, zkproto.OpReconfig, reconfigBody("", "1", "", -1))
	}
}

// The reply has the observer, even from a member that learns of it late (OP-43, OP-47).
func TestReconfigAddsARemovedObserverAgain(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{SuperDigest: zk.DigestID("super:secret")}}
	bubble(t, 3, cfg, func(s *Server) { s.Reconfig = true }, func(t *testing.T, e *ensemble) {
		l := e.leader()
		e.SlowDisk((l+1)%3, 50*time.Millisecond)
		for _, i := range []int{l, l, (l + 1) % 3} {
			c := e.open(i)
			c.want(0, zkproto.OpAuth, authBodyOf("digest", "super:secret"))
			p := c.want(0, zkproto.OpReconfig, reconfigBody("server.7=nowhere:1:2:observer", "", "", -1))
			if text := string(p.Buffer()); !strings.Contains(text, "server.7=") {
				t.Errorf("config %q, want server 7 in it", text)
			}
			c.want(0, zkproto.OpReconfig, reconfigBody("", "7", "", -1))
		}
	})
}

// A refusal of another server costs the client no connection, and its reason is logged (OP-42).
func TestReconfigReportsARefusedServer(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{SuperDigest: zk.DigestID("super:secret"), MaxTimeout: time.Hour}}
	var log bytes.Buffer
	bubble(t, 3, cfg, func(s *Server) {
		s.Reconfig, s.Logger = true, slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	}, func(t *testing.T, e *ensemble) {
		l := e.leader()
		c, err := Dial(e.ctx, ClientConfig{
			Servers: []string{portName(l)}, Dial: e.dialClient, Timeout: 4 * reconfigTime,
			Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("super:secret")}},
		})
		must(t, err)
		defer c.Close()
		for _, row := range []struct {
			id, host, reason string
			want             zk.Code
		}{
			{zktest.Name((l + 1) % 3), "twin", "duplicate id", zk.ErrBadArguments},
			{"7", "stalled", "not catching up", zk.ErrNoQuorumForConfig},
		} {
			i, err := e.Start(e.ctx, func(cfg *zk.Config) {
				addr := row.host + ":1"
				cfg.ID, cfg.Advertise, cfg.Transport, cfg.Join = row.id, addr, e.Network().Host(addr), []string{"nowhere"}
			})
			must(t, err)
			e.StallDisk(i, 2*reconfigTime)
			_, _, err = c.Reconfig(e.ctx, []string{"server." + row.id + "=" + row.host + ":1:2"}, nil, nil, -1)
			synctest.Wait()
			if !errors.Is(err, row.want) || !strings.Contains(log.String(), row.reason) {
				t.Errorf("%s: %v, and the log has %q; want %v and %q", row.host, err, &log, row.want, row.reason)
			}
			e.StallDisk(i, 0)
		}
	})
}

// A single member that others can reach grows by reconfig, as ZooKeeper does with
// standaloneEnabled=false (OP-42).
func TestReconfigGrowsASingleMember(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{SuperDigest: zk.DigestID("super:secret")}}
	bubble(t, 1, cfg, func(s *Server) { s.Reconfig = true }, func(t *testing.T, e *ensemble) {
		c := e.open(0)
		c.want(0, zkproto.OpAuth, authBodyOf("digest", "super:secret"))
		p := c.want(0, zkproto.OpReconfig, reconfigBody("server.7=nowhere:1:2:observer", "", "", -1))
		if text := string(p.Buffer()); strings.Count(text, "server.") != 2 {
			t.Errorf("config %q, want 2 servers", text)
		}
	})
}

// A member replies with the new configuration even if it removes itself, and
// even if it is the leader (OP-47).
func TestReconfigCanRemoveItsOwnServer(t *testing.T) {
	super := zk.DigestID("super:secret")
	for _, leads := range []int{0, 1} {
		bubble(t, 3, zktest.Config{Base: zk.Config{SuperDigest: super}}, func(s *Server) {
			s.Reconfig = true
		}, func(t *testing.T, e *ensemble) {
			i := (e.leader() + leads) % 3
			c := e.open(i)
			c.want(0, zkproto.OpAuth, authBodyOf("digest", "super:secret"))
			p := c.want(0, zkproto.OpReconfig, reconfigBody("", zktest.Name(i), "", -1))
			text := string(p.Buffer())
			if st := p.Stat(); !strings.HasSuffix(text, fmt.Sprintf("\nversion=%x", int64(st.Mzxid))) ||
				st.Mzxid == 0 || strings.Contains(text, "="+zktest.Name(i)+"\n") ||
				strings.Count(text, ":participant") != 2 {
				t.Errorf("config %q, %+v; want 2 participants without %s, and the Mzxid as its version", text, st, zktest.Name(i))
			}
			for b := c.receive(); b != nil; b = c.receive() {
			}
			<-e.Member(i).Done()
			e.attach((i+1)%3, c, 0).want(0, zkproto.OpCloseSession, nil) // it lives on elsewhere
		})
	}
}

// Joining and leaving members are parsed in the forms that ZooKeeper accepts
// (OP-43).
func TestReconfigParsesZooKeepersServerSyntax(t *testing.T) {
	for text, want := range map[string]string{
		"server.1=a:2888:3888:participant;0.0.0.0:2181": "{{1 a:2888 true} a:2181}",
		"server.1=a:2888:3888:observer;2181;2281":       "{{1 a:2888 false} a:2181}",
		"2=a.example:2888:3888;b:2181":                  "{{2 a.example:2888 true} b:2181}",
		"m0=127.0.0.1:1:1":                              "{{m0 127.0.0.1:1 true} }",
		"server.3=[::1]:2888:3888:observer;[::]:2181":   "{{3 [::1]:2888 false} [::1]:2181}",
		"server.1=a:2888:3888|b:1:2;2181":               "{{1 a:2888 true} a:2181}",
		"1=a:1:2;x":                                     "", "1=a:1:2;b:c:1": "",
		"server.1=a:2888": "", "server.1=": "", "server.=a:1:1": "", "": "", "=": "",
		"1=:1:1": "", "1=a:x:1": "", "1=a:1:70000": "", "1=a:1:0": "",
		"1=a:1:1:learner": "", "1=a:1:1:observer:x": "", "version=100": "", "1=[::1:1:1": "",
	} {
		p, ok := parseServer(text)
		if got := fmt.Sprint(p); ok != (want != "") || ok && got != want {
			t.Errorf("%q: got %v, %v, want %q", text, got, ok, want)
		}
	}
	have, version := parseConfig("server.1=a:1:1:participant;b:1\nserver.2=c:1:1:participant\n" +
		"server.3=d:1:1:observer;e:1\nserver.x=f:1:1:observer\nversion=100")
	if fmt.Sprint(have) != "[{1 1 a:1 b:1 true} {2 2 c:1  true} {3 3 d:1 e:1 false} {x 2363233923 f:1  false}]" ||
		version != "100" {
		t.Errorf("got %v, %v, want four members at version 100", have, version)
	}
	for _, tc := range []struct {
		q    reconfigRequest
		want string
	}{
		{reconfigRequest{}, "[] [] <nil>"},
		{reconfigRequest{leaving: "1,9,server.2,2363233923,x"}, "[] [1 9 2 x x] <nil>"},
		{reconfigRequest{joining: "server.2363233923=f:2:3:participant"}, "[{{x f:2 true} }] [] <nil>"},
		{reconfigRequest{members: forClients("server.1=a:1:1:participant;b:1\nserver.x=f:1:1:participant\nversion=100")},
			"[{{x f:1 true} }] [2 3] <nil>"},
		{reconfigRequest{joining: "4=a:1:1;1,5=b:2:2:observer;1", leaving: "1"},
			"[{{4 a:1 true} a:1} {{5 b:2 false} b:1}] [1] <nil>"},
		{reconfigRequest{joining: "3=a:1:1"}, "[{{3 a:1 true} }] [] <nil>"},
		{reconfigRequest{joining: "1=a:1:1:observer"}, "[{{1 a:1 false} }] [] <nil>"},
		{reconfigRequest{members: "server.1=a:1:1\nserver.4=b:1:1:observer\nversion=5", joining: "ignored",
			leaving: "1"}, "[{{4 b:1 false} }] [2 3 x] <nil>"},
	} {
		join, leave, err := tc.q.changes(have)
		if got := fmt.Sprint(join, leave, err); got != tc.want {
			t.Errorf("%+v: got %s, want %v", tc.q, got, tc.want)
		}
	}
}

// A reconfig with several errors reports the first in ZooKeeper's order, and
// changes nothing (OP-42).
func TestReconfigChecksInZooKeepersOrder(t *testing.T) {
	const nonsense, stale = "nonsense", int64(12345)
	// The order is: disabled, single member, stale version, bad syntax, no permission.
	for _, tc := range []struct {
		on   bool
		want zk.Code
	}{{false, zk.ErrReconfigDisabled}, {true, zk.ErrUnimplemented}} {
		c := open(t, serve(t, &Server{Member: member(t, zk.Config{}), Reconfig: tc.on}))
		c.want(tc.want, zkproto.OpReconfig, reconfigBody(nonsense, "", "", stale)) // OP-42
	}
	super := zk.DigestID("super:secret")
	for _, on := range []bool{false, true} {
		bubble(t, 3, zktest.Config{Base: zk.Config{SuperDigest: super}}, func(s *Server) {
			s.Reconfig = on
		}, func(t *testing.T, e *ensemble) {
			l := e.leader()
			c := e.open(l)
			read := func() string {
				p := c.want(0, zkproto.OpGetData, pathWatch("/zookeeper/config", false))
				return string(p.Buffer())
			}
			before := read()
			gone := zktest.Name((l + 1) % 3)
			badClient := "server." + gone + "=127.0.0.1:1:1;x"
			if !on {
				c.want(zk.ErrReconfigDisabled, zkproto.OpReconfig, reconfigBody(nonsense, "", "", stale)) // OP-42
				c.want(0, zkproto.OpAuth, authBodyOf("digest", "super:secret"))
				// OP-42: even for the super user
				c.want(zk.ErrReconfigDisabled, zkproto.OpReconfig, reconfigBody("", gone, "", -1))
			} else {
				for _, text := range []string{nonsense, badClient} {
					c.want(zk.ErrBadVersion, zkproto.OpReconfig, reconfigBody(text, "", "", stale)) // OP-42
					c.want(zk.ErrBadArguments, zkproto.OpReconfig, reconfigBody(text, "", "", -1))  // OP-42
				}
				c.want(zk.ErrBadVersion, zkproto.OpReconfig, reconfigBody("", gone, "", stale)) // OP-42
				c.want(zk.ErrNoAuth, zkproto.OpReconfig, reconfigBody("", gone, "", -1))        // OP-42: checked last
			}
			if now := read(); now != before {
				t.Errorf("config %q was %q, want no change", now, before)
			}
		})
	}
}

// A refused reconfig removes nobody, and one that leaves a quorum works while a
// voter is down (OP-43).
func TestReconfigRemovesLast(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{SuperDigest: zk.DigestID("super:secret")}}
	bubble(t, 5, cfg, func(s *Server) { s.Reconfig = true }, func(t *testing.T, e *ensemble) {
		l := e.leader()
		name := func(i int) string { return zktest.Name((l + i) % 5) }
		c := e.open(l)
		c.want(0, zkproto.OpAuth, authBodyOf("digest", "super:secret"))
		try := func(want zk.Code, voters int, joining string, leaving ...string) {
			t.Helper()
			c.want(want, zkproto.OpReconfig, reconfigBody(joining, strings.Join(leaving, ","), "", -1))
			if text := configText(e.ctx, e.Member(l)); strings.Count(text, ":participant") != voters {
				t.Fatalf("want %d voters: %q", voters, text)
			}
		}
		try(zk.ErrNoQuorumForConfig, 5, "server.7=nowhere:1:2", name(1))
		must(t, e.Crash((l+3)%5))
		must(t, e.Crash((l+4)%5))
		try(zk.ErrNoQuorumForConfig, 5, "", name(3), name(1), name(2))
		try(0, 2, "", name(1), name(3), name(4))
	})
}

// A server that both leaves and joins is replaced if it is down, and keeps running
// if it is not (OP-43).
func TestReconfigReplacesUnderTheSameID(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{SuperDigest: zk.DigestID("super:secret")}}
	bubble(t, 5, cfg, func(s *Server) { s.Reconfig = true }, func(t *testing.T, e *ensemble) {
		l := e.leader()
		up, down := (l+1)%5, (l+2)%5
		must(t, e.Crash(down))
		c := e.open(l)
		c.want(0, zkproto.OpAuth, authBodyOf("digest", "super:secret"))
		for _, server := range []struct{ id, host string }{
			{zktest.Name(up), zktest.Name(up)}, {zktest.Name(down), "elsewhere"},
		} {
			line := fmt.Sprintf("server.%d=%s:1:2:observer", crc32.ChecksumIEEE([]byte(server.id)), server.host)
			p := c.want(0, zkproto.OpReconfig, reconfigBody(line, server.id, "", -1))
			if text := string(p.Buffer()); !regexp.MustCompile("=" + server.host + `:\d:\d:observer`).MatchString(text) {
				t.Errorf("after %s: %q, want %s as an observer", line, text, server.host)
			}
		}
		must(t, e.Member(up).Ready(e.ctx))
	})
}
