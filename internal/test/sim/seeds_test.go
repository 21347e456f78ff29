// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/test/testsize"
)

// seedsOf returns the seeds of a simulation whose flag has the value asked.
func seedsOf(asked, count int, known ...uint64) testsize.Seeds {
	return testsize.Seeds{First: *first, Count: count, Known: known, Asked: asked, Parallel: true}
}

// eachSeed runs a simulation in a bubble for each seed.
func eachSeed(t *testing.T, seeds testsize.Seeds, simulate func(t *testing.T, seed uint64)) {
	testsize.Search(t, seeds, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) { simulate(t, seed) })
	})
}

// TestNeighboursWithSeedLists is TestNeighboursReuseAddresses for pods that each look up
// a list of their own.
func TestNeighboursWithSeedLists(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates two installations")
	t.Parallel()
	eachSeed(t, seedsOf(*neighbourSeeds, 1), func(t *testing.T, seed uint64) {
		w := newCloud(t, seed, cloudConfig{diskless: seed%2 == 0, lag: dnsLags[seed/2%3]})
		for i := range 3 {
			other, second := (i+1+w.rand.IntN(2))%3, w.rand.IntN(3)
			for _, pods := range w.pods {
				pods[i].seeds = []*cloudPod{pods[other], pods[second]}
			}
		}
		w.reuseAddresses()
	})
}

// TestSeedListsFormOneEnsemble starts six pods whose lists link them, but only just.
func TestSeedListsFormOneEnsemble(t *testing.T) {
	t.Parallel()
	eachSeed(t, seedsOf(*bootstrapSeeds, testsize.Scale(2, 4, 4)), func(t *testing.T, seed uint64) {
		w := newCloud(t, seed, cloudConfig{})
		for _, p := range w.pods[1] {
			p.id += p.id
		}
		order := w.all()
		w.rand.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
		if seed%2 == 0 { // each names one that has started before it
			for i, p := range order {
				p.seeds = []*cloudPod{pick(w.rand, order[:max(i, 1)]), p}[:1+w.rand.IntN(2)]
			}
		} else { // two sites, and one pod names a pod of the other
			pick(w.rand, w.pods[0]).seeds = append(slices.Clone(w.pods[0]), pick(w.rand, w.pods[1]))
		}
		pace := 1 + w.rand.Int64N(int64(15*time.Second))
		for _, p := range order {
			w.start(p)
			time.Sleep(time.Duration(w.rand.Int64N(pace)))
		}
		ctx, cancel := context.WithTimeout(t.Context(), 70*time.Second)
		defer cancel()
		for _, p := range order {
			m := w.c.Member(p.slot)
			if err := m.Ready(ctx); err != nil || m.ClusterID() != w.c.Member(0).ClusterID() {
				t.Fatalf("%v belongs to %q, %v; want %q", p, m.ClusterID(), err, w.c.Member(0).ClusterID())
			}
		}
	})
}
