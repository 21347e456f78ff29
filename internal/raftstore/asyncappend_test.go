// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/test/testsize"
)

// role is a fake raft with a fixed state and configuration.
type role struct {
	state   raft.RaftState
	servers []raft.Server
}

func (r *role) State() raft.RaftState { return r.state }

func (r *role) GetConfiguration() raft.ConfigurationFuture { return configured{nil, r.servers} }

type configured struct {
	raft.ConfigurationFuture
	servers []raft.Server
}

func (c configured) Configuration() raft.Configuration { return raft.Configuration{Servers: c.servers} }

func serversOf(voters ...raft.ServerID) (list []raft.Server) {
	for _, id := range voters {
		list = append(list, raft.Server{ID: id, Address: raft.ServerAddress(id)})
	}
	return list
}

// asyncTest is a leader whose disk has entries 1 to 9, and is still writing
// entry 10.
type asyncTest struct {
	*testing.T
	s    *Store
	d    *disk
	r    *role
	told *failures
}

// returns reports whether f returns, or ends its goroutine, before the disk has written.
func (b *asyncTest) returns(f func() error) (err error, early bool) {
	done := make(chan error, 1)
	go func() {
		err := errEnded
		defer func() { done <- err }()
		err = f()
	}()
	synctest.Wait()
	select {
	case err := <-done:
		return err, true
	default:
		return nil, false
	}
}

func newAsyncTest(t *testing.T, name string, test func(b *asyncTest)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			d := filled(t)
			s, told := opened(t, d)
			b := &asyncTest{t, s, d, &role{raft.Leader, serversOf("a", "b", "c")}, told}
			s.Lead("a", b.r)
			d.failAt(0, hangs)
			if err, early := b.returns(func() error { return s.StoreLog(entry(10, 4, "ten")) }); err != nil || !early {
				t.Fatal("a leader waits for its disk:", err)
			}
			test(b)
			select {
			case <-d.wake:
			default:
				close(d.wake)
			}
			synctest.Wait()
			if err := s.Close(); err != nil && !s.Failed() {
				t.Error(err)
			}
		})
	})
}

func (b *asyncTest) waits(what string, f func() error) {
	b.Helper()
	if err, early := b.returns(f); early {
		b.Errorf("%s does not wait for the disk: %v", what, err)
	}
}

// last checks that f runs after all of the leader's appends, while entry 11
// waits too.
func (b *asyncTest) last(what string, f func() error, want ...string) {
	b.Helper()
	if last, _ := b.s.LastIndex(); last == 10 {
		if err := b.s.StoreLog(entry(11, 4, "eleven")); err != nil {
			b.Fatal(err)
		}
	}
	b.waits(what, f)
	close(b.d.wake)
	synctest.Wait()
	if calls := b.d.log(); !slices.Equal(calls, append([]string{"StoreLogs", "StoreLogs"}, want...)) {
		b.Errorf("%s: got %v, want two StoreLogs and then %v", what, calls, want)
	}
	if !slices.IsSorted(b.d.order) {
		b.Errorf("%s: entries were stored in the order %v", what, b.d.order)
	}
	b.told.none(b.T)
}

// askedRole counts how often the store looks at the configuration.
type askedRole struct {
	*role
	asked atomic.Int64
}

func (r *askedRole) GetConfiguration() raft.ConfigurationFuture {
	r.asked.Add(1)
	return r.role.GetConfiguration()
}

// Observers may all acknowledge an entry before any voter does. They must not wake
// each other to count the quorum again (D57).
func TestObserversWaitWithoutWakingEachOther(t *testing.T) {
	newAsyncTest(t, "100", func(b *asyncTest) {
		const observers, looksForEach = 100, 6
		for i := range observers {
			b.r.servers = append(b.r.servers, raft.Server{ID: raft.ServerID(fmt.Sprint(i)), Suffrage: raft.Nonvoter})
		}
		r, counted := &askedRole{role: b.r}, make(chan error, len(b.r.servers))
		b.s.Lead("a", r)
		for _, s := range slices.Backward(b.r.servers[1:]) {
			go func() { counted <- b.s.Stored(s.ID, 4, 10) }()
			synctest.Wait()
		}
		if got, want := len(counted), observers+2; got != want {
			b.Errorf("%d acknowledgements count once the followers are a quorum, want %d", got, want)
		}
		if got, want := r.asked.Load(), int64(observers*looksForEach); got > want {
			b.Errorf("%d looks at the configuration, want at most %d", got, want)
		}
	})
}

// An entry that a leader has appended does not count until it is durable,
// whatever raft does meanwhile.
func TestAsyncAppendCountsOnlyWhenDurable(t *testing.T) {
	newAsyncTest(t, "it is there", func(b *asyncTest) {
		var l raft.Log
		if err := b.s.GetLog(10, &l); err != nil || string(l.Data) != "ten" {
			b.Errorf("got %v, %v, want the entry ten", l, err)
		}
		if last, _ := b.s.LastIndex(); last != 10 || b.s.LastCommand(10) != 10 {
			b.Errorf("the last index: got %v, want 10, also as the last command", last)
		}
		for i := uint64(11); i < 20; i++ {
			if err := b.s.StoreLog(entry(i, 4, "more")); err != nil {
				b.Fatal(err)
			}
		}
		close(b.d.wake)
		synctest.Wait()
		if calls := b.d.log(); !slices.Equal(calls, []string{"StoreLogs", "StoreLogs"}) {
			b.Errorf("ten appends took %v, want %v", calls, []string{"StoreLogs", "StoreLogs"})
		}
		s, _ := opened(b.T, b.d)
		if last, _ := s.LastIndex(); last != 19 {
			b.Errorf("the disk has the log up to %d, want 19", last)
		}
	})
	newAsyncTest(t, "one follower of two", func(b *asyncTest) {
		b.waits("an answer", func() error { return b.s.Stored("b", 4, 10) })
		if err, early := b.returns(func() error { return b.s.Stored("b", 4, 9) }); err != nil || !early {
			b.Error("an acknowledgement of flushed entries does not count:", err)
		}
	})
	newAsyncTest(t, "a majority without it", func(b *asyncTest) {
		first := make(chan error, 1)
		go func() { first <- b.s.Stored("b", 4, 10) }()
		if err, early := b.returns(func() error { return b.s.Stored("c", 4, 10) }); err != nil || !early {
			b.Error("a slow leader holds up a majority:", err)
		}
		if err := <-first; err != nil {
			b.Error(err)
		}
	})
	newAsyncTest(t, "one that has no vote", func(b *asyncTest) {
		b.r.servers = append(b.r.servers, raft.Server{ID: "d", Suffrage: raft.Nonvoter}, raft.Server{ID: "e", Suffrage: raft.Nonvoter})
		go b.s.Stored("b", 4, 10)
		go b.s.Stored("e", 4, 10)
		b.waits("an answer", func() error { return b.s.Stored("d", 4, 10) })
	})
	newAsyncTest(t, "its own voice", func(b *asyncTest) {
		go b.s.Stored("b", 4, 10)
		b.waits("an answer", func() error { return b.s.Stored("a", 4, 10) })
	})
	newAsyncTest(t, "an answer of an older term", func(b *asyncTest) {
		go b.s.Stored("b", 3, 10)
		synctest.Wait()
		answered := make(chan error, 1)
		b.waits("an answer", func() error { answered <- b.s.Stored("c", 4, 10); return nil })
		b.waits("a late acknowledgement", func() error { return b.s.Stored("b", 3, 10) })
		if len(answered) > 0 {
			b.Error("an acknowledgement counts together with one of an older term")
		}
	})
	newAsyncTest(t, "another term", func(b *asyncTest) {
		b.last("a newer term", func() error { return b.s.SetUint64(keyTerm, 5) }, "Set")
	})
	newAsyncTest(t, "a follower", func(b *asyncTest) {
		b.r.state, b.r.servers = raft.Follower, nil
		if err, early := b.returns(func() error { return b.s.StoreLog(entry(11, 4, "x")) }); err != nil || !early {
			b.Error("a follower's raft waits for the disk:", err)
		}
		if err, early := b.returns(func() error { return b.s.Flushed(9) }); err != nil || !early {
			b.Error("a response for flushed entries waits:", err)
		}
		b.waits("an answer for one entry more", func() error { return b.s.Flushed(10) })
		b.last("a newer term", func() error { return b.s.SetUint64(keyTerm, 5) }, "Set")
	})
	newAsyncTest(t, "a candidate", func(b *asyncTest) {
		b.r.state = raft.Candidate
		b.waits("a candidate", func() error { return b.s.StoreLog(entry(11, 4, "x")) })
	})
	newAsyncTest(t, "the only voter", func(b *asyncTest) {
		b.r.servers = b.r.servers[:1]
		b.waits("the only voter", func() error { return b.s.StoreLog(entry(11, 4, "x")) })
	})
	newAsyncTest(t, "another configuration", func(b *asyncTest) {
		b.last("a change of the configuration", func() error {
			return b.s.StoreLog(&raft.Log{Index: 12, Term: 4, Type: raft.LogConfiguration})
		}, "StoreLogs")
	})
	newAsyncTest(t, "deleted", func(b *asyncTest) {
		b.last("compaction", func() error { return b.s.DeleteRange(1, 11) }, "DeleteRange")
	})
	newAsyncTest(t, "far behind", func(b *asyncTest) {
		for i := uint64(11); i < 20; i++ {
			if err, early := b.returns(func() error { return b.s.StoreLog(entry(i, 4, string(make([]byte, maxPendingBytes/4)))) }); err != nil || !early {
				if i < 14 {
					b.Errorf("entry %d waits: %v", i, err)
				}
				return
			}
		}
		b.Error("pending appends are not bounded")
	})
	newAsyncTest(t, "the disk fails", func(b *asyncTest) {
		answer := make(chan error, 1)
		go func() { answer <- b.s.Stored("b", 4, 10) }()
		time.Sleep(2 * defaultStall)
		if err := <-answer; !is[*StallError](err) || !is[*StallError](b.told.only(b.T)) {
			b.Errorf("an acknowledgement counts: %v", err)
		}
		if err := b.s.Stored("c", 4, 10); !is[*StallError](err) {
			b.Errorf("an acknowledgement counts: %v, want a StallError", err)
		}
	})
	newAsyncTest(t, "closed", func(b *asyncTest) {
		b.waits("Close", b.s.Close)
		close(b.d.wake)
		synctest.Wait()
		if err := b.s.Stored("b", 4, 10); err != ErrClosed {
			b.Errorf("an acknowledgement counts: %v, want ErrClosed", err)
		}
		s, _ := opened(b.T, b.d)
		if last, _ := s.LastIndex(); last != 10 {
			b.Errorf("the disk has the log up to %d, want 10", last)
		}
	})
}

// lateLog is a log on a slow disk.
type lateLog struct {
	*raft.InmemStore
	mu    sync.Mutex
	takes time.Duration
}

func (d *lateLog) StoreLogs(logs []*raft.Log) error {
	d.mu.Lock()
	takes := d.takes
	d.mu.Unlock()
	time.Sleep(takes)
	return d.InmemStore.StoreLogs(logs)
}

func (d *lateLog) StoreLog(l *raft.Log) error { return d.StoreLogs([]*raft.Log{l}) }

func (d *lateLog) slow(takes time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.takes = takes
}

// has reports whether the disk has a command.
func (d *lateLog) has(data string) bool {
	last, _ := d.LastIndex()
	for i := last; i > 0; i-- {
		var l raft.Log
		if d.GetLog(i, &l) != nil {
			return false
		}
		if string(l.Data) == data {
			return true
		}
	}
	return false
}

// A command is acknowledged only when the disks of a majority have it. That
// holds for any disk latency, partition or change of leader.
func TestAcknowledgedIsOnQuorumOfDisks(t *testing.T) {
	ids := []string{"a", "b", "c"}
	total := 0
	for seed := range testsize.Pick[uint64](20, 60) {
		synctest.Test(t, func(t *testing.T) {
			chance := rand.New(rand.NewPCG(seed, 2))
			var trs []*raft.InmemTransport
			var disks []*lateLog
			nodes := make([]*node, len(ids))
			join := func(i int) {
				for j := range trs {
					if j != i {
						trs[i].Connect(trs[j].LocalAddr(), trs[j])
						trs[j].Connect(trs[i].LocalAddr(), trs[i])
					}
				}
			}
			for i, id := range ids {
				_, tr := raft.NewInmemTransport(raft.ServerAddress(id))
				trs = append(trs, tr)
				join(i)
				disks = append(disks, &lateLog{InmemStore: raft.NewInmemStore()})
				nodes[i] = newNode()
				nodes[i].log = disks[i]
				if err := nodes[i].start(ids, id, network{tr, nodes[i]}); err != nil {
					t.Fatal(err)
				}
			}
			var confirmed atomic.Int64
			for n := range 60 {
				for _, d := range disks {
					d.slow([]time.Duration{0, time.Millisecond, 20 * time.Millisecond, 300 * time.Millisecond, 2 * time.Second}[chance.IntN(5)])
				}
				leader := slices.IndexFunc(nodes, func(n *node) bool { return n.raft.State() == raft.Leader })
				if leader < 0 {
					time.Sleep(500 * time.Millisecond)
					continue
				}
				var all sync.WaitGroup
				for k := range 1 + chance.IntN(4) {
					time.Sleep(time.Duration(chance.IntN(3)) * time.Millisecond)
					data := fmt.Sprint(seed, " ", n, " ", k)
					applied := nodes[leader].raft.Apply([]byte(data), time.Minute)
					all.Go(func() {
						if applied.Error() != nil {
							return
						}
						confirmed.Add(1)
						have := 0
						for _, d := range disks {
							if d.has(data) {
								have++
							}
						}
						if have < 2 {
							t.Errorf("seed %d: command %d is acknowledged, and %d disks have it; want at least 2", seed, n, have)
						}
					})
				}
				if chance.IntN(6) == 0 { // partition a member, before or after the others know
					time.Sleep(time.Duration(chance.IntN(30)) * time.Millisecond)
					i := chance.IntN(3)
					trs[i].DisconnectAll()
					for j := range trs {
						trs[j].Disconnect(trs[i].LocalAddr())
					}
					time.AfterFunc(time.Duration(chance.IntN(3000))*time.Millisecond, func() { join(i) })
				}
				all.Wait()
			}
			time.Sleep(10 * time.Second)
			for _, n := range nodes {
				n.stop(t)
				n.told.none(t)
			}
			total += int(confirmed.Load())
		})
	}
	t.Logf("%d commands were confirmed", total)
	if total < 1000 {
		t.Errorf("%d commands were confirmed, want at least 1000", total)
	}
}

func TestDepartedFollowersAreForgotten(t *testing.T) {
	disk := raft.NewInmemStore()
	s, err := Open(Config{Log: disk, Stable: disk, Fail: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	r := &role{state: raft.Leader}
	s.Lead("a", r)
	for i := range 3 {
		pod := raft.ServerID(fmt.Sprint("pod-", i))
		r.servers = serversOf("a", "b", pod)
		for _, id := range []raft.ServerID{"b", pod} {
			if err := s.Stored(id, 1, 7); err != nil {
				t.Fatal(err)
			}
		}
	}
	if got := fmt.Sprint(s.async.stored); got != "map[b:7 pod-2:7]" {
		t.Errorf("got %v, want only b and pod-2, at 7", got)
	}
}
