// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// burst is how many changes one transaction of these tests makes.
const burst = 500

// burstScene is a member, and the source of a recipe that follows it.
type burstScene struct {
	member   *zk.Member
	writer   *zk.Session
	source   zk.SessionSource // the member, or a client whose connection stays
	received atomic.Int64     // the bytes of that client
}

type countedConn struct {
	net.Conn
	received *atomic.Int64
}

func (c countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.received.Add(int64(n))
	return n, err
}

// onMemberAndClient runs fn with both kinds of source.
func onMemberAndClient(t *testing.T, cfg zk.Config, fn func(t *testing.T, ctx context.Context, sc *burstScene)) {
	for _, kind := range []string{"member", "client"} {
		t.Run(kind, func(t *testing.T) {
			bubble(t, 1, zktest.Config{Base: cfg}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				holdClients(c)
				s, err := c.Member(0).Session(ctx)
				must(t, err)
				sc := &burstScene{member: c.Member(0), writer: s, source: c.Member(0)}
				if kind == "client" {
					_, err := c.Client(ctx, "first") // the member listens from now on
					must(t, err)
					client, err := zk.OpenRemote(ctx, zk.RemoteConfig{
						Logger:  s.Logger(),
						Servers: func(context.Context) ([]string, error) { return []string{zktest.Name(0)}, nil },
						Dial: func(ctx context.Context, addr string) (net.Conn, error) {
							nc, err := c.ClientNetwork().Host("counted").Dial(ctx, addr)
							return countedConn{nc, &sc.received}, err
						},
					})
					must(t, err)
					defer client.Close()
					sc.source = client
				}
				fn(t, ctx, sc)
			})
		})
	}
}

// set writes data to the first n znodes of a format, in one transaction.
func (sc *burstScene) set(t *testing.T, ctx context.Context, format string, n int, data string) {
	t.Helper()
	var ops []zk.Op
	for i := range n {
		ops = append(ops, zk.OpSet(fmt.Sprintf(format, i), []byte(data), zk.AnyVersion))
	}
	_, err := sc.writer.Txn(ctx, ops...)
	must(t, err)
}

// readsOnly fails unless fn costs what so many changes do. A cache reads a path
// twice if it hears of it while it opens a View.
func (sc *burstScene) readsOnly(t *testing.T, changes int64, fn func()) {
	t.Helper()
	synctest.Wait()
	sc.received.Store(0)
	cost := spendOn(sc.member, fn)
	reads, bytes := cost.Reads+cost.Scanned, sc.received.Load()
	t.Logf("%d changes took %d reads and %d bytes", changes, reads, bytes)
	if reads > 2*changes+50 || bytes > 400*changes {
		t.Errorf("that is too much, want at most %d reads and %d bytes", 2*changes+50, 400*changes)
	}
}

// A burst costs the same in a copy of any size.
func TestCacheReadsOnlyTheChangesOfABurst(t *testing.T) {
	for _, n := range []int{burst, testsize.Pick(5000, 50_000)} {
		t.Run(fmt.Sprint("znodes=", n), func(t *testing.T) {
			t.Parallel()
			onMemberAndClient(t, zk.Config{}, func(t *testing.T, ctx context.Context, sc *burstScene) {
				createAll(t, ctx, sc.writer, "/d/%d", n)
				k := cached(t, ctx, sc.source, "/d", 0)
				defer k.Close()
				sc.readsOnly(t, burst, func() { sc.set(t, ctx, "/d/%d", burst, "new") })
				settled(t, ctx, sc.member, k)
				if n := sc.member.Stats().WatchOverflows; n != 0 {
					t.Errorf("%d overflows, want none", n)
				}
			})
		})
	}
}

func TestCacheDoesNotReadBelowADeletedZnode(t *testing.T) {
	onMemberAndClient(t, zk.Config{}, func(t *testing.T, ctx context.Context, sc *burstScene) {
		createAll(t, ctx, sc.writer, "/d/old/%d", 3000)
		createAll(t, ctx, sc.writer, "/d/older/%d", 2)
		k := cached(t, ctx, sc.source, "/d", 0)
		defer k.Close()
		synctest.Wait()
		sc.received.Store(0)
		must(t, sc.writer.DeleteTree(ctx, "/d/old"))
		settled(t, ctx, sc.member, k)
		// An event has some 25 bytes, and the refusal of a read as many.
		if each := sc.received.Load() / 3000; each > 45 {
			t.Errorf("%d bytes for each deleted znode, want at most 45", each)
		}
	})
}

// A cache of large documents does not load them again for a batch of small counters.
func TestCacheUsesRaisedWatchBuffer(t *testing.T) {
	const counters = 4200 // more than the default has room for
	onMemberAndClient(t, zk.Config{WatchBuffer: 16384, MaxTxnOps: counters}, func(t *testing.T, ctx context.Context, sc *burstScene) {
		createAll(t, ctx, sc.writer, "/d/counters/%d", counters)
		createAll(t, ctx, sc.writer, "/d/documents/%d", 4)
		for n := range 4 {
			_, err := sc.writer.Set(ctx, fmt.Sprint("/d/documents/", n), make([]byte, 512<<10), zk.AnyVersion)
			must(t, err)
		}
		k := cached(t, ctx, sc.source, "/d", 0)
		defer k.Close()
		sc.readsOnly(t, counters, func() { sc.set(t, ctx, "/d/counters/%d", counters, "1") })
		settled(t, ctx, sc.member, k)
		if n := sc.member.Stats().WatchOverflows; n != 0 {
			t.Errorf("%d overflows, want none", n)
		}
	})
}

// Beyond its room a cache's watch overflows as any other does, and the cache loses nothing.
func TestCacheReadsEverythingAfterAnOverflow(t *testing.T) {
	const room = 2 * 32
	bubble(t, 1, zktest.Config{Base: zk.Config{WatchBuffer: 2}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		s, err := m.Session(ctx)
		must(t, err)
		sc := &burstScene{member: m, writer: s}
		createAll(t, ctx, s, "/d/%d", 1000)
		k, mir := cached(t, ctx, m, "/d", 0), &mirrorOf{view: map[string]zk.Znode{}}
		var consumer sync.WaitGroup
		consumer.Go(func() { mir.follow(t, ctx, k, 0) })
		synctest.Wait()
		sc.readsOnly(t, room, func() { sc.set(t, ctx, "/d/%d", room, "fits") })
		// The cache takes events once or twice before it waits for the transaction to end.
		for i, write := range []func(){
			func() { sc.set(t, ctx, "/d/%d", 1000, "too many") },
			func() { must(t, s.DeleteTree(ctx, "/d")) },
		} {
			resets := mir.resets
			write()
			settled(t, ctx, m, k)
			mir.agrees(t, content(k))
			if n := m.Stats().WatchOverflows; n != int64(i+1) || mir.resets == resets {
				t.Errorf("%d overflows and %d more resets, want %d and at least 1", n, mir.resets-resets, i+1)
			}
		}
		k.Close()
		if n := m.Stats().Watches; n != 0 { // CACHE-L4, without a wait
			t.Errorf("%d watches after Close, want none", n)
		}
		consumer.Wait()
	})
}

// A distant client reads everything again only if that takes fewer round trips
// than reading the changed paths.
func TestDistantCacheFollowsALargeBurstInFewRoundTrips(t *testing.T) {
	const roundTrip = 80 * time.Millisecond
	ops := func(n int, format string, op func(path string) zk.Op) (list []zk.Op) {
		for i := range n {
			list = append(list, op(fmt.Sprintf(format, i)))
		}
		return list
	}
	create := func(path string) zk.Op { return zk.OpCreate(path, nil, zk.Parents) }
	large := func(path string) zk.Op { return zk.OpCreate(path, make([]byte, 16<<10), zk.Parents) }
	set := func(path string) zk.Op { return zk.OpSet(path, []byte("new"), zk.AnyVersion) }
	remove := func(path string) zk.Op { return zk.OpDelete(path, zk.AnyVersion) }
	for name, row := range map[string]struct {
		depth         int
		before, burst []zk.Op
		roundTrips    int
	}{
		"all are replaced": {
			before: ops(1500, "/d/old-%d", create), roundTrips: 10,
			burst: slices.Concat(ops(1500, "/d/old-%d", remove), ops(1500, "/d/new-%d", create)),
		},
		"all children are replaced": {
			depth: 2, before: ops(1500, "/d/old-%d", create), roundTrips: 15,
			burst: slices.Concat(ops(1500, "/d/old-%d", remove), ops(1500, "/d/new-%d", create)),
		},
		"children are replaced many times": {
			depth: 2, before: ops(300, "/d/old-%d", create), roundTrips: 10,
			burst: slices.Concat(ops(300, "/d/old-%d", remove), ops(1500, "/d/brief-%d", create), ops(1500, "/d/brief-%d", remove), ops(200, "/d/new-%d", create)),
		},
		"a shallow copy of many directories": {
			depth: 3, before: slices.Concat(ops(300, "/d/%d/plan", create), ops(300, "/d/%d/log/a/b/c/d/e/f/g/h/i/j/k/l/m/n/o/p", create)),
			burst: slices.Concat(ops(300, "/d/%d", set), ops(300, "/d/%d/plan", set)), roundTrips: 8,
		},
		"just over half are updated": {before: ops(3000, "/d/%d", create), burst: ops(1600, "/d/%d", set), roundTrips: 10},
		"children are updated, and many more are added": {
			depth: 2, before: ops(300, "/d/old-%d", create), roundTrips: 17,
			burst: slices.Concat(ops(300, "/d/old-%d", set), ops(3000, "/d/new-%d", create)),
		},
		"all become large": {
			before: ops(600, "/d/%d", create), roundTrips: 17,
			burst: ops(600, "/d/%d", func(path string) zk.Op { return zk.OpSet(path, make([]byte, 16<<10), zk.AnyVersion) }),
		},
		"large znodes are imported": {before: ops(1, "/d/index-%d", create), burst: ops(600, "/d/%d", large), roundTrips: 15},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := zktest.Config{Base: zk.Config{MaxTxnOps: 4000, MaxValueSize: 16 << 20}}
			bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s, err := c.Member(0).Session(ctx)
				must(t, err)
				_, err = s.Txn(ctx, row.before...)
				must(t, err)
				k, mir := cached(t, ctx, clientSessions(t, ctx, c, 1, 0)[0], "/d", row.depth), &mirrorOf{view: map[string]zk.Znode{}}
				var consumer sync.WaitGroup
				defer consumer.Wait()
				defer k.Close()
				consumer.Go(func() { mir.follow(t, ctx, k, 0) })
				synctest.Wait()
				c.ClientNetwork().Latency(roundTrip/2, roundTrip/2)
				_, err = s.Txn(ctx, row.burst...)
				must(t, err)
				began, zxid := time.Now(), s.LastZxid()
				eventually(t, "the cache stays behind", func() bool { return k.Zxid() >= zxid })
				n := int(time.Since(began) / roundTrip)
				settled(t, ctx, c.Member(0), k)
				mir.agrees(t, content(k))
				t.Logf("%d round trips", n)
				if n > row.roundTrips || mir.resets != 0 {
					t.Errorf("%d round trips and %d resets, want at most %d and none", n, mir.resets, row.roundTrips)
				}
			})
		})
	}
}

func TestGroupHandlesOnlyTheChangesOfABurst(t *testing.T) {
	onMemberAndClient(t, zk.Config{}, func(t *testing.T, ctx context.Context, sc *burstScene) {
		n := testsize.Pick(3000, 10_000)
		var joins []zk.Op
		for i := range n {
			joins = append(joins, zk.OpCreate(fmt.Sprint("/g/", i), nil, zk.Ephemeral|zk.Parents))
		}
		for some := range slices.Chunk(joins, 200) {
			_, err := sc.writer.Txn(ctx, some...)
			must(t, err)
		}
		following, stop := context.WithCancel(ctx)
		defer stop()
		g := recipes.NewGroup(sc.source, "/g")
		f := follow(t, g.Changes(following))
		for range n {
			f.next()
		}
		go g.Settled(following, time.Hour)
		sc.readsOnly(t, 2*burst, func() { // each call has a cache
			sc.set(t, ctx, "/g/%d", burst, "new")
			for range burst {
				if c := f.next(); c.Kind != recipes.Updated || string(c.New.Data) != "new" {
					t.Fatalf("got %+v, want an update to new", c)
				}
			}
		})
		f.quiet()
	})
}

func TestRegistryHandlesOnlyTheChangesOfABurst(t *testing.T) {
	onMemberAndClient(t, zk.Config{}, func(t *testing.T, ctx context.Context, sc *burstScene) {
		n := testsize.Pick(3000, 10_000)
		r, codec := webRegistry(t, ctx, sc.writer, n)
		r.Session = sc.source
		following, stop := context.WithCancel(ctx)
		defer stop()
		changes, lists := follow(t, r.Changes(following, "web")), follow(t, r.Watch(following, "web"))
		for range n {
			changes.next()
		}
		lists.next()
		codec.decodes.Store(0)
		sc.readsOnly(t, 2*burst, func() { // each stream has a cache
			sc.set(t, ctx, "/r/web/%04d", burst, "web\nnew\n")
			for range burst {
				if c := changes.next(); c.Kind != recipes.Updated || c.New.ID != "new" {
					t.Fatalf("got %+v, want an update to new", c)
				}
			}
			if list := lists.next(); len(list) != n || list[burst-1].ID != "new" {
				t.Errorf("%d instances, want %d with the last change", len(list), n)
			}
		})
		changes.quiet()
		lists.quiet()
		if got := codec.decodes.Load(); got != 3*burst { // Changes decodes the old instance too
			t.Errorf("%d decodes, want %d", got, 3*burst)
		}
	})
}
