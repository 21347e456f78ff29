// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/transport/memnet"
)

// A leader rejects entries during a transfer. Rejected batches are
// resent without waiting for ResendAfter, and each takes effect once and in
// order (D11, P3, P4).
func TestWriteDuringTransferIsResent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		network := memnet.New(1)
		a, _, c := three(t, ctx, network)
		writers := []*member{a, c}
		for _, m := range writers {
			if err := m.write(ctx, "/"+m.cfg.ID); err != nil {
				t.Fatal(err)
			}
		}

		// The transferee does not get the request, and the leader waits for the call
		// to fail.
		network.Hold("b")
		began := time.Now()
		a.handover.transfers.begin(a.leadership.Load(), "b")
		time.Sleep(10 * time.Millisecond)
		type result struct {
			version int32
			err     error
			took    time.Duration
		}
		results := make(chan result, 2*len(writers))
		for _, m := range writers {
			go func() {
				for range 2 {
					out, err := m.Writes.Request(ctx, "set", request(state.Op{Kind: state.Set, Path: "/" + m.cfg.ID, Version: -1}))
					r := result{err: err, took: time.Since(began)}
					if err == nil {
						r.version = out.Steps[0].Stat.Version
					}
					results <- r
				}
			}()
		}
		bound := time.Second + 2*wait.Backoff(10) // the call has a second
		seen := int32(0)
		for range cap(results) {
			r := <-results
			if r.err != nil || r.took > bound {
				t.Errorf("%v after %v, want success within %v", r.err, r.took, bound)
			}
			seen += r.version
		}
		if seen != 6 { // 1 and 2 of each
			t.Errorf("versions add up to %d, want 6", seen)
		}
		if !a.Roles.Leading() {
			t.Error("leadership was handed over: this tests nothing")
		}
		for _, m := range writers {
			if m.stats.Redrives.Load() == 0 {
				t.Errorf("%s: raft refused nothing: this tests nothing", m.cfg.ID)
			}
		}
		network.Release("b")
	})
}

// awaitFuture returns raft's error. It also returns when its context is
// canceled, because raft may never respond.
func TestAwaitFutureReportsRejection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		network := memnet.New(1)
		a, b, _ := three(t, ctx, network)
		apply := func(ctx context.Context, m *member) error {
			return awaitFuture(ctx, m.raft.ApplyLog(raft.Log{Data: []byte("?")}, time.Second))
		}
		if err := apply(ctx, b); !errors.Is(err, raft.ErrNotLeader) {
			t.Errorf("a follower's raft returns %v, want raft.ErrNotLeader", err)
		}

		network.Isolate("a")
		short, stop := context.WithTimeout(ctx, time.Millisecond)
		defer stop()
		if err := apply(short, a); err != context.DeadlineExceeded {
			t.Errorf("a leader without a quorum returns %v, want context.DeadlineExceeded", err)
		}

		a.Close()
		if err := apply(ctx, a); !errors.Is(err, raft.ErrRaftShutdown) {
			t.Errorf("a raft that is shut down returns %v, want raft.ErrRaftShutdown", err)
		}
	})
}

// newerFuture is a future of another release of raft. Its fields may differ, so
// there is no known way to stop waiting for it.
type newerFuture[T any] struct{ ShutdownCh T }

func (newerFuture[T]) Error() error { panic("asked, with no way to stop waiting") }

// A future of an unknown form is not awaited. The proposer's timeout catches a
// rejected batch.
func TestUnknownFuturesAreNotAwaited(t *testing.T) {
	for _, future := range []raft.Future{new(newerFuture[chan int]), new(newerFuture[string]), &struct{ raft.Future }{}} {
		if err := awaitFuture(t.Context(), future); err != nil {
			t.Error(err)
		}
	}
}

// Leadership is not transferred to a dead member, and the attempt delays no
// write. If the transferee dies during the transfer, writes wait for one
// election timeout at most, however often that happens.
func TestTransferToDeadMemberFails(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		network := memnet.New(1)
		a, b, c := three(t, ctx, network)
		network.Crash("b")
		b.Close()
		writes := func(bound time.Duration) {
			t.Helper()
			began := time.Now()
			if err := c.write(ctx, "/x-"); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(began); took > bound {
				t.Errorf("a write took %v, want at most %v", took, bound)
			}
		}
		writes(0)
		time.Sleep(time.Minute)
		for range 3 {
			short, end := context.WithTimeout(ctx, 10*time.Millisecond)
			if err := a.Membership.Transfer(short, "transfer", "b"); !errors.Is(err, state.ErrUnavailable) {
				t.Errorf("a transfer to a dead member: %v, want ErrUnavailable", err)
			}
			end()
			writes(0)
		}
		for range 3 {
			a.handover.transfers.begin(a.leadership.Load(), "b")
			writes(a.cfg.Election + 2*wait.Backoff(10))
			time.Sleep(time.Minute)
		}
		if err := a.Membership.Transfer(ctx, "transfer", ""); err != nil { // not to b, which is the first
			t.Fatal(err)
		}
		if l := a.Roles.Role().Leader; l != "c" {
			t.Errorf("%q leads, want %q", l, "c")
		}
	})
}

// If raft truncates an applied entry, this log has diverged from the others,
// and the member stops.
func TestTruncatingAppliedEntryStopsMember(t *testing.T) {
	m := alone(t, Config{})
	last := func() uint64 { // after a write: by the next one the store knows that it is applied
		if err := m.write(t.Context(), "/x-"); err != nil {
			t.Fatal(err)
		}
		i, err := m.store.LastIndex()
		if err != nil {
			t.Fatal(err)
		}
		return i
	}
	first := last()
	go m.store.DeleteRange(first, last()) // the store ends the calling goroutine
	<-m.done
	if err := m.Life.Failure(); !errors.Is(err, state.ErrDataInconsistency) {
		t.Errorf("got %v, want ErrDataInconsistency", err)
	}
}

// The transferee must have all entries from before the request, and nearly all
// later ones. Writes continue until it does (D36).
func TestTransfereeMustHaveCaughtUp(t *testing.T) {
	disk := newSlowDisk(0)
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		chosen := func(id string) (string, time.Duration, error) {
			began := time.Now()
			got, err := a.handover.transfers.choose(ctx, id)
			return got, time.Since(began), err
		}
		if id, took, err := chosen(""); id != "b" || err != nil || took > 0 {
			t.Errorf("among equal voters it chose %q after %v, %v; want b at once", id, took, err)
		}
		network.Cut("a", "b")
		if err := a.write(ctx, "/x"); err != nil {
			t.Fatal(err)
		}
		if id, took, err := chosen(""); id != "c" || err != nil || took > 0 {
			t.Errorf("b is behind, and it is %q after %v, %v; want c at once", id, took, err)
		}
		if id, took, err := chosen("b"); err == nil || !errors.Is(err, state.ErrUnavailable) || !strings.Contains(err.Error(), `"b" has not caught up: it has`) || took != catchUpTimeout {
			t.Errorf("b is behind, and asked for: %q after %v, %v; want ErrUnavailable, as b has not caught up, after %v", id, took, err, catchUpTimeout)
		}
		time.AfterFunc(catchUpTimeout/2, network.Heal)
		if id, took, err := chosen("b"); id != "b" || err != nil || took < catchUpTimeout/2 || took > catchUpTimeout {
			t.Errorf("b comes back, and it is %q after %v, %v; want b after %v to %v", id, took, err, catchUpTimeout/2, catchUpTimeout)
		}
		if _, took, err := chosen("a"); !errors.Is(err, state.ErrBadArguments) || took > 0 {
			t.Errorf("the leader chose itself: %v, want ErrBadArguments at once", err)
		}
		time.Sleep(time.Second)
		network.Isolate("c")
		if _, took, err := chosen("c"); !errors.Is(err, state.ErrUnavailable) || !strings.Contains(err.Error(), `"c" is unreachable`) || took != time.Second {
			t.Errorf("c is away, and after %v: %v; want ErrUnavailable, as c is unreachable, after 1s", took, err)
		}
		network.Heal()

		// It lacks very little, and raft sends it the rest.
		time.Sleep(time.Second)
		disk.each.Store(int64(3 * time.Second))
		index := a.raft.LastIndex()
		for range maxLag + 1 {
			if _, err := a.handover.transfers.checkReady(ctx, "b", index); err != nil {
				t.Fatalf("%d of %d entries are missing, which is little: %v", a.raft.LastIndex()-index, maxLag, err)
			}
			if err := a.write(ctx, "/x-"); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := a.handover.transfers.checkReady(ctx, "b", index); err == nil || a.raft.LastIndex() != index+maxLag+1 {
			t.Errorf("%d entries are missing, and it may take over; want an error with %d missing", a.raft.LastIndex()-index, maxLag+1)
		}
		disk.each.Store(0)
	}, func(p *plan) {
		if p.ID == "b" {
			p.disk = disk
		}
	})
}

// Only one transfer runs at a time. If the transferee does not take over in
// time, the leader stays, and can transfer to another member.
func TestOneTransferAtATime(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		l := a.leadership.Load()
		if !a.leads("b", l.term) || a.leads("b", l.term+1) || a.leads("stranger", l.term) || b.leads("a", l.term) {
			t.Error("leads reports the wrong followers")
		}
		if err := b.raft.Shutdown().Error(); err != nil { // it answers, and does not take over
			t.Fatal(err)
		}
		began := time.Now()
		first := make(chan error, 3)
		for _, id := range []string{"b", "b", ""} { // a request for the same transferee gets the same result
			go func() { first <- a.handover.transfers.transfer(ctx, l, id) }()
		}
		synctest.Wait()
		if got := a.handover.transfers.begin(l, "c").id; got != "b" {
			t.Errorf("leadership goes to %q; want b, and no second transfer", got)
		}
		if err := a.handover.transfers.transfer(ctx, l, "c"); !errors.Is(err, state.ErrUnavailable) || !strings.Contains(err.Error(), "to another member") {
			t.Errorf("to another one: %v, want ErrUnavailable with %q", err, "to another member")
		}
		for range cap(first) {
			if err := <-first; !errors.Is(err, state.ErrUnavailable) || !strings.Contains(err.Error(), `"b" did not take over`) || time.Since(began) != a.cfg.Election {
				t.Errorf("after %v: %v; want ErrUnavailable, as b did not take over, after %v", time.Since(began), err, a.cfg.Election)
			}
		}
		if l.transfer.current.Load() != nil || !a.Roles.Leading() || b.Roles.Role().Role != RoleStopped {
			t.Errorf("the transferee is still %v; want none, with a leading and b stopped", l.transfer.current.Load())
		}
		if err := a.handover.transfers.transfer(ctx, l, "c"); err != nil || a.Roles.Role().Leader != "c" {
			t.Errorf("%q leads, %v; want %q", a.Roles.Role().Leader, err, "c")
		}
	})
}

// Leadership goes only to a voter that is reachable and has caught up.
func TestTransferNeedsReachableVoter(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		if err := b.Membership.Transfer(ctx, "op", "nobody"); !errors.Is(err, state.ErrBadArguments) {
			t.Errorf("a transfer to an unknown member: %v, want ErrBadArguments", err)
		}
		if err := b.Membership.Transfer(ctx, "op", "a"); err != nil || !a.Roles.Leading() {
			t.Errorf("a transfer to the leader: %v; want success, and it to lead still", err)
		}
		for _, to := range []*member{c, b, a} {
			err := b.Membership.Transfer(ctx, "op", to.cfg.ID)
			synctest.Wait() // b knows it, and the others are about to
			if err != nil || to.Roles.Role().Leader != to.cfg.ID {
				t.Errorf("to %s: %v, want it to lead", to.cfg.ID, err)
			}
		}
		single := alone(t, Config{})
		if err := single.Membership.Transfer(ctx, "op", ""); !errors.Is(err, state.ErrNoQuorumForConfig) {
			t.Errorf("alone: %v, want ErrNoQuorumForConfig", err)
		}
	})
}

// A vote would be one more write in which the former leader applies nothing. The request
// for it may come before the winner's first heartbeat, or after it.
func TestSlowLeaderIsSparedItsVote(t *testing.T) {
	disk := newSlowDisk(0)
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, b, _ *member) {
		disk.each.Store(int64(4 * time.Second))
		defer disk.each.Store(0)
		if err := b.write(ctx, "/x"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * slowWrite)
		a.leadership.Load().transfer.current.Store(&transferee{id: "b"})
		next, answers := a.store.Term()+1, make(chan error, 2)
		ask := func() {
			go func() { answers <- a.admitRaft(b.peers.identity(), &raft.RequestVoteRequest{Term: next}) }()
			synctest.Wait()
		}

		ask()
		// This is the moment between admitting a heartbeat and noting its sender.
		if err := a.admitRaft(b.peers.identity(), &raft.AppendEntriesRequest{Term: next}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		ask()
		if err := b.peers.net.TimeoutNow(ctx, nil); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if <-answers == nil {
				t.Error("a request for a vote has reached raft, want it refused once the election is over")
			}
		}
	}, func(p *plan) {
		if p.ID == "a" {
			p.disk = disk
		}
	})
}
