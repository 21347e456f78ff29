// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/transport/httpport"
	"github.com/zk/zk/zktest"
)

// Writes work on every member, and the member that made one sees it at once,
// events included (WT-21, P7).
func TestEveryMemberWrites(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for i := range c.Len() {
			s := rig.Session(t, ctx, c.Member(i))
			path := fmt.Sprint("/from-", i)
			_, ok, changed, err := s.ExistsW(ctx, path)
			must(t, err)
			if ok {
				t.Fatal("the znode exists already, want it absent")
			}
			z := rig.Create(t, ctx, s, path, zk.Persistent)
			select {
			case ev := <-changed: // WT-21
				if ev.Type != zk.EventCreated || ev.Zxid != z.Stat.Czxid {
					t.Fatalf("event %+v of %+v, want its creation at its Czxid", ev, z)
				}
			default:
				t.Fatal("the write was acknowledged before its event")
			}
			if _, _, err := s.Get(ctx, path); err != nil { // CG-2
				t.Fatal(err)
			}
			for j := range c.Len() {
				o := rig.Session(t, ctx, c.Member(j))
				if _, _, err := o.Get(ctx, path, zk.Linearizable); err != nil { // P6
					t.Fatalf("member %d does not see what member %d wrote: %v", j, i, err)
				}
			}
		}
		rig.Quiesce(t, ctx, c)
	})
}

// A crashed leader is invisible to callers: they wait for the next one (P1,
// P3).
func TestLeaderCrashIsInvisibleToCallers(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for round := range 3 {
			l := rig.Leader(t, ctx, c)
			s := rig.Session(t, ctx, c.Member((l+1)%3))
			parent := fmt.Sprint("/round-", round)
			rig.Create(t, ctx, s, parent, zk.Persistent)
			var all sync.WaitGroup
			const writers = 20
			for range writers {
				all.Go(func() {
					if _, err := s.Create(ctx, parent+"/w-", nil, zk.Sequential); err != nil {
						t.Error(err)
					}
				})
			}
			must(t, c.Crash(l))
			began := time.Now()
			all.Wait()
			if took := time.Since(began); took > 500*time.Millisecond { // D17: no timeout is waited for
				t.Errorf("writes took %v of virtual time after the crash, want at most 500ms", took)
			}
			names, st, err := s.Children(ctx, parent)
			must(t, err)
			if len(names) != writers || st.Cversion != writers { // P3: each once
				t.Fatalf("%d children, cversion %d; want %d of each", len(names), st.Cversion, writers)
			}
			must(t, c.Restart(ctx, l))
			must(t, c.Member(l).Ready(ctx))
			rig.Quiesce(t, ctx, c)
		}
	})
}

// Lost replies make a member resend its batch; the state applies it once (P3).
func TestResentBatchIsAppliedOnce(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		f := (rig.Leader(t, ctx, c) + 1) % 3
		s := rig.Session(t, ctx, c.Member(f))
		rig.Create(t, ctx, s, "/q", zk.Persistent)
		for i := range 30 {
			c.DropForwards(f, 1+i%3)
			rig.Create(t, ctx, s, "/q/n-", zk.Sequential)
		}
		names, st, err := s.Children(ctx, "/q")
		must(t, err)
		if len(names) != 30 || st.Cversion != 30 {
			t.Fatalf("%d children, cversion %d; want 30 of each", len(names), st.Cversion)
		}
	})
}

// Sequential calls of one session take effect in order, across a partition of
// their member (P4, CG-2).
func TestSessionOrderSurvivesAPartition(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		f := (rig.Leader(t, ctx, c) + 1) % 3
		s := rig.Session(t, ctx, c.Member(f))
		rig.Create(t, ctx, s, "/o", zk.Persistent)
		l := s.Listener()
		done := make(chan *zk.Call, 200)
		for i := range 200 {
			if i == 50 {
				c.Isolate(f)
			}
			if i == 120 {
				time.Sleep(1500 * time.Millisecond)
				c.Heal()
			}
			l.Go(ctx, done, zk.OpCreate("/o/n-", fmt.Append(nil, i), zk.Sequential))
		}
		for i := range 200 {
			call := <-done
			must(t, call.Error)
			if want := fmt.Sprintf("/o/n-%010d", i); call.Results[0].Path != want {
				t.Fatalf("call %d made %s, want %v", i, call.Results[0].Path, want)
			}
		}
	})
}

// A call that is canceled while its request is queued is withdrawn. One that
// was already sent has an unknown outcome, and is still completed (section 2 of
// docs/internals/design.md; P3).
func TestCanceledWriteIsWithdrawnOrUnknown(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		f := (rig.Leader(t, ctx, c) + 1) % 3
		s := rig.Session(t, ctx, c.Member(f))
		c.Isolate(f)
		first, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		_, err := s.Create(first, "/handed-over", nil, zk.Persistent)
		if !zk.MaybeApplied(err) || !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, zk.ErrTimeout) {
			t.Fatalf("handed over: %v; want context.DeadlineExceeded and ErrTimeout, maybe applied", err)
		}
		second, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		_, err = s.Create(second, "/queued", nil, zk.Persistent)
		if err == nil || zk.MaybeApplied(err) || !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("queued: %v; want context.DeadlineExceeded, certainly not applied", err)
		}
		c.Heal()
		rig.Create(t, ctx, s, "/after", zk.Persistent)
		if _, ok, _ := s.Exists(ctx, "/handed-over"); !ok {
			t.Error("the request that was handed over was not driven to its end")
		}
		if _, ok, _ := s.Exists(ctx, "/queued"); ok {
			t.Error("the withdrawn request was applied")
		}
	})
}

// A deposed leader does not answer linearizable reads with what it has (P6;
// stale linearizable read after pause).
func TestNoStaleLinearizableRead(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for range 3 {
			l := rig.Leader(t, ctx, c)
			old := rig.Session(t, ctx, c.Member(l))
			other := rig.Session(t, ctx, c.Member((l+1)%3))
			if _, ok, _ := old.Exists(ctx, "/v"); !ok {
				rig.Create(t, ctx, old, "/v", zk.Persistent)
			}
			c.Isolate(l)
			st, err := other.Set(ctx, "/v", []byte("new"), zk.AnyVersion)
			must(t, err)
			read, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
			_, seen, err := old.Get(read, "/v", zk.Linearizable)
			cancel()
			if err == nil && seen.Version < st.Version {
				t.Fatalf("the deposed leader returned version %d after version %d was written", seen.Version, st.Version)
			}
			if err != nil && !errors.Is(err, zk.ErrUnavailable) {
				t.Fatal(err)
			}
			if _, _, err := old.Get(ctx, "/v"); err != nil { // P8: local reads still work
				t.Fatal(err)
			}
			time.Sleep(3 * time.Second)
			_, _, err = old.Get(ctx, "/v", zk.Fresh(time.Second))
			rig.Wants(t, err, zk.ErrStale) // P8
			c.Heal()
			rig.Quiesce(t, ctx, c)
		}
	})
}

// A leader that was deposed without knowing answers no linearizable read and
// extends no lease, although raft still calls it the leader (P6, P11).
func TestDeposedLeaderServesNoReadOrLease(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{SessionTimeout: 1500 * time.Millisecond}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		old, other := rig.Session(t, ctx, c.Member(l)), rig.Session(t, ctx, c.Member((l+1)%3))
		rig.Create(t, ctx, other, "/v", zk.Persistent)
		rig.Quiesce(t, ctx, c)
		time.Sleep(2100 * time.Millisecond)
		// Its host is gone from the network, but the member keeps running. The
		// others elect a leader long before its lease ends.
		c.Network().Crash(zktest.Name(l))
		cut := time.Now()
		_, err := other.Set(ctx, "/v", []byte("new"), zk.AnyVersion)
		must(t, err)
		if r := c.Member(l).Role(); r != zk.RoleLeader {
			t.Skipf("the old leader is a %v already", r)
		}
		read, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		defer cancel()
		if data, _, err := old.Get(read, "/v", zk.Linearizable); err == nil {
			t.Errorf("it answered %q, want an error", data)
		}
		time.Sleep(old.Timeout())
		if max := cut.Add(old.Timeout()); old.Deadline().After(max) {
			t.Errorf("its lease ends %v after the cut, want at most %v", old.Deadline().Sub(cut), old.Timeout())
		}
		if old.State() != zk.StateSuspended {
			t.Errorf("state %v, want suspended", old.State())
		}
	})
}

// A batch that went to a partitioned leader is resent as soon as the next
// leader has begun (D11).
func TestBatchIsResentToTheNextLeader(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		s := rig.Session(t, ctx, c.Member((l+1)%3))
		rig.Create(t, ctx, s, "/n", zk.Persistent)
		rig.Quiesce(t, ctx, c)
		c.Isolate(l)
		done := make(chan time.Time, 1)
		go func() {
			if _, err := s.Create(ctx, "/n/x-", nil, zk.Sequential); err != nil {
				t.Error(err)
			}
			done <- time.Now()
		}()
		next := c.Member((l + 1) % 3)
		rig.Eventually(t, "no other leader", func() bool {
			info := next.RoleInfo()
			return info.Leader != "" && info.Leader != zktest.Name(l)
		})
		began := time.Now()
		if took := (<-done).Sub(began); took > 200*time.Millisecond {
			t.Errorf("the write was acknowledged %v after the next leader was known, want at most 200ms", took)
		}
	})
}

// All members stop and start again with their data (P1).
func TestWholeEnsembleRestarts(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		for i := range 50 {
			rig.Create(t, ctx, s, fmt.Sprint("/n", i), zk.Persistent)
		}
		id := c.Member(0).ClusterID()
		for i := range 3 {
			must(t, c.Crash(i))
		}
		for i := range 3 {
			must(t, c.Restart(ctx, i))
		}
		for i := range 3 {
			must(t, c.Member(i).Ready(ctx))
		}
		n := rig.Session(t, ctx, c.Member(1))
		names, _, err := n.Children(ctx, "/")
		must(t, err)
		if len(names) != 51 || c.Member(2).ClusterID() != id {
			t.Fatalf("%d children, cluster %s was %s; want 51 and the same cluster", len(names), c.Member(2).ClusterID(), id)
		}
		rig.Quiesce(t, ctx, c)
	})
}

// A member joins, becomes a voter, is removed and learns of it; an observer has
// everything but a vote.
func TestMemberJoinsVotesAndIsRemoved(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		rig.Create(t, ctx, s, "/before", zk.Persistent)
		i, err := c.Add(ctx, true)
		must(t, err)
		must(t, c.Member(i).Ready(ctx))
		o, err := c.Add(ctx, false)
		must(t, err)
		must(t, c.Member(o).Ready(ctx))
		rig.Eventually(t, "the new members were not all added", func() bool {
			list, err := c.Member(0).Members(ctx)
			must(t, err)
			return len(list) == 5 && slices.ContainsFunc(list, func(m zk.MemberInfo) bool { return m.ID == zktest.Name(i) && m.Voter }) &&
				slices.ContainsFunc(list, func(m zk.MemberInfo) bool { return m.ID == zktest.Name(o) && !m.Voter })
		})
		for _, k := range []int{i, o} {
			n := rig.Session(t, ctx, c.Member(k))
			if _, ok, err := n.Exists(ctx, "/before"); !ok {
				t.Fatalf("member %d: %v, want /before to exist", k, err)
			}
			rig.Create(t, ctx, n, fmt.Sprint("/by-", k), zk.Persistent)
		}
		if r := c.Member(o).Role(); r != zk.RoleNonVoter {
			t.Errorf("the observer is a %v, want %v", r, zk.RoleNonVoter)
		}
		// The config znode shows the ensemble (DM-15).
		data, st, err := s.Get(ctx, "/zookeeper/config")
		must(t, err)
		if n := strings.Count(string(data), "server."); n != 5 || st.Version != -1 {
			t.Errorf("config znode, version %d, want 5 servers at version -1:\n%s", st.Version, data)
		}
		must(t, c.Member(1).RemoveMember(ctx, zktest.Name(i)))
		<-c.Member(i).Done()
		rig.Wants(t, c.Member(i).Err(), zk.ErrNotMember)
		must(t, c.Member(0).TransferLeadership(ctx, ""))
		rig.Create(t, ctx, s, "/after", zk.Persistent)
		// The leader can be removed as well: it hands over first.
		l := rig.Leader(t, ctx, c)
		must(t, c.Member((l+1)%3).RemoveMember(ctx, zktest.Name(l)))
		<-c.Member(l).Done()
		rig.Wants(t, c.Member(l).Err(), zk.ErrNotMember)
		n := rig.Session(t, ctx, c.Member((l+1)%3))
		rig.Create(t, ctx, n, "/still", zk.Persistent)
		// A voter that cannot be reached is refused.
		actx, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		rig.Wants(t, c.Member((l+1)%3).AddMember(actx, zk.Peer{ID: "x", Addr: "nowhere", Voter: true}), zk.ErrNoQuorumForConfig)
	})
}

// A lagging follower gets a snapshot. Its watchers get the differences, and its
// sessions survive (WT-35, P17).
func TestLaggardInstallsASnapshotAndKeepsItsSessions(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		f := (l + 1) % 3
		w := rig.Session(t, ctx, c.Member(l))
		for _, p := range []string{"/same", "/set", "/del", "/again", "/dir", "/dir/old"} {
			rig.Create(t, ctx, w, p, zk.Persistent)
		}
		rig.Quiesce(t, ctx, c)
		s := rig.Session(t, ctx, c.Member(f))
		watch := func(path string) <-chan zk.Event {
			_, _, ch, err := s.ExistsW(ctx, path)
			must(t, err)
			return ch
		}
		same, set, del, again, made := watch("/same"), watch("/set"), watch("/del"), watch("/again"), watch("/new")
		_, _, dir, err := s.ChildrenW(ctx, "/dir")
		must(t, err)
		tree, err := s.Watch(ctx, "/dir", zk.WatchSubtree)
		must(t, err)
		c.Isolate(f)
		_, err = w.Set(ctx, "/set", []byte("x"), zk.AnyVersion)
		must(t, err)
		must(t, w.Delete(ctx, "/del", zk.AnyVersion))
		must(t, w.Delete(ctx, "/again", zk.AnyVersion))
		rig.Create(t, ctx, w, "/again", zk.Persistent)
		rig.Create(t, ctx, w, "/new", zk.Persistent)
		must(t, w.Delete(ctx, "/dir/old", zk.AnyVersion))
		rig.Create(t, ctx, w, "/dir/young", zk.Persistent)
		for range 200 { // more than the trailing log holds
			_, err := w.Set(ctx, "/set", []byte("y"), zk.AnyVersion)
			must(t, err)
		}
		must(t, c.Member(l).Compact(ctx))
		must(t, c.Member((l+2)%3).Compact(ctx))
		c.Heal()
		for _, want := range []struct {
			ch   <-chan zk.Event
			kind zk.EventType
			path string
		}{{set, zk.EventChanged, "/set"}, {del, zk.EventDeleted, "/del"}, {again, zk.EventDeleted, "/again"}, {made, zk.EventCreated, "/new"}, {dir, zk.EventChildren, "/dir"}} {
			if ev := rig.Next(t, want.ch); ev.Type != want.kind || ev.Path != want.path {
				t.Errorf("%s: got %+v, want %v", want.path, ev, want.kind)
			}
		}
		got := map[string]zk.EventType{}
		for range 2 {
			ev := rig.Next(t, tree.Events())
			got[ev.Path] = ev.Type
		}
		if got["/dir/old"] != zk.EventDeleted || got["/dir/young"] != zk.EventCreated {
			t.Errorf("subtree: %v, want /dir/old deleted and /dir/young created", got)
		}
		select {
		case ev := <-same:
			t.Errorf("an unchanged znode fired %+v", ev)
		default:
		}
		rig.Quiesce(t, ctx, c)
		rig.Create(t, ctx, s, "/alive", zk.Ephemeral)
	})
}

// A batch that a snapshot skips gets its results from that snapshot (D11).
func TestSnapshotHasTheResultsOfSkippedBatches(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		f := (l + 1) % 3
		s, w := rig.Session(t, ctx, c.Member(f)), rig.Session(t, ctx, c.Member(l))
		rig.Create(t, ctx, w, "/n", zk.Persistent)
		rig.Quiesce(t, ctx, c) // until every call has its reply: its connection is free
		// What the leader sends does not arrive; what the follower sends does.
		c.Network().Cut(zktest.Name(l), zktest.Name(f))
		_, err := w.Set(ctx, "/n", nil, zk.AnyVersion) // the leader sends this once it can
		must(t, err)
		synctest.Wait()
		done := make(chan error, 1)
		go func() {
			z, err := s.Create(ctx, "/n/seq-", nil, zk.Sequential)
			if err == nil && z.Path != "/n/seq-0000000000" {
				err = fmt.Errorf("made %s", z.Path)
			}
			done <- err
		}()
		rig.Eventually(t, "the batch was not committed", func() bool {
			_, ok, err := w.Exists(ctx, "/n/seq-0000000000")
			must(t, err)
			return ok
		})
		for range 200 {
			_, err := w.Set(ctx, "/n", nil, zk.AnyVersion)
			must(t, err)
		}
		must(t, c.Member(l).Compact(ctx))
		must(t, c.Member((l+2)%3).Compact(ctx))
		c.Network().Reset(zktest.Name(l), zktest.Name(f)) // entries are in flight
		c.Heal()
		must(t, <-done)
		rig.Eventually(t, "no snapshot was sent", func() bool { return c.Member(l).Stats().SnapshotsSent > 0 })
		names, _, err := s.Children(ctx, "/n", zk.Linearizable)
		must(t, err)
		if len(names) != 1 {
			t.Errorf("children %v, want one", names)
		}
	})
}

// DeleteTree is one transaction, and the leader enforces quotas (DM-74).
func TestDeleteTreeIsAtomicAndQuotasAreEnforced(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{EnforceQuota: true}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(1))
		for i := range 20 {
			rig.Create(t, ctx, s, fmt.Sprintf("/t/a%d/b/c", i), zk.Parents)
		}
		must(t, s.DeleteTree(ctx, "/t"))
		if _, ok, _ := s.Exists(ctx, "/t"); ok {
			t.Error("/t exists, want it absent")
		}
		rig.Create(t, ctx, s, "/limited", zk.Persistent)
		_, err := s.Create(ctx, "/zookeeper/quota/limited/zookeeper_limits", []byte("count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=3"), zk.Parents)
		must(t, err)
		rig.Create(t, ctx, s, "/zookeeper/quota/limited/zookeeper_stats", zk.Persistent)
		rig.Create(t, ctx, s, "/limited/1", zk.Persistent)
		rig.Create(t, ctx, s, "/limited/2", zk.Persistent)
		_, err = s.Create(ctx, "/limited/3", nil, zk.Persistent)
		rig.Wants(t, err, zk.ErrQuotaExceeded)
		must(t, s.Delete(ctx, "/limited/1", zk.AnyVersion))
		rig.Create(t, ctx, s, "/limited/3", zk.Persistent)
	})
}

// The leader reaps containers and TTL znodes (DM-80 to DM-87).
func TestLeaderReapsContainersAndTTLZnodes(t *testing.T) {
	testsize.LongOnly(t, "little happens for long")
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		rig.Create(t, ctx, s, "/used", zk.Container)
		rig.Create(t, ctx, s, "/used/child", zk.Persistent)
		rig.Create(t, ctx, s, "/unused", zk.Container)
		_, err := s.Do(ctx, zk.OpCreate("/ttl", nil, zk.Persistent).WithTTL(90*time.Second))
		must(t, err)
		_, _, used, err := s.ExistsW(ctx, "/used")
		must(t, err)
		must(t, s.Delete(ctx, "/used/child", zk.AnyVersion))
		if ev := rig.Next(t, used); ev.Type != zk.EventDeleted { // DM-85, TR-19
			t.Fatalf("got %+v, want EventDeleted", ev)
		}
		time.Sleep(30 * time.Second)
		_, err = s.Set(ctx, "/ttl", nil, zk.AnyVersion) // DM-82: writing renews
		must(t, err)
		time.Sleep(80 * time.Second)
		for _, p := range []string{"/ttl", "/unused"} {
			if _, ok, _ := s.Exists(ctx, p); !ok {
				t.Fatalf("%s was reaped too early", p)
			}
		}
		time.Sleep(5 * time.Minute)
		for _, p := range []string{"/ttl", "/unused"} {
			if _, ok, _ := s.Exists(ctx, p); ok {
				t.Errorf("%s was not reaped", p)
			}
		}
		rig.Quiesce(t, ctx, c)
	})
}

// Open fails on an address that it cannot listen on, and leaves nothing behind:
// the same directory opens with a valid one.
func TestFailedListenLeavesNothingBehind(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer taken.Close()
	dir := t.TempDir()
	for what, addr := range map[string]string{
		"a port in use": taken.Addr().String(), "no port": "127.0.0.1", "no such port": "127.0.0.1:99999", "no number": "127.0.0.1:seven", "a host that does not resolve": "nowhere.invalid:7000",
		"another machine's address": "192.0.2.1:0", // unassigned: it is only listened on, never dialed
	} {
		m, err := zk.Open(t.Context(), zk.Config{ID: "a", Dir: dir, Addr: addr, Insecure: true})
		if e, ok := errors.AsType[*zk.Error](err); m != nil || !ok || e.Op != "open" || e.Code != zk.ErrBadArguments {
			t.Errorf("%s: got %v, want ErrBadArguments of the operation open", what, err)
		}
	}
	m, err := zk.Open(t.Context(), zk.Config{ID: "a", Dir: dir, Addr: "127.0.0.1:0"})
	must(t, err)
	must(t, m.Ready(t.Context()))
	must(t, m.Close())
}

// With one secret in each instance members find each other, without
// certificates. An instance with another secret is refused.
func TestSecretAdmitsOnlyItsHolders(t *testing.T) {
	secret := transport.NewSecret()
	first := rig.Open(t, zk.Config{ID: "Zähler", Addr: ":0", Secret: secret})
	checkWrites(t, rig.Open(t, zk.Config{Addr: ":0", Secret: secret, Join: []string{first.Addr()}}), "/a")
	stranger := rig.Open(t, zk.Config{Addr: ":0", Secret: transport.NewSecret(), Join: []string{first.Addr()}})
	rig.Eventually(t, "both count the refusals", func() bool { return first.Stats().Refusals > 2 && stranger.Stats().Refusals > 2 })
	if list, err := first.Members(t.Context()); err != nil || len(list) != 2 {
		t.Errorf("got %v, %v, want 2 members", list, err)
	}
}

// A secret is replaced, and given to an ensemble that had none, by restarting
// one member after the other.
func TestSecretIsRotatedByARollingRestart(t *testing.T) {
	testsize.SkipByDefault(t, "it restarts members in real time")
	dir := t.TempDir()
	members := openThree(t, dir, zk.Config{})
	var peers []zk.Peer
	for _, m := range members {
		peers = append(peers, zk.Peer{ID: m.ID(), Addr: m.Addr(), Voter: true})
	}
	old, next := transport.NewSecret(), transport.NewSecret()
	for step, secret := range []transport.Secret{old, old + " " + next, next} {
		for i, p := range peers {
			must(t, members[i].Shutdown(t.Context()))
			members[i] = rig.Open(t, zk.Config{ID: p.ID, Dir: filepath.Join(dir, p.ID), Addr: p.Addr, Peers: peers, Secret: secret})
			if step > 0 { // from none to the first there are moments without a quorum
				checkWrites(t, members[(i+1)%3], fmt.Sprintf("/%d-%d", step, i))
			}
		}
		for i, m := range members {
			checkWrites(t, m, fmt.Sprintf("/all-%d-%d", step, i))
		}
	}
}

func TestInvalidSecretIsRefused(t *testing.T) {
	tr, err := transport.TCP(":0")
	must(t, err)
	defer tr.Close()
	for says, cfg := range map[string]zk.Config{
		"shorter than 32": {Secret: transport.Secret("hunter2"), Addr: ":0", Dir: filepath.Join(t.TempDir(), "never")},
		"cannot be set together with Config.Transport": {Secret: &httpport.Port{Secret: transport.NewSecret()}, Transport: tr},
		"needs Config.Addr":                            {Secret: transport.NewSecret()},
	} {
		_, err := zk.Open(t.Context(), cfg)
		rig.Wants(t, err, zk.ErrBadArguments)
		if !strings.Contains(err.Error(), says) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%v, want %q", err, says)
		}
	}
}

// Close reports success only if the state has closed the session. If a Session
// ends otherwise, the session and its ephemerals last until the timeout, and
// every call of Close says so (SS-12).
func TestCloseSucceedsOnlyIfTheSessionIsClosed(t *testing.T) {
	for name, tc := range map[string]struct {
		before func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session)
		want   zk.Code
	}{
		"member closed": {func(t *testing.T, _ context.Context, c *zktest.Cluster, s *zk.Session) {
			must(t, s.Member().Close())
		}, zk.ErrClosed},
		"member closes meanwhile": {func(t *testing.T, _ context.Context, c *zktest.Cluster, s *zk.Session) {
			c.Isolate(0)
			time.AfterFunc(time.Second, func() { s.Member().Close() })
		}, zk.ErrClosed},
		"no leader": {func(t *testing.T, _ context.Context, c *zktest.Cluster, s *zk.Session) {
			c.Isolate(0)
		}, zk.ErrUnavailable},
		"let go": {func(t *testing.T, _ context.Context, c *zktest.Cluster, s *zk.Session) {
			s.Listener().Detach()
		}, zk.ErrClosed},
		"moved": {func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session) {
			_, err := c.Member(1).Attach(ctx, s.ID(), s.Listener().Password(), zk.SessionConfig{Timeout: s.Timeout()})
			must(t, err)
			rig.Quiesce(t, ctx, c)
		}, zk.ErrSessionMoved},
	} {
		t.Run(name, func(t *testing.T) {
			rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				if rig.Leader(t, ctx, c) == 0 {
					must(t, c.Member(0).TransferLeadership(ctx, ""))
				}
				s := rig.Session(t, ctx, c.Member(0))
				rig.Create(t, ctx, s, "/lock", zk.Ephemeral)
				tc.before(t, ctx, c, s)
				if err := s.Close(); !errors.Is(err, tc.want) {
					t.Errorf("%v, want %v", err, tc.want)
				}
				if err := s.Close(); !errors.Is(err, tc.want) && !errors.Is(err, zk.ErrClosed) {
					t.Errorf("again: %v, want %v or ErrClosed", err, tc.want)
				}
				_, ok, err := rig.Session(t, ctx, c.Member(1)).Exists(ctx, "/lock", zk.Linearizable)
				must(t, err)
				if !ok && tc.want != zk.ErrUnavailable { // that took as long as the session's timeout
					t.Error("it is over: this tests nothing")
				}
			})
		})
	}
}

// A recipe that asks its SessionSource for the next session after ErrClosed
// would spin for as long as Close waits for a leader.
func TestSessionThatIsClosingIsNotHandedOut(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		client, err := c.Client(ctx, "client")
		must(t, err)
		s, err := client.NewSession(ctx, zk.SessionConfig{})
		must(t, err)
		c.ClientNetwork().Latency(time.Second, time.Second)
		closed := make(chan error)
		go func() { closed <- s.Close() }()
		synctest.Wait()
		if _, err := s.Session(ctx); !errors.Is(err, zk.ErrClosed) {
			t.Errorf("got %v, want ErrClosed", err)
		}
		must(t, <-closed)
	})
}

// The member completes a Close that gave up, and a second Close reports that.
// An expired session counts as closed.
func TestSecondCloseReportsTheOutcome(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		if rig.Leader(t, ctx, c) == 0 {
			must(t, c.Member(0).TransferLeadership(ctx, ""))
		}
		s, expired := rig.Session(t, ctx, c.Member(0)), rig.Session(t, ctx, c.Member(0))
		must(t, c.Expire(ctx, expired))
		must(t, expired.Close())
		c.Isolate(0)
		if err := s.Close(); !zk.MaybeApplied(err) {
			t.Errorf("without a leader: %v, want an error that is maybe applied", err)
		}
		c.Heal()
		rig.Eventually(t, "it is closed", func() bool { return s.Close() == nil })
		list, err := c.Member(0).Sessions(ctx)
		must(t, err)
		if slices.ContainsFunc(list, func(i zk.SessionInfo) bool { return i.ID == s.ID() }) {
			t.Error("the session is still listed, want it gone")
		}
	})
}
