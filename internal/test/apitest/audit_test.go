// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// logLines collects what a handler writes.
type logLines struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logLines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

// take returns what was written since the last time, without times, with
// session ids as S and zxids as Z.
func (l *logLines) take() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.b.String()
	l.b.Reset()
	for _, r := range [][2]string{{`time=\S+ level=INFO msg=audit `, ""}, {`session=0x[0-9a-f]+`, "session=S"}, {`zxid=0x[0-9a-f]+`, "zxid=Z"}, {` user="" ip=""`, ""}} {
		s = regexp.MustCompile(r[0]).ReplaceAllString(s, r[1])
	}
	return s
}

func auditTo(l *logLines) *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

// Each write leaves one record with its outcome, on the member that received
// it. Reads and checks leave none. No record has data or a password (OP-30 to
// OP-34).
func TestAuditRecordsEachWriteOnce(t *testing.T) {
	var log logLines
	ctx, m, _ := rig.Single(t, zk.Config{Audit: auditTo(&log), MaxTxnOps: 10})
	s, err := m.NewSession(ctx, zk.SessionConfig{Auth: []zk.Auth{
		{Scheme: "digest", Cred: []byte("user:secret")}, {Scheme: "ip", Cred: []byte("10.0.0.1")}, {Scheme: "x509", Cred: []byte("CN=a b")},
	}})
	must(t, err)
	log.take()
	who := `session=S user="` + zk.DigestID("user:secret") + `,CN=a b" ip=10.0.0.1 `
	expect := func(what, want string) {
		t.Helper()
		if got := log.take(); got != want {
			t.Errorf("%s left\n%s, want\n%s", what, got, want)
		}
	}
	rig.Create(t, ctx, s, "/a", zk.Persistent)
	expect("create", who+"op=create path=/a mode=persistent result=success zxid=Z\n")
	rig.Create(t, ctx, s.Sub("/a"), "/s-", zk.Ephemeral|zk.Sequential)
	expect("sequential", who+"op=create path=/a/s-0000000000 mode=ephemeral|sequential result=success zxid=Z\n")
	_, err = s.Do(ctx, zk.OpCreate("/t", []byte("secret"), zk.Persistent).WithTTL(time.Hour))
	must(t, err)
	expect("ttl", who+"op=create path=/t mode=persistent|ttl result=success zxid=Z\n")
	rig.Wants(t, s.Delete(ctx, "/none", zk.AnyVersion), zk.ErrNoNode)
	expect("delete", who+"op=delete path=/none result=failure err=\"no node\" zxid=Z\n")
	_, err = s.SetACL(ctx, "/a", []zk.ACL{{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("user:secret")}, {Perm: zk.PermRead, Scheme: "world", ID: "anyone"}}, zk.AnyVersion)
	must(t, err)
	expect("set ACL", who+"op=\"set acl\" path=/a acl=\"digest:"+zk.DigestID("user:secret")+":cdrwa,world:anyone:r\" result=success zxid=Z\n")
	_, err = s.Txn(ctx, zk.OpCheck("/a", 0), rig.OpSet("/a"), rig.OpDelete("/t"))
	must(t, err)
	expect("transaction", who+"op=set path=/a result=success zxid=Z\n"+who+"op=delete path=/t result=success zxid=Z\n")
	_, err = s.Txn(ctx, rig.OpSet("/a"), rig.OpDelete("/none"))
	rig.Wants(t, err, zk.ErrNoNode)
	expect("refused transaction", who+"op=txn result=failure err=\"no node\" zxid=Z\n")
	<-s.Listener().Go(ctx, nil, rig.OpSet("/a")).Done
	expect("asynchronous", who+"op=set path=/a result=success zxid=Z\n")
	_, err = s.TxnLate(ctx, nil, rig.OpSet("/a"))
	must(t, err)
	expect("late", who+"op=set path=/a result=success zxid=Z\n")
	_, err = s.Do(ctx, zk.OpCheck("/a", zk.AnyVersion))
	must(t, err)
	_, _, err = s.Get(ctx, "/a")
	must(t, err)
	_, err = s.Txn(ctx)
	must(t, err)
	expect("reads and checks", "")
	must(t, s.DeleteTree(ctx, "/a"))
	expect("tree", who+"op=\"delete tree\" path=/a result=success zxid=Z\n")
	must(t, s.Close())
	expect("close", who+"op=\"close session\" result=success zxid=Z\n")
	rig.Wants(t, m.KillSession(ctx, 99), zk.ErrUnknownSession)
	expect("kill", "op=\"kill session\" session=S result=failure err=\"unknown session\"\n")
	rig.Wants(t, m.Restore(ctx, strings.NewReader("x")), zk.ErrDataInconsistency)
	expect("restore", "op=restore result=failure err=\"damaged data\"\n")
	rig.Wants(t, m.RemoveMember(ctx, m.ID()), zk.ErrNoQuorumForConfig)
	expect("remove", "op=\"remove member\" member="+m.ID()+" result=failure err=\"no quorum of the new configuration\"\n")
}

// A refused request leaves one record in the whole ensemble, whether it is
// refused before the log or in it. So does a deletion by the ensemble itself
// (OP-30 to OP-36).
func TestAuditRecordsRefusals(t *testing.T) {
	var log logLines
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{Audit: auditTo(&log), ReapInterval: time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		m, other := c.Member((l+1)%3), c.Member((l+2)%3)
		open := func(cfg zk.SessionConfig) *zk.Session {
			s, err := m.NewSession(ctx, cfg)
			must(t, err)
			return s
		}
		first := func(_ any, err error) error { return err }
		late := func([]zk.Result, error) {}
		var none context.Context
		over, cancel := context.WithCancel(ctx)
		cancel()
		s, closed := open(zk.SessionConfig{MaxEphemerals: 3}), open(zk.SessionConfig{})
		must(t, closed.Close())
		owner, silent := open(zk.SessionConfig{}), open(zk.SessionConfig{})
		local, err := m.LocalSession(zk.SessionConfig{})
		must(t, err)
		readOnly, err := m.ReadOnlySession(zk.SessionConfig{})
		must(t, err)
		rig.Create(t, ctx, s, "/read", zk.Persistent)
		_, err = s.SetACL(ctx, "/read", zk.ReadACL(), zk.AnyVersion)
		must(t, err)
		for _, o := range []*zk.Session{owner, silent} {
			for range 2 {
				rig.Create(t, ctx, o, "/e-", zk.Ephemeral|zk.Sequential)
			}
		}
		log.take()
		var moved *zk.Session
		alice, wrong := zk.DigestID("alice:right"), zk.DigestID("super,alice:wrong")
		for _, tc := range []struct {
			what string
			do   func() error
			code zk.Code
			want string
		}{
			{"bad path", func() error { return first(s.Create(ctx, "a", nil, zk.Ephemeral)) }, zk.ErrBadArguments,
				"session=S op=create path=a mode=ephemeral result=failure err=\"bad arguments\"\n"},
			{"bad path below another", func() error { return s.Sub("/sub").Delete(ctx, "/a//b", 1) }, zk.ErrBadArguments,
				"session=S op=delete path=/sub/a//b result=failure err=\"bad arguments\"\n"},
			{"large value", func() error { return first(s.Set(ctx, "/a", make([]byte, 2<<20), 1)) }, zk.ErrTooLarge,
				"session=S op=set path=/a result=failure err=\"too large\"\n"},
			{"no step", func() error { return first(s.Do(ctx, zk.Op{})) }, zk.ErrBadArguments,
				"session=S op=op path=\"\" result=failure err=\"bad arguments\"\n"},
			{"no context", func() error { return s.DeleteTree(none, "/a") }, zk.ErrBadArguments,
				"session=S op=\"delete tree\" path=/a result=failure err=\"bad arguments\"\n"},
			{"ended context", func() error { return first(s.Txn(over, rig.OpSet("/a"), rig.OpSet("/b"))) }, zk.ErrUnavailable,
				"session=S op=txn result=failure err=\"no leader reachable\"\n"},
			{"bad transaction", func() error { return first(s.TxnLate(ctx, late, rig.OpSet("/a"), rig.OpSet("b"))) }, zk.ErrBadArguments,
				"session=S op=txn result=failure err=\"bad arguments\"\n"},
			{"bad asynchronous write", func() error { return (<-s.Listener().Go(ctx, nil, zk.Op{}).Done).Error }, zk.ErrBadArguments,
				"session=S op=op path=\"\" result=failure err=\"bad arguments\"\n"},
			{"no permission", func() error { return first(s.Set(ctx, "/read", nil, zk.AnyVersion)) }, zk.ErrNoAuth,
				"session=S op=set path=/read result=failure err=\"not authorized\" zxid=Z\n"},
			{"closed session", func() error { return closed.Delete(ctx, "/a", 1) }, zk.ErrClosed,
				"session=S op=delete path=/a result=failure err=closed\n"},
			{"closed session, asynchronous", func() error { return (<-closed.Listener().Go(ctx, nil, rig.OpDelete("/a")).Done).Error }, zk.ErrClosed,
				"session=S op=delete path=/a result=failure err=closed\n"},
			{"closed twice", closed.Close, 0, ""},
			{"read-only session", func() error { return readOnly.Delete(ctx, "/a", 1) }, zk.ErrNotReadOnly,
				"session=S op=delete path=/a result=failure err=\"not read only\"\n"},
			{"refused check", func() error { return first(s.Do(ctx, zk.OpCheck("/none", 1))) }, zk.ErrNoNode, ""},
			{"bad checks", func() error { return first(s.Txn(ctx, zk.OpCheck("a", 1), zk.OpCheckAbsent("b"))) }, zk.ErrBadArguments, ""},

			{"container that has lost its child", func() error {
				rig.Create(t, ctx, s, "/c", zk.Container)
				rig.Create(t, ctx, s, "/c/x", zk.Persistent)
				must(t, s.Delete(ctx, "/c/x", zk.AnyVersion))
				log.take()
				time.Sleep(5 * time.Second)
				return nil
			}, 0, "op=reap path=/c result=success zxid=Z\n"},

			{"digest", func() error { return s.Listener().AddAuth(ctx, zk.Auth{Scheme: "digest", Cred: []byte("alice:right")}) }, 0,
				"session=S user=\"" + alice + "\" ip=\"\" op=\"add auth\" auth=\"digest:" + alice + "\" result=success zxid=Z\n"},
			{"refused identity", func() error {
				return s.Listener().AddAuth(ctx, zk.Auth{Scheme: "digest", Cred: []byte("bob:x")}, zk.Auth{Scheme: "magic", Cred: []byte("bob")})
			}, zk.ErrAuthFailed,
				"session=S user=\"" + alice + "\" ip=\"\" op=\"add auth\" auth=digest,magic result=failure err=\"authentication failed\"\n"},
			{"identity of a closed session", func() error { return closed.Listener().AddAuth(ctx, zk.Auth{Scheme: "digest", Cred: []byte("bob:x")}) }, zk.ErrClosed,
				"session=S op=\"add auth\" auth=digest result=failure err=closed\n"},
			{"another's name, in a list", func() error {
				return local.Listener().AddAuth(ctx, zk.Auth{Scheme: "digest", Cred: []byte("super,alice:wrong")})
			}, 0, "session=S user=\"" + strings.Replace(wrong, ",", `\\,`, 1) + "\" ip=\"\" op=\"add auth\" auth=\"digest:" + strings.Replace(wrong, ",", `\\,`, 1) + "\" result=success\n"},
			{"refused identity of a new session", func() error {
				return first(m.NewSession(ctx, zk.SessionConfig{Auth: []zk.Auth{{Scheme: "magic", Cred: []byte("bob")}}}))
			}, zk.ErrAuthFailed, "op=\"new session\" auth=magic result=failure err=\"authentication failed\"\n"},
			{"attached with a wrong password", func() error {
				return first(other.Attach(ctx, s.ID(), []byte("guess"), zk.SessionConfig{Auth: []zk.Auth{{Scheme: "ip", Cred: []byte("10.0.0.9")}}}))
			}, zk.ErrAuthFailed, "session=S user=\"\" ip=10.0.0.9 op=attach result=failure err=\"authentication failed\"\n"},
			{"attached", func() (err error) {
				moved, err = other.Attach(ctx, s.ID(), s.Listener().Password(), zk.SessionConfig{})
				return err
			}, 0, "session=S op=attach result=success zxid=Z\n"},
			{"moved session", func() error { return s.Delete(ctx, "/a", 1) }, zk.ErrSessionMoved,
				"session=S user=\"" + alice + "\" ip=\"\" op=delete path=/a result=failure err=\"session moved\"\n"},
			{"moved session, closed", s.Close, zk.ErrSessionMoved,
				"session=S user=\"" + alice + "\" ip=\"\" op=\"close session\" result=failure err=\"session moved\"\n"},
			{"closed", func() error { return moved.Close() }, 0, "session=S op=\"close session\" result=success zxid=Z\n"},

			{"local session, closed", local.Close, 0, "session=S user=\"" + strings.Replace(wrong, ",", `\\,`, 1) + "\" ip=\"\" op=\"close session\" result=success\n"},
			{"local session, closed twice", local.Close, 0, ""},
			{"closed with ephemerals", owner.Close, 0, "session=S op=\"close session\" result=success zxid=Z\n" +
				"session=S op=\"delete ephemeral\" path=/e-0000000001 result=success zxid=Z\n" +
				"session=S op=\"delete ephemeral\" path=/e-0000000002 result=success zxid=Z\n"},
			{"expired with ephemerals", func() error { return c.Expire(ctx, silent) }, 0, "op=\"kill session\" session=S result=success\n" +
				"session=S op=\"delete ephemeral\" path=/e-0000000003 result=success zxid=Z\n" +
				"session=S op=\"delete ephemeral\" path=/e-0000000004 result=success zxid=Z\n"},
			{"member without an address", func() error { return m.AddMember(ctx, zk.Peer{ID: "x"}) }, zk.ErrBadArguments,
				"op=\"add member\" member=x result=failure err=\"bad arguments\"\n"},
			{"no member", func() error { return m.RemoveMember(ctx, "") }, zk.ErrBadArguments,
				"op=\"remove member\" member=\"\" result=failure err=\"bad arguments\"\n"},
			{"bad client address", func() error { return m.SetClientAddr(ctx, "nowhere") }, zk.ErrBadArguments,
				"op=\"set client address\" addr=nowhere result=failure err=\"bad arguments\"\n"},
			{"leadership for a stranger", func() error { return m.TransferLeadership(ctx, "x") }, zk.ErrBadArguments,
				"op=\"transfer leadership\" member=x result=failure err=\"bad arguments\"\n"},
			{"killed without a context", func() error { return m.KillSession(none, 99) }, zk.ErrBadArguments,
				"op=\"kill session\" session=S result=failure err=\"bad arguments\"\n"},
			{"restored from nothing", func() error { return m.Restore(ctx, nil) }, zk.ErrBadArguments,
				"op=restore result=failure err=\"bad arguments\"\n"},
			{"stopped", other.Close, 0, ""},
			{"leaves too late", func() error { return other.Leave(ctx) }, zk.ErrClosed,
				"op=leave member=" + other.ID() + " result=failure err=closed\n"},
		} {
			if err := tc.do(); tc.code != 0 && !errors.Is(err, tc.code) || tc.code == 0 && err != nil {
				t.Errorf("%s: %v, want %v", tc.what, err, tc.code)
			}
			synctest.Wait()
			if got := log.take(); got != tc.want {
				t.Errorf("%s left\n%s, want\n%s", tc.what, got, tc.want)
			}
		}
	})
}

// A write with an unknown outcome is recorded as unknown, and again once the
// outcome is known (OP-31).
func TestAuditRecordsUnknownOutcomes(t *testing.T) {
	var log logLines
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{Audit: auditTo(&log)}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		i := (rig.Leader(t, ctx, c) + 1) % 3
		s := rig.Session(t, ctx, c.Member(i))
		c.Isolate(i)
		log.take()
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		told := make(chan error, 1)
		_, err := s.TxnLate(short, func(_ []zk.Result, err error) { told <- err }, rig.OpCreate("/a"))
		if !zk.MaybeApplied(err) {
			t.Fatal(err)
		}
		if got := log.take(); got != "session=S op=create path=/a mode=persistent result=unknown err=\"no leader reachable\"\n" {
			t.Errorf("left %q, want %q", got, "session=S op=create path=/a mode=persistent result=unknown err=\"no leader reachable\"\n")
		}
		c.Heal()
		must(t, <-told)
		if got := log.take(); got != "session=S op=create path=/a mode=persistent result=success zxid=Z\n" {
			t.Errorf("left %q, want %q", got, "session=S op=create path=/a mode=persistent result=success zxid=Z\n")
		}
		for _, tc := range []struct {
			what string
			do   func(context.Context) error
		}{
			{"op=set path=/a", func(ctx context.Context) error { _, err := s.Set(ctx, "/a", nil, zk.AnyVersion); return err }},
			{"op=\"close session\"", func(context.Context) error { return s.Close() }},
		} {
			c.Isolate(i)
			short, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			if err := tc.do(short); !zk.MaybeApplied(err) {
				t.Errorf("%s: got %v, want an unknown outcome", tc.what, err)
			}
			c.Heal()
			time.Sleep(time.Minute)
			unknown, known := "session=S "+tc.what+" result=unknown err=\"no leader reachable\"\n", "session=S "+tc.what+" result=success zxid=Z\n"
			late := strings.Replace(known, "success", `failure err="session expired"`, 1) // which may come before the close
			if got := log.take(); got != unknown+known && got != unknown+late {
				t.Errorf("left %q, want %q or %q", got, unknown+known, unknown+late)
			}
		}
	})
}

// Each ephemeral that ends with its session has one record, even if the leader
// changes. Writing the records blocks no one, not even their member (OP-36).
func TestAuditRecordsEachDeletedEphemeralOnce(t *testing.T) {
	testsize.SkipByDefault(t, "it writes much")
	var log logLines
	slow := &slowAudit{Handler: auditTo(&log).Handler()}
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{Audit: slog.New(slow)}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const each = 50
		slow.gate = make(chan struct{}) // of this bubble
		old := rig.Leader(t, ctx, c)
		var sessions [3]*zk.Session
		for i := range sessions {
			sessions[i] = rig.Session(t, ctx, c.Member(i))
			for range each {
				rig.Create(t, ctx, sessions[i], "/e-", zk.Ephemeral|zk.Sequential)
			}
		}
		log.take()
		closed := make(chan error, 1)
		go func() { closed <- sessions[(old+1)%3].Close() }()
		c.Isolate(old) // the next leader expires its session; it learns of that last
		s := rig.Session(t, ctx, c.Member((old+2)%3))
		time.Sleep(2 * time.Minute)
		_, err := s.Create(ctx, "/meanwhile", nil, zk.Persistent)
		must(t, err)
		c.Heal()
		rig.Quiesce(t, ctx, c)
		if got := log.take(); strings.Contains(got, "ephemeral") || !strings.Contains(got, "/meanwhile") {
			t.Errorf("while the log is slow it has\n%s\nwant /meanwhile and no ephemeral", got)
		}
		close(slow.gate)
		must(t, <-closed)
		must(t, sessions[(old+2)%3].Close())
		synctest.Wait()
		got := log.take()
		for i := range 3 * each {
			if path := fmt.Sprintf("/e-%010d ", i); strings.Count(got, path) != 1 {
				t.Fatalf("%s has %d records, want 1 in\n%s", path, strings.Count(got, path), got)
			}
		}
	})
}

// slowAudit holds back the records of ephemerals until its gate is open.
type slowAudit struct {
	slog.Handler
	gate chan struct{}
}

func (h *slowAudit) Handle(ctx context.Context, r slog.Record) error {
	r.Attrs(func(a slog.Attr) bool {
		if a.Value.String() == "delete ephemeral" {
			<-h.gate
		}
		return true
	})
	return h.Handler.Handle(ctx, r)
}

// A member counts its writes and snapshots.
func TestStatsCountWritesAndSnapshots(t *testing.T) {
	var mu sync.Mutex
	snapshots := map[string]zk.SnapshotInfo{}
	var ops []zk.OpInfo
	hooks := zk.Hooks{
		SnapshotDone: func(i zk.SnapshotInfo) {
			mu.Lock()
			defer mu.Unlock()
			snapshots[i.Zxid.String()] = i
		},
		OpDone: func(i zk.OpInfo) {
			mu.Lock()
			defer mu.Unlock()
			ops = append(ops, i)
		},
	}
	// Virtual time stands still while a member works, so commits take time only
	// on a network with latency.
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{Hooks: hooks}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		f := (l + 1) % 3
		c.Network().Latency(2*time.Millisecond, 3*time.Millisecond)
		s := rig.Session(t, ctx, c.Member(f))
		mu.Lock()
		ops = nil
		mu.Unlock()
		before, led := c.Member(f).Stats(), c.Member(l).Stats() // which may have reported to another leader before it led
		for range 20 {
			call := <-s.Listener().Go(ctx, nil, rig.OpCreate("/a")).Done
			if call.Error == nil {
				must(t, s.Delete(ctx, "/a", zk.AnyVersion))
			}
		}
		must(t, s.Sync(ctx))
		mu.Lock()
		if len(ops) != 40 || ops[0].Op != "create" || !ops[0].Forwarded || ops[0].Bytes == 0 || ops[0].Took == 0 {
			t.Errorf("%d ops were told of, the first %+v; want 40, the first a forwarded create with a size and a duration", len(ops), ops[0])
		}
		mu.Unlock()
		st := c.Member(f).Stats()
		if st.Writes-before.Writes != 40 || st.Forwards-before.Forwards < 40 || st.Committed < st.Applied || st.Applies.Count == 0 || st.Applies.P99 < st.Applies.P50 {
			t.Errorf("the follower counts %+v; want 40 more writes, at least 40 more forwards, and timed applies", st)
		}
		st = c.Member(l).Stats()
		if st.Forwards != led.Forwards || st.Commits.P50 < time.Millisecond || st.Commits.P99 < st.Commits.P50 || st.Applies.Count == 0 {
			t.Errorf("the leader counts %+v; want %d forwards, commits of at least 1ms, and timed applies", st, led.Forwards)
		}
		rig.Quiesce(t, ctx, c)
		must(t, c.Member(f).Compact(ctx))
		size := len(backup(t, ctx, c.Member(f))) + len(s.Listener().Password()) // which a backup leaves out
		mu.Lock()
		defer mu.Unlock()
		info := snapshots[c.Member(f).Applied().String()]
		if info.Bytes != int64(size) || info.Err != nil {
			t.Errorf("the snapshot is told as %+v, a backup has %d bytes; want that size and no error", info, size)
		}
	})
}

// The member audits a client's writes as it does its own, without the guards,
// and once even if they are sent twice (OP-30).
func TestRemoteWritesAreAudited(t *testing.T) {
	var log logLines
	rig.Bubble(t, 1, zktest.Config{Base: zk.Config{Audit: auditTo(&log)}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.RemoteSession(t, ctx, c, "client")
		c.ClientNetwork().Cut(zktest.Name(0), "client")
		time.AfterFunc(time.Second, func() {
			c.ClientNetwork().Crash("client")
			c.Heal()
		})
		rig.Create(t, ctx, s.Guarded(nil, zk.OpCheckAbsent("/b")), "/a", 0)
		want := "session=S op=create path=/a mode=persistent result=success zxid=Z\nsession=S op=attach result=success zxid=Z\n"
		if got := log.take(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
