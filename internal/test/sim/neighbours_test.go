// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"flag"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
)

var neighbourSeeds = flag.Int("sim.neighbours", 0, "seeds of TestNeighboursReuseAddresses; 0 lets the size of the run decide")

// TestNeighboursReuseAddresses runs two installations of one chart, with the same ids
// and no secret. Their pods are deleted at random, also during a bootstrap, and take over
// each other's addresses while the DNS still has the old ones. Each installation forms
// its own ensemble, and a pod that runs loses nothing (D70).
func TestNeighboursReuseAddresses(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates two installations")
	t.Parallel()
	eachSeed(t, seedsOf(*neighbourSeeds, 4, 2791173629), func(t *testing.T, seed uint64) {
		newCloud(t, seed, cloudConfig{usePeers: seed%2 == 0, diskless: seed/2%2 == 0, lag: dnsLags[seed/4%3]}).reuseAddresses()
	})
}

func (w *cloud) reuseAddresses() {
	// The pods start in any order and at any pace. One may be deleted meanwhile, and the
	// next to start gets its address. After a second, the lists of two installations that
	// have no ensemble yet could lead to each other, which only a secret prevents.
	pace := 1 + w.rand.Int64N(int64(20*time.Second))
	waiting, deleted := w.all(), false
	if w.rand.IntN(2) == 0 {
		w.rand.Shuffle(len(waiting), func(i, j int) { waiting[i], waiting[j] = waiting[j], waiting[i] })
	}
	for len(waiting) > 0 {
		w.start(waiting[0])
		waiting = waiting[1:]
		time.Sleep(time.Duration(w.rand.Int64N(pace)))
		if p := pick(w.rand, w.running()); !deleted && w.rand.IntN(3) == 0 && w.canLose(p) {
			deleted = true
			w.delete(p)
			waiting = append(waiting, p)
		}
	}
	w.check()
	for range 3 {
		// Each installation replaces a pod, and the two may swap their addresses.
		gone := []*cloudPod{pick(w.rand, w.pods[0]), pick(w.rand, w.pods[1])}
		if w.rand.IntN(2) == 0 {
			gone[1] = w.pods[1][slices.Index(w.pods[0], gone[0])]
		}
		w.delete(gone[0])
		w.delete(gone[1])
		for _, p := range gone {
			time.Sleep(time.Duration(w.rand.Int64N(pace)))
			w.start(p)
		}
		w.check()
	}
}

func pick[T any](random *rand.Rand, list []T) T { return list[random.IntN(len(list))] }

// canLose reports whether an installation keeps its quorum without a pod, or has none yet.
func (w *cloud) canLose(p *cloudPod) bool {
	members := 0
	for _, q := range w.running() {
		if q.domain == p.domain && w.c.Member(q.slot).ClusterID() != "" {
			members++
		}
	}
	return members == 0 || members == 3
}

// The followers restart one after the other, and so have not called each other.
func TestFailoverNeedsNoDNS(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCloud(t, 1, cloudConfig{usePeers: true})
		leader, followers := w.startAll()
		for _, p := range followers {
			w.delete(p)
			w.start(p)
			time.Sleep(5 * time.Second)
		}
		w.dnsDown.Store(true)
		w.delete(leader)
		for _, p := range followers {
			w.wantWrite(p, 5*time.Second) // the manual's limit for a lost host, which allows for a split vote
		}
		time.Sleep(time.Minute) // their locks stay
	})
}

// Packets to a pod's old address vanish, and the DNS keeps that for a while.
func TestMovedMemberIsReachedAtOnce(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	t.Parallel()
	for _, usePeers := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newCloud(t, 1, cloudConfig{usePeers: usePeers, lag: 30 * time.Second})
			leader, followers := w.startAll()
			term := w.c.Member(leader.slot).RoleInfo().Term
			for _, p := range followers {
				w.delete(p)
				w.free = nil
				time.Sleep(500 * time.Millisecond)
				w.start(p)
				w.wantWrite(p, 2*time.Second)
				time.Sleep(w.lag)
			}
			if now := w.c.Member(leader.slot).RoleInfo().Term; now != term {
				t.Errorf("the term has gone from %d to %d, want no election", term, now)
			}
		})
	}
}

// startAll starts the pods of one installation.
func (w *cloud) startAll() (leader *cloudPod, followers []*cloudPod) {
	for _, p := range w.pods[0] {
		w.start(p)
	}
	time.Sleep(w.lag + 5*time.Second)
	for _, p := range w.pods[0] {
		if w.c.Member(p.slot).Role() == zk.RoleLeader {
			leader = p
		} else {
			followers = append(followers, p)
		}
	}
	if leader == nil {
		w.t.Fatal("there is no leader")
	}
	return leader, followers
}

func (w *cloud) wantWrite(p *cloudPod, within time.Duration) {
	ctx, cancel := context.WithTimeout(w.t.Context(), within)
	defer cancel()
	s, err := w.c.Member(p.slot).Session(ctx)
	if err == nil {
		_, err = s.Set(ctx, "/", nil, zk.AnyVersion)
	}
	if err != nil {
		w.t.Fatalf("%v: %v; want a write within %v", p, err, within)
	}
}
