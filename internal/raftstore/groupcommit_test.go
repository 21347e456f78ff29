// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// groupLeader is a leader with group commit. An entry's data is the name of its
// member, in upper case if that is busy, and followed by 1 if it has one write.
type groupLeader struct {
	*testing.T
	s    *Store
	d    *disk
	r    *role
	last uint64
}

func newGroupLeader(t *testing.T, name string, test func(g *groupLeader)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			d := filled(t)
			s, _ := opened(t, d)
			g := &groupLeader{t, s, d, &role{raft.Leader, serversOf("a", "b", "c")}, 9}
			s.Lead("a", g.r)
			s.Rounds.Gather(func(l *raft.Log) Origin {
				return Origin{Member: strings.ToLower(string(l.Data[:1])), Busy: l.Data[0] < 'a', Lone: string(l.Data[1:]) == "1"}
			})
			test(g)
			if err := s.Close(); err != nil {
				t.Error(err)
			}
			g.released("after Close", g.last)
		})
	})
}

func (g *groupLeader) append(data ...string) {
	g.Helper()
	for _, d := range data {
		g.last++
		if err := g.s.StoreLog(entry(g.last, 4, d)); err != nil {
			g.Fatal(err)
		}
	}
}

// released checks how far the log may be replicated, and that the disk has just as much.
func (g *groupLeader) released(when string, want uint64) {
	g.Helper()
	synctest.Wait()
	stored, _ := g.d.InmemStore.LastIndex()
	if got := min(g.s.Rounds.Await(0), g.last); got != want || stored != want {
		g.Errorf("%s: released up to %d and stored up to %d, want %d", when, got, stored, want)
	}
}

// waited returns how long the newest entry is held from now on.
func (g *groupLeader) waited() time.Duration {
	began := time.Now()
	g.s.Rounds.Await(g.last)
	return time.Since(began)
}

func TestGroupCommit(t *testing.T) {
	newGroupLeader(t, "busy members come to share a round", func(g *groupLeader) {
		g.append("A", "B", "c")
		g.released("a's round is under way", 10)
		time.Sleep(time.Millisecond)
		g.s.Applied(10)
		g.released("a's round is applied", 10)
		g.append("A")
		g.released("a is back", 13)
		time.Sleep(time.Millisecond)
		g.s.Applied(13)
		g.append("A")
		g.released("b is not back", 13)
		g.append("b")
		g.released("b is back, and c is not awaited", 15)
	})
	newGroupLeader(t, "members that are not busy never wait for each other", func(g *groupLeader) {
		for _, member := range []string{"a", "b", "c", "a"} {
			g.append(member)
			g.released(member, g.last)
		}
	})
	newGroupLeader(t, "a busy member alone never waits", func(g *groupLeader) {
		for range 3 {
			g.append("A")
			g.released("its entry", g.last)
			g.s.Applied(g.last)
		}
	})
	for took, want := range map[time.Duration]time.Duration{maxGather / 10: maxGather / 5, 5 * maxGather: maxGather} {
		newGroupLeader(t, "a member that does not come back is given up", func(g *groupLeader) {
			g.append("A", "b")
			time.Sleep(took)
			g.s.Applied(10)
			if got := g.waited(); got != want {
				g.Errorf("after a round of %v it waits for %v, want %v", took, got, want)
			}
		})
	}
	newGroupLeader(t, "a round that is not applied is given up", func(g *groupLeader) {
		g.append("A", "b")
		if got := g.waited(); got != maxHold {
			g.Errorf("it waits for %v, want %v", got, maxHold)
		}
	})
	newGroupLeader(t, "members that keep coming late are rarely awaited", func(g *groupLeader) {
		waits := 0
		for i := range 200 {
			g.append([]string{"A", "B"}[i%2])
			if g.waited() > 0 {
				waits++
			}
			time.Sleep(time.Millisecond)
			g.s.Applied(g.last)
		}
		if waits == 0 || waits > 10 {
			g.Errorf("it waits %d times in 200, want 1 to 10", waits)
		}
	})
	newGroupLeader(t, "large entries overlap", func(g *groupLeader) {
		g.append("A", "B"+strings.Repeat(".", fullRound))
		g.released("a full round waits", 11)
		g.append("c")
		g.released("the last round was full", 12)
	})
	newGroupLeader(t, "a new term flushes what is held", func(g *groupLeader) {
		g.append("A", "b")
		began := time.Now()
		if err := g.s.SetUint64(keyTerm, 5); err != nil || time.Since(began) > 0 {
			g.Errorf("%v after %v, want success at once", err, time.Since(began))
		}
		g.released("the term is stored", 11)
	})
	newGroupLeader(t, "a follower holds nothing back", func(g *groupLeader) {
		g.append("A", "b")
		g.r.state = raft.Follower
		for _, member := range []string{"B", "c"} {
			g.append(member)
			g.released(member, g.last)
		}
	})
	newGroupLeader(t, "Close flushes what is held", func(g *groupLeader) { g.append("A", "b") })
}

// commit lets the entries so far take a round of 2 ms.
func (g *groupLeader) commit() {
	time.Sleep(2 * time.Millisecond)
	g.s.Applied(g.last)
}

// pair appends two lone writes, the second after a gap, and commits them. It
// reports whether the first was still held when the second came.
func (g *groupLeader) pair(gap time.Duration) (shared bool) {
	g.append("a1")
	time.Sleep(gap)
	synctest.Wait()
	shared = g.s.Rounds.Await(0) < g.last
	g.append("b1")
	g.released("the second write has come", g.last)
	g.commit()
	return shared
}

func TestGroupCommitPairs(t *testing.T) {
	const soon, late = 100 * time.Microsecond, 600 * time.Microsecond
	newGroupLeader(t, "writes that come in pairs share a round", func(g *groupLeader) {
		for i := range 10 {
			if shared := g.pair(soon); shared != (i >= 2) { // one round to measure, and one to notice
				g.Errorf("pair %d: shared %v, want %v", i, shared, i >= 2)
			}
		}
	})
	newGroupLeader(t, "a write does not wait for one that comes late", func(g *groupLeader) {
		for i := range 10 {
			g.append("a1")
			g.released("the first write", g.last)
			time.Sleep(late)
			g.append("b1")
			g.commit()
			if g.Failed() {
				g.Fatalf("pair %d has failed", i)
			}
		}
	})
	newGroupLeader(t, "when the pairs end, one write waits in vain", func(g *groupLeader) {
		for range 5 {
			g.pair(soon)
		}
		var waits []time.Duration
		for range 100 {
			g.append("a1")
			if waited := g.waited(); waited > 0 {
				waits = append(waits, waited)
			}
			g.commit()
		}
		if len(waits) != 1 || waits[0] != 500*time.Microsecond {
			g.Errorf("it waits for %v, want one wait of 500µs", waits)
		}
	})
	newGroupLeader(t, "an entry with two writes does not wait", func(g *groupLeader) {
		for range 5 {
			g.pair(soon)
		}
		g.append("a")
		g.released("two writes", g.last)
	})
}
