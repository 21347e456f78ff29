// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// rollbacks is an ensemble whose volumes are copied and put back, between the
// usual faults. One member's clock is a year wrong. A client keeps a cache, and
// a consumer that comes and goes keeps a mirror by its cursor.
type rollbacks struct {
	t      *testing.T
	ctx    context.Context
	c      *zktest.Cluster
	h      *history
	random *rand.Rand

	client  *zk.Remote
	session *zk.Session
	cache   *recipes.Cache
	mirror  map[string]string
	cursor  zk.Zxid

	volumes []func() error // put the last copies back
	copied  zk.Zxid        // they have all up to here
	newest  zk.Zxid        // that any write has had
}

// A cache and a feed's mirror match the tree after volumes are rolled back
// (DM-39, RS-12, WT-49, P13).
func TestCachesAndFeedsRecoverFromRollbacks(t *testing.T) {
	t.Parallel()
	testsize.Search(t, seedsOf(*seeds, 1), func(t *testing.T, seed uint64) {
		clocks := newClocks(seed, 10*time.Millisecond)
		cfg := zktest.Config{Seed: seed, Configure: func(i int, cfg *zk.Config) {
			clocks.configure(i, cfg)
			if now, wrong := cfg.Now, time.Duration(int(seed%3)-1)*year; i == int(seed/3%3) {
				cfg.Now = func() time.Time { return now().Add(wrong) }
			}
		}, Base: zk.Config{SessionTimeout: 20 * time.Second, Logger: slog.New(slog.DiscardHandler)}}
		zktest.Run(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			r := &rollbacks{t: t, ctx: ctx, c: c, h: newHistory(), random: rand.New(rand.NewPCG(seed, 6))}
			r.run()
		})
	})
}

func (r *rollbacks) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatalf("%v, after\n%s", err, r.h.text())
	}
}

func (r *rollbacks) run() {
	var err error
	r.client, err = r.c.Client(r.ctx, "client")
	r.must(err)
	r.session, err = r.client.Session(r.ctx)
	r.must(err)
	r.write(0)
	r.cache = recipes.NewCache(r.client, "/app")
	r.must(r.cache.Start(r.ctx))
	defer r.cache.Close()
	r.copyVolumes()
	for range 25 {
		i := r.random.IntN(3)
		switch r.random.IntN(7) {
		case 0:
			r.copyVolumes()
		case 1, 2:
			r.rollBack()
		case 3:
			r.h.note("restart %d", i)
			r.must(r.c.Crash(i))
			r.write((i + 1) % 3)
			r.must(r.c.Restart(r.ctx, i))
		case 4:
			r.h.note("%d lags, and the client moves", i)
			r.c.Isolate(i)
			r.write((i + 1) % 3)
			r.c.ClientNetwork().Crash("client")
			sleep(r.ctx, time.Second)
			r.c.Heal()
		case 5:
			r.h.note("compact %d", i)
			r.must(r.c.Member(i).Compact(r.ctx))
		}
		r.write(i)
		r.must(r.session.Sync(r.ctx)) // nothing but a rollback ends it
		if r.random.IntN(2) == 0 {
			r.compare()
		}
	}
}

// write changes a few znodes through member i. Their zxids are what fencing
// tokens are made of.
func (r *rollbacks) write(i int) {
	s, err := r.c.Member(i).Session(r.ctx)
	r.must(err)
	for range 1 + r.random.IntN(12) {
		path := fmt.Sprint("/app/", r.random.IntN(40))
		z, err := s.Create(r.ctx, path, fmt.Append(nil, r.random.Int()), zk.Parents)
		if errors.Is(err, zk.ErrNodeExists) {
			r.must(s.Delete(r.ctx, path, zk.AnyVersion))
			continue
		}
		r.must(err)
		if z.Stat.Czxid <= r.newest || int64(z.Stat.Czxid) > time.Now().Add(time.Second).UnixMicro() {
			r.must(fmt.Errorf("zxid %v after %v, at %x", z.Stat.Czxid, r.newest, time.Now().UnixMicro()))
		}
		r.newest = z.Stat.Czxid
	}
}

// copyVolumes copies the disks of running members, with writes in between. A
// majority has what the first copy has.
func (r *rollbacks) copyVolumes() {
	r.h.note("copy the volumes")
	r.must(r.c.Quiesce(r.ctx))
	r.volumes, r.copied = nil, r.c.Member(0).Applied()
	for i := range 3 {
		restore, err := r.c.CopyDisk(i)
		r.must(err)
		r.volumes = append(r.volumes, restore)
		r.write(i)
	}
}

func (r *rollbacks) rollBack() {
	r.h.note("roll back")
	r.write(0)
	r.must(r.session.Sync(r.ctx))
	r.c.ClientNetwork().Isolate("client")
	for i, restore := range r.volumes {
		r.must(r.c.Crash(i))
		r.must(restore())
	}
	sleep(r.ctx, time.Second)
	for i := range 3 {
		r.must(r.c.Restart(r.ctx, i))
	}
	for range r.random.IntN(3) * 3 { // fewer writes than were lost, or more
		r.write(r.random.IntN(3))
	}
	r.c.ClientNetwork().Heal()
	if err := r.session.Sync(r.ctx); !errors.Is(err, zk.ErrOtherHistory) {
		r.must(fmt.Errorf("the session that has seen %v is still alive: %v", r.session.LastZxid(), err))
	}
	r.must(r.c.Member(r.random.IntN(3)).CheckZxid(r.ctx, r.copied))
	var err error
	r.session, err = r.client.Session(r.ctx)
	r.must(err)
}

// compare brings the mirror up to date, and compares it and the cache with the
// tree.
func (r *rollbacks) compare() {
	sleep(r.ctx, time.Second)
	tree, cached := map[string]string{}, map[string]string{}
	r.must(r.session.Sync(r.ctx))
	for z, err := range r.session.Walk(r.ctx, "/app") {
		if !errors.Is(err, zk.ErrNoNode) {
			r.must(err)
			tree[z.Path] = z.Data
		}
	}
	for path, z := range r.cache.All() {
		cached[path] = z.Data
	}
	f, err := r.session.Feed(r.ctx, "/app", zk.FeedOptions{After: r.cursor, Snapshot: true, Progress: true})
	r.must(err)
	for u, err := range f.All() {
		r.must(err)
		if u.Snapshot {
			r.mirror = map[string]string{}
		}
		for _, c := range u.Changes {
			r.mirror[c.Path] = c.Data
			if c.Type == zk.EventDeleted {
				delete(r.mirror, c.Path)
			}
		}
		r.cursor = u.Zxid
		if len(u.Changes) == 0 {
			break
		}
	}
	if !maps.Equal(tree, cached) || !maps.Equal(tree, r.mirror) {
		r.must(fmt.Errorf("the tree is\n%v\nthe cache\n%v\nand the mirror\n%v", tree, cached, r.mirror))
	}
}
