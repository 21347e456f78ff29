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
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

const grace = 30 * time.Second

// graceful returns a lock of session i that has a grace period.
func (sc *scene) graceful(i int) *recipes.Lock {
	l := recipes.NewLock(sc.s[i], "/app/lock")
	l.Grace = grace
	return l
}

// vacancy waits until member i sees no znode of the holder, and returns the
// ensemble's time then.
func (sc *scene) vacancy(t *testing.T, i int, h *recipes.Held) time.Time {
	t.Helper()
	poll(t, "the znode is still there", 10*time.Millisecond, func() bool {
		_, ok, err := sc.s[i].Exists(t.Context(), h.Path())
		must(t, err)
		return !ok
	})
	return sc.s[i].Now()
}

// lasts fails unless over is one grace period after began.
func lasts(t *testing.T, began, over time.Time) {
	t.Helper()
	if took := over.Sub(began); took < grace-20*time.Millisecond || took > grace+time.Second {
		t.Errorf("the grace took %v, want about %v", took, grace)
	}
}

// After a holder crashes, the next waiter waits for the holder's grace period
// by the ensemble's time, whether or not it has one itself.
func TestGraceAfterCrash(t *testing.T) {
	for _, heir := range []bool{false, true} {
		t.Run(fmt.Sprint("heir has one ", heir), func(t *testing.T) {
			onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
				h := acquire(t, ctx, sc.graceful(0))
				l := sc.locks[1]
				if heir {
					l = sc.graceful(1)
				}
				next := queue(t, ctx, l)
				after := queue(t, ctx, sc.locks[2])
				must(t, crashMember(sc.c, sc.at[0]))
				began := sc.vacancy(t, 1, h)
				n := granted(t, next)
				lasts(t, began, n.Session().Now())
				_, recorded, err := sc.s[1].Exists(ctx, "/app/lock-grace")
				must(t, err)
				if recorded != heir { // its own record, or none
					t.Errorf("recorded: %v, want %v", recorded, heir)
				}
				must(t, n.Release(ctx)) // in order: nobody waits any more
				released := time.Now()
				must(t, granted(t, after).Release(ctx))
				if took := time.Since(released); took > time.Second {
					t.Errorf("granted %v after an orderly release, want at most 1s", took)
				}
			})
		})
	}
}

// A release, a canceled wait and a failed try start no grace period.
func TestNoGraceAfterRelease(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		for i, end := range []func(h *recipes.Held, next <-chan attempt) *recipes.Held{
			func(h *recipes.Held, next <-chan attempt) *recipes.Held {
				must(t, h.Release(ctx))
				return granted(t, next)
			},
			func(h *recipes.Held, next <-chan attempt) *recipes.Held { // by two handles
				again := h.Retain()
				must(t, h.Release(ctx))
				must(t, again.Release(ctx))
				return granted(t, next)
			},
			func(h *recipes.Held, next <-chan attempt) *recipes.Held { // one before it gives up
				some, cancel := context.WithCancel(ctx)
				gone := queue(t, some, sc.graceful(2))
				cancel()
				<-gone
				must(t, h.Release(ctx))
				return granted(t, next)
			},
			func(h *recipes.Held, next <-chan attempt) *recipes.Held {
				_, err := sc.graceful(2).TryAcquire(ctx)
				wants(t, err, recipes.ErrNotAcquired)
				must(t, h.Release(ctx))
				return granted(t, next)
			},
		} {
			h := acquire(t, ctx, sc.graceful(0))
			next := queue(t, ctx, sc.graceful(1))
			began := time.Now()
			n := end(h, next)
			if took := time.Since(began); took > time.Second {
				t.Errorf("%d: granted after %v, want at most 1s", i, took)
			}
			must(t, n.Release(ctx))
			_, recorded, err := sc.s[1].Exists(ctx, "/app/lock-grace")
			must(t, err)
			if recorded {
				t.Errorf("%d: the record is left", i)
			}
		}
	})
}

// TryAcquire fails during the grace period. The first failure records the
// period's end, and leaves no contender.
func TestGraceTryAcquire(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates many rounds")
	for _, foreign := range []bool{false, true} {
		t.Run(fmt.Sprint("foreign ", foreign), func(t *testing.T) {
			testsize.LongUnless(t, !foreign)
			onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
				if foreign {
					_, err := sc.s[1].Create(ctx, "/app/lock/foreign", nil, zk.Ephemeral|zk.Parents)
					must(t, err)
				}
				h, err := sc.graceful(0).TryAcquire(ctx)
				must(t, err)
				must(t, sc.c.Quiesce(ctx))
				must(t, crashMember(sc.c, sc.at[0]))
				sc.vacancy(t, 1, h)
				time.Sleep(time.Minute) // nobody has seen the vacancy: nothing has begun
				began := sc.s[1].Now()
				for i := range 5 {
					l := sc.locks[1+i%2]
					_, err := l.TryAcquire(ctx)
					wants(t, err, recipes.ErrNotAcquired)
					if n := len(listContenders(t, ctx, l)); n != 0 { // LOCK-S3
						t.Fatalf("%d left in the wait queue, want none", n)
					}
					time.Sleep(grace / 5 * 9 / 10)
				}
				poll(t, "never granted", 10*time.Millisecond, func() bool {
					h, err = sc.locks[2].TryAcquire(ctx)
					if err != nil && !errors.Is(err, recipes.ErrNotAcquired) {
						t.Fatalf("got %v, want no error or ErrNotAcquired", err)
					}
					return err == nil
				})
				lasts(t, began, sc.s[2].Now())
				must(t, h.Release(ctx))
				if foreign {
					must(t, sc.s[1].Delete(ctx, "/app/lock/foreign", zk.AnyVersion))
				}
			})
		})
	}
}

// A later waiter does not prolong the grace period, and takes over if the first
// one gives up.
func TestGraceIsSeenOnce(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.graceful(0))
		next := queue(t, ctx, sc.locks[1])
		must(t, crashMember(sc.c, sc.at[0]))
		began := sc.vacancy(t, 1, h)
		var rest []<-chan attempt
		for range 4 {
			time.Sleep(grace / 6)
			rest = append(rest, queue(t, ctx, sc.locks[2]))
			_, err := sc.locks[2].TryAcquire(ctx)
			wants(t, err, recipes.ErrNotAcquired)
			// Its own znode is touched: it wakes, and waits for the same moment.
			_, err = sc.s[2].Set(ctx, listContenders(t, ctx, sc.locks[2])[0].Path, nil, zk.AnyVersion)
			must(t, err)
			waiting(t, next)
		}
		n := granted(t, next)
		lasts(t, began, n.Session().Now())
		must(t, n.Release(ctx))
		for _, next := range rest {
			must(t, granted(t, next).Release(ctx))
		}
	})
}

// A wait for the grace period ends with ctx, the session or the waiter's znode,
// like any other wait.
func TestGraceWaitEnds(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.graceful(0))
		must(t, sc.c.Quiesce(ctx))
		must(t, crashMember(sc.c, sc.at[0]))
		began := sc.vacancy(t, 1, h)
		some, cancel := context.WithCancel(ctx)
		next := queue(t, some, sc.locks[1])
		waiting(t, next)
		cancel()
		wants(t, soon(t, "still waiting", next).err, context.Canceled)
		poll(t, "it has left something", 10*time.Millisecond, func() bool { return len(listContenders(t, ctx, sc.locks[1])) == 0 })
		next = queue(t, ctx, sc.locks[1])
		waiting(t, next)
		must(t, sc.locks[2].Break(ctx, listContenders(t, ctx, sc.locks[1])[0]))
		wants(t, soon(t, "still waiting", next).err, recipes.ErrBroken)
		dying, err := newSession(ctx, sc.c.Member(sc.at[1]), zk.SessionConfig{Timeout: time.Second})
		must(t, err)
		next = queue(t, ctx, recipes.NewLock(dying, "/app/lock"))
		must(t, sc.c.Expire(ctx, dying))
		wants(t, soon(t, "still waiting", next).err, zk.ErrSessionExpired)
		n := acquire(t, ctx, sc.locks[1])
		lasts(t, began, n.Session().Now())
		must(t, n.Release(ctx))
	})
}

// A loss is not a release: the grace period of a suspended holder applies,
// although it deletes its own znode.
func TestGraceAfterLoss(t *testing.T) {
	onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.graceful(0))
		next := queue(t, ctx, sc.locks[1])
		sc.suspend(t, 0)
		isLost(t, h, zk.ErrSuspended)
		healCluster(sc.c)
		began := sc.vacancy(t, 1, h)
		must(t, h.Release(ctx)) // too late
		n := granted(t, next)
		lasts(t, began, n.Session().Now())
		must(t, n.Release(ctx))
		// The same holds if an operator deletes its znode, or its session is
		// closed.
		acquire(t, ctx, sc.graceful(0))
		must(t, sc.c.Quiesce(ctx))
		must(t, sc.locks[1].Break(ctx, listContenders(t, ctx, sc.locks[1])[0]))
		began = sc.s[1].Now()
		n = acquire(t, ctx, sc.locks[1])
		lasts(t, began, n.Session().Now())
		must(t, n.Release(ctx))
		acquire(t, ctx, sc.graceful(0))
		must(t, sc.s[0].Close())
		began = sc.s[1].Now()
		n = acquire(t, ctx, sc.locks[1])
		lasts(t, began, n.Session().Now())
		must(t, n.Release(ctx))
	})
}

// A context that ends while the grace is recorded leaves neither a contender
// nor a grace.
func TestGraceRecordCancelled(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[0])
		must(t, h.Release(ctx))
		sc.c.Network().Latency(5*time.Millisecond, 5*time.Millisecond)
		failed, made := 0, 0
		for d := time.Millisecond; d < 120*time.Millisecond; d += 2 * time.Millisecond {
			some, cancel := context.WithTimeout(ctx, d)
			h, err := sc.graceful(0).Acquire(some)
			cancel()
			if (h == nil) == (err == nil) {
				t.Fatalf("got %v and %v, want either a grant or an error", h, err)
			}
			if err == nil {
				made++
				must(t, h.Release(ctx))
			} else {
				failed++
				wants(t, err, context.DeadlineExceeded)
			}
			began := time.Now()
			h = acquire(t, ctx, sc.locks[1])
			if took := time.Since(began); took > time.Second {
				t.Fatalf("cut after %v: the next waited for %v, want at most 1s", d, took)
			}
			must(t, h.Release(ctx))
		}
		if failed == 0 || made == 0 {
			t.Errorf("%d failed, %d made, want some of each", failed, made)
		}
	})
}

// A suspended session cannot record its grace period, and keeps its place in
// the wait queue.
func TestGraceRecordSuspended(t *testing.T) {
	onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
		h := acquire(t, ctx, sc.locks[1])
		next := queue(t, ctx, sc.graceful(0))
		muteMember(sc.c, sc.at[0])
		must(t, h.Release(ctx))
		poll(t, "not suspended", 10*time.Millisecond, func() bool { return sc.s[0].State() == zk.StateSuspended })
		synctest.Wait()
		waiting(t, next)
		healCluster(sc.c)
		must(t, granted(t, next).Release(ctx))
	})
}

// A grace is kept although nobody is in the wait queue when the holder dies and
// the lock's directory is reaped.
func TestGraceOutlivesDirectory(t *testing.T) {
	onScene(t, zktest.Config{Base: zk.Config{ReapInterval: time.Second}}, func(t *testing.T, ctx context.Context, sc *scene) {
		acquire(t, ctx, sc.graceful(0))
		must(t, sc.c.Quiesce(ctx))
		must(t, crashMember(sc.c, sc.at[0]))
		poll(t, "not reaped", 10*time.Millisecond, func() bool {
			_, ok, err := sc.s[1].Exists(ctx, "/app/lock")
			must(t, err)
			return !ok
		})
		_, err := sc.locks[2].TryAcquire(ctx) // the vacancy is seen now
		wants(t, err, recipes.ErrNotAcquired)
		began := sc.s[1].Now()
		n := acquire(t, ctx, sc.locks[1])
		lasts(t, began, n.Session().Now())
		must(t, n.Release(ctx))
		residue(t, ctx, sc.c, "/")
	})
}

// Foreign data in the grace znode starts no grace period.
func TestGraceIgnoresForeignRecord(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		for _, data := range []string{"", "x", "{}", "null", "[]", `{"holder":0,"millis":100000}`, `{"holder":5,"millis":0}`, `{"holder":5,"millis":-9223372036854775808}`, `{"holder":-1,"millis":"x"}`} {
			h := acquire(t, ctx, sc.locks[0])
			_, err := sc.s[0].Create(ctx, "/app/lock-grace", []byte(data), zk.Persistent)
			must(t, err)
			must(t, h.Release(ctx))
			began := time.Now()
			h = acquire(t, ctx, sc.locks[1])
			if took := time.Since(began); took > time.Second {
				t.Errorf("%s: waited %v, want at most 1s", data, took)
			}
			if _, recorded, err := sc.s[1].Exists(ctx, "/app/lock-grace"); err != nil || recorded {
				t.Errorf("%s: the record is there: %v, %v, want it gone", data, recorded, err)
			}
			must(t, h.Release(ctx))
		}
	})
}

// LOCK-L4. The record outlasts a long hold, and not a lock that nobody uses.
func TestGraceRecordExpiresAfterItsHolder(t *testing.T) {
	testsize.LongOnly(t, "an hour passes")
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		ctx = context.WithoutCancel(ctx) // a test's context lasts an hour
		holdClients(c)
		living, dead := session(t, ctx, c.Member(0)), session(t, ctx, c.Member(0))
		acquire(t, ctx, &recipes.Lock{Session: living, Path: "/long", Grace: grace})
		acquire(t, ctx, &recipes.Lock{Session: dead, Path: "/app/unused", Grace: grace})
		must(t, dead.Close())
		time.Sleep(65 * time.Minute)
		if left := below(t, ctx, c.Member(0), "/app"); len(left) > 0 {
			t.Errorf("%q is left, want nothing", left)
		}
		must(t, living.Close())
		began := time.Now()
		acquire(t, ctx, recipes.NewLock(source(ctx, c.Member(0)), "/long"))
		lasts(t, began, time.Now())
	})
}

// A grace lasts its time without TTL znodes, and whatever end is stored.
func TestGraceNeedsNeitherTTLNorTheRightDate(t *testing.T) {
	bubble(t, 1, zktest.Config{Base: zk.Config{RefuseTTL: true}}, withScene(func(t *testing.T, ctx context.Context, sc *scene) {
		acquire(t, ctx, sc.graceful(0))
		must(t, sc.s[0].Close())
		began := time.Now()
		must(t, acquire(t, ctx, sc.graceful(1)).Release(ctx))
		lasts(t, began, time.Now())

		began = time.Now()
		record := fmt.Appendf(nil, `{"holder":5,"millis":%d,"until":%d}`, grace.Milliseconds(), began.Add(5*time.Minute).UnixMilli())
		_, err := sc.s[1].Create(ctx, "/app/lock-grace", record, zk.Parents)
		must(t, err)
		must(t, acquire(t, ctx, sc.graceful(1)).Release(ctx))
		lasts(t, began, time.Now())
	}))
}

func TestRWLockAndElectionWaitForTheGraceOfALock(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		lock, calls := &recipes.Lock{Session: s, Path: "/l", Grace: grace}, waitQueueCalls(s, "/l")
		vanish := func() time.Time {
			must(t, s.Delete(ctx, acquire(t, ctx, lock).Path(), zk.AnyVersion))
			return time.Now()
		}
		for how, waiters := range map[string]int{"Lock": 1, "Campaign": 1, "RLock": 5} {
			must(t, acquire(t, ctx, lock).Release(ctx))
			began := time.Now()
			must(t, granted(t, start(ctx, calls[how])).Release(ctx))
			if took := time.Since(began); took > time.Second {
				t.Errorf("%s took %v after a release, want no grace period", how, took)
			}

			began = vanish()
			all(t, how, waiters, started(waiters, func(int) error {
				h, err := calls[how](ctx)
				if err != nil {
					return err
				}
				lasts(t, began, time.Now())
				time.Sleep(5 * time.Second) // the readers hold the lock together
				return h.Release(ctx)
			}))
			wants(t, failureOf(s.Set(ctx, "/l-grace", nil, zk.AnyVersion)), zk.ErrNoNode)
		}
		for _, how := range []string{"TryLock", "TryRLock"} {
			vanish()
			wants(t, failureOf(calls[how](ctx)), recipes.ErrNotAcquired)
			time.Sleep(grace + time.Second)
			must(t, granted(t, start(ctx, calls[how])).Release(ctx))
		}
	})
}

func TestRWLockAndElectionLeaveAForeignGraceZnodeAlone(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		must(t, failureOf(s.Create(ctx, "/l-grace", []byte("mine"), zk.Persistent)))
		for _, how := range []string{"Lock", "Campaign"} {
			must(t, granted(t, start(ctx, waitQueueCalls(s, "/l")[how])).Release(ctx))
			holds(t, ctx, s, "/l-grace", "mine")
		}
	})
}

// A client reads the grace record together with its nearest predecessors. If it
// then needs more reads to find that no writer is left, that answer is too old.
func TestReaderOnClientSeesGraceRecordWrittenDuringItsSearch(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		s, err := c.Member(0).Session(ctx)
		must(t, err)
		crashing := acquire(t, ctx, recipes.NewLock(s, "/l"))
		waiting, giveUp := context.WithCancel(ctx)
		defer giveUp()
		for range 4 {
			start(waiting, recipes.NewRWLock(s, "/l").RLock)
		}
		far := recipes.NewRWLock(client(t, ctx, c), "/l")
		const roundTrip = 100 * time.Millisecond
		c.ClientNetwork().Latency(roundTrip/2, roundTrip/2)
		reader := start(waiting, far.RLock)
		time.Sleep(2 * roundTrip) // its write and its first reads are done
		_, err = s.Txn(ctx, zk.OpCreate("/l-grace", []byte(`{"holder":1,"millis":60000}`), zk.Persistent),
			zk.OpDelete(crashing.Path(), zk.AnyVersion))
		must(t, err)
		still(t, "the grace period is running", reader)
	})
}
