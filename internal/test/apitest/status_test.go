// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/zktest"
)

// Leader and followers count every election, with its duration and that of the
// outage around it (OP-20).
func TestStatsCountElections(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		c.Network().Latency(2*time.Millisecond, 3*time.Millisecond) // or an election takes no time
		before := make([]zk.Stats, 3)
		for i := range before {
			rig.Eventually(t, "a member has not caught up", func() bool { return c.Member(i).Stats().Outages.Count > 0 })
			st := c.Member(i).Stats()
			before[i] = st
			if st.LeaderLosses != 1 || st.Elections.Count != 1 || st.Outages.Count != 1 || st.LeaderSince.IsZero() != (i != l) {
				t.Errorf("member %d counts %+v; want one loss, one election and one outage, and LeaderSince on the leader alone", i, st)
			}
			if leads, follows := st.LeaderOutages.Count, st.CatchUps.Count; leads+follows != 1 || (leads == 1) != (i == l) {
				t.Errorf("member %d counts %d outages as the leader, %d as a follower; want one, in its own role", i, leads, follows)
			}
		}
		must(t, c.Crash(l))
		crashed := time.Now()
		var now int
		rig.Eventually(t, "there is no other leader", func() bool {
			var err error
			now, err = c.Leader(ctx)
			return err == nil && now != l
		})
		must(t, c.Member(now).Ready(ctx))
		other := 3 - l - now
		must(t, c.Member(other).Ready(ctx))
		for _, i := range [...]int{now, other} {
			was := before[i]
			rig.Eventually(t, "a member has not caught up", func() bool { return c.Member(i).Stats().Outages.Count > was.Outages.Count })
			st, took := c.Member(i).Stats(), time.Since(crashed)
			if st.LeaderLosses <= was.LeaderLosses || st.Elections.Count <= was.Elections.Count || st.Elections.Max == 0 || st.Elections.Max > took || st.Outages.Count != was.Outages.Count+1 || st.Outages.Max < st.Elections.Max {
				t.Errorf("within %v member %d counted %+v, after %+v; want more losses and elections within that time, and one more outage", took, i, st, was)
			}
			if leads, follows := st.LeaderOutages.Count-was.LeaderOutages.Count, st.CatchUps.Count-was.CatchUps.Count; leads+follows != 1 || (leads == 1) != (i == now) {
				t.Errorf("member %d counted %d outages as the leader, %d as a follower; want one, in its own role", i, leads, follows)
			}
			if st.LeaderSince.IsZero() != (i != now) || st.LeaderSince.After(time.Now()) || i == now && st.LeaderSince.Before(crashed) {
				t.Errorf("member %d leads since %v, want a time since the crash on the leader alone", i, st.LeaderSince)
			}
		}
	})
}

// The leader counts log entries, sessions and TTL znodes. The member that
// delivers events counts those (OP-20, DM-80).
func TestStatsOfTheLeaderCountEntriesAndExpiries(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{ReapInterval: 10 * time.Second, SessionTimeout: 5 * time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		f, gone := (l+1)%3, (l+2)%3
		s := rig.Session(t, ctx, c.Member(f))
		lead, follow := c.Member(l).Stats(), c.Member(f).Stats()
		if follow.LastProposal != -1 || follow.Proposals.Count != 0 {
			t.Errorf("a follower has proposed %+v, want nothing", follow.Proposals)
		}

		// Two watch the data and one the children of the root, then another
		// waits for the deletion; nobody waits for /ttl itself.
		rig.Create(t, ctx, s, "/w", zk.Persistent)
		for range 2 {
			_, _, w, err := s.GetW(ctx, "/w")
			must(t, err)
			defer func() { <-w }()
		}
		_, _, _, err := s.ChildrenW(ctx, "/")
		must(t, err)
		_, err = s.Do(ctx, zk.OpCreate("/ttl", make([]byte, 5000), zk.Persistent).WithTTL(time.Millisecond))
		must(t, err)
		_, err = s.Set(ctx, "/w", nil, zk.AnyVersion)
		must(t, err)
		_, _, w, err := s.ExistsW(ctx, "/w")
		must(t, err)
		must(t, s.Delete(ctx, "/w", zk.AnyVersion))
		<-w
		st := c.Member(f).Stats()
		if st.Children.Count != follow.Children.Count+1 || st.Changed.Count != 1 || st.Changed.Max != 2 || st.Deleted.Count != 1 || st.Created.Count != 0 {
			t.Errorf("watchers: created %+v, changed %+v, deleted %+v, children %+v; want none created, one change for 2 watchers, one deletion, and one more of children", st.Created, st.Changed, st.Deleted, st.Children)
		}

		// The log.
		rig.Eventually(t, "not every proposal is committed, or none is on the leader's own disk", func() bool { // which may be behind the others'
			st = c.Member(l).Stats()
			return st.Commits.Count == st.Proposals.Count && st.LogWrites.Count > lead.LogWrites.Count
		})
		if n := st.Proposals.Count - lead.Proposals.Count; n < 4 || st.Proposals.Max < 5000 || st.Proposals.Min > 500 || st.LastProposal > 500 || st.LastProposal < 1 {
			t.Errorf("proposals %+v, the last %d, commits %+v; want at least 4 more, from at most 500 to at least 5000 bytes, the last of 1 to 500", st.Proposals, st.LastProposal, st.Commits)
		}
		if st.Propagation.Count <= lead.Propagation.Count || st.Propagation.Max > time.Second {
			t.Errorf("propagation %+v; want a count above %d, and at most 1s", st.Propagation, lead.Propagation.Count)
		}
		rig.Quiesce(t, ctx, c)
		if st := c.Member(f).Stats(); st.Propagation.Count <= follow.Propagation.Count {
			t.Errorf("a follower's propagation %+v, want a count above %d", st.Propagation, follow.Propagation.Count)
		}

		// TTL znodes and sessions, and a snapshot for a member that lagged.
		e := rig.Session(t, ctx, c.Member(gone))
		must(t, c.Crash(gone))
		time.Sleep(time.Minute)
		<-e.Done()
		for range 200 { // more than the log keeps behind a snapshot
			_, err := s.Set(ctx, "/", nil, zk.AnyVersion)
			must(t, err)
		}
		must(t, c.Member(l).Compact(ctx))
		must(t, c.Restart(ctx, gone))
		must(t, c.Member(gone).Ready(ctx))
		rig.Eventually(t, "no snapshot was sent", func() bool {
			st = c.Member(l).Stats()
			return st.SnapshotsSent > 0
		})
		if st.TTLCreated != 1 || st.TTLReaped != 1 || st.Expired != 1 || st.Snapshots.Count != 1 || st.Waiting != 0 || st.Faults != 0 {
			t.Errorf("the leader counts %+v; want one each of TTLCreated, TTLReaped, Expired and Snapshots, and no Waiting or Faults", st)
		}
		if st := c.Member(f).Stats(); st.TTLCreated != 1 || st.TTLReaped != 0 || st.Expired != 0 || st.SnapshotsSent != 0 {
			t.Errorf("a follower counts %+v; want one TTLCreated, and no TTLReaped, Expired or SnapshotsSent", st)
		}
	})
}

// A member that restarts reports how much of its log it had to read.
func TestStatsCountTheLogReadAtOpen(t *testing.T) {
	dir := t.TempDir()
	m := rig.Open(t, zk.Config{Dir: dir})
	if st := m.Stats(); st.Loaded != 0 || st.Loading <= 0 {
		t.Errorf("the first time it loaded %d entries in %v; want none, in a measured time", st.Loaded, st.Loading)
	}
	s, err := m.Session(t.Context())
	must(t, err)
	for range 20 {
		_, err := s.Set(t.Context(), "/", nil, zk.AnyVersion)
		must(t, err)
	}
	if st := m.Stats(); st.LogWrites.Count < 20 || st.LogWrites.Min <= 0 {
		t.Errorf("writes to disk %+v; want at least 20, all timed", st.LogWrites)
	}
	must(t, m.Close())
	m = rig.Open(t, zk.Config{Dir: dir})
	must(t, m.Ready(t.Context()))
	st := m.Stats()
	if st.Loaded < 20 || st.Loading <= 0 {
		t.Errorf("the second time it loaded %d entries in %v; want at least 20, in a measured time", st.Loaded, st.Loading)
	}
	if st.Propagation.Count >= 20 { // entries that were already on disk were not received
		t.Errorf("propagation %+v, want a count below 20", st.Propagation)
	}
}

// Members that have applied the same requests keep the same digests of their
// states.
func TestMembersHaveEqualDigests(t *testing.T) {
	rig.Bubble(t, 2, zktest.Config{}, func(t *testing.T, ctx context.Context, cl *zktest.Cluster) {
		a, b := cl.Member(0), cl.Member(1)
		s := rig.Session(t, ctx, a)
		if d := a.Digests(); len(d) != 1 { // the jump to the clock counts as 128 requests
			t.Errorf("a fresh member has the digests %v, want one", d)
		}
		rig.Create(t, ctx, s, "/a", zk.Persistent)
		l := s.Listener()
		done := make(chan *zk.Call, 3000)
		for range cap(done) {
			l.Go(ctx, done, rig.OpSet("/a"))
		}
		for range cap(done) {
			must(t, (<-done).Error)
		}
		must(t, b.WaitZxid(ctx, s.LastZxid()))
		mine, theirs := a.Digests(), b.Digests()
		if len(mine) < 2 || fmt.Sprint(mine) != fmt.Sprint(theirs) { // OP-77
			t.Errorf("digests %v and %v; want the same, and at least 2", mine, theirs)
		}
		for i := 1; i < len(mine); i++ {
			if mine[i].Zxid/128 <= mine[i-1].Zxid/128 {
				t.Errorf("digests %v are not one for every 128 requests, in order", mine)
			}
		}
	})
}

// A listener may ask what a session is allowed to do, and within which bounds
// timeouts are negotiated.
func TestListenerReportsPermissionsAndTimeoutBounds(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{MinTimeout: 2 * time.Second, MaxTimeout: 40 * time.Second, SuperDigest: zk.DigestID("super:secret")}}
	rig.Bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, cl *zktest.Cluster) {
		m := cl.Member(0)
		if least, most := m.SessionTimeouts(); least != 2*time.Second || most != 40*time.Second { // SS-4
			t.Errorf("bounds %v and %v, want 2s and 40s", least, most)
		}
		l := rig.Session(t, ctx, m).Listener()
		must(t, l.Allowed(ctx, "/zookeeper/config", zk.PermRead))
		must(t, l.Allowed(ctx, "", zk.PermAll))
		rig.Wants(t, l.Allowed(ctx, "/zookeeper/config", zk.PermWrite), zk.ErrNoAuth)
		rig.Wants(t, l.Allowed(ctx, "/none", zk.PermRead), zk.ErrNoNode)
		must(t, l.AddAuth(ctx, zk.Auth{Scheme: "digest", Cred: []byte("super:secret")}))
		must(t, l.Allowed(ctx, "/zookeeper/config", zk.PermWrite)) // DM-107
	})
}

// A backup made right after Open has what the ensemble has, not the member's
// initial empty state.
func TestBackupRightAfterOpenHasTheData(t *testing.T) {
	dir := t.TempDir()
	open := func() *zk.Member {
		m, err := zk.Open(t.Context(), zk.Config{ID: "a", Dir: dir})
		must(t, err)
		return m
	}
	m := open()
	s, err := m.Session(t.Context())
	must(t, err)
	rig.Create(t, t.Context(), s, "/kept", zk.Persistent)
	must(t, m.Close())
	m = open()
	var saved bytes.Buffer
	_, err = m.Backup(t.Context(), &saved)
	must(t, err)
	must(t, m.Close())
	other, err := zk.Open(t.Context(), zk.Config{})
	must(t, err)
	defer other.Close()
	must(t, other.Restore(t.Context(), &saved))
	s, err = other.Session(t.Context())
	must(t, err)
	if _, ok, err := s.Exists(t.Context(), "/kept"); !ok || err != nil {
		t.Errorf("the backup does not have it: %v", err)
	}
}

// Without a leader the log says so within 5 s. So do the member's health and
// every call that has waited, with the members that were asked and their
// replies.
func TestMissingLeaderIsReported(t *testing.T) {
	var log logLines
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{Logger: auditTo(&log)}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		must(t, c.Crash(1))
		must(t, c.Crash(2))
		time.Sleep(5*time.Second + time.Second) // the first of them passes until the leader is missed
		if n := log.count("no leader is known, so calls wait"); n != 1 || log.count(`voters="[m0 m1 m2]"`) != 1 || log.count("zk=m0") == 0 {
			t.Errorf("%d warnings, want 1 that names the member and the voters: %s", n, log.take())
		}
		for name, call := range map[string]func(ctx context.Context) error{
			"health": func(ctx context.Context) error {
				err := c.Member(0).Health(ctx).Ready
				return errors.Join(err, zk.ErrTimeout) // it does not wait
			},
			"ready": c.Member(0).Ready,
			"sync":  s.Sync,
			"write": func(ctx context.Context) error { _, err := s.Create(ctx, "/a", nil, zk.Persistent); return err },
		} {
			brief, cancel := context.WithTimeout(ctx, time.Second)
			err := call(brief)
			cancel()
			if err == nil || !strings.Contains(err.Error(), "no leader is known; m1: ") || !strings.Contains(err.Error(), "; m2: ") {
				t.Errorf("%s: got %v, want an error that knows no leader and names m1 and m2", name, err)
			}
			rig.Wants(t, err, zk.ErrTimeout)
		}
		members, err := c.Member(0).Members(ctx)
		must(t, err)
		for _, m := range members[1:] {
			if m.Role != zk.RoleUnknown || !m.LastSeen.IsZero() {
				t.Errorf("%+v is gone, want RoleUnknown and no LastSeen", m)
			}
		}
	})
}

// A session that had to wait for a leader for longer than its timeout begins
// with a whole lease.
func TestSessionThatWaitedForALeaderHasAFullLease(t *testing.T) {
	var log logLines
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{Logger: auditTo(&log)}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		must(t, c.Crash(1))
		must(t, c.Crash(2))
		opened := make(chan *zk.Session)
		go func() {
			s, err := c.Member(0).NewSession(ctx, zk.SessionConfig{})
			if err != nil {
				t.Error(err)
			}
			opened <- s
		}()
		time.Sleep(time.Minute)
		must(t, c.Restart(ctx, 1))
		s := <-opened
		if s == nil {
			return
		}
		if left := time.Until(s.Deadline()); s.State() != zk.StateActive || left < s.Timeout()/2 {
			t.Errorf("it is %v, with %v left; want active with at least %v", s.State(), left, s.Timeout()/2)
		}
		time.Sleep(time.Second)
		if log.count("session suspended") > 0 {
			t.Errorf("the log: got %v, want no suspended session", log.take())
		}
	})
}

// An instance with the id of a running member is told to use another. No one is
// told to remove the member.
func TestDuplicateIDIsReported(t *testing.T) {
	var log logLines
	dir := t.TempDir()
	members := openThree(t, dir, zk.Config{Logger: auditTo(&log)})
	peers := []zk.Peer{}
	for _, m := range members {
		peers = append(peers, zk.Peer{ID: m.ID(), Addr: m.Addr(), Voter: true})
	}
	w, err := zk.Open(t.Context(), zk.Config{ID: "m2", Dir: filepath.Join(dir, "mistaken"), Addr: "127.0.0.1:0", Peers: peers, Logger: auditTo(&log)})
	if err == nil {
		defer w.Close()
		<-w.Done()
		err = w.Err()
	}
	rig.Wants(t, err, zk.ErrWiped)
	if !strings.Contains(err.Error(), "so give this one its own id") {
		t.Error(err)
	}
	if text := log.take(); strings.Contains(text, "remove") {
		t.Errorf("advice that does harm: %s", text)
	}
	s, err := members[2].Session(t.Context())
	must(t, err)
	rig.Create(t, t.Context(), s, "/fine", zk.Persistent)
}

// If no entry of Peers is a voter, all are: the user has forgotten Voter.
func TestPeersWithoutVotersAllVote(t *testing.T) {
	rig.Bubble(t, 0, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		peers := []zk.Peer{{ID: "m0", Addr: "m0"}, {ID: "m1", Addr: "m1"}, {ID: "m2", Addr: "m2"}}
		for range peers {
			_, err := c.Start(ctx, func(cfg *zk.Config) { cfg.Peers, cfg.Join = peers, nil })
			must(t, err)
		}
		must(t, c.Member(0).Ready(ctx))
		members, err := c.Member(0).Members(ctx)
		must(t, err)
		for _, m := range members {
			if !m.Voter {
				t.Errorf("%s has no vote", m.ID)
			}
		}
		if len(members) != 3 || peers[0].Voter {
			t.Errorf("%d members; the caller's list is %v; want 3, and the list unchanged", len(members), peers)
		}
	})
}

// Five instances have one Config except for their ids. Three bootstrap the
// ensemble, and the others join it as observers, whoever starts first.
func TestFiveInstancesShareOneConfig(t *testing.T) {
	network := memnet.New(1)
	var members []*zk.Member
	for _, id := range []string{"e", "a", "d", "c", "b"} {
		m, err := zk.Open(t.Context(), zk.Config{ID: id, Voters: 3, Peers: voters("a", "b", "c"), Transport: network.Host(id), Logger: slog.New(slog.DiscardHandler)})
		must(t, err)
		defer m.Close()
		members = append(members, m)
	}
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	for _, m := range members {
		must(t, m.Ready(ctx))
	}
	for {
		list, err := members[0].Members(ctx)
		must(t, err)
		var vote []string
		for _, m := range list {
			if m.Voter {
				vote = append(vote, m.ID)
			}
		}
		if got := strings.Join(vote, ""); got != "abc" {
			t.Fatalf("%s have a vote, want %q", got, "abc")
		}
		if len(list) == 5 {
			break
		}
	}
}

// Roles are names in JSON.
func TestRolesAreNamesInJSON(t *testing.T) {
	for _, role := range []zk.Role{zk.RoleFollower, zk.RoleLeader, zk.RoleStopped, zk.RoleUnknown} {
		b, err := json.Marshal(map[string]zk.Role{"role": role})
		must(t, err)
		var back map[string]zk.Role
		if err := json.Unmarshal(b, &back); err != nil || back["role"] != role || string(b) != `{"role":"`+role.String()+`"}` {
			t.Errorf("%s becomes %v, %v; want %v, written as its name", b, back, err, role)
		}
	}
	var old struct{ Role zk.Role }
	if err := json.Unmarshal([]byte(`{"Role":"king"}`), &old); err == nil {
		t.Error("an unknown role was accepted, want an error")
	}
}

func (l *logLines) count(msg string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.b.String(), msg)
}

// A watch whose consumer is too slow causes a warning with the session and the
// path, but not for each event of a storm.
func TestOverflowLogsAWarning(t *testing.T) {
	var log logLines
	rig.Bubble(t, 1, zktest.Config{Base: zk.Config{Logger: auditTo(&log), WatchBuffer: 1}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		storm := func() {
			for range 5 {
				w, err := s.Watch(ctx, "/", zk.WatchSubtree)
				must(t, err)
				for i := range 3 {
					must(t, s.DeleteTree(ctx, rig.Create(t, ctx, s, fmt.Sprint("/n", i), zk.Persistent).Path))
				}
				w.Close()
			}
		}
		storm()
		if n := log.count("watch overflow"); n != 1 || log.count("path=/n0 more=0") != 1 || log.count("session="+s.ID().String()) != 1 {
			t.Errorf("%d warnings, want 1 that names the path and the session: %s", n, log.take())
		}
		time.Sleep(time.Minute) // of the bubble
		storm()
		if n := log.count("watch overflow"); n != 2 || log.count("more=4") != 1 {
			t.Errorf("%d warnings, want 2, one with more=4: %s", n, log.take())
		}
	})
}

// Lapsed leases cause one warning for all sessions of a member. Those of a
// listener's clients cause none, because the client fell silent.
func TestSuspensionLogsAWarning(t *testing.T) {
	var log logLines
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{Logger: auditTo(&log)}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		i := (rig.Leader(t, ctx, c) + 1) % 3
		var sessions []*zk.Session
		for range 4 {
			sessions = append(sessions, rig.Session(t, ctx, c.Member(i)))
		}
		quiet := rig.Connect(t, ctx, c.Member((i+1)%3), zk.SessionConfig{External: true, Timeout: 2 * time.Second})
		rig.Eventually(t, "the client's session is suspended", func() bool { return quiet.Session.State() == zk.StateSuspended })
		if n := log.count("session suspended"); n != 0 {
			t.Errorf("%d warnings of a silent client, want 0: %s", n, log.take())
		}
		c.Isolate(i)
		for _, s := range sessions {
			rig.Eventually(t, "suspended", func() bool { return s.State() == zk.StateSuspended })
		}
		synctest.Wait() // the state comes before the warning
		if n := log.count("session suspended"); n != 1 {
			t.Errorf("%d warnings, want 1: %s", n, log.take())
		}
		c.Heal()
	})
}

// Each member that opens an ensemble of two warns, whether it is new or not. So
// does the member that removes a third. There is no warning for one that is
// about to grow, nor for one of three while a lost disk is replaced.
func TestEnsembleOfTwoLogsAWarning(t *testing.T) {
	const text = "an ensemble of two"
	var log logLines
	rig.Bubble(t, 2, zktest.Config{Base: zk.Config{Logger: auditTo(&log)}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		rig.Eventually(t, "both bootstrappers warn", func() bool { return log.count(text) == 2 })
		log.take()
		must(t, c.Crash(0))
		must(t, c.Restart(ctx, 0))
		if n := log.count(text); n != 1 {
			t.Errorf("opening it again: %d warnings, want 1", n)
		}
	})
	rig.Bubble(t, 1, zktest.Config{Base: zk.Config{Logger: auditTo(&log)}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		log.take()
		for range 2 {
			_, err := c.Add(ctx, true)
			must(t, err)
		}
		rig.Eventually(t, "three vote", func() bool {
			list, err := c.Member(0).Members(ctx)
			return err == nil && len(list) == 3 && list[0].Voter && list[1].Voter && list[2].Voter
		})
		if n := log.count(text); n != 0 {
			t.Errorf("growing to three: %d warnings, want 0", n)
		}
		must(t, c.Remove(ctx, (rig.Leader(t, ctx, c)+1)%3))
		if n := log.count(text); n != 1 {
			t.Errorf("shrinking to two: %d warnings, want 1", n)
		}
	})
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{Logger: auditTo(&log)}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		log.take()
		must(t, c.Crash(2))
		i, err := c.Start(ctx, func(cfg *zk.Config) { cfg.ID, cfg.Storage, cfg.Join = "m2", zk.Storage{}, []string{"m0", "m1"} })
		must(t, err)
		must(t, c.Member(i).Ready(ctx))
		if n := log.count(text); n != 0 {
			t.Errorf("one of three gets a new disk: %d warnings, want 0", n)
		}
	})
}

// A timeout that is out of bounds is adjusted, and the session reports the new
// one. The log warns separately of short and long ones, but not for each
// session. A listener tells its own clients (SS-4).
func TestAdjustedTimeoutLogsAWarning(t *testing.T) {
	var log logLines
	rig.Bubble(t, 1, zktest.Config{Base: zk.Config{Logger: auditTo(&log), MinTimeout: 2 * time.Second, MaxTimeout: time.Minute}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		opens := func(asked, given time.Duration, external bool, warnings int, says string) {
			t.Helper()
			s, err := c.Member(0).NewSession(ctx, zk.SessionConfig{Timeout: asked, External: external})
			must(t, err)
			if s.Timeout() != given {
				t.Errorf("%v asked, %v given, want %v", asked, s.Timeout(), given)
			}
			if n := log.count("session timeout"); n != warnings || log.count(says) == 0 {
				t.Errorf("%v: %d warnings, want %d, with %q: %s", asked, n, warnings, says, log.take())
			}
		}
		opens(0, 10*time.Second, false, 0, "")
		opens(3*time.Second+time.Microsecond, 3*time.Second, false, 0, "")
		opens(time.Second, 2*time.Second, true, 0, "")
		opens(time.Second, 2*time.Second, false, 1, "asked=1s given=2s more=0")
		opens(time.Second, 2*time.Second, false, 1, "")
		opens(time.Hour, time.Minute, false, 2, "asked=1h0m0s given=1m0s more=0")
		time.Sleep(time.Minute) // of the bubble
		opens(time.Millisecond, 2*time.Second, false, 3, "asked=1ms given=2s more=1")
	})
}

// An error adds what its code leaves open: which ACL entry, whose quota, which
// limit and where it is set. Its code is unchanged, also for errors.Is. So are
// the codes of a transaction's operations.
func TestErrorsNameTheirCause(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{EnforceQuota: true, RefuseTTL: true, MaxTxnOps: 10, MaxValueSize: 1000})
	rig.DoAll(t, ctx, s,
		rig.OpCreate("/a"), rig.OpCreate("/a/b"), zk.OpSet("/a/b", []byte("x"), 0), rig.OpCreate("/q"),
		zk.OpCreate("/closed", nil, zk.Persistent).WithACL(zk.ReadACL()...), zk.OpCreate("/hidden", nil, zk.Persistent).WithACL(rig.World(zk.PermWrite)),
	)
	_, err := s.Create(ctx, "/zookeeper/quota/q/zookeeper_limits", []byte("count=-1,bytes=-1=;byteHardLimit=5;countHardLimit=2"), zk.Parents)
	must(t, err)
	_, err = s.Create(ctx, "/zookeeper/quota/q/zookeeper_stats", nil, zk.Persistent)
	must(t, err)
	ann := rig.Connect(t, ctx, m, zk.SessionConfig{Auth: []zk.Auth{rig.Auth("digest", "ann:1")}, MaxEphemerals: 1, MaxWatches: 1, Events: func(zk.Event) {}})
	must(t, second(ann.Session.Create(ctx, "/a/mine", nil, zk.Ephemeral)))

	acl := func(list ...zk.ACL) error { return second(s.SetACL(ctx, "/a", list, zk.AnyVersion)) }
	of := func(scheme, id string) error {
		return acl(rig.World(zk.PermAll), zk.ACL{Perm: zk.PermAll, Scheme: scheme, ID: id})
	}
	do := func(s *zk.Session, op zk.Op) error { return second(s.Do(ctx, op)) }
	for _, c := range []struct {
		err  error
		code zk.Code
		says string
	}{
		{acl(), zk.ErrInvalidACL, "invalid ACL: no entries"},
		{of("World", "anyone"), zk.ErrInvalidACL, "entry 1: unknown scheme"},
		{of("world", "all"), zk.ErrInvalidACL, `entry 1: the id of world is "anyone"`},
		{of("digest", "ann"), zk.ErrInvalidACL, `entry 1: the id of a digest is "user:hash"`},
		{of("ip", "10.0.0.0/99"), zk.ErrInvalidACL, "entry 1: the id of ip is"},
		{of("sasl", ""), zk.ErrInvalidACL, "entry 1: no id"},
		{do(s, rig.OpCreate("/c").WithACL(zk.CreatorACL()...)), zk.ErrInvalidACL, "entry 0: auth stands for"},
		{do(ann.Session, rig.OpCreate("/a/c").WithACL(append(zk.CreatorACL(), zk.ACL{Scheme: "none"})...)), zk.ErrInvalidACL, "entry 1: unknown scheme"},

		{do(s, zk.OpSet("/a", make([]byte, 1001), 0)), zk.ErrTooLarge, "value of 1001 bytes, at most 1000 are allowed (Config.MaxValueSize)"},
		{second(s.Txn(ctx, make([]zk.Op, 11)...)), zk.ErrTooLarge, "11 operations, at most 10 are allowed (Config.MaxTxnOps)"},
		{acl(make([]zk.ACL, 1025)...), zk.ErrTooLarge, "ACL of 1025 entries"},
		{second(m.NewSession(ctx, zk.SessionConfig{Auth: users(257)})), zk.ErrTooLarge, "257 identities of 1414 bytes"},
		{ann.Listener.AddAuth(ctx, users(257)...), zk.ErrTooLarge, "identities of"},

		{do(s, zk.OpSet("/q", []byte("123456"), 0)), zk.ErrQuotaExceeded, "quota of /q: count=-1,bytes=-1=;byteHardLimit=5"},
		{do(s.Sub("/q"), zk.OpCreate("/x/y", nil, zk.Parents)), zk.ErrQuotaExceeded, "quota of /q: "},
		{do(ann.Session, zk.OpCreate("/a/more", nil, zk.Ephemeral)), zk.ErrThrottled, "(SessionConfig.MaxEphemerals, Config.MaxEphemerals): at most 1"},
		{ann.Listener.AddWatch("/a", false), zk.ErrThrottled, "(SessionConfig.MaxWatches): at most 1"},
		{second(ann.Session.Watch(ctx, "/a", zk.WatchNode)), zk.ErrThrottled, "(SessionConfig.MaxWatches): at most 1"},

		{do(s, zk.OpSet("/a/b", nil, 7)), zk.ErrBadVersion, "version 7 was expected, it is 1"},
		{do(s, zk.OpDelete("/a/b", 7)), zk.ErrBadVersion, "version 7 was expected, it is 1"},
		{do(s, zk.OpSetACL("/a/b", zk.OpenACL(), 7)), zk.ErrBadVersion, "version 7 was expected"},
		{do(s, rig.OpCreate("/none/x")), zk.ErrNoNode, "its parent /none is missing: add zk.Parents to the mode to create it"},
		{do(s, rig.OpCreate("/closed/x")), zk.ErrNoAuth, "PermCreate on the parent"},
		{do(s, zk.OpSet("/closed", nil, 0)), zk.ErrNoAuth, "PermWrite"},
		{do(s, zk.OpSetACL("/closed", zk.OpenACL(), 0)), zk.ErrNoAuth, "PermAdmin"},
		{do(s, rig.OpCreate("/x").WithTTL(time.Second)), zk.ErrUnimplemented, "Config.RefuseTTL"},
		{do(s, zk.OpCreate("/x", nil, zk.Container|zk.Ephemeral)), zk.ErrBadArguments, "Container can only be combined with Parents"},
		{do(s, zk.OpDelete("/zookeeper", -1)), zk.ErrBadArguments, "cannot be deleted"},
		{second(m.NewSession(ctx, zk.SessionConfig{MaxWatches: -1})), zk.ErrBadArguments, "MaxWatches is negative"},
		{second(m.Attach(ctx, ann.Session.ID(), []byte("?"), zk.SessionConfig{})), zk.ErrAuthFailed, "wrong session password"},
		{m.AddMember(ctx, zk.Peer{ID: "b"}), zk.ErrBadArguments, "an Addr"},
		{second(s.Create(ctx, "/"+strings.Repeat("é", 10_000), nil, 0)), zk.ErrBadArguments, "éé...: bad arguments: path is longer than 16384 bytes"},
		{zk.ValidPath("/a\xff"), zk.ErrBadArguments, "path is not valid UTF-8"},
		{ // as package wire wraps it
			&zk.Error{Op: "create", Path: "/odd/😀", Code: zk.ErrBadArguments, Err: zk.ValidPath("/odd/😀")},
			zk.ErrBadArguments, "create /odd/😀: bad arguments: U+1F600 is not allowed in a path",
		},
		{s.View(ctx, func(v *zk.View) error { return second(v.Get("a")) }), zk.ErrBadArguments, "does not start with /"},
	} {
		if !errors.Is(c.err, c.code) || !strings.Contains(c.err.Error(), c.says) {
			t.Errorf("%v\n\tdoes not say %v: %s", c.err, c.code, c.says)
		}
	}

	err = do(s, zk.OpSet("/hidden", nil, 7))
	rig.Wants(t, err, zk.ErrBadVersion)
	if strings.Contains(err.Error(), "it is") {
		t.Errorf("a session without READ learns the version: %v", err)
	}
	_, err = s.Txn(ctx, zk.OpSet("/a", nil, 0), zk.OpCheck("/a", 0), zk.OpSetACL("/a", nil, 0))
	step, ok := errors.AsType[*zk.TxnError](err)
	if !ok || step.Index != 1 || !strings.HasSuffix(err.Error(), "version conflict: version 0 was expected") {
		t.Errorf("a step that the one before it makes fail: %v, want a version conflict at step 1", err)
	}
}

// second is the error of a call that returns a value too.
func second[T any](_ T, err error) error { return err }

func users(n int) []zk.Auth {
	list := make([]zk.Auth, n)
	for i := range list {
		list[i] = rig.Auth("sasl", string(rune(i)))
	}
	return list
}

// A platform stops an old instance once the new one has joined, so a part of
// the data must not count, not even after a restart.
func TestHalfCopiedMemberHasNotJoinedAfterARestart(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		for range 200 {
			_, err := s.Create(ctx, "/n", make([]byte, 10_000), zk.Sequential)
			must(t, err)
		}
		c.Network().Narrow(zktest.Name(0), zktest.Name(1), 100_000)
		i, err := c.Add(ctx, false)
		must(t, err)
		for c.Member(i).ClusterID() == "" {
			time.Sleep(100 * time.Millisecond)
		}
		time.Sleep(2 * time.Second)
		rig.Wants(t, c.Member(i).Joined(), zk.ErrUnavailable)
		restartAlone := func() {
			c.Isolate(i)
			must(t, c.Crash(i))
			must(t, c.Restart(ctx, i))
		}
		restartAlone()
		rig.Wants(t, c.Member(i).Joined(), zk.ErrUnavailable)

		c.Network().Narrow(zktest.Name(0), zktest.Name(1), 0)
		c.Heal()
		must(t, c.Member(i).Ready(ctx))
		must(t, c.Member(i).Joined())
		time.Sleep(2 * time.Second)
		restartAlone()
		must(t, c.Member(i).Joined())
	})
}
