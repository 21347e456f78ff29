// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// shardFleet is many instances that share shards. The first three are members,
// and the others clients.
type shardFleet struct {
	t         *testing.T
	items     []string
	instances sync.Map // *shardInstance, by id
	running   sync.WaitGroup

	mu   sync.Mutex // guards last
	last map[string]*recipes.Held
}

type shardInstance struct {
	*recipes.Partitioner
	stop   context.CancelFunc
	frozen atomic.Bool // it answers no request
}

// The function of one shard always fails, and that of another returns only when
// the test ends.
const failingShard, stuckShard = "shard-0", "shard-1"

// start runs an instance. It must not stop by itself (PART-L8).
func (f *shardFleet) start(whole context.Context, src zk.SessionSource, id string) *shardInstance {
	ctx, stop := context.WithCancel(whole)
	in := &shardInstance{Partitioner: recipes.NewPartitioner(src, "/shards", id, f.items), stop: stop}
	in.Addr, in.Retry = id, &recipes.Backoff{Base: time.Second, Max: 5 * time.Second}
	f.instances.Store(id, in)
	f.running.Go(func() {
		err := in.Run(ctx, func(own context.Context, item string, h *recipes.Held) error {
			f.granted(item, h)
			if item == failingShard {
				return failShard(int(h.Token() % 2))
			}
			<-own.Done()
			if item == stuckShard && ctx.Err() != nil {
				<-whole.Done()
			}
			return nil
		})
		if ctx.Err() == nil {
			f.t.Errorf("%s has stopped: %v", id, err)
		}
	})
	return in
}

// granted checks that a shard never has two valid owners (PART-S1).
func (f *shardFleet) granted(item string, h *recipes.Held) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !h.Valid() {
		return
	}
	if last := f.last[item]; last != nil && (last.Valid() || last.Token() >= h.Token()) {
		f.t.Errorf("%s is granted with token %v after %v, which is valid: %t; want a greater token, and the earlier grant invalid", item, h.Token(), last.Token(), last.Valid())
	}
	f.last[item] = h
}

// serves checks that a request for each healthy shard is answered in time.
func (f *shardFleet) serves(ctx context.Context, via *shardInstance, event string, limit time.Duration) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var requests sync.WaitGroup
	for _, item := range f.items[2:] {
		requests.Go(func() {
			if err := via.Route(ctx, item, f.send); err != nil {
				f.t.Errorf("%s: %s: %v", event, item, err)
			}
		})
	}
	requests.Wait()
	f.t.Logf("%s: all are served after %v", event, time.Since(began))
}

func (f *shardFleet) send(ctx context.Context, o recipes.Owner) error {
	found, _ := f.instances.Load(o.Addr)
	in := found.(*shardInstance)
	if in.frozen.Load() {
		<-ctx.Done()
		return fmt.Errorf("%w: %w", recipes.ErrNotOwner, ctx.Err())
	}
	return in.Do(ctx, o.Item, func(context.Context, string, *recipes.Held) error { return nil })
}

// One instance flaps, one shard fails and one is stuck, while members and
// clients stop and freeze. All other shards are served (PART-L5 to PART-L8).
func TestNoInstanceStallsTheShards(t *testing.T) {
	t.Parallel()
	for seed := *first; seed < *first+uint64(max(*seeds, testsize.Pick(1, 2))); seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			cfg := zktest.Config{Seed: seed, Base: zk.Config{SessionTimeout: 4 * time.Second, Logger: slog.New(slog.DiscardHandler)}}
			zktest.Run(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				disturbShards(t, ctx, c, testsize.Pick(8, 50), rand.New(rand.NewPCG(seed, 0)))
			})
		})
	}
}

func disturbShards(t *testing.T, ctx context.Context, c *zktest.Cluster, instances int, random *rand.Rand) {
	f := &shardFleet{t: t, last: map[string]*recipes.Held{}}
	for i := range 4 * instances {
		f.items = append(f.items, fmt.Sprint("shard-", i))
	}
	ctx, cancel := context.WithCancel(ctx)
	defer f.running.Wait()
	defer cancel()
	c.Network().Latency(0, millis(3))
	c.ClientNetwork().Latency(0, millis(3))
	source := func(i int) (zk.SessionSource, string) {
		if i < c.Len() {
			return c.Member(i), zktest.Name(i)
		}
		client, err := c.Client(ctx, remoteName(i), 1, 2) // member 0 will freeze
		if err != nil {
			t.Fatal(err)
		}
		return client, remoteName(i)
	}
	var all []*shardInstance
	for i := range instances {
		src, id := source(i)
		all = append(all, f.start(ctx, src, id))
		sleep(ctx, millis(random.IntN(200)))
	}
	// Neither router runs, so no fault hits it.
	router := func(src zk.SessionSource, id string) *shardInstance {
		return &shardInstance{Partitioner: recipes.NewPartitioner(src, "/shards", id, f.items)}
	}
	onMember, onClient := router(source(1)), router(source(instances))
	f.serves(ctx, onMember, "start", 5*time.Second)

	src, id := source(instances + 1)
	up, down := millis(200+random.IntN(1600)), millis(random.IntN(800))
	f.running.Go(func() {
		for sleep(ctx, down) {
			in := f.start(ctx, src, id)
			sleep(ctx, up)
			in.stop()
		}
	})
	sleep(ctx, 6*time.Second)
	f.serves(ctx, onClient, "an instance flaps", 4*time.Second)

	o, err := onMember.Owner(ctx, stuckShard)
	if err != nil {
		t.Fatal(err)
	}
	for i, in := range all {
		if in.ID == o.ID || i == 2 || i == 3 {
			in.stop()
		}
	}
	sleep(ctx, 10*time.Millisecond)
	f.serves(ctx, onMember, "instances stop, and a shard is stuck", 2*time.Second)

	all[4].frozen.Store(true)
	c.ClientNetwork().Isolate(all[4].ID)
	f.serves(ctx, onMember, "a client freezes", 15*time.Second)
	all[0].frozen.Store(true)
	c.Isolate(0)
	f.serves(ctx, onClient, "a member freezes", 15*time.Second)

	c.Heal()
	c.ClientNetwork().Heal()
	all[0].frozen.Store(false)
	all[4].frozen.Store(false)
	for range 4 {
		sleep(ctx, 2*time.Second)
		f.serves(ctx, onMember, "both are back", 4*time.Second)
	}
}
