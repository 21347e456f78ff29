// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"flag"
	"log/slog"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

var rejoinSeeds = flag.Int("sim.rejoins", 0, "seeds of TestJoinsSurviveRestarts; 0 lets the size of the run decide")

// TestJoinsSurviveRestarts grows an ensemble from one member to three, and gives each a new disk as
// soon as the one before is ready. They are killed and cut off while they join. None is ready
// without its vote, or leads by a part of the log. One that is demoted then stays an observer.
func TestJoinsSurviveRestarts(t *testing.T) {
	testsize.SkipByDefault(t, "it replaces five disks in turn")
	t.Parallel()
	eachSeed(t, seedsOf(*rejoinSeeds, 3), func(t *testing.T, seed uint64) {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
		defer cancel()
		r := newRollout(t, seed)
		r.found(ctx)
		for _, i := range []int{1, 2, 0, 1, 2} {
			r.replaceDisk(ctx, i)
		}
		if r.style != discovered { // with Voters, the leader would promote it again
			r.demote(ctx, r.rand.IntN(3))
		}
	})
}

type rollout struct {
	t     *testing.T
	c     *zktest.Cluster
	rand  *rand.Rand
	style listStyle
	list  []string // nil keeps the members from starting
	empty []func() error
}

func newRollout(t *testing.T, seed uint64) *rollout {
	h := newHistory()
	r := &rollout{t: t, rand: rand.New(rand.NewPCG(seed, 11)), style: []listStyle{fixedPeers, joined, discovered}[seed%3]}
	var err error
	r.c, err = zktest.Open(t.Context(), 0, zktest.Config{
		Seed: seed, Base: zk.Config{Logger: slog.New(slog.NewTextHandler(recordWriter{h}, nil))},
	})
	testkit.Must(t, err)
	t.Cleanup(func() {
		r.c.Close()
		if t.Failed() {
			t.Log(h.text())
		}
	})
	r.c.Network().Latency(10*time.Millisecond, 30*time.Millisecond)
	for i := range 3 {
		r.c.Start(t.Context(), r.fillIn) // this fails, and so leaves an empty disk to copy
		empty, err := r.c.CopyDisk(i)
		testkit.Must(t, err)
		r.empty = append(r.empty, empty)
	}
	return r
}

func (r *rollout) fillIn(cfg *zk.Config) {
	switch list := slices.Clone(r.list); {
	case list == nil:
		cfg.ID = "no list" // Open refuses an id with spaces
	case len(list) == 1:
	case r.style == discovered:
		cfg.Discover = discover.Func(func(context.Context) ([]string, error) { return list, nil })
	case r.style == joined:
		cfg.Join = slices.DeleteFunc(list, func(id string) bool { return id == cfg.ID })
	default:
		for _, id := range list {
			cfg.Peers = append(cfg.Peers, zk.Peer{ID: id, Addr: id})
		}
	}
}

func (r *rollout) restart(ctx context.Context, i int) {
	r.c.Crash(i)
	testkit.Must(r.t, r.c.Restart(ctx, i))
}

// found has the first member write alone, more entries than are copied at once.
func (r *rollout) found(ctx context.Context) {
	r.list = []string{zktest.Name(0)}
	testkit.Must(r.t, r.c.Restart(ctx, 0))
	s, err := r.c.Member(0).Session(ctx)
	for i := 0; i < 600 && err == nil; i++ {
		_, err = s.Set(ctx, "/", nil, zk.AnyVersion)
	}
	testkit.Must(r.t, err)
	r.list = append(r.list, zktest.Name(1), zktest.Name(2))
	r.restart(ctx, 0)
}

func (r *rollout) replaceDisk(ctx context.Context, i int) {
	r.c.Crash(i)
	testkit.Must(r.t, r.empty[i]())
	r.restart(ctx, i)
	for r.c.DiskUsage(i) == 0 && sleep(ctx, 20*time.Millisecond) {
	}
	for range r.rand.IntN(4) {
		time.Sleep(time.Duration(r.rand.Int64N(int64(300 * time.Millisecond))))
		r.c.Isolate(i)
		r.restart(ctx, i)
		time.Sleep(pick(r.rand, []time.Duration{0, 5 * time.Second, 40 * time.Second}))
		if r.c.Member(i).Role() == zk.RoleLeader {
			r.t.Fatalf("%s leads although it is cut off", zktest.Name(i))
		}
		r.c.Heal()
	}
	m := r.c.Member(i)
	if r.rand.IntN(2) == 0 {
		testkit.Must(r.t, m.Ready(ctx))
	}
	for m.Health(ctx).Ready != nil && sleep(ctx, 10*time.Millisecond) {
	}
	if !r.votes(ctx, i) {
		r.t.Fatalf("%s has no vote, and its readiness is %v", zktest.Name(i), m.Health(ctx).Ready)
	}
}

// votes reports whether the leader counts a member as a voter at this moment.
func (r *rollout) votes(ctx context.Context, i int) bool {
	leader, err := r.c.Leader(ctx)
	testkit.Must(r.t, err)
	members, err := r.c.Member(leader).Members(ctx)
	testkit.Must(r.t, err)
	return slices.ContainsFunc(members, func(m zk.MemberInfo) bool { return m.ID == zktest.Name(i) && m.Voter })
}

func (r *rollout) demote(ctx context.Context, i int) {
	testkit.Must(r.t, r.c.Member(i).SetMember(ctx, zk.Peer{ID: zktest.Name(i), Addr: zktest.Name(i)}, ""))
	r.restart(ctx, i)
	time.Sleep(20 * time.Second)
	if err := r.c.Member(i).Health(ctx).Ready; err != nil || r.votes(ctx, i) {
		r.t.Errorf("the demoted member votes: %t, and its readiness is %v; want a ready observer", r.votes(ctx, i), err)
	}
}
