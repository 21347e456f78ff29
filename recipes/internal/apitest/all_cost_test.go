// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// costs fails unless fn costs exactly what is wanted.
func costs(t *testing.T, ctx context.Context, c *zktest.Cluster, what string, want price, fn func()) {
	t.Helper()
	if got := spend(t, ctx, c, fn); got != want {
		t.Errorf("%s cost %+v, want %+v", what, got, want)
	}
}

// total adds up the counters of the members.
func (sc *scene) total() (sum zk.Stats) {
	synctest.Wait()
	for _, m := range sc.at {
		st := sc.c.Member(m).Stats()
		sum.Writes += st.Writes
		sum.Frames += st.Frames
		sum.Reads += st.Reads
		sum.LinearReads += st.LinearReads
		sum.Watches += st.Watches
	}
	return sum
}

// costs returns a function that fails unless fn costs that many writes and
// linearizable reads, and at most that many local reads.
func (sc *scene) costs(t *testing.T, ctx context.Context) func(what string, writes, linear, mostReads int64, fn func()) {
	return func(what string, writes, linear, mostReads int64, fn func()) {
		t.Helper()
		must(t, sc.c.Quiesce(ctx))
		a := sc.total()
		fn()
		must(t, sc.c.Quiesce(ctx))
		b := sc.total()
		if w := b.Writes - a.Writes; w != writes || b.Frames-a.Frames != writes {
			t.Errorf("%s: %d writes in %d log entries, want %d", what, w, b.Frames-a.Frames, writes)
		}
		if l := b.LinearReads - a.LinearReads; l != linear {
			t.Errorf("%s: %d rounds of messages, want %d", what, l, linear)
		}
		if r := b.Reads - a.Reads; r > mostReads {
			t.Errorf("%s: %d local reads, want at most %d", what, r, mostReads)
		}
	}
}

// spendOn returns what fn costs one member.
func spendOn(m *zk.Member, fn func()) price {
	synctest.Wait()
	zxid, before := m.Applied(), m.Stats()
	fn()
	synctest.Wait()
	after := m.Stats()
	return price{
		Entries: int64(m.Applied() - zxid), Writes: after.Writes - before.Writes, Rounds: after.LinearReads - before.LinearReads,
		Watches: after.Watches - before.Watches, Reads: after.Reads - before.Reads, Scanned: after.Scanned - before.Scanned,
	}
}

// The cost of a barrier matches its comment.
func TestBarrierCost(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var s [3]*zk.Session
		for i := range s {
			s[i] = session(t, ctx, c.Member(i))
		}
		b := recipes.NewBarrier(s[follower(t, ctx, c)], "/b")
		costs(t, ctx, c, "a wait at none", price{Rounds: 1, Reads: 1}, func() { must(t, b.Wait(ctx)) })
		costs(t, ctx, c, "set", price{Entries: 1, Writes: 1}, func() { must(t, b.Set(ctx)) })
		costs(t, ctx, c, "set again", price{Entries: 2, Writes: 2, Reads: 2}, func() { must(t, b.Set(ctx)) })
		const n = 300
		var done <-chan error
		costs(t, ctx, c, "a crowd that waits", price{Rounds: n, Watches: n, Reads: n}, func() {
			done = started(n, func(i int) error { return recipes.NewBarrier(s[i%3], "/b").Wait(ctx) })
		})
		costs(t, ctx, c, "lift", price{Entries: 1, Writes: 1, Watches: -n, Reads: n + 1}, func() {
			must(t, b.Lift(ctx))
			all(t, "it is lifted", n, done)
		})
		costs(t, ctx, c, "lift again", price{Entries: 1, Writes: 1}, func() { must(t, b.Lift(ctx)) })
	})
}

// The cost of a double barrier matches its comment.
func TestDoubleBarrierCost(t *testing.T) {
	for _, n := range []int64{1, 2, 3, 10, 100} {
		for _, together := range []bool{false, true} {
			t.Run(fmt.Sprint(n, together), func(t *testing.T) {
				bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					var s [3]*zk.Session
					for i := range s {
						s[i] = session(t, ctx, c.Member(i))
					}
					inside := make(chan *recipes.Membership, n)
					done := make(chan error, n)
					p := spend(t, ctx, c, func() {
						for k := range int(n) {
							go func() {
								m, err := recipes.NewDoubleBarrier(s[k%3], "/db", int(n)).Enter(ctx)
								inside <- m
								done <- err
							}()
							if !together {
								must(t, c.Quiesce(ctx))
								synctest.Wait()
							}
						}
						all(t, "all are there", int(n), done)
					})
					most := n // the last to arrive lists them; several do if they arrive together
					if together {
						most *= n + 1 // a member that lists late also sees ready
					}
					if p.Entries != n+1 || p.Writes != n+1 || p.Rounds != 0 || p.Watches != n || p.Reads > 8*n || p.Scanned > most {
						t.Errorf("%d enter, together %v: %+v, want %d entries and writes, no rounds, %d watches, at most %d reads and %d scanned", n, together, p, n+1, n, 8*n, most)
					}
					p = spend(t, ctx, c, func() {
						all(t, "all leave", int(n), started(int(n), func(int) error { return (<-inside).Leave(ctx) }))
					})
					if p.Entries != n || p.Writes != n || p.Rounds != 0 || p.Watches != -n || p.Reads > 6*n {
						t.Errorf("%d leave: %+v, want %d entries and writes, no rounds, %d watches and at most %d reads", n, p, n, -n, 6*n)
					}
				})
			})
		}
	}
}

// The cost of a transaction matches its comment.
func TestAtomicallyCost(t *testing.T) {
	const most = 16
	// A wait queue that is reaped meanwhile would save one read.
	bubble(t, 3, zktest.Config{Base: zk.Config{MaxTxnOps: most, ReapInterval: time.Hour}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, other := session(t, ctx, c.Member(follower(t, ctx, c))), session(t, ctx, c.Member(leader(t, ctx, c)))
		for _, path := range []string{"/d", "/d/a", "/d/b", "/d/c"} {
			_, err := s.Create(ctx, path, nil, zk.Persistent)
			must(t, err)
		}
		set := func(tx *recipes.Tx) error {
			if _, _, err := tx.Get("/d/a"); err != nil {
				return err
			}
			return tx.Set("/d/b", nil)
		}
		costs(t, ctx, c, "a write", price{Entries: 1, Writes: 1, Reads: 2}, func() { must(t, recipes.Atomically(ctx, s, set)) })
		look := func(tx *recipes.Tx) error {
			_, _, err := tx.Get("/d/a")
			return err
		}
		costs(t, ctx, c, "a look", price{Reads: 1}, func() { must(t, recipes.Atomically(ctx, s, look)) })
		costs(t, ctx, c, "a look at what is current", price{Rounds: 1, Reads: 1}, func() { must(t, recipes.Atomically(ctx, s, look, zk.Linearizable)) })
		costs(t, ctx, c, "a list", price{Reads: 1, Scanned: 3}, func() {
			must(t, recipes.Atomically(ctx, s, func(tx *recipes.Tx) error {
				_, err := tx.Children("/d")
				return err
			}))
		})
		wrong := errors.New("no")
		costs(t, ctx, c, "one that gives up", price{Reads: 1}, func() {
			wants(t, recipes.Atomically(ctx, s, func(tx *recipes.Tx) error { return errors.Join(set(tx), wrong) }), wrong)
		})
		for conflicts, reads := range []int64{2, 5, 9, 13} { // each conflict costs the other's write and ours; after two we join the wait queue
			conflicts := int64(conflicts)
			writes := 2*conflicts + 1 + conflicts/2
			want := price{Entries: writes, Writes: writes, Reads: reads}
			time.Sleep(time.Second) // otherwise it reuses the last call's place in the wait queue
			costs(t, ctx, c, fmt.Sprint(conflicts, " conflicts"), want, func() {
				left := conflicts
				must(t, recipes.Atomically(ctx, s, func(tx *recipes.Tx) error {
					err := set(tx)
					left--
					if left >= 0 {
						_, failed := other.Set(ctx, "/d/a", nil, zk.AnyVersion)
						err = errors.Join(err, failed)
					}
					return err
				}))
			})
		}
		// One or two guards for each znode read, one for each child listed, and the steps of fn.
		for _, k := range []struct {
			what  string
			steps int
			fn    func(tx *recipes.Tx) error
		}{
			{"three reads", 3 * 2, func(tx *recipes.Tx) (err error) {
				for _, path := range []string{"/d/a", "/d/b", "/d/c"} {
					_, _, failed := tx.Get(path)
					err = errors.Join(err, failed)
				}
				return err
			}},
			{"a znode that is not there", 1, func(tx *recipes.Tx) error {
				_, _, err := tx.Get("/e")
				if errors.Is(err, zk.ErrNoNode) {
					err = nil
				}
				return err
			}},
			{"a list of three", 2 + 3, func(tx *recipes.Tx) error { _, err := tx.Children("/d"); return err }},
		} {
			with := func(sets int) error {
				return recipes.Atomically(ctx, s, func(tx *recipes.Tx) error {
					err := k.fn(tx)
					for range sets { // of the root, which needs no guard
						err = errors.Join(err, tx.Set("/", nil))
					}
					return err
				})
			}
			if p := spend(t, ctx, c, func() { must(t, with(most-k.steps)) }); p.Entries != 1 {
				t.Errorf("%s: got %+v, want one log entry", k.what, p)
			}
			if p := spend(t, ctx, c, func() { wants(t, with(most-k.steps+1), zk.ErrTooLarge) }); p.Entries != 0 {
				t.Errorf("%s and more than there is room for: %+v, want no entries", k.what, p)
			}
		}
	})
}

// The cost of a sharded queue matches its comment.
func TestShardedQueueCost(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const threshold, shards = 2, 3
		f := follower(t, ctx, c)
		s := session(t, ctx, c.Member(f))
		q := newSharded(s, threshold, shards)
		// check fails unless there were so many writes, no rounds, and few
		// looks at each of so many shards.
		check := func(what string, writes int64, looks int64, fn func()) {
			t.Helper()
			p := spend(t, ctx, c, fn)
			if p.Entries != writes || p.Writes != writes || p.Rounds != 0 || p.Watches != 0 || p.Reads > looks || p.Scanned > 8*looks {
				t.Errorf("%s cost %+v, want %d writes and %d reads", what, p, writes, looks)
			}
		}
		for i := range threshold * shards {
			writes, known := int64(1), int64(i/threshold)
			if i%threshold == 0 {
				writes++ // for the shard
			}
			check(fmt.Sprint("put ", i), writes, 2+known, func() { must(t, q.Put(ctx, i)) })
		}
		for i := range 20 { // one more look at all, because they are full
			check(fmt.Sprint("another put ", i), 1, 1+shards, func() { must(t, q.Put(ctx, i)) })
		}
		// The first claim in a shard is refused, and the directory made for it.
		extra := int64(2 * shards)
		receive := func(i int, more int64) int64 {
			p := spend(t, ctx, c, func() {
				m, err := q.Receive(ctx)
				must(t, err)
				must(t, m.Ack(ctx))
			})
			most := int64(6+5*shards) * (p.Writes - 1) // a look for each claim, another one after each that was refused
			if p.Entries != p.Writes || p.Writes < 2 || p.Writes > 2+more || p.Rounds != 0 || p.Watches != 0 || p.Reads > most || p.Scanned > 8*most {
				t.Errorf("receive and ack %d cost %+v, want 2 to %d writes and as many entries, no rounds or watches, at most %d reads and %d scanned", i, p, 2+more, most, 8*most)
			}
			return p.Writes - 2
		}
		for i := range threshold*shards + 20 {
			extra -= receive(i, extra)
		}
		if extra != 0 {
			t.Errorf("%d expected writes for directories did not happen, want 0", extra)
		}
		for i := range 20 {
			must(t, q.Put(ctx, i))
			receive(i, 0)
		}
		// Any number of waiters share two watches, and only one scans for each
		// job.
		var few int64
		for _, consumers := range []int{2, 30} {
			some, stop := context.WithCancel(ctx)
			acked := make(chan int, 1)
			var done <-chan error
			p := spend(t, ctx, c, func() {
				done = started(consumers, func(int) error {
					for {
						m, err := q.Receive(some)
						if err == nil {
							err = m.Ack(some)
						}
						if err != nil {
							return err
						}
						acked <- m.Value
					}
				})
			})
			if p.Writes != 0 || p.Rounds != 0 || p.Watches != 2 {
				t.Errorf("%d consumers cost %+v, want no writes, no rounds and 2 watches", consumers, p)
			}
			reads := int64(0)
			for i := range 10 {
				p = spend(t, ctx, c, func() {
					must(t, newSharded(s, threshold, shards).Put(ctx, i))
					if v := soon(t, "nobody received it", acked); v != i {
						t.Errorf("item %d, want %d", v, i)
					}
				})
				if p.Entries != 3 || p.Writes != 3 || p.Rounds != 0 || p.Watches != 0 {
					t.Errorf("an item for %d consumers cost %+v, want 3 entries and writes, no rounds and no watches", consumers, p)
				}
				reads += p.Reads
			}
			if few == 0 {
				few = reads
			}
			if reads > few*5/4 || reads > 100*10 {
				t.Errorf("%d reads for ten items of %d consumers, %d of two, want at most a quarter more, and at most 1000", reads, consumers, few)
			}
			stop()
			for range consumers {
				wants(t, soon(t, "ended", done), context.Canceled)
			}
		}
	})
}
