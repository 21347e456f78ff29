// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"flag"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

var bootstrapSeeds = flag.Int("sim.bootstraps", 0, "seeds of TestDiscoveryBootstrapsOneEnsemble; 0 lets the size of the run decide")

// TestDiscoveryBootstrapsOneEnsemble bootstraps instances that know only what
// discovery returns: a stale list of instances, and unused addresses. They
// start at any pace, and are killed, paused and partitioned meanwhile. There is
// never more than one ensemble, and in the end all are in it.
func TestDiscoveryBootstrapsOneEnsemble(t *testing.T) {
	t.Parallel()
	testsize.Search(t, seedsOf(*bootstrapSeeds, testsize.Scale(3, 15, 15), 9105), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) { bootstrapByDiscovery(t, seed) })
	})
}

func bootstrapByDiscovery(t *testing.T, seed uint64) {
	random, h := rand.New(rand.NewPCG(seed, 6)), newHistory()
	var mu sync.Mutex               // guards the fields below
	var begun []time.Time           // of each instance
	nobody := max(int(seed%5)-2, 0) // unused addresses that discovery returns
	find := func(context.Context) (addrs []string, _ error) {
		mu.Lock()
		defer mu.Unlock()
		lag := time.Duration(seed%4) * 3 * time.Second // the same for all: discovery returns a past state
		for i, at := range begun {
			if time.Since(at) >= lag {
				addrs = append(addrs, zktest.Name(i))
			}
		}
		return append(addrs, []string{"gone", "away"}[:nobody]...), nil
	}
	c, err := zktest.Open(t.Context(), 0, zktest.Config{Seed: seed, Base: zk.Config{Discover: discover.Func(find), Logger: slog.New(slog.NewTextHandler(recordWriter{h}, nil))}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		c.Close()
		if t.Failed() {
			t.Log(h.text())
		}
	}()
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	c.Network().Latency(time.Millisecond, time.Duration(1+random.Int64N(100))*time.Millisecond)
	ensemble := ""
	one := func() {
		t.Helper()
		for i := range c.Len() {
			if id := c.Member(i).ClusterID(); id != "" && ensemble != "" && id != ensemble {
				t.Fatalf("%s belongs to %s, and others to %s; want one ensemble", zktest.Name(i), id, ensemble)
			} else if id != "" {
				ensemble = id
			}
		}
	}
	size := 3 + random.IntN(4)
	if seed%6 == 5 {
		size += 6 // so many leave probes to each other
	}
	pace := 1 + random.Int64N(int64(10*time.Second))
	for i := range size {
		mu.Lock()
		begun = append(begun, time.Now())
		mu.Unlock()
		if _, err := c.Start(ctx, func(*zk.Config) {}); err != nil {
			t.Fatal(err)
		}
		for range random.IntN(3) {
			one()
			time.Sleep(time.Duration(random.Int64N(pace)))
			switch j := random.IntN(i + 1); random.IntN(5) {
			case 0:
				h.note("kill m%d", j)
				c.Crash(j)
				if random.IntN(2) == 0 {
					time.Sleep(time.Duration(random.Int64N(int64(15 * time.Second))))
				}
				if err := c.Restart(ctx, j); err != nil {
					t.Fatal(err)
				}
			case 1:
				h.note("partition m%d", j)
				c.Isolate(j)
			case 2:
				h.note("heal")
				c.Heal()
			case 3:
				h.note("pause m%d", j)
				c.Pause(j)
				time.Sleep(time.Duration(random.Int64N(int64(4 * time.Second))))
				c.Resume(j)
			}
		}
	}
	h.note("all are there")
	c.Heal()
	time.Sleep(time.Duration(random.Int64N(int64(time.Minute))))
	one()
	mu.Lock()
	nobody = 0 // each of them may be an ensemble
	mu.Unlock()
	for i := range size {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
		defer cancel()
		if !c.Up(i) {
			t.Fatalf("m%d has stopped: %v", i, c.Member(i).Err())
		}
		if err := c.Member(i).Ready(ctx); err != nil {
			t.Fatalf("m%d does not come to the others: %v", i, err)
		}
	}
	one()
	if err := c.Quiesce(ctx); err != nil {
		t.Error(err)
	}
}
