// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	today "github.com/zk/zk/internal/test/sim/mixed/testdata/member"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/util/wait"
)

var seeds = flag.Int("seeds", 0, "schedules of random faults")

func eachSeed(t *testing.T, try func(t *testing.T, seed uint64)) {
	testsize.Search(t, testsize.Seeds{Count: 4, Asked: *seeds}, try)
}

// Each leader stays for longer than a session lasts without heartbeats.
func TestTransfersAndHeartbeats(t *testing.T) {
	for _, voters := range []string{"old1 new1 new2", "new1 old1 old2"} {
		run(t, "", voters, func(e *ensemble) {
			for _, i := range []int{1, 2, 0} {
				e.transfer(e.ids[i])
				time.Sleep(15 * time.Second)
				e.wantWrites(e.ids...)
				e.wantLocksKept(e.ids...)
			}
		})
	}
}

// The list counts only if the leader learns that of both followers (D58).
func TestEditedPeersAreFollowed(t *testing.T) {
	for _, voters := range []string{"new1 new2 old1 old2", "old1 old2 new1 new2"} {
		run(t, "", voters, func(e *ensemble) {
			leader, stay, dropped := e.ids[0], e.ids[:3], e.ids[3]
			for _, id := range stay {
				testkit.Must(e, e.m[id].Follow(e.Context(), stay))
				e.wantWrites(e.ids...)
				time.Sleep(3 * time.Second)
				e.transfer(leader)
			}
			testkit.Poll(100*time.Millisecond, time.Minute)(e, "want "+dropped+" to lose its vote", e.m[dropped].Observes)
			if got := e.m[dropped].Leader(); got != leader {
				e.Errorf("the leader is %q, want %s", got, leader)
			}
		})
	}
}

// The follower's backlog grows beyond the 1,024 entries that it takes at once.
func TestSlowOldFollowerCatchesUp(t *testing.T) {
	run(t, "", "new1 new2 old1", func(e *ensemble) {
		e.m["old1"].SlowDisk(time.Second)
		for range 8 { // the leader learns of the disk
			e.wantWrites("old1")
			time.Sleep(500 * time.Millisecond)
		}
		for range 4000 {
			e.wantWrites("new1")
		}
		e.net.Isolate("new2")
		e.wantWrites("new1", "old1")
		e.wantLocksKept("new1", "old1")
	})
}

func TestDegradedNewLeaderLeaves(t *testing.T) {
	for name, fault := range map[string]func(*ensemble){
		"hung disk": func(e *ensemble) { e.m["new1"].StallDisk(time.Hour) },
		"slow disk": func(e *ensemble) { e.m["new1"].SlowDisk(time.Second) },
		"cut link":  func(e *ensemble) { e.net.Stall("new1", "old1") },
		"hung disk and cut link": func(e *ensemble) {
			e.m["new1"].StallDisk(time.Hour)
			e.net.Stall("new1", "old1")
		},
		"breaking connections": func(e *ensemble) {
			for _, id := range e.ids[1:] {
				e.net.Slow("new1", id, 5*time.Millisecond)
				e.repeat(40*time.Millisecond, func(context.Context) error {
					e.net.Reset("new1", id)
					return nil
				})
			}
		},
	} {
		run(t, name+" ", "new1 old1 old2", func(e *ensemble) {
			defer e.repeat(time.Second, e.m["old2"].Write)()
			fault(e)
			for range 15 {
				e.wantWrites("old1", "old2")
				time.Sleep(time.Second)
			}
			e.wantLocksKept("old1", "old2")
			if got := e.m["old2"].Leader(); !strings.HasPrefix(got, "old") {
				e.Errorf("the leader is %q, want an old voter", got)
			}
		})
	}
}

func TestDegradedOldLeaderLeaves(t *testing.T) {
	for name, fault := range map[string]func(*ensemble){
		"hung disk": func(e *ensemble) { e.m["old1"].StallDisk(time.Hour) },
		"cut link":  func(e *ensemble) { e.net.Stall("old1", "new1") },
		"slow links": func(e *ensemble) {
			e.net.Slow("old1", "new1", 200*time.Millisecond)
			e.net.Slow("old1", "new2", 200*time.Millisecond)
		},
	} {
		run(t, name+" ", "old1 new1 new2", func(e *ensemble) {
			fault(e)
			for range 15 {
				e.wantWrites("new1", "new2")
				time.Sleep(time.Second)
			}
			e.wantLocksKept("new1", "new2")
			if got := e.m["new2"].Leader(); !strings.HasPrefix(got, "new") {
				e.Errorf("the leader is %q, want a new voter", got)
			}
		})
	}
}

// This needs a new leader: an old one does not tell the waiter that it is behind.
func TestStalledNewWaiterBlocksNoLock(t *testing.T) {
	run(t, "", "new1 new2 old1", func(e *ensemble) {
		go e.m["new2"].Lock(e.Context(), "/new1")
		time.Sleep(time.Second)
		e.m["new2"].StallDisk(time.Hour)
		defer e.repeat(time.Second, e.m["new1"].Write)()
		time.Sleep(5 * time.Second)
		testkit.Must(e, e.locks["new1"].Release(e.Context()))
		e.lock("old1", "/new1")
	})
}

func TestStallOfAllDisksCostsNoLock(t *testing.T) {
	for _, voters := range []string{"new2 old1 new1", "old2 old1 new1"} {
		run(t, "", voters, func(e *ensemble) {
			defer e.repeat(100*time.Millisecond, e.m[e.ids[0]].Write)()
			e.m["new1"].StallDisk(time.Hour)
			time.Sleep(time.Second)
			for _, m := range e.m {
				m.StallDisk(25 * time.Second)
			}
			time.Sleep(27 * time.Second)
			e.wantLocksKept(e.ids...)
		})
	}
}

// The degraded members are new ones, and the healthy majority has at least one old one.
func TestLastingFaults(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		degraded, healthy := []string{"ill1", "ill2"}[:1+random.IntN(2)], []string{"old0"}
		for i := range degraded {
			healthy = append(healthy, fmt.Sprint([]string{"old", "new"}[random.IntN(2)], i+1))
		}
		run(t, "", strings.Join(append(degraded, healthy...), " "), func(e *ensemble) {
			if random.IntN(2) == 0 {
				e.transfer(healthy[random.IntN(len(healthy))])
			}
			granted := e.watchHolders()
			for _, id := range e.ids {
				defer e.repeat(100*time.Millisecond, func(ctx context.Context) error {
					held, err := e.m[id].Lock(ctx, "/shared")
					if err != nil {
						return err
					}
					granted(held)
					wait.Sleep(ctx, 500*time.Millisecond)
					return held.Release(ctx)
				})()
			}
			time.Sleep(time.Duration(random.IntN(3000)) * time.Millisecond)
			for _, id := range degraded {
				for range 1 + random.IntN(3) {
					e.afflict(id, random)
				}
			}
			for end := time.Now().Add(40 * time.Second); time.Now().Before(end); time.Sleep(time.Second) {
				e.wantWrites(healthy...)
			}
			if !strings.HasPrefix(e.m["old0"].Leader(), "old") {
				granted(e.lock("old0", "/shared"))
			}
		})
	})
}

// watchHolders returns a function that is told of each grant of one lock.
func (e *ensemble) watchHolders() (granted func(today.Lock)) {
	var mu sync.Mutex
	var last today.Lock
	return func(next today.Lock) {
		mu.Lock()
		defer mu.Unlock()
		if !next.Valid() {
			return
		}
		if last != nil && last.Valid() {
			e.Error("the lock has two holders, want one")
		}
		last = next
	}
}

func (e *ensemble) afflict(id string, random *rand.Rand) {
	delay := time.Duration(50+random.IntN(900)) * time.Millisecond
	someLinks := func(kind string, fault func(a, b string)) {
		for _, other := range e.ids {
			if other != id && random.IntN(2) == 0 {
				e.Log(id, kind, other)
				fault(id, other)
			}
		}
	}
	switch random.IntN(7) {
	case 0, 1:
		e.Log(id, "has a hung disk")
		e.m[id].StallDisk(time.Hour)
	case 2:
		delay <<= random.IntN(4)
		e.Log(id, "has a disk of", delay)
		e.m[id].SlowDisk(delay)
	case 3:
		someLinks("is cut off from", e.net.Stall)
	case 4:
		someLinks("cannot send to", e.net.Cut)
	case 5:
		someLinks("does not hear", func(a, b string) { e.net.Cut(b, a) })
	case 6:
		someLinks(fmt.Sprint("is ", delay, " from"), func(a, b string) { e.net.Slow(a, b, delay) })
	}
}
