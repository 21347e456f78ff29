// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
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

const (
	spaceVolume = 4 << 20
	spaceValue  = 20_000
)

// spaceRun is three members on small disks.
type spaceRun struct {
	*testing.T
	ctx    context.Context
	c      *zktest.Cluster
	leader int
}

func runOnSmallDisks(t *testing.T, cfg zktest.Config, fn func(r spaceRun)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		r := spaceRun{T: t, ctx: ctx}
		var err error
		cfg.Base.Logger = slog.New(slog.DiscardHandler)
		r.c, err = zktest.Open(ctx, 3+cfg.NonVoters, cfg)
		r.must(err)
		defer r.c.Close()
		r.c.Network().Latency(100*time.Microsecond, 300*time.Microsecond)
		r.leader, err = r.c.Leader(ctx)
		r.must(err)
		fn(r)
		r.must(r.c.Quiesce(ctx)) // checks that no member has stopped
	})
}

func (r spaceRun) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r spaceRun) session(i int) *zk.Session {
	r.Helper()
	s, err := r.c.Member(i % 3).Session(r.ctx)
	r.must(err)
	return s
}

// resize changes a disk, and waits until all members know.
func (r spaceRun) resize(i int, bytes int64) {
	r.c.ResizeDisk(i, bytes)
	time.Sleep(5 * time.Second)
}

// fill creates znodes below /data until that is refused, and returns them.
func (r spaceRun) fill(s *zk.Session) (paths []string, refusal error) {
	r.Helper()
	for range 2 * spaceVolume / spaceValue {
		z, err := s.Create(r.ctx, "/data/n-", make([]byte, spaceValue), zk.Sequential|zk.Parents)
		if errors.Is(err, zk.ErrNoSpace) && !zk.MaybeApplied(err) {
			return paths, err
		}
		r.must(err)
		paths = append(paths, z.Path)
	}
	r.Fatal("no write was refused")
	return nil, nil
}

// lock takes and releases a lock on every member.
func (r spaceRun) lock() {
	r.Helper()
	for i := range 3 {
		lock := recipes.NewLock(r.c.Member(i), "/locks/job")
		r.must(lock.Do(r.ctx, func(context.Context, *recipes.Held) error { return nil }))
	}
}

// All members fill the tree, and then overwrite it as fast as they can, while
// one of them is down for a time. Only one disk is small. No member runs out of
// space, and deleting makes room again (P21).
func TestTreeCannotOutgrowTheSmallestDisk(t *testing.T) {
	testsize.SkipByDefault(t, "it fills the disks")
	for seed := range uint64(3) {
		runOnSmallDisks(t, zktest.Config{Seed: seed}, func(r spaceRun) {
			small := (r.leader + int(seed)) % 3
			r.c.SlowDisk(small, time.Duration(seed)*time.Millisecond)
			r.resize(small, spaceVolume)
			paths, err := r.fill(r.session(small + 1))
			if n := len(paths) * spaceValue; n < spaceVolume*38/100 || n > spaceVolume*41/100 {
				r.Errorf("the tree got %d bytes of %d, want %d to %d", n, spaceVolume, spaceVolume*38/100, spaceVolume*41/100)
			}
			if want := fmt.Sprintf("the disk of %q", zktest.Name(small)); !strings.Contains(err.Error(), want) {
				r.Errorf("the refusal does not name %s: %v", want, err)
			}
			overwrite := func(members ...int) {
				var writers sync.WaitGroup
				for _, i := range members {
					s, chance := r.session(i), rand.New(rand.NewPCG(seed, uint64(i)))
					writers.Go(func() {
						for range spaceVolume / spaceValue / 2 {
							path := paths[chance.IntN(len(paths))]
							if _, err := s.Set(r.ctx, path, make([]byte, spaceValue), zk.AnyVersion); err != nil {
								r.Errorf("seed %d: %v", seed, err)
								return
							}
						}
					})
				}
				writers.Wait()
			}
			overwrite(0, 1, 2)
			r.lock()
			r.must(r.c.Crash(small))
			overwrite(small+1, small+2)
			for _, i := range []int{small + 1, small + 2} {
				r.must(r.c.Member(i % 3).Compact(r.ctx)) // so it needs a snapshot
			}
			r.must(r.c.Restart(r.ctx, small))
			r.must(r.c.Member(small).Ready(r.ctx))
			time.Sleep(5 * time.Second)
			s := r.session(small + 2)
			r.must(s.DeleteTree(r.ctx, "/data"))
			if again, _ := r.fill(s); len(again) < len(paths)-1 {
				r.Errorf("seed %d: %d znodes fit after deleting %d, want at least %d", seed, len(again), len(paths), len(paths)-1)
			}
		})
	}
}

// Another program takes nearly all of a follower's disk, so that no snapshot
// fits. Large writes fail on every member, the rest keeps working, and deleting
// frees the disk (P21).
func TestDiskFilledByAnotherProgramRefusesLargeWrites(t *testing.T) {
	runOnSmallDisks(t, zktest.Config{}, func(r spaceRun) {
		s, full := r.session(r.leader), (r.leader+1)%3
		for i := range 50 {
			_, err := s.Create(r.ctx, fmt.Sprint("/data/", i), make([]byte, spaceValue), zk.Parents)
			r.must(err)
		}
		_, err := s.Create(r.ctx, "/renewed", []byte("1"), zk.Persistent)
		r.must(err)
		r.resize(full, r.c.DiskUsage(full)+5*spaceValue)
		for i := range 3 {
			s := r.session(i)
			_, errCreate := s.Create(r.ctx, "/more", nil, zk.Persistent)
			_, errSet := s.Set(r.ctx, "/data/0", make([]byte, spaceValue), zk.AnyVersion)
			if !errors.Is(errCreate, zk.ErrNoSpace) || !errors.Is(errSet, zk.ErrNoSpace) {
				r.Errorf("member %d: create: %v, set: %v; want ErrNoSpace from both", i, errCreate, errSet)
			}
			_, err := s.Set(r.ctx, "/renewed", []byte("2"), zk.AnyVersion)
			r.must(err)
		}
		r.lock()
		time.Sleep(time.Minute)
		r.must(s.DeleteTree(r.ctx, "/data")) // in the same session
		time.Sleep(5 * time.Second)
		if used := r.c.DiskUsage(full); used > 25*spaceValue {
			r.Errorf("an empty tree takes %d bytes, want at most %d", used, 25*spaceValue)
		}
		_, err = r.session(full+1).Create(r.ctx, "/more", make([]byte, spaceValue), zk.Persistent)
		r.must(err)
	})
}

// A disk is full of log, as earlier releases left it, or of the entries that
// stay after a snapshot. The member frees it, and writes wait for that (P21).
func TestMemberFreesADiskFullOfLog(t *testing.T) {
	for _, restart := range []bool{false, true} {
		runOnSmallDisks(t, zktest.Config{}, func(r spaceRun) {
			write := func() {
				r.Helper()
				_, err := r.session(0).Set(r.ctx, "/", make([]byte, spaceValue), zk.AnyVersion)
				r.must(err)
			}
			for range spaceVolume / spaceValue {
				write()
			}
			time.Sleep(time.Second)
			for i := range 3 {
				if restart {
					r.must(r.c.Crash(i))
				} else {
					r.must(r.c.Member(i).Compact(r.ctx))
				}
				r.c.ResizeDisk(i, r.c.DiskUsage(i)+spaceValue*3/2)
			}
			time.Sleep(2 * time.Second)
			for i := range 3 {
				r.must(r.c.Restart(r.ctx, i))
			}
			for range 10 {
				write()
			}
		})
	}
}

// The smallest MaxDataBytes of the voters counts, and an observer's does not.
func TestVotersSetSizeLimit(t *testing.T) {
	limits := []int64{0, 20 * spaceValue, 10 * spaceValue, spaceValue}
	cfg := zktest.Config{NonVoters: 1, Configure: func(i int, cfg *zk.Config) { cfg.MaxDataBytes = limits[i] }}
	runOnSmallDisks(t, cfg, func(r spaceRun) {
		time.Sleep(5 * time.Second)
		if paths, err := r.fill(r.session(0)); len(paths) != 9 {
			r.Errorf("%d znodes, then %v; want 9", len(paths), err)
		}
		r.lock()
	})
}

// A member that starts without a leader remembers how much log it has (P21).
func TestLogIsCutOverRestarts(t *testing.T) {
	const bound = 200 * 1000
	runOnSmallDisks(t, zktest.Config{Base: zk.Config{SnapshotBytes: bound}}, func(r spaceRun) {
		s := r.session(0)
		for range 2 * bound / 1000 {
			_, err := s.Create(r.ctx, "/n-", make([]byte, 1000), zk.Sequential)
			r.must(err)
		}
		if r.c.Member(0).Stats().Snapshots.Count > 0 {
			r.Fatal("the snapshot came before the crash")
		}
		for i := range 3 {
			r.must(r.c.Crash(i))
		}
		for i := range 3 {
			r.must(r.c.Restart(r.ctx, i))
			time.Sleep(3 * time.Second)
		}
		if n := r.c.Member(0).Stats().LogBytes; n > bound {
			r.Errorf("the log has %d bytes, want at most %d", n, bound)
		}
	})
}

// The limit of one voter holds on every member while any of them restarts, and in
// the first moment after that. It lapses once that voter has been gone for long
// (P21).
func TestSizeLimitHoldsThroughRestarts(t *testing.T) {
	testsize.SkipByDefault(t, "it fills the tree")
	for small := range 3 {
		cfg := zktest.Config{Configure: func(i int, cfg *zk.Config) {
			if i == small {
				cfg.MaxDataBytes = 10 * spaceValue
			}
		}}
		runOnSmallDisks(t, cfg, func(r spaceRun) {
			r.fill(r.session(small))
			full := func(when string, members ...int) {
				r.Helper()
				for _, i := range members {
					if paths, _ := r.fill(r.session(i)); len(paths) > 0 {
						r.Fatalf("%s, member %d has let %d znodes past the limit of %d", when, i%3, len(paths), small)
					}
					if said := r.c.Member(i % 3).Stats().SpaceWarning; !strings.Contains(said, zktest.Name(small)) {
						r.Errorf("%s, member %d warns %q; want it to name %s", when, i%3, said, zktest.Name(small))
					}
				}
			}
			for i := range 3 {
				r.must(r.c.Crash(i))
				time.Sleep(20 * time.Second)
				full("during a restart", i+1, i+2)
				r.must(r.c.Restart(r.ctx, i))
				full("after a restart", i, i+1, i+2)
			}
			for i := range 3 {
				r.must(r.c.Crash(i))
			}
			for i := range 3 {
				r.must(r.c.Restart(r.ctx, i))
			}
			full("after all have restarted", 0, 1, 2)

			r.must(r.c.Crash(small))
			time.Sleep(3 * time.Minute)
			_, err := r.session(small+1).Create(r.ctx, "/more", make([]byte, spaceValue), zk.Persistent)
			r.must(err)
			r.must(r.c.Restart(r.ctx, small))
		})
	}
}
