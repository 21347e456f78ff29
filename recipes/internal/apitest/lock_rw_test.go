// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// The wait queue is served in order: a writer alone, and the readers between
// two writers together.
func TestRWLockOrder(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		h := granted(t, start(ctx, rwLock(sc.s[0]).Lock))
		const kinds = "rrwrwwrrr"
		var line []<-chan attempt
		for i, k := range kinds {
			l := rwLock(sc.s[i%3])
			fn := l.RLock
			if k == 'w' {
				fn = l.Lock
			}
			line = append(line, sc.joins(t, ctx, i%3, 1, fn))
		}
		held := []*recipes.Held{h}
		highest := h.Token()
		for at := 0; at < len(line); {
			for _, next := range line[at:] { // RW-S1, RW-L1
				waiting(t, next)
			}
			for _, h := range held {
				must(t, h.Release(ctx))
			}
			held = nil
			for first := kinds[at]; at < len(line) && kinds[at] == first && (first == 'r' || len(held) == 0); at++ {
				h := granted(t, line[at])
				if h.Token() <= highest { // RW-S3: tokens increase in the order of the wait queue
					t.Errorf("%d: token %v after %v, want a greater one", at, h.Token(), highest)
				}
				held, highest = append(held, h), h.Token()
			}
		}
		for _, h := range held {
			must(t, h.Release(ctx))
		}
	})
}

// A reader that comes while a writer waits does not overtake it, however long
// there are other readers (RW-L1).
func TestRWLockWriterIsNotStarved(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		first := granted(t, start(ctx, rwLock(sc.s[0]).RLock))
		second := granted(t, start(ctx, rwLock(sc.s[1]).RLock)) // shared with the first
		writer := sc.joins(t, ctx, 1, 1, rwLock(sc.s[1]).Lock)
		late := sc.joins(t, ctx, 2, 1, rwLock(sc.s[2]).RLock)
		_, err := rwLock(sc.s[2]).TryRLock(ctx)
		wants(t, err, recipes.ErrNotAcquired)
		must(t, first.Release(ctx))
		waiting(t, writer)
		waiting(t, late) // RW-L1
		must(t, second.Release(ctx))
		w := granted(t, writer)
		waiting(t, late) // RW-S1
		must(t, w.Release(ctx))
		must(t, granted(t, late).Release(ctx))
	})
}

// Readers behind a writer that gives up, or dies, go in together.
func TestRWLockWriterVanishes(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		for _, dies := range []bool{false, true} {
			h := granted(t, start(ctx, rwLock(sc.s[1]).RLock))
			some, cancel := context.WithCancel(ctx)
			sc.joins(t, some, 0, 1, rwLock(sc.s[0]).Lock)
			var readers []<-chan attempt
			for i := range 4 {
				readers = append(readers, sc.joins(t, ctx, 1+i%2, 1, rwLock(sc.s[1+i%2]).RLock))
			}
			for _, r := range readers {
				waiting(t, r)
			}
			if dies {
				must(t, sc.c.Expire(ctx, sc.s[0]))
			}
			cancel()
			for _, r := range readers {
				must(t, granted(t, r).Release(ctx)) // RW-L1: while the first reader continues
			}
			isHeld(t, h)
			must(t, h.Release(ctx))
		}
	})
}

// Tries decide on current state. Concurrent ones end with one writer or with
// readers, never both.
func TestRWLockConcurrentTries(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		for round := range 8 {
			if round == 4 {
				_, err := sc.s[0].Create(ctx, "/app/lock/rw/foreign", nil, zk.Ephemeral|zk.Parents)
				must(t, err)
			}
			var mu sync.Mutex
			var writers, readers []*recipes.Held
			var all sync.WaitGroup
			for i := range 30 {
				all.Go(func() {
					l := rwLock(sc.s[i%3])
					try := l.TryRLock
					if (i+round)%3 == 0 {
						try = l.TryLock
					}
					h, err := try(ctx)
					if err != nil {
						if !errors.Is(err, recipes.ErrNotAcquired) {
							t.Errorf("got %v, want ErrNotAcquired", err)
						}
						return
					}
					mu.Lock()
					defer mu.Unlock()
					if (i+round)%3 == 0 {
						writers = append(writers, h)
					} else {
						readers = append(readers, h)
					}
				})
			}
			all.Wait()
			if len(writers) > 1 || len(writers) > 0 && len(readers) > 0 { // RW-S1
				t.Fatalf("%d writers and %d readers, want one writer alone, or only readers", len(writers), len(readers))
			}
			must(t, sc.c.Quiesce(ctx))
			list, err := rwLock(sc.s[0]).Contenders(ctx)
			must(t, err)
			if len(list) != len(writers)+len(readers) { // LOCK-S3
				t.Fatalf("%d in the wait queue, %d hold, want as many", len(list), len(writers)+len(readers))
			}
			for _, h := range append(writers, readers...) {
				must(t, h.Release(ctx))
			}
		}
		must(t, sc.s[0].Delete(ctx, "/app/lock/rw/foreign", zk.AnyVersion))
	})
}

// Contenders marks the holders.
func TestRWLockContenders(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		l := rwLock(sc.s[0])
		l.Data = []byte("me")
		holding := func() (holding string) {
			t.Helper()
			must(t, sc.c.Quiesce(ctx))
			list, err := l.Contenders(ctx)
			must(t, err)
			for _, c := range list {
				if string(c.Data) != "me" {
					t.Errorf("data %q, want \"me\"", c.Data)
				}
				holding += map[bool]string{true: "h", false: "-"}[c.Holding]
			}
			return holding
		}
		if got := holding(); got != "" {
			t.Errorf("got %v, want no contender", got)
		}
		a, b := granted(t, start(ctx, l.RLock)), granted(t, start(ctx, l.RLock))
		w := sc.joins(t, ctx, 0, 1, l.Lock)
		r := sc.joins(t, ctx, 0, 1, l.RLock)
		if got := holding(); got != "hh--" {
			t.Errorf("got %v, want hh--", got)
		}
		must(t, a.Release(ctx))
		must(t, b.Release(ctx))
		h := granted(t, w)
		if got := holding(); got != "h-" {
			t.Errorf("got %v, want h-", got)
		}
		must(t, h.Release(ctx))
		h = granted(t, r)
		if got := holding(); got != "h" {
			t.Errorf("got %v, want h", got)
		}
		must(t, h.Release(ctx))
	})
}

// A downgrade admits no waiting writer (RW-S2): the reader takes over the
// writer's place and token.
//
// Bug to avoid: a writer enters after a downgrade (CURATOR-621).
func TestDowngradeKeepsWritersOut(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		for _, layout := range []recipes.Layout{recipes.Curator, recipes.Kazoo} {
			lock := func(i int) *recipes.RWLock {
				l := recipes.NewRWLock(sc.s[i], fmt.Sprint("/app/lock/", layout))
				l.Layout = layout
				return l
			}
			w := granted(t, start(ctx, lock(0).Lock))
			before := sc.joins(t, ctx, 1, 1, lock(1).RLock) // may go in with the downgraded one
			writer := sc.joins(t, ctx, 1, 1, lock(1).Lock)
			after := sc.joins(t, ctx, 2, 1, lock(2).RLock)
			r, err := lock(0).Downgrade(ctx, w)
			must(t, err)
			wants(t, w.Err(), recipes.ErrReleased)
			isHeld(t, r)
			must(t, r.Verify(ctx))
			if r.Token() != w.Token() { // HELD-S2: a new one would exceed the writer's that waits
				t.Errorf("token %v, want %v", r.Token(), w.Token())
			}
			_, err = sc.s[0].Txn(ctx, w.Guard())
			wants(t, err, zk.ErrGuard) // HELD-S3
			_, err = sc.s[0].Txn(ctx, r.Guard())
			must(t, err)
			if seq := func(p string) string { return p[len(p)-10:] }; seq(r.Path()) != seq(w.Path()) {
				t.Errorf("%s became %s, want the same sequence number", w.Path(), r.Path())
			}
			b := granted(t, before)
			waiting(t, writer) // RW-S2
			waiting(t, after)
			must(t, w.Release(ctx)) // of what has ended: it takes nothing from the reader
			isHeld(t, r)
			must(t, r.Verify(ctx))
			must(t, b.Release(ctx))
			waiting(t, writer)
			must(t, r.Release(ctx))
			h := granted(t, writer)
			if h.Token() <= r.Token() { // RW-S3
				t.Errorf("token %v after %v, want a greater one", h.Token(), r.Token())
			}
			waiting(t, after)
			must(t, h.Release(ctx))
			must(t, granted(t, after).Release(ctx))
		}
	})
}

// These five steps made kazoo's reader and second writer wait for each other. A
// waiter must watch only lower numbers (RW-L2).
//
// Bug to avoid: reader and writer wait for each other (kazoo #649).
func TestReaderDoesNotWaitForLaterWriter(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		for _, layout := range []recipes.Layout{recipes.Curator, recipes.Kazoo} {
			lock := func(i int) *recipes.RWLock {
				l := recipes.NewRWLock(sc.s[i], fmt.Sprint("/app/lock/", layout))
				l.Layout = layout
				return l
			}
			first := granted(t, start(ctx, lock(0).Lock))
			reader := sc.joins(t, ctx, 1, 1, lock(1).RLock)
			second := sc.joins(t, ctx, 2, 1, lock(2).Lock)
			must(t, first.Release(ctx))
			r := granted(t, reader) // it does not wait for the writer that came later
			waiting(t, second)
			must(t, r.Release(ctx))
			must(t, granted(t, second).Release(ctx))
		}
	})
}

// A waiter does not poll.
//
// Bug to avoid: the second writer spins after the first unlock (etcd #6408).
func TestWaitingWriterDoesNotSpin(t *testing.T) {
	onOneMember(t, func(t *testing.T, ctx context.Context, sc *scene) {
		reads := func() int64 {
			synctest.Wait()
			return sc.c.Member(0).Stats().Reads
		}
		h := granted(t, start(ctx, rwLock(sc.s[0]).Lock))
		for i := range 6 {
			next := sc.joins(t, ctx, 1+i%2, 1, rwLock(sc.s[1+i%2]).Lock)
			before := reads()
			time.Sleep(time.Minute)
			if n := reads() - before; n != 0 {
				t.Errorf("%d reads in an idle minute, want none", n)
			}
			must(t, h.Release(ctx))
			h = granted(t, next)
			if n := reads() - before; n > 4 {
				t.Errorf("%d reads for a hand-over, want at most 4", n)
			}
		}
		must(t, h.Release(ctx))
	})
}

// A writer behind k readers wakes at most k times, once for each change of its
// predecessor. A writer's release wakes exactly the readers up to the next
// writer.
func TestRWLockWakeups(t *testing.T) {
	k := size(1000, 60)
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		reads := func() (sum int64) {
			must(t, sc.c.Quiesce(ctx))
			synctest.Wait()
			for _, m := range sc.at {
				sum += sc.c.Member(m).Stats().Reads
			}
			return sum
		}
		const each = 4 // reads per wake-up: its own znode, the search for its predecessor, that znode, and the grace record
		first := granted(t, start(ctx, rwLock(sc.s[0]).Lock))
		held := make(chan *recipes.Held, k)
		var all sync.WaitGroup
		for i := range k {
			all.Go(func() {
				h, err := rwLock(sc.s[i%3]).RLock(ctx)
				if err != nil {
					t.Error(err)
				}
				held <- h
			})
		}
		eventually(t, "they are not all in the wait queue", func() bool { return sc.c.Member(sc.at[1]).Stats().Ephemerals == k+1 })
		writer := sc.joins(t, ctx, 1, 1, rwLock(sc.s[1]).Lock)
		behind := sc.joins(t, ctx, 2, 1, rwLock(sc.s[2]).RLock)
		zxid, before := sc.s[1].LastZxid(), reads()
		must(t, first.Release(ctx))
		all.Wait()
		waiting(t, writer)
		waiting(t, behind)
		if n := reads() - before; n > int64(each*k) { // later waiters do not wake
			t.Errorf("%d reads to let in %d readers, want at most %d", n, k, each*k)
		}
		before = reads()
		for range k {
			must(t, (<-held).Release(ctx))
		}
		w := granted(t, writer)
		if n := reads() - before; n > int64(each*k+each) {
			t.Errorf("%d reads of a writer behind %d readers, want at most %d", n, k, each*k+each)
		}
		if n := sc.s[1].LastZxid() - zxid; n != zk.Zxid(k+1) { // the releases
			t.Errorf("%d log entries, want %d", n, k+1)
		}
		must(t, w.Release(ctx))
		must(t, granted(t, behind).Release(ctx))
	})
}

// What Curator and kazoo write is honoured, and every other child is skipped.
func TestRWLockForeignNames(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		create := func(name string) zk.Znode {
			t.Helper()
			z, err := sc.s[1].Create(ctx, "/app/lock/rw/"+name, nil, zk.Ephemeral|zk.Sequential|zk.Parents)
			must(t, err)
			must(t, sc.c.Quiesce(ctx))
			return z
		}
		remove := func(z zk.Znode) {
			must(t, sc.s[1].Delete(ctx, z.Path, zk.AnyVersion))
			must(t, sc.c.Quiesce(ctx))
		}
		l := rwLock(sc.s[0])
		for _, tc := range []struct {
			name           string
			readers, alone bool // whether a reader and a writer are admitted while it exists
		}{
			{"_c_" + someUUID + "-__READ__", true, false},
			{"_c_" + someUUID + "-__WRIT__", false, false},
			{someHex + "__rlock__", true, false},
			{someHex + "__lock__", false, false},
			{"_c_" + someUUID + "-lock-", false, false}, // of a Lock, which acts as a writer
			{"_c_" + someUUID + "__WRIT__", true, true},
			{someHex + "__wlock__", true, true},
			{"__WRIT__", true, true},
			{"_c_", true, true},
		} {
			z := create(tc.name)
			for what, try := range map[string]struct {
				call
				ok bool
			}{"a reader": {l.TryRLock, tc.readers}, "a writer": {l.TryLock, tc.alone}} {
				h, err := try.call(ctx)
				if (err == nil) != try.ok {
					t.Errorf("%s beside %s: %v, want granted: %v", what, tc.name, err, try.ok)
				}
				if err == nil {
					must(t, h.Release(ctx))
				} else {
					wants(t, err, recipes.ErrNotAcquired)
				}
			}
			if !tc.alone { // it is waited for
				w := sc.joins(t, ctx, 0, 1, l.Lock)
				waiting(t, w)
				remove(z)
				must(t, granted(t, w).Release(ctx))
			} else {
				remove(z)
			}
		}
		for layout, names := range map[recipes.Layout][2]string{recipes.Curator: {"-__READ__", "-__WRIT__"}, recipes.Kazoo: {"__rlock__", "__lock__"}} {
			l.Layout = layout
			for i, fn := range []call{l.RLock, l.Lock} {
				h := granted(t, start(ctx, fn))
				if name := strings.TrimRight(h.Path(), "0123456789"); !strings.HasSuffix(name, names[i]) {
					t.Errorf("%v: got %s, want a name with %s", layout, h.Path(), names[i])
				}
				must(t, h.Release(ctx))
			}
		}
	})
}

// Whatever happens during a downgrade, the result is a read lock, or an error
// that leaves nothing. No writer gets in between.
func TestDowngradeFaults(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	for name, fault := range map[string]func(t *testing.T, ctx context.Context, sc *scene, r *rand.Rand, cancel func()){
		"cancel": func(t *testing.T, _ context.Context, _ *scene, _ *rand.Rand, cancel func()) { cancel() },
		"cancel, partitioned": func(t *testing.T, _ context.Context, sc *scene, _ *rand.Rand, cancel func()) {
			isolateMember(sc.c, sc.at[0])
			time.Sleep(time.Second)
			cancel()
		},
		"lose replies": func(_ *testing.T, _ context.Context, sc *scene, r *rand.Rand, _ func()) {
			sc.c.DropForwards(sc.at[0], 1+r.IntN(3))
		},
		"change leader": func(_ *testing.T, ctx context.Context, sc *scene, _ *rand.Rand, _ func()) {
			sc.c.Member(sc.at[0]).TransferLeadership(ctx, "")
		},
		"suspend": func(t *testing.T, _ context.Context, sc *scene, _ *rand.Rand, _ func()) {
			partitionMembers(sc.c, []int{0}, []int{1}, []int{2})
			eventually(t, "not suspended", func() bool { return sc.s[0].State() == zk.StateSuspended })
		},
		"expire": func(t *testing.T, ctx context.Context, sc *scene, _ *rand.Rand, _ func()) {
			must(t, sc.c.Expire(ctx, sc.s[0]))
		},
		"delete its znode": func(t *testing.T, ctx context.Context, sc *scene, _ *rand.Rand, _ func()) {
			for _, z := range sc.znodes(t, ctx, 0) {
				must(t, recipes.NewLock(sc.s[1], "/x").Break(ctx, recipes.Contender{Path: z.Path, Token: zk.Token(z.Stat.Czxid)}))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			rounds := size(40, testsize.Pick(2, 8))
			for round := range rounds {
				t.Run(fmt.Sprint(round), func(t *testing.T) {
					onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
						r := rand.New(rand.NewPCG(uint64(round), 25))
						w := granted(t, start(ctx, rwLock(sc.s[0]).Lock))
						writer := sc.joins(t, ctx, 1, 1, rwLock(sc.s[1]).Lock)
						sc.c.Network().Latency(0, 3*time.Millisecond)
						some, cancel := context.WithCancel(ctx)
						defer cancel()
						done := start(some, func(ctx context.Context) (*recipes.Held, error) { return rwLock(sc.s[0]).Downgrade(ctx, w) })
						time.Sleep(time.Duration(r.IntN(9000)) * time.Microsecond)
						fault(t, ctx, sc, r, cancel)
						healCluster(sc.c)
						a := soon(t, "it hangs", done)
						if (a.h == nil) == (a.err == nil) {
							t.Fatalf("got %v and %v, want either a grant or an error", a.h, a.err)
						}
						if w.Valid() {
							t.Error("the write lock is still valid")
						}
						must(t, sc.c.Quiesce(ctx)) // an operator's deletion is known to its holder
						if a.err == nil && a.h.Valid() {
							waiting(t, writer) // RW-S2
							must(t, a.h.Release(ctx))
						}
						h := granted(t, writer)
						if a.h != nil && a.h.Valid() { // RW-S1
							t.Error("a reader beside a writer")
						}
						sc.none(t, ctx, 0)
						must(t, h.Release(ctx))
					})
				})
			}
		})
	}
}

// One value is for all goroutines, and readers and writers exclude
// each other whatever the order.
func TestRWLockManyGoroutines(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		var locks [3]*recipes.RWLock
		for i := range locks {
			locks[i] = rwLock(sc.s[i])
		}
		var mu sync.Mutex
		readers, writers := 0, 0
		highest := zk.Token(0) // of writers and their predecessors
		enter := func(write bool, h *recipes.Held) {
			mu.Lock()
			defer mu.Unlock()
			if write {
				writers++
			} else {
				readers++
			}
			if writers > 1 || writers == 1 && readers > 0 { // RW-S1
				t.Errorf("%d writers and %d readers, want one writer alone, or only readers", writers, readers)
			}
			if write && h.Token() <= highest { // RW-S3
				t.Errorf("a writer's token %v after %v, want a greater one", h.Token(), highest)
			}
			highest = max(highest, h.Token())
		}
		leave := func(write bool) {
			mu.Lock()
			defer mu.Unlock()
			if write {
				writers--
			} else {
				readers--
			}
		}
		var all sync.WaitGroup
		for i := range 64 {
			r := rand.New(rand.NewPCG(uint64(i), 32))
			all.Go(func() {
				for range size(40, 6) {
					l := locks[i%3]
					write := r.IntN(4) == 0
					fn := l.RLock
					if write {
						fn = l.Lock
					}
					h, err := fn(ctx)
					if err != nil {
						t.Error(err)
						return
					}
					enter(write, h)
					time.Sleep(time.Duration(r.IntN(3)) * time.Millisecond)
					if write && r.IntN(2) == 0 {
						leave(true)
						if h, err = l.Downgrade(ctx, h); err != nil {
							t.Error(err)
							return
						}
						write = false
						enter(false, h)
					}
					leave(write)
					if err := h.Release(ctx); err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
	})
}

// A client takes a shortcut when the last contender ahead of it is deleted, but
// a downgrade puts a reader in that contender's place.
func TestLockWaitsForADowngradedWriter(t *testing.T) {
	for _, layout := range []recipes.Layout{recipes.Curator, recipes.Kazoo} {
		t.Run(layout.String(), func(t *testing.T) { lockWaitsForDowngrade(t, layout) })
	}
}

func lockWaitsForDowngrade(t *testing.T, layout recipes.Layout) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		rw := &recipes.RWLock{Session: c.Member(0), Path: "/l", Layout: layout}
		lock := &recipes.Lock{Session: client(t, ctx, c), Path: "/l", Layout: layout}
		write := granted(t, start(ctx, rw.Lock))
		next := start(ctx, lock.Acquire)
		still(t, "the writer holds the lock", next)
		read, err := rw.Downgrade(ctx, write)
		must(t, err)
		still(t, "the reader holds the lock", next)
		for _, list := range []func(context.Context) ([]recipes.Contender, error){lock.Contenders, rw.Contenders} {
			if got, err := list(ctx); err != nil || len(got) != 2 || !got[0].Holding || got[1].Holding {
				t.Errorf("got %+v, %v, want the reader as the holder, and one waiter", got, err)
			}
		}
		must(t, read.Release(ctx))
		held := granted(t, next)
		if _, err := rw.Downgrade(ctx, held); !errors.Is(err, zk.ErrBadArguments) {
			t.Errorf("got %v for the downgrade of a Lock, want ErrBadArguments", err)
		}
		must(t, held.Release(ctx))
	})
}
