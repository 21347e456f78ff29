// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// TestBootstrapSurvivesAFailureAtEveryStep has an instance fail at every step
// of a bootstrap, most often the bootstrapper. In the end all are in one
// ensemble.
func TestBootstrapSurvivesAFailureAtEveryStep(t *testing.T) {
	testsize.SkipByDefault(t, "it bootstraps hundreds of ensembles")
	t.Parallel()
	sizes, step := []int{4}, testsize.Pick[time.Duration](20, 5)*time.Millisecond
	if *bootstrapSeeds > 100 {
		sizes = []int{3, 4, 6}
	}
	for name, fails := range map[string]func(context.Context, *zktest.Cluster, int) error{
		"killed": func(ctx context.Context, c *zktest.Cluster, i int) error {
			c.Crash(i)
			time.Sleep(25 * time.Second)
			return c.Restart(ctx, i)
		},
		"killed, and back at once": func(ctx context.Context, c *zktest.Cluster, i int) error {
			c.Crash(i)
			return c.Restart(ctx, i)
		},
		"replaced": func(ctx context.Context, c *zktest.Cluster, i int) error {
			c.Crash(i)
			time.Sleep(time.Second)
			_, err := c.Start(ctx, func(*zk.Config) {})
			return err
		},
		"cut off": func(_ context.Context, c *zktest.Cluster, i int) error {
			c.Isolate(i)
			time.Sleep(25 * time.Second)
			c.Heal()
			return nil
		},
	} {
		for _, size := range sizes {
			for who := range 2 {
				for at := time.Duration(0); at < 400*time.Millisecond; at += step {
					t.Run(fmt.Sprintf("m%d of %d %s after %v", who, size, name, at), func(t *testing.T) {
						t.Parallel()
						synctest.Test(t, func(t *testing.T) { failDuringBootstrap(t, size, who, at, fails) })
					})
				}
			}
		}
	}
}

func failDuringBootstrap(t *testing.T, size, who int, at time.Duration, fails func(context.Context, *zktest.Cluster, int) error) {
	h := newHistory()
	var c *zktest.Cluster
	find := func(context.Context) (addrs []string, _ error) {
		for i := range c.Len() {
			if i != who || c.Len() <= size { // else it was replaced
				addrs = append(addrs, zktest.Name(i))
			}
		}
		return addrs, nil
	}
	c, err := zktest.Open(t.Context(), 0, zktest.Config{Seed: *first, Base: zk.Config{Discover: discover.Func(find), Logger: slog.New(slog.NewTextHandler(recordWriter{h}, nil))}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		c.Close()
		if t.Failed() {
			t.Log(h.text())
		}
	}()
	c.Network().Latency(10*time.Millisecond, 20*time.Millisecond)
	for range size {
		if _, err := c.Start(t.Context(), func(*zk.Config) {}); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(at)
	h.note("m%d fails", who)
	if err := fails(t.Context(), c, who); err != nil {
		t.Fatal(err)
	}
	h.note("all are there")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for i := range c.Len() {
		if i == who && c.Len() > size {
			continue // it was replaced
		}
		if err := c.Member(i).Ready(ctx); err != nil {
			t.Fatalf("m%d does not come to the others: %v; its Err is %v", i, err, c.Member(i).Err())
		}
	}
	for i := range c.Len() {
		if id := c.Member(i).ClusterID(); id != c.Member(2).ClusterID() && !(i == who && c.Len() > size) {
			t.Errorf("m%d belongs to %q, and m2 to %q; want one ensemble", i, id, c.Member(2).ClusterID())
		}
	}
}
