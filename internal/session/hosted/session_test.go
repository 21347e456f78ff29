// SPDX-License-Identifier: Apache-2.0

package hosted_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// A partitioned member notices first. Its sessions are suspended, and expire
// later under one zxid everywhere (P10, P11, P12, SS-10).
func TestPartitionedMemberSuspendsBeforeExpiry(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		f := (l + 1) % 3
		s, o := rig.Session(t, ctx, c.Member(f)), rig.Session(t, ctx, c.Member(l))
		rig.Create(t, ctx, s, "/e1", zk.Ephemeral)
		rig.Create(t, ctx, s, "/e2", zk.Ephemeral)
		lease := s.Context()
		lapsed := make(chan time.Time, 1)
		stop := context.AfterFunc(lease, func() { lapsed <- time.Now() })
		defer stop()
		_, _, gone, err := o.ExistsW(ctx, "/e1")
		must(t, err)
		c.Isolate(f)
		cut := time.Now()
		first := rig.Next(t, gone)
		expired := time.Now()
		if first.Type != zk.EventDeleted {
			t.Fatalf("got %+v, want EventDeleted", first)
		}
		select {
		case suspended := <-lapsed:
			if !suspended.Before(expired) { // P11
				t.Errorf("suspended %v, expired %v after the cut; want the suspension first", suspended.Sub(cut), expired.Sub(cut))
			}
		default:
			t.Error("expired before the owner was suspended")
		}
		if took := expired.Sub(cut); took < s.Timeout()-s.Timeout()/3 || took > 2*s.Timeout() { // P9, P10
			t.Errorf("expired after %v, the timeout is %v; want two thirds of it to twice it", took, s.Timeout())
		}
		if !errors.Is(context.Cause(lease), zk.ErrSuspended) || s.State() != zk.StateSuspended {
			t.Errorf("the cut-off member says %v, cause %v; want suspended and ErrSuspended", s.State(), context.Cause(lease))
		}
		if _, ok, _ := o.Exists(ctx, "/e2"); ok { // P12: at the same zxid
			t.Error("/e2 outlived /e1")
		}
		c.Heal()
		<-s.Done()
		rig.Wants(t, s.Err(), zk.ErrSessionExpired)
		if s.State() != zk.StateExpired {
			t.Errorf("state %v, want expired", s.State())
		}
		_, err = s.Create(ctx, "/late", nil, zk.Persistent) // CG-11
		rig.Wants(t, err, zk.ErrSessionExpired)
	})
}

// A short silence suspends nothing; a longer one suspends and recovers (P9,
// SS-36).
func TestSuspendedSessionRecovers(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{SessionTimeout: 6 * time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		rig.Create(t, ctx, s, "/e", zk.Ephemeral)
		var seen []zk.State
		watched := make(chan struct{})
		go func() {
			defer close(watched)
			for st, err := range s.States(ctx) {
				if err != nil {
					return
				}
				seen = append(seen, st)
			}
		}()
		// Without a majority nothing expires, and all sessions are suspended.
		c.Partition([]int{0}, []int{1}, []int{2})
		time.Sleep(time.Minute)
		if s.State() != zk.StateSuspended {
			t.Errorf("state %v without a quorum, want suspended", s.State())
		}
		c.Heal()
		rig.Create(t, ctx, s, "/e2", zk.Ephemeral)
		rig.Eventually(t, "it did not recover", func() bool { return s.State() == zk.StateActive })
		if _, ok, _ := s.Exists(ctx, "/e"); !ok { // SS-11
			t.Error("the session's ephemeral is gone")
		}
		synctest.Wait() // States yields the newest state only: let it be seen
		must(t, s.Close())
		<-watched
		want := []zk.State{zk.StateActive, zk.StateSuspended, zk.StateActive, zk.StateClosed}
		if len(seen) != len(want) {
			t.Fatalf("states %v, want %v", seen, want)
		}
		for i := range want {
			if seen[i] != want[i] {
				t.Errorf("states %v, want %v", seen, want)
			}
		}
	})
}

// Closing a session deletes its ephemerals before it returns and ends its
// watches with an event (SS-12, WT-40).
func TestCloseDeletesEphemeralsAndEndsWatches(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, o := rig.Session(t, ctx, c.Member(0)), rig.Session(t, ctx, c.Member(0))
		rig.Create(t, ctx, s, "/p", zk.Persistent)
		rig.Create(t, ctx, s, "/p/1", zk.Ephemeral)
		rig.Create(t, ctx, s, "/p/2", zk.Ephemeral)
		_, before, err := o.Exists(ctx, "/p")
		must(t, err)
		_ = before
		st, _, err := o.Exists(ctx, "/p")
		must(t, err)
		_, _, once, err := s.GetW(ctx, "/p")
		must(t, err)
		w, err := s.Watch(ctx, "/p", zk.WatchNode)
		must(t, err)
		must(t, s.Close())
		must(t, s.Close())
		now, _, err := o.Exists(ctx, "/p")
		must(t, err)
		if now.NumChildren != 0 || now.Cversion != st.Cversion+2 || now.Pzxid != o.LastZxid() { // DM-33
			t.Errorf("parent %+v was %+v; want no children, Cversion 2 higher, and Pzxid %v", now, st, o.LastZxid())
		}
		if ev := rig.Next(t, once); ev.Type != zk.EventSession || ev.State != zk.StateClosed { // WT-40
			t.Errorf("one-shot: %+v, want a session event with StateClosed", ev)
		}
		if _, ok := <-once; ok {
			t.Error("the channel is open, want it closed")
		}
		var last zk.Event
		for ev := range w.Events() {
			last = ev
		}
		if last.Type != zk.EventSession {
			t.Errorf("persistent: %+v, want a session event", last)
		}
		rig.Wants(t, w.Err(), zk.ErrClosed)
		_, _, err = s.Get(ctx, "/p")
		rig.Wants(t, err, zk.ErrClosed)
	})
}

// KillSession expires a session a full timeout later, and its owner notices
// first.
func TestKillSessionExpiresAfterAFullTimeout(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(1))
		lease := s.Context()
		began := time.Now()
		must(t, c.Expire(ctx, s))
		if took := time.Since(began); took < s.Timeout()*2/3 || took > 2*s.Timeout() {
			t.Errorf("took %v, want %v to %v", took, s.Timeout()*2/3, 2*s.Timeout())
		}
		if !errors.Is(context.Cause(lease), zk.ErrSuspended) {
			t.Errorf("the lease ended with %v, want ErrSuspended", context.Cause(lease))
		}
		rig.Wants(t, c.Member(0).KillSession(ctx, 12345), zk.ErrUnknownSession)
	})
}

// The shared session is replaced after it has expired.
func TestSharedSessionIsReplacedAfterExpiry(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		a, err := m.Session(ctx)
		must(t, err)
		b, err := m.Session(ctx)
		must(t, err)
		if a != b {
			t.Error("got two shared sessions, want the same one twice")
		}
		must(t, c.Expire(ctx, a))
		d, err := m.Session(ctx)
		must(t, err)
		if d.ID() == a.ID() || d.State() != zk.StateActive {
			t.Errorf("after expiry: %v, was %v; want a new, active session", d.ID(), a.ID())
		}
	})
}

// ContextWhile ends when its znode goes, when the lease lapses, and not before.
func TestContextWhileEndsWithItsZnodeOrLease(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		z := rig.Create(t, ctx, s, "/r", zk.Ephemeral)
		token := zk.Token(z.Stat.Czxid)
		held, cancel, err := s.ContextWhile(ctx, "/r", token)
		must(t, err)
		defer cancel()
		_, err = s.Set(ctx, "/r", nil, zk.AnyVersion)
		must(t, err)
		must(t, held.Err())
		must(t, s.Delete(ctx, "/r", zk.AnyVersion))
		if held.Err() == nil || !errors.Is(context.Cause(held), zk.ErrNoNode) {
			t.Errorf("cause %v, want ErrNoNode", context.Cause(held))
		}
		rig.Create(t, ctx, s, "/r", zk.Ephemeral)
		_, _, err = s.ContextWhile(ctx, "/r", token)
		rig.Wants(t, err, zk.ErrNoNode)
		st, _, err := s.Exists(ctx, "/r")
		must(t, err)
		held, cancel, err = s.ContextWhile(ctx, "/r", zk.Token(st.Czxid))
		must(t, err)
		defer cancel()
		c.Isolate(0)
		<-held.Done()
		if !errors.Is(context.Cause(held), zk.ErrSuspended) {
			t.Errorf("cause %v, want ErrSuspended", context.Cause(held))
		}
	})
}

// The state decides the writes that a partitioned owner had in flight once it
// is back, and refuses them if its session has ended. A caller that stopped
// waiting gets an unknown outcome. The session stays ended, and a new one
// starts empty (SS-32, P11, CG-11).
func TestWritesOfEndedSessionAreRefused(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		f := (l + 1) % 3
		m := c.Member(f)
		s, o := rig.Session(t, ctx, m), rig.Session(t, ctx, c.Member(l))
		long, err := m.NewSession(ctx, zk.SessionConfig{Timeout: 2 * time.Minute})
		must(t, err)
		rig.Create(t, ctx, s, "/e", zk.Ephemeral)
		must(t, o.Sync(ctx))
		_, _, gone, err := o.ExistsW(ctx, "/e")
		must(t, err)
		_, err = s.Watch(ctx, "/e", zk.WatchNode)
		must(t, err)
		c.Isolate(f)
		first := s.Listener().Go(ctx, nil, zk.OpCreate("/late-1", nil, zk.Persistent)) // in a batch
		time.Sleep(time.Second)
		second := s.Listener().Go(ctx, nil, zk.OpCreate("/late-2", nil, zk.Ephemeral)) // in the queue
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		stopped := long.Listener().Go(ctx, nil, zk.OpCreate("/driven-", nil, zk.Sequential))
		_, err = s.Create(short, "/late-3", nil, zk.Persistent)
		if err == nil || zk.MaybeApplied(err) { // it was in the queue: withdrawn
			t.Errorf("the caller that stopped waiting: %v, want an error that is certainly not applied", err)
		}
		if ev := rig.Next(t, gone); ev.Type != zk.EventDeleted {
			t.Errorf("got %+v, want EventDeleted", ev)
		}
		if s.Err() != nil || s.State() != zk.StateSuspended {
			t.Errorf("while partitioned it cannot know: %v, %v; want suspended without an error", s.State(), s.Err())
		}
		c.Heal()
		for _, call := range []*zk.Call{first, second} { // SS-32
			<-call.Done
			rig.Wants(t, call.Error, zk.ErrSessionExpired)
			if zk.MaybeApplied(call.Error) {
				t.Errorf("the outcome is called unknown: %v, want an error that is certainly not applied", call.Error)
			}
		}
		<-stopped.Done
		must(t, stopped.Error)
		must(t, o.Sync(ctx))
		for _, p := range []string{"/late-1", "/late-2", "/late-3", "/e"} { // CG-11
			if _, ok, _ := o.Exists(ctx, p); ok {
				t.Errorf("%s is there", p)
			}
		}
		// A write whose caller leaves is resent, under the same number,
		// and applied once.
		c.Isolate(f)
		short, cancel = context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err = long.Create(short, "/driven-", nil, zk.Sequential)
		if !zk.MaybeApplied(err) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the caller that stopped waiting: %v; want context.DeadlineExceeded, maybe applied", err)
		}
		time.Sleep(5 * time.Second) // it is sent again and again
		c.Heal()
		rig.Create(t, ctx, long, "/after", zk.Persistent)
		names, _, err := long.Children(ctx, "/")
		must(t, err)
		if len(names) != 4 || m.Stats().Redrives == 0 { // after, two resent, zookeeper
			t.Errorf("children %v; want 4, after a resend", names)
		}
		// P11
		for range 3 {
			rig.Wants(t, s.Err(), zk.ErrSessionExpired)
			_, err = s.Create(ctx, "/dead", nil, zk.Persistent)
			rig.Wants(t, err, zk.ErrSessionExpired)
			time.Sleep(s.Timeout())
		}
		if n := m.Stats().Watches; n != 0 {
			t.Errorf("%d entries are left, want 0", n)
		}
		rig.Create(t, ctx, rig.Session(t, ctx, m), "/e", zk.Ephemeral)
	})
}
