// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
	"github.com/zk/zk/transport/memnet"
)

// A member that has to stop reports the reason once: to its callers, in its
// log, and in its metrics. It starts nothing new.
func TestStopsWithAReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var text lines
		m := alone(t, Config{Log: text.logger()})
		if err := m.Life.Running("op"); err != nil || m.Life.Failure() != nil || m.Life.Context().Err() != nil {
			t.Errorf("it runs, and says %v; want no error", err)
		}
		_, changed := m.Roles.Watch()
		m.StoreFailed(errFull)
		m.Life.fail(errors.New("a later one"))
		<-m.done
		<-changed
		if err := m.Life.Failure(); !errors.Is(err, errFull) || m.stats.Faults.Load() != 1 || m.stats.Mismatches.Load() != 0 {
			t.Errorf("it has stopped %d times, because of %v; want once, because of errFull", m.stats.Faults.Load(), err)
		}
		if text.count("member stopped") != 1 || text.count(errFull.Error()) != 1 {
			t.Errorf("its log has\n%s\nwant \"member stopped\" and the cause, once each", text.b.String())
		}
		e, ok := errors.AsType[*zkerr.Error](m.Life.Running("op"))
		if !ok || e.Op != "op" || e.Code != state.ErrClosed || !errors.Is(e, errFull) {
			t.Errorf("a later call: %v; want ErrClosed from op, caused by errFull", e)
		}
		if m.Life.Spawn(func() { t.Error("it starts a goroutine after it has stopped") }) || m.Life.Context().Err() == nil || m.Roles.Role().Role != RoleStopped || m.Roles.Leading() {
			t.Errorf("it is a %v, want it stopped", m.Roles.Role())
		}
		if _, first := m.End(); first {
			t.Error("it ends twice")
		}
		if n := m.stats.Frames.Load(); m.write(t.Context(), "/x") == nil || m.stats.Frames.Load() != n {
			t.Error("it writes, want an error and no batch")
		}
	})
}

// When a member stops, the outcome of a write in flight is unknown. A queued
// write is reported as not applied (D25).
func TestStopsWithWritesUnderWay(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		network.Isolate("b")
		said := make(chan error, 20)
		for range cap(said) {
			go func() {
				_, err := b.Writes.Submit(ctx, "op", "", NewCall(make([]byte, state.MaxBatchBytes/5)), nil)
				said <- err
			}()
			synctest.Wait()
		}
		time.Sleep(time.Second)
		b.Close()
		unknown := 0
		for range cap(said) {
			e, ok := errors.AsType[*zkerr.Error](<-said)
			if !ok || e.Code != state.ErrClosed {
				t.Errorf("the call returns %v, want ErrClosed", e)
			}
			if e.MaybeApplied {
				unknown++
			}
		}
		if unknown != 1 { // it was queued when the batch was packed
			t.Errorf("of %d calls that waited %d may be applied, want 1", cap(said), unknown)
		}
	})
}

// A member that has asked for its own removal keeps running for a moment, so
// that the caller gets the result. For any other reason it stops at once.
func TestRequestedRemovalDelaysStop(t *testing.T) {
	for name, c := range map[string]struct {
		parting int
		then    error
		after   time.Duration
	}{"asked for": {1, nil, removalGrace}, "not asked for": {0, nil, 0}, "and its disk fails": {1, errFull, 0}} {
		synctest.Test(t, func(t *testing.T) {
			m := alone(t, Config{})
			m.Life.leavers = c.parting
			began := time.Now()
			removed := &zkerr.Error{Op: "member", Code: state.ErrNotMember}
			m.Life.fail(removed)
			m.Life.fail(removed)
			if c.then != nil {
				m.Life.fail(c.then)
			}
			<-m.done
			if time.Since(began) != c.after || m.Life.Failure() == nil || (m.stats.Faults.Load() == 0) != (c.then == nil) {
				t.Errorf("%s: it stops after %v because of %v; want a failure after %v, counted only if it is a fault", name, time.Since(began), m.Life.Failure(), c.after)
			}
		})
	}
}

// The code says whether a newer release is needed, the storage is damaged, or
// neither.
func TestStoreFailureCodes(t *testing.T) {
	for code, err := range map[state.Code]error{
		state.ErrUnimplemented:     fmt.Errorf("open: %w", &raftstore.NewerError{}),
		state.ErrDataInconsistency: fmt.Errorf("read: %w", &raftstore.CorruptError{}),
		state.ErrSystem:            errFull,
	} {
		m := unstarted(t)
		m.StoreFailed(err)
		if e, ok := errors.AsType[*zkerr.Error](m.Life.Failure()); !ok || e.Code != code || e.Op != "store" || !errors.Is(e, err) {
			t.Errorf("%v stops it with %v; want %v from store, with that cause", err, m.Life.Failure(), code)
		}
		if m.Halt() {
			t.Error("it was never started, and says that its transport is closed")
		}
	}
}

func TestMemberStopsIfItsDiskFailsAtTheFirstEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		disk := &failingDisk{InmemStore: raft.NewInmemStore()}
		disk.after.Store(new(func(*raft.Log) bool { return true }))
		peers := append(votersNamed("a"), Peer{ID: "b", Addr: "b"}) // an observer does not write it first
		m := open(t, plan{Config: Config{ID: "a", Peers: peers, Transport: network.Host("a")}, disk: disk})
		// A failed test would wait for the member in its cleanup.
		hangs := time.AfterFunc(time.Minute, func() { panic("the member hangs, want it to stop") })
		defer hangs.Stop()
		<-m.done
		if m.Life.Failure() == nil {
			t.Error("it has stopped without a cause, want the disk's error")
		}
	})
}
