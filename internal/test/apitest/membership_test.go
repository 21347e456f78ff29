// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"math/big"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/zktest"
)

// One membership change at a time, and never one that would cost quorum or
// names the wrong member (DM-54).
func TestUnsafeMembershipChangesAreRefused(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		m := c.Member((l + 1) % 3)
		s := rig.Session(t, ctx, m)
		before, _, err := s.GetString(ctx, "/zookeeper/config")
		must(t, err)

		// A host that accepts connections and never identifies itself.
		silent := c.Network().Host("silent")
		defer silent.Close()
		first := make(chan error, 1)
		go func() { first <- m.AddMember(ctx, zk.Peer{ID: "x", Addr: "silent", Voter: true}) }()
		synctest.Wait()
		for i := range 3 {
			rig.Wants(t, c.Member(i).RemoveMember(ctx, zktest.Name(l)), zk.ErrReconfigInProgress)
		}
		rig.Wants(t, <-first, zk.ErrNoQuorumForConfig)

		rig.Wants(t, m.AddMember(ctx, zk.Peer{ID: "x", Addr: "nowhere"}), zk.ErrNoQuorumForConfig)
		rig.Wants(t, m.AddMember(ctx, zk.Peer{ID: "x", Addr: zktest.Name((l + 2) % 3)}), zk.ErrBadArguments) // another member answers there
		rig.Wants(t, m.AddMember(ctx, zk.Peer{Addr: "silent"}), zk.ErrBadArguments)
		rig.Wants(t, m.AddMember(ctx, zk.Peer{ID: "x"}), zk.ErrBadArguments)
		rig.Wants(t, m.RemoveMember(ctx, ""), zk.ErrBadArguments)
		rig.Wants(t, m.TransferLeadership(ctx, "nobody"), zk.ErrBadArguments)
		must(t, m.RemoveMember(ctx, "nobody")) // it is absent already
		if now, _, err := s.GetString(ctx, "/zookeeper/config", zk.Linearizable); err != nil || now != before {
			t.Errorf("the configuration is %s, %v; want %v", now, err, before)
		}

		// Without a majority no change is made, and the error says so.
		must(t, c.Quiesce(ctx))
		must(t, c.Crash((l+1)%3))
		must(t, c.Crash((l+2)%3))
		err = c.Member(l).RemoveMember(ctx, zktest.Name((l+1)%3))
		rig.Wants(t, err, zk.ErrNoQuorumForConfig)
		must(t, c.Restart(ctx, (l+1)%3))
		must(t, c.Restart(ctx, (l+2)%3))
		must(t, c.Member(l).Ready(ctx))
	})
}

// The only voter stays.
func TestLastVoterCannotBeRemoved(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		rig.Wants(t, m.RemoveMember(ctx, "m0"), zk.ErrNoQuorumForConfig)
		rig.Wants(t, m.Leave(ctx), zk.ErrNoQuorumForConfig)
		rig.Wants(t, m.TransferLeadership(ctx, ""), zk.ErrNoQuorumForConfig)
		rig.Create(t, ctx, rig.Session(t, ctx, m), "/still", zk.Persistent)
		o, err := c.Add(ctx, false) // an observer is no voter
		must(t, err)
		must(t, c.Member(o).Ready(ctx))
		rig.Wants(t, m.Leave(ctx), zk.ErrNoQuorumForConfig)
		rig.Wants(t, m.TransferLeadership(ctx, zktest.Name(o)), zk.ErrBadArguments)
		rig.Create(t, ctx, rig.Session(t, ctx, c.Member(o)), "/through-the-observer", zk.Persistent)
	})
}

// A member that leaves transfers leadership first, and its sessions end at
// once. It does not come back, but another instance may reuse its id.
func TestLeaveEndsSessionsAndHandsOver(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		s, o := rig.Session(t, ctx, c.Member(l)), rig.Session(t, ctx, c.Member((l+1)%3))
		rig.Create(t, ctx, s, "/e", zk.Ephemeral)
		must(t, o.Sync(ctx))
		_, _, gone, err := o.ExistsW(ctx, "/e")
		must(t, err)
		config, err := o.Watch(ctx, "/zookeeper/config", zk.WatchNode)
		must(t, err)
		began := time.Now()
		must(t, c.Member(l).Leave(ctx))
		if ev := rig.Next(t, gone); ev.Type != zk.EventDeleted || time.Since(began) >= s.Timeout()/2 {
			t.Errorf("%+v after %v, want a deletion in less than %v", ev, time.Since(began), s.Timeout()/2)
		}
		if ev := rig.Next(t, config.Events()); ev.Type != zk.EventChanged {
			t.Errorf("got %+v, want EventChanged", ev)
		}
		if text, st, err := o.GetString(ctx, "/zookeeper/config"); err != nil || strings.Contains(text, zktest.Name(l)) || strings.Count(text, "server.") != 2 || st.Version != -1 { // DM-15
			t.Errorf("the configuration is %s, version %d, %v; want 2 servers without %s, at version -1", text, st.Version, err, zktest.Name(l))
		}
		rig.Create(t, ctx, o, "/after", zk.Persistent)
		must(t, c.Crash(l)) // it has stopped already
		must(t, c.Restart(ctx, l))
		<-c.Member(l).Done()
		rig.Wants(t, c.Member(l).Err(), zk.ErrNotMember)
		must(t, c.Crash(l))
		m, err := zk.Open(ctx, zk.Config{
			ID: zktest.Name(l), Transport: c.Network().Host(zktest.Name(l)), Join: []string{zktest.Name((l + 1) % 3)}, Logger: slog.New(slog.DiscardHandler),
		})
		must(t, err)
		defer m.Close()
		must(t, m.Ready(ctx))
		rig.Create(t, ctx, rig.Session(t, ctx, m), "/still", zk.Persistent)
	})
}

// Observers have no vote: the voters' majority alone decides, with or without
// them.
func TestObserversDoNotVote(t *testing.T) {
	rig.Bubble(t, 5, zktest.Config{NonVoters: 2}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(4))
		rig.Create(t, ctx, s, "/a", zk.Persistent)
		l := rig.Leader(t, ctx, c)
		if l > 2 {
			t.Fatalf("observer %d leads, want a voter", l)
		}
		must(t, c.Crash(3))
		must(t, c.Crash(4))
		must(t, c.Crash((l+1)%3))
		w := rig.Session(t, ctx, c.Member(l))
		rig.Create(t, ctx, w, "/two-voters", zk.Persistent)
		must(t, c.Restart(ctx, 3))
		must(t, c.Restart(ctx, 4))
		must(t, c.Member(4).Ready(ctx))
		must(t, c.Crash((l+2)%3))
		short, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		if _, err := w.Create(short, "/one-voter", nil, zk.Persistent); !zk.MaybeApplied(err) {
			t.Errorf("one voter and two observers: %v, want an error that is maybe applied", err)
		}
		must(t, c.Restart(ctx, (l+1)%3))
		must(t, c.Restart(ctx, (l+2)%3))
		must(t, c.Quiesce(ctx))
	})
}

// An observer can be added before it runs: it takes part as soon as it comes
// (OP-43).
func TestAddObserverThatDoesNotRunYet(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		late := zktest.Name(3)
		rig.Wants(t, m.AddMember(ctx, zk.Peer{ID: late, Addr: late}), zk.ErrNoQuorumForConfig)
		expect := func(ctx context.Context, p zk.Peer) error { return m.SetMember(ctx, p, "") }
		must(t, expect(ctx, zk.Peer{ID: late, Addr: late}))
		must(t, m.RemoveMember(ctx, late)) // it has no data directory that would have to stay out
		must(t, expect(ctx, zk.Peer{ID: late, Addr: late}))
		must(t, expect(ctx, zk.Peer{ID: late, Addr: late}))
		rig.Create(t, ctx, rig.Session(t, ctx, m), "/x", zk.Persistent)
		i, err := c.Add(ctx, false)
		must(t, err)
		must(t, c.Member(i).Ready(ctx))
		if c.Member(i).ID() != late || c.Member(i).Role() != zk.RoleNonVoter {
			t.Errorf("%s is %v, want %s as a non-voter", c.Member(i).ID(), c.Member(i).Role(), late)
		}
		if _, ok, err := rig.Session(t, ctx, c.Member(i)).Exists(ctx, "/x"); !ok || err != nil {
			t.Errorf("it does not see what was written before it came: %v", err)
		}
	})
}

// A removed member learns of it and stops, whatever its network did at that
// time, and although its connections to the others are older than its removal.
func TestRemovedMemberStops(t *testing.T) {
	for name, fault := range map[string]func(c *zktest.Cluster, i int){
		"no fault": func(*zktest.Cluster, int) {},
		"isolated": func(c *zktest.Cluster, i int) { c.Isolate(i) },
		"held":     func(c *zktest.Cluster, i int) { c.Network().Hold(zktest.Name(i)) },
		"mute":     func(c *zktest.Cluster, i int) { c.Network().Cut(zktest.Name(i), zktest.Name(0)) },
	} {
		for _, voter := range []bool{true, false} {
			t.Run(name, func(t *testing.T) {
				rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					i, err := c.Add(ctx, voter)
					must(t, err)
					m := c.Member(i)
					must(t, m.Ready(ctx))
					rig.Create(t, ctx, rig.Session(t, ctx, m), "/a", zk.Persistent)
					time.Sleep(2 * time.Second)
					_, err = m.Members(ctx) // opens connections
					must(t, err)
					l := rig.Leader(t, ctx, c)
					if l == i {
						must(t, m.TransferLeadership(ctx, zktest.Name(0)))
						l = rig.Leader(t, ctx, c)
					}
					fault(c, i)
					must(t, c.Member(l).RemoveMember(ctx, zktest.Name(i)))
					c.Heal()
					c.Network().Release(zktest.Name(i))
					select {
					case <-m.Done():
					case <-ctx.Done():
						t.Fatal("it never learnt")
					}
					rig.Wants(t, m.Err(), zk.ErrNotMember)
				})
			})
		}
	}
}

// A lost voter is replaced by a member that may vote, never by one that is
// configured not to. A member that was promoted by hand keeps its vote.
func TestOnlyEligibleMembersReplaceVoters(t *testing.T) {
	testsize.LongOnly(t, "little happens for long")
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{Voters: 3}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		vote := func() (ids string) {
			t.Helper()
			list, err := c.Member(0).Members(ctx)
			must(t, err)
			for _, m := range list {
				if m.Voter {
					ids += strings.TrimPrefix(m.ID, "m")
				}
			}
			return ids
		}
		never, err := c.Add(ctx, false)
		must(t, err)
		must(t, c.Crash(1))
		time.Sleep(5 * time.Minute)
		if got := vote(); got != "012" {
			t.Errorf("%s have a vote, and m%d was told to have none; want %q", got, never, "012")
		}
		_, err = c.Add(ctx, true)
		must(t, err)
		time.Sleep(time.Minute)
		if got := vote(); got != "024" {
			t.Errorf("%s have a vote after one was replaced, want %q", got, "024")
		}
		must(t, c.Restart(ctx, 1))
		time.Sleep(time.Minute)
		if got := vote(); got != "024" {
			t.Errorf("%s have a vote after the lost one came back, want %q", got, "024")
		}
		must(t, c.Member(0).AddMember(ctx, zk.Peer{ID: "m1", Addr: "m1", Voter: true}))
		time.Sleep(5 * time.Minute)
		if got := vote(); got != "0124" {
			t.Errorf("%s have a vote after one was given one, want %q", got, "0124")
		}
	})
}

// Clients tell configurations apart by the zxid of the config znode: each
// change has one of its own although nobody writes in between (DM-15).
func TestEachConfigurationHasItsOwnZxid(t *testing.T) {
	rig.Bubble(t, 5, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		changes := configChanges(t, ctx, c.Member(l))
		c.Network().Latency(time.Millisecond, 0) // So each event is read before the next can merge into it.
		must(t, c.Remove(ctx, (l+1)%5))
		must(t, c.Remove(ctx, (l+2)%5))
		i, err := c.Add(ctx, true)
		must(t, err)
		rig.Eventually(t, "it has a vote", func() bool { return c.Member(i).RoleInfo().Role == zk.RoleFollower })
		rig.Eventually(t, "it is removed", func() bool { return c.Remove(ctx, i) == nil })
		var last zk.Zxid
		all := changes()
		for _, z := range all {
			if z <= last {
				t.Errorf("a change has zxid %v after %v, want a greater one", z, last)
			}
			last = z
		}
		if len(all) < 6 { // two removed; an address, a member, a voter, and removed
			t.Errorf("%d changes, want at least 6", len(all))
		}
	})
}

// A member may announce its client address during a membership change. The
// final config znode still has a zxid of its own (DM-15).
func TestConfigurationHasItsOwnZxidDuringAddressChanges(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		changes := configChanges(t, ctx, c.Member(l))
		for range 20 {
			i, err := c.Add(ctx, false)
			must(t, err)
			must(t, c.Member(i).Ready(ctx))
			telling, stop := context.WithCancel(ctx)
			told := make(chan struct{})
			go func() {
				defer close(told)
				for n := 0; telling.Err() == nil; n++ {
					c.Member((l+1)%3).SetClientAddr(ctx, []string{"a:1", "b:1"}[n%2])
					time.Sleep(time.Microsecond)
				}
			}()
			rig.Eventually(t, "it is removed", func() bool { return c.Remove(ctx, i) == nil })
			stop()
			<-told
			all := changes() // except for equal events that are coalesced
			st, _, err := rig.Session(t, ctx, c.Member(l)).Exists(ctx, "/zookeeper/config")
			must(t, err)
			if all[len(all)-2] == st.Mzxid {
				t.Errorf("the last two changes have zxid %v, want a zxid for each", st.Mzxid)
			}
		}
	})
}

// configChanges watches the config znode. The function returned lists the zxids
// of its changes.
func configChanges(t *testing.T, ctx context.Context, m *zk.Member) func() []zk.Zxid {
	t.Helper()
	w, err := rig.Session(t, ctx, m).Watch(ctx, "/zookeeper/config", zk.WatchNode)
	must(t, err)
	var all []zk.Zxid
	go func() {
		for ev := range w.Events() {
			switch ev.Type {
			case zk.EventOverflow:
				t.Error("not all changes are seen")
			case zk.EventChanged:
				all = append(all, ev.Zxid)
			}
		}
	}()
	return func() []zk.Zxid {
		synctest.Wait()
		return all
	}
}

// Voters that are all in one zone give votes to others, while writes continue.
// Then nothing changes any more, and each zone may be lost.
func TestVotersSpreadOverZones(t *testing.T) {
	testsize.LongOnly(t, "little happens for long")
	var changes atomic.Int64
	hooks := zk.Hooks{MembersChanged: func([]zk.Peer) { changes.Add(1) }}
	cfg := zktest.Config{NonVoters: 3, Base: zk.Config{Voters: 3, Hooks: hooks}, Configure: func(i int, cfg *zk.Config) { cfg.Zone = fmt.Sprint(i / 2) }}
	rig.Bubble(t, 6, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Hour)
		defer cancel()
		spread := func() bool { // a voter in each zone
			voters, zones := votersOf(t, ctx, c.Member(rig.Leader(t, ctx, c))), map[rune]bool{}
			for _, v := range voters {
				zones[(v-'0')/2] = true
			}
			return len(voters) == 3 && len(zones) == 3
		}
		if spread() {
			t.Fatal("they are spread already")
		}
		s := rig.Session(t, ctx, c.Member(5))
		for began := time.Now(); !spread(); time.Sleep(time.Second) {
			if _, err := s.Create(ctx, "/n-", nil, zk.Sequential); err != nil || time.Since(began) > 3*time.Minute {
				t.Fatalf("they have votes after %v, want at most 3m: %s, %v", time.Since(began), votersOf(t, ctx, c.Member(0)), err)
			}
		}
		before := changes.Load()
		time.Sleep(3 * time.Minute)
		if n := changes.Load() - before; n != 0 || !spread() {
			t.Errorf("%d more changes, and %s have a vote; want none, and votes spread over the zones", n, votersOf(t, ctx, c.Member(0)))
		}
		must(t, c.Crash(0))
		must(t, c.Crash(1))
		rig.Create(t, ctx, rig.Session(t, ctx, c.Member(5)), "/after", zk.Persistent)
		time.Sleep(3 * time.Minute)
		if got := votersOf(t, ctx, c.Member(5)); len(got) != 3 {
			t.Errorf("%s have a vote after a zone was lost, want 3 voters", got)
		}
		must(t, c.Restart(ctx, 0))
		must(t, c.Restart(ctx, 1))
		time.Sleep(3 * time.Minute)
		if !spread() {
			t.Errorf("%s have a vote after the zone is back, want votes spread over the zones", votersOf(t, ctx, c.Member(5)))
		}
	})
}

// A removal returns once the member that was asked shows the new configuration.
// That holds even if it is the leader and removes itself: it stops soon after
// (DM-54).
func TestRemovalIsVisibleOnTheMemberThatWasAsked(t *testing.T) {
	for name, pick := range map[string]func(l int) (asked, gone int){
		"the leader by itself":   func(l int) (int, int) { return l, l },
		"a follower by itself":   func(l int) (int, int) { return (l + 1) % 3, (l + 1) % 3 },
		"a follower by another":  func(l int) (int, int) { return (l + 1) % 3, (l + 2) % 3 },
		"the leader by another":  func(l int) (int, int) { return (l + 1) % 3, l },
		"a follower by its boss": func(l int) (int, int) { return l, (l + 1) % 3 },
	} {
		t.Run(name, func(t *testing.T) {
			rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				l := rig.Leader(t, ctx, c)
				asked, gone := pick(l)
				m := c.Member(asked)
				s := rig.Session(t, ctx, m)
				must(t, m.RemoveMember(ctx, zktest.Name(gone)))
				text, _, err := s.GetString(ctx, "/zookeeper/config")
				must(t, err)
				if strings.Contains(text, zktest.Name(gone)) || strings.Count(text, "server.") != 2 {
					t.Errorf("the configuration is %s, want 2 servers without %s", text, zktest.Name(gone))
				}
				began := time.Now()
				select {
				case <-c.Member(gone).Done():
				case <-ctx.Done():
					t.Fatal("it never learnt")
				}
				if d := time.Since(began); d > 2*time.Second {
					t.Errorf("it stopped after %v, want at most 2s", d)
				}
				rig.Wants(t, c.Member(gone).Err(), zk.ErrNotMember)
			})
		})
	}
}

// testCA signs members' certificates.
type testCA struct {
	cert *x509.Certificate
	key  ed25519.PrivateKey
}

func newTestCA(t *testing.T) *testCA {
	t.Helper()
	_, key, err := ed25519.GenerateKey(rand.Reader)
	must(t, err)
	a := &testCA{&x509.Certificate{IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}, key}
	a.cert, err = x509.ParseCertificate(a.sign(t, a.cert, key.Public()))
	must(t, err)
	return a
}

func (a *testCA) sign(t *testing.T, c *x509.Certificate, public any) []byte {
	t.Helper()
	c.SerialNumber, c.NotBefore, c.NotAfter = big.NewInt(1), time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	der, err := x509.CreateCertificate(rand.Reader, c, a.cert, public, a.key)
	must(t, err)
	return der
}

// transport listens on loopback, with a certificate for a member.
func (a *testCA) transport(t *testing.T, id string) zk.Transport {
	t.Helper()
	public, private, err := ed25519.GenerateKey(rand.Reader)
	must(t, err)
	der := a.sign(t, &x509.Certificate{
		URIs: []*url.URL{{Scheme: "zk", Path: "/" + id}}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, public)
	pool := x509.NewCertPool()
	pool.AddCert(a.cert)
	tr, err := transport.TLS(":0", &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}, RootCAs: pool})
	must(t, err)
	return tr
}

// checkWrites checks that a member accepts writes.
func checkWrites(t *testing.T, m *zk.Member, path string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	s, err := m.NewSession(ctx, zk.SessionConfig{})
	must(t, err)
	rig.Create(t, ctx, s, path, zk.Persistent)
	must(t, s.Close())
}

// Members with certificates of one CA find each other, whatever characters
// their ids have, and the leader names the one that joins.
func TestAnyIDWorksOverTLS(t *testing.T) {
	var log logLines
	ca := newTestCA(t)
	var first *zk.Member
	for i, id := range []string{"Zähler", "pool/a", "a@host:1?%41"} {
		cfg := zk.Config{ID: id, Transport: ca.transport(t, id), Logger: auditTo(&log)}
		if i > 0 {
			cfg.Join = []string{first.Addr()}
		}
		m := rig.Open(t, cfg)
		checkWrites(t, m, fmt.Sprint("/", i))
		if i == 0 {
			first = m
			continue
		}
		// The new member may serve before the leader logs that it has joined.
		joined := `"member joined the ensemble" zk=Zähler member=` + id + " addr=" + m.Addr() + " voter=true"
		rig.Eventually(t, "the leader names "+id, func() bool { return log.count(joined) > 0 })
		if n := log.count(joined); n != 1 {
			t.Errorf("the leader names %s %d times, want 1: %s", id, n, log.take())
		}
	}
}

// An instance with a certificate of another CA, or none, is refused. Both ends
// log why, once, and count the refusals.
func TestCertificatesOfAnotherCAAreRefused(t *testing.T) {
	plain, err := transport.TCP(":0")
	must(t, err)
	for name, c := range map[string]struct {
		with        zk.Transport
		hears, says string
	}{
		"another authority": {newTestCA(t).transport(t, "stranger"), "peer does not trust this member's certificate", "peer's certificate is not trusted"},
		"no certificate":    {plain, "peer does not speak TLS, and this member does", "peer speaks TLS, and this member does not"},
	} {
		t.Run(name, func(t *testing.T) {
			var inside, outside logLines
			m := rig.Open(t, zk.Config{ID: "a", Transport: newTestCA(t).transport(t, "a"), Logger: auditTo(&inside)})
			must(t, m.Ready(t.Context()))
			stranger := rig.Open(t, zk.Config{ID: "stranger", Transport: c.with, Join: []string{m.Addr()}, Logger: auditTo(&outside)})
			rig.Eventually(t, "both count each time", func() bool { return m.Stats().Refusals > 2 && stranger.Stats().Refusals > 2 })
			if inside.count(c.hears) != 1 || inside.count("level=WARN") != 1 || outside.count(c.says) != 1 || outside.count("level=WARN") != 1 {
				t.Errorf("not one warning on each side: %s%s", inside.take(), outside.take())
			}
			if list, err := m.Members(t.Context()); err != nil || len(list) != 1 {
				t.Errorf("got %v, %v, want one member", list, err)
			}
		})
	}
}
