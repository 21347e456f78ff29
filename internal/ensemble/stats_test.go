// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/codec"
	"github.com/zk/zk/transport/memnet"
)

// The metrics of a write show where it spent its time. Without faults each
// write is sent once, even the first under a new leader.
func TestWriteMetrics(t *testing.T) {
	const way = 10 * time.Millisecond
	told := make(chan OpInfo, 10)
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		network.Latency(way, way)
		for _, leader := range []*member{a, c, a} {
			if err := b.Membership.Transfer(ctx, "op", leader.cfg.ID); err != nil {
				t.Fatal(err)
			}
			time.Sleep(3 * time.Second)
			for _, m := range []*member{b, leader} {
				sent, forwards, packed, writes, failures := m.stats.Frames.Load(), m.stats.Forwards.Load(), m.stats.Packed.Load(), m.stats.Writes.Load(), m.stats.Failures.Load()
				redrives, proposals, committed := m.stats.Redrives.Load(), leader.stats.Proposals.Summary(), leader.stats.Commit.Summary().Count
				least := 2 * way // to the others and back
				if m == b {
					least += 2 * way // to the leader, and the commit notice back
				}
				path := "/" + m.cfg.ID + leader.cfg.ID + termDigit(leader)
				for _, code := range []state.Code{0, state.ErrNodeExists} {
					began := time.Now()
					raw := state.AppendRequest(nil, request(create(path)))
					out, err := m.Writes.Submit(ctx, "create", path, NewCall(raw), nil)
					took := time.Since(began)
					if err != nil || out.Code != code || took < least || took > least+70*time.Millisecond {
						t.Fatalf("%s, where %s leads: %v, %v after %v, not %v", path, leader.cfg.ID, out.Code, err, took, least)
					}
					if i := <-told; i != (OpInfo{"create", len(raw), took, m == b, code}) || m.stats.Latency.Last() != took {
						t.Errorf("the hook got %+v, want %+v", i, OpInfo{"create", len(raw), took, m == b, code})
					}
					if at := leader.stats.Commit.Last(); at < 2*way || at > 2*way+70*time.Millisecond {
						t.Errorf("it was committed after %v, want %v to %v", at, 2*way, 2*way+70*time.Millisecond)
					}
				}
				forwarded := int64(0)
				if m == b {
					forwarded = 2
					if propagation := b.stats.Propagation.Last(); propagation < 3*way || propagation > 3*way+80*time.Millisecond {
						t.Errorf("propagation took %v, want %v to %v", propagation, 3*way, 3*way+80*time.Millisecond)
					}
				}
				if m.stats.Frames.Load() != sent+2 || m.stats.Packed.Load() != packed+2 || m.stats.Forwards.Load() != forwards+forwarded || m.stats.Redrives.Load() != redrives {
					t.Errorf("%d batches and %d resends are counted; want 2 and 0, with 2 requests and %d forwards", m.stats.Frames.Load()-sent, m.stats.Redrives.Load()-redrives, forwarded)
				}
				if m.stats.Writes.Load() != writes+2 || m.stats.Failures.Load() != failures+1 {
					t.Errorf("%d writes are counted, and %d failures; want 2 and 1", m.stats.Writes.Load()-writes, m.stats.Failures.Load()-failures)
				}
				synctest.Wait() // it is counted concurrently with the result
				if n := leader.stats.Commit.Summary().Count - committed; n != 2 {
					t.Errorf("%d commits are timed, want 2", n)
				}
				if now := leader.stats.Proposals.Summary(); now.Count != proposals.Count+2 || now.Sum < proposals.Sum+100 {
					t.Errorf("%d bytes were proposed in %d entries, want at least 100 in 2", now.Sum-proposals.Sum, now.Count-proposals.Count)
				}
			}
		}
	}, func(p *plan) {
		p.Hooks.OpDone = func(i OpInfo) {
			if i.Op == "create" {
				told <- i
			}
		}
	})
}

// termDigit tells two leaderships of one member apart.
func termDigit(m *member) string { return string('0' + rune(m.store.Term()%10)) }

// childContexts counts the uncanceled contexts derived from one. Each of them
// keeps its timer until its deadline.
func childContexts(ctx reflect.Value) (n int) {
	for ctx.Kind() != reflect.Struct {
		ctx = ctx.Elem()
	}
	for _, c := range ctx.FieldByName("children").MapKeys() {
		n += 1 + childContexts(c)
	}
	return n
}

// A call releases its contexts when it returns. A busy member makes thousands
// of calls within one timeout.
func TestCallsReleaseTheirContexts(t *testing.T) {
	inBubble(t, func(t *testing.T, _ context.Context, network *memnet.Network, a, b, c *member) {
		session := b.session(t, time.Hour)
		time.Sleep(time.Minute)
		for _, m := range []*member{a, b} {
			ctx, end := context.WithCancel(m.Life.ctx)
			question := codec.AppendUvarint(codec.AppendUvarint(codec.AppendUvarint(codec.AppendString(codec.AppendUvarint(nil, 1), "a"), 1), 1), 1)
			transfer := codec.AppendString([]byte{adminTransfer}, "a")
			for name, call := range map[string]func() error{
				"write":     func() error { return m.write(ctx, "/x-") },
				"barrier":   func() error { return m.Reads.Barrier(ctx) },
				"heartbeat": func() error { _, err := m.Leases.Heartbeat([]state.SessionID{session}, time.Minute); return err },
				"members":   func() error { _, err := m.Membership.List(ctx); return err },
				"snapshot":  m.Snapshots.Take,
				"transfer":  func() error { return m.Membership.Transfer(ctx, "op", "a") },
				"successor": func() error { _, err := a.handover.transfers.choose(ctx, "c"); return err },
				"stand":     func() error { m.failover.campaign(ctx, 0, func() bool { return false }); return nil },
				"suspect":   func() error { m.failover.replaceLeader("nobody", 0, 0); return nil },
				"spare":     func() error { return m.pilot.changes.checkQuorumWithout(ctx, "c") },
				"reach":     func() error { _, err := m.health.pollOne(ctx, "c"); return err },
				"catch up":  func() error { m.leaderCommit.Store(1 << 60); m.Reads.CatchUp(ctx); return nil },
				"poll":      func() error { m.health.poll(ctx); return nil },
				"consult":   func() error { m.bootstrapper.probePeers(m.cfg.Peers); return nil },
				"outnumber": func() error { return m.bootstrapper.checkNotOutnumbered(ctx) },
				"inquire":   func() error { m.bootstrapper.checkMembership(0); return nil },
				"join":      func() error { m.bootstrapper.join(func() []string { return nil }); return nil },
				"witness": func() error {
					_, err := readResponse(m.handle(ctx, c.peers.identity(), kindLeaderDown, question))
					return err
				},
				"admin": func() error {
					_, err := readResponse(m.handle(ctx, c.peers.identity(), kindAdmin, transfer))
					return err
				},
				"witnessed": func() error { m.failover.confirmLeaderDown(ctx, "nobody", 1, 1); return nil },
				"forward": func() error {
					c.plainMachine.mu.RLock()
					number := c.plainMachine.st.Origin("c").Last + 1
					c.plainMachine.mu.RUnlock()
					batch := state.AppendBatch(nil, &state.Batch{Origin: "c", Incarnation: c.store.Incarnation, Number: number})
					_, err := readResponse(m.handle(ctx, c.peers.identity(), kindForward, batch))
					if m == b && err == errNotLeader {
						return nil
					}
					return err
				},
			} {
				synctest.Wait()
				before := childContexts(reflect.ValueOf(m.Life.ctx))
				if err := call(); err != nil {
					t.Errorf("%s at %s: %v", name, m.cfg.ID, err)
				}
				synctest.Wait()
				if after := childContexts(reflect.ValueOf(m.Life.ctx)); after != before {
					t.Errorf("%s at %s leaves %d contexts, want 0", name, m.cfg.ID, after-before)
				}
			}
			end()
		}
	})
}

// The known committed zxid never decreases, in whatever order the reports
// arrive.
func TestCommittedZxidNeverDecreases(t *testing.T) {
	var c Counters
	for _, step := range [][2]int64{{5, 5}, {3, 5}, {5, 5}, {9, 9}, {4, 9}} {
		c.knowCommitted(state.Zxid(step[0]))
		if c.Committed.Load() != step[1] {
			t.Errorf("after %d %d is known, want %d", step[0], c.Committed.Load(), step[1])
		}
	}
}
