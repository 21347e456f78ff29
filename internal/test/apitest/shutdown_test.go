// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// The last three members with disks keep their votes. So they stop quickly, and
// any two of them can start the ensemble again.
func TestWholeEnsembleShutsDownQuickly(t *testing.T) {
	for _, size := range []int{3, 5} {
		for first := range size {
			cfg := zktest.Config{Base: zk.Config{Voters: 3}, NonVoters: size - 3}
			rig.Bubble(t, size, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				rig.Session(t, ctx, c.Member(0))
				for n := range size {
					i, began := (first+n)%size, time.Now()
					must(t, c.Member(i).Shutdown(ctx))
					must(t, c.Crash(i))
					if took := time.Since(began); took > 5*time.Second {
						t.Errorf("m%d of %d takes %v to stop, want at most 5s", i, size, took)
					}
					if n == size-4 { // An observer that did not know the new leader yet learns of a departure with the next poll.
						time.Sleep(3 * time.Second)
					}
				}
				for n := range size - 1 { // all but the one that has stopped last
					must(t, c.Restart(ctx, (first+n)%size))
				}
				rig.Session(t, ctx, c.Member(first))
			})
		}
	}
}

// Shutdown uses its time, and then says that the vote is lost.
func TestShutdownReportsALostVote(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{Voters: 3}, Configure: func(_ int, cfg *zk.Config) { cfg.Storage = zk.Storage{} }}
	rig.Bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Partition([]int{0}, []int{1}, []int{2})
		for i, limit := range []time.Duration{20 * time.Second, time.Hour} {
			grace, cancel := context.WithTimeout(ctx, limit)
			defer cancel()
			began := time.Now()
			rig.Wants(t, c.Member(i).Shutdown(grace), zk.ErrNoQuorumForConfig)
			if took, want := time.Since(began), min(limit, 30*time.Second); took < want || took > want+5*time.Second || c.Up(i) {
				t.Errorf("it gives up after %v of %v; want %v, or at most 5s more, and the member down", took, limit, want)
			}
		}
	})
}

// An observer without a disk waits for the end of an election, so that it is not
// left in the list. It does not wait for voters that are gone.
func TestShutdownLeavesDuringAnElection(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{Voters: 3}, NonVoters: 2}
	cfg.Configure = func(_ int, cfg *zk.Config) { cfg.Storage = zk.Storage{} }
	rig.Bubble(t, 5, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		must(t, c.Quiesce(ctx))
		for i := range 3 { // the voters reach only the observers
			c.Network().Cut(zktest.Name(i), zktest.Name((i+1)%3))
			c.Network().Cut(zktest.Name((i+1)%3), zktest.Name(i))
		}
		time.AfterFunc(10*time.Second, c.Heal)
		must(t, c.Member(3).Shutdown(ctx))
		must(t, c.Member(0).Ready(ctx))
		if list, err := c.Member(0).Members(ctx); err != nil || len(list) != 4 {
			t.Errorf("got %+v, %v, want 4 members", list, err)
		}

		must(t, c.Crash(0))
		must(t, c.Crash(1))
		began := time.Now()
		must(t, c.Member(4).Shutdown(ctx))
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("without a quorum it takes %v to stop, want at most 10s", took)
		}
	})
}

// Two of three instances stop, and are replaced or only restarted. Either way the
// third works meanwhile.
func TestEphemeralDirHandsOverItsVote(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	for _, inPlace := range []bool{false, true} {
		for survivor := range 3 {
			var listed atomic.Pointer[[]string]
			listed.Store(&[]string{"m0", "m1", "m2"})
			find := discover.Func(func(context.Context) ([]string, error) { return *listed.Load(), nil })
			cfg := zktest.Config{Base: zk.Config{Discover: find, EphemeralDir: true}}
			rig.Bubble(t, 0, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				startDiscovering(t, ctx, c, 3, func(int, *zk.Config) {})
				for i := range 3 {
					must(t, c.Member(i).Ready(ctx))
				}
				m, stopped := c.Member(survivor), []int{(survivor + 1) % 3, (survivor + 2) % 3}
				var all sync.WaitGroup
				for _, i := range stopped {
					all.Go(func() { must(t, errors.Join(c.Member(i).Shutdown(ctx), c.Crash(i))) })
				}
				all.Wait()
				rig.Create(t, ctx, rig.Session(t, ctx, m), "/kept", zk.Persistent)

				if inPlace {
					must(t, errors.Join(c.Restart(ctx, stopped[0]), c.Restart(ctx, stopped[1])))
				} else {
					listed.Store(&[]string{zktest.Name(survivor), "m3", "m4"})
					startDiscovering(t, ctx, c, 2, func(int, *zk.Config) {})
					stopped = []int{3, 4}
				}
				time.Sleep(30 * time.Second) // both get a vote
				must(t, c.Crash(survivor))
				_, _, err := rig.Session(t, ctx, c.Member(stopped[0])).Get(ctx, "/kept")
				must(t, err)
			})
		}
	}
}

// The votes have gone to one instance, which is lost. The others were only restarted.
func TestQuorumIsRecoveredFromEphemeralDirs(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{Voters: 3, EphemeralDir: true}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		rig.Create(t, ctx, rig.Session(t, ctx, c.Member(0)), "/kept", zk.Persistent)
		must(t, errors.Join(c.Member(0).Shutdown(ctx), c.Crash(0), c.Member(1).Shutdown(ctx), c.Crash(1), c.Crash(2)))
		must(t, errors.Join(c.Restart(ctx, 0), c.Restart(ctx, 1)))
		time.Sleep(10 * time.Second)
		_, err := c.Member(0).RecoverQuorum(ctx, zk.QuorumOptions{Lost: []string{"m2"}})
		must(t, err)
		for i := range 2 {
			_, _, err := rig.Session(t, ctx, c.Member(i)).Get(ctx, "/kept")
			must(t, err)
		}
	})
}

// A deploy replaces every instance, and the leader removes the old ones an hour later.
func TestMembersThatHaveShutDownAreRemovedWithoutWarning(t *testing.T) {
	testsize.LongOnly(t, "little happens for long")
	var first atomic.Int32
	var warnings logBuffer
	cfg := zktest.Config{Base: zk.Config{
		EphemeralDir: true, Logger: warnings.logger(),
		Discover: discover.Func(func(context.Context) ([]string, error) {
			i := int(first.Load())
			return []string{zktest.Name(i), zktest.Name(i + 1), zktest.Name(i + 2)}, nil
		}),
	}}
	rig.Bubble(t, 0, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		ctx = context.WithoutCancel(ctx)
		startDiscovering(t, ctx, c, 3, func(int, *zk.Config) {})
		must(t, c.Member(0).Ready(ctx))
		for old := range 3 {
			startDiscovering(t, ctx, c, 1, func(int, *zk.Config) {})
			must(t, errors.Join(c.Member(old+3).Ready(ctx), c.Member(old).Shutdown(ctx), c.Crash(old)))
			first.Add(1)
		}
		time.Sleep(62 * time.Minute)
		if list, err := c.Member(3).Members(ctx); err != nil || len(list) != 3 || warnings.has("observer removed") {
			t.Errorf("got %+v, %v and the warnings %s; want 3 members, and none of a removal", list, err, warnings.text.String())
		}
	})
}

// The address of a deleted pod drops packets.
func TestShutdownDoesNotWaitForMembersThatHaveLeft(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{Voters: 3, EphemeralDir: true}, NonVoters: 3}
	rig.Bubble(t, 6, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		must(t, c.Quiesce(ctx))
		for i := 5; i > 2; i-- {
			began := time.Now()
			must(t, c.Member(i).Shutdown(ctx))
			if took := time.Since(began); took > 500*time.Millisecond {
				t.Errorf("m%d takes %v to stop, want at most 500ms", i, took)
			}
			c.Isolate(i)
		}
	})
}

// All pods of a service are deleted together, and their addresses then drop packets. The
// limit allows for a member that misses a goodbye, because it was just being removed.
func TestAllMembersShutDownAtOnce(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	testsize.Search(t, testsize.Seeds{Count: 27}, func(t *testing.T, seed uint64) {
		for name, configure := range map[string]func(int, *zk.Config){
			"disks":     nil,
			"ephemeral": func(_ int, cfg *zk.Config) { cfg.EphemeralDir = true },
			"memory":    func(_ int, cfg *zk.Config) { cfg.Storage = zk.Storage{} },
		} {
			size, random := 3+int(seed%2)*2, rand.New(rand.NewPCG(seed, 0))
			cfg := zktest.Config{Base: zk.Config{Voters: 3}, NonVoters: size - 3, Configure: configure, Seed: seed}
			rig.Bubble(t, size, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				for i := range size {
					rig.Session(t, ctx, c.Member(i))
				}
				c.Network().Latency(time.Millisecond, 3*time.Millisecond)
				var all sync.WaitGroup
				all.Add(size)
				for i := range size {
					time.AfterFunc(time.Duration(random.IntN(1<<(seed%9)))*time.Millisecond, func() {
						defer all.Done()
						began := time.Now()
						err := c.Member(i).Shutdown(ctx)
						c.Isolate(i)
						if took := time.Since(began); err != nil || took > 10*time.Second {
							t.Errorf("%s, seed %d: m%d stops after %v with %v, want at most 10s and no error", name, seed, i, took, err)
						}
					})
				}
				all.Wait()
			})
		}
	})
}

func TestEphemeralDirNeedsVoters(t *testing.T) {
	_, err := zk.Open(t.Context(), zk.Config{Dir: t.TempDir(), EphemeralDir: true})
	rig.Wants(t, err, zk.ErrBadArguments)
	m, err := zk.Open(t.Context(), zk.Config{EphemeralDir: true, Standalone: true})
	must(t, err)
	must(t, m.Shutdown(t.Context()))
}
