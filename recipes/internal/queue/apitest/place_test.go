// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"path"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// withPlaces runs fn on a queue in Curator's layout at /q. The session other has n
// places in it, as if its consumers had crashed.
func withPlaces(t *testing.T, n int, fn func(t *testing.T, ctx context.Context, q *recipes.Queue[int], other *zk.Session)) {
	t.Helper()
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		other := session(t, ctx, c.Member(0))
		addPlaces(t, ctx, other, "/q-locks", n)
		fn(t, ctx, &recipes.Queue[int]{Session: session(t, ctx, c.Member(0)), Path: "/q", Layout: recipes.Curator}, other)
	})
}

func addPlaces(t *testing.T, ctx context.Context, s *zk.Session, claims string, n int) {
	t.Helper()
	if _, err := s.Create(ctx, claims, nil, zk.Persistent|zk.Parents); !errors.Is(err, zk.ErrNodeExists) {
		must(t, err)
	}
	for range n {
		must(t, failureOf(s.Create(ctx, claims+"/place-", nil, zk.Ephemeral|zk.Sequential)))
	}
}

func takeAvailable(t *testing.T, ctx context.Context, q *recipes.Queue[int]) (jobs []int) {
	t.Helper()
	for {
		brief, cancel := context.WithTimeout(ctx, 10*time.Second)
		job, err := q.Take(brief)
		if cancel(); errors.Is(err, context.DeadlineExceeded) {
			return jobs
		}
		must(t, err)
		jobs = append(jobs, job)
	}
}

// Q-S45. Each job's value is its position in the order of delivery.
func TestPlacesStandForTheFirstJobs(t *testing.T) {
	for name, fill := range map[string]func(context.Context, *recipes.Queue[int]) error{
		"plain": func(ctx context.Context, q *recipes.Queue[int]) error { return q.PutAll(ctx, 0, 1, 2, 3, 4, 5) },
		"IDs and priorities": func(ctx context.Context, q *recipes.Queue[int]) error {
			return errors.Join(q.PutPriority(ctx, 5, 7), q.PutID(ctx, 0, "z"), q.Put(ctx, 1),
				q.PutPriority(ctx, 4, 0), q.PutID(ctx, 2, "a"), q.Put(ctx, 3))
		},
		"delays": func(ctx context.Context, q *recipes.Queue[int]) error {
			q.Layout = recipes.CuratorDelay
			defer time.Sleep(5 * time.Second)
			return errors.Join(putAfter(ctx, q, 5, 3*time.Second), putAfter(ctx, q, 3, time.Second), q.PutAll(ctx, 0, 1, 2),
				putAfter(ctx, q, 6, time.Hour), putAfter(ctx, q, 4, 2*time.Second))
		},
	} {
		order := []int{0, 1, 2, 3, 4, 5}
		for _, places := range []int{1, 2, 4, 6} {
			t.Run(name+"/"+strconv.Itoa(places), func(t *testing.T) {
				withPlaces(t, places, func(t *testing.T, ctx context.Context, q *recipes.Queue[int], other *zk.Session) {
					must(t, fill(ctx, q))
					same(t, "behind the places", takeAvailable(t, ctx, q), order[places:]...)
					must(t, other.Close())
					same(t, "afterwards", takeAvailable(t, ctx, q), order[:places]...)
				})
			})
		}
	}
}

func TestConsumerGetsTheJobOfAPlaceThatEnds(t *testing.T) {
	for _, name := range []string{"Curator", "sharded"} {
		t.Run(name, func(t *testing.T) {
			withPlaces(t, 1, func(t *testing.T, ctx context.Context, plain *recipes.Queue[int], other *zk.Session) {
				var q interface {
					Put(context.Context, int) error
					Receive(context.Context) (*recipes.Message[int], error)
				} = plain
				if name == "sharded" {
					q = newSharded(plain.Session, 0, 0)
				}
				must(t, q.Put(ctx, 1))
				for _, shard := range names(t, ctx, other, "/s") {
					addPlaces(t, ctx, other, path.Join("/s-locks", shard), 1)
				}
				received := started(1, func(int) error { return failureOf(q.Receive(ctx)) })
				still(t, "a job that belongs to a place", received)
				must(t, other.Close())
				must(t, soon(t, "the job", received))
			})
		})
	}
}

func TestTryTakeGetsTheJobsOfPlacesLast(t *testing.T) {
	withPlaces(t, 2, func(t *testing.T, ctx context.Context, q *recipes.Queue[int], _ *zk.Session) {
		must(t, q.PutAll(ctx, 0, 1, 2))
		var got []int
		for job, ok, err := q.TryTake(ctx); ok || err != nil; job, ok, err = q.TryTake(ctx) {
			must(t, err)
			got = append(got, job)
		}
		same(t, "the jobs", got, 2, 0, 1)
	})
}

func TestPlacesAreNotRunningJobs(t *testing.T) {
	withPlaces(t, 2, func(t *testing.T, ctx context.Context, q *recipes.Queue[int], _ *zk.Session) {
		must(t, q.PutAll(ctx, 0, 1, 2, 3))
		m, err := q.Receive(ctx)
		must(t, err)
		defer m.Close()
		if st, err := q.Stats(ctx); st.Claimed != 1 || st.StrayClaims != 0 || err != nil {
			t.Errorf("got %+v, %v, want one claim", st, err)
		}
		for status, want := range map[recipes.JobStatus][]int{recipes.JobRunning: {2}, recipes.JobWaiting: {0, 1, 3}} {
			var got []int
			for job, err := range q.JobsByStatus(ctx, status, "") {
				must(t, err)
				got = append(got, job.Value)
			}
			same(t, string(status), got, want...)
		}
		if job, _, err := q.Peek(ctx); job != 0 || err != nil {
			t.Errorf("Peek returns %d, %v, want the first job", job, err)
		}
	})
}

// With this many claims, scans skip the entries that they have seen before.
func TestPlacesCountBehindManyClaims(t *testing.T) {
	withPlaces(t, 0, func(t *testing.T, ctx context.Context, q *recipes.Queue[int], other *zk.Session) {
		const held = 100
		must(t, q.PutAll(ctx, make([]int, held)...))
		for range held {
			must(t, failureOf(q.Receive(ctx)))
		}
		must(t, q.PutAll(ctx, 1, 2, 3, 4))
		addPlaces(t, ctx, other, "/q-locks", 2)
		same(t, "behind the places", takeAvailable(t, ctx, q), 3, 4)
		must(t, other.Close())
		same(t, "afterwards", takeAvailable(t, ctx, q), 1, 2)
	})
}

func TestTakeWorksWhereItMayNotHaveAPlace(t *testing.T) {
	for _, perm := range []zk.Perm{zk.PermRead, zk.PermRead | zk.PermCreate, zk.PermCreate | zk.PermDelete} {
		t.Run(perm.String(), func(t *testing.T) {
			withPlaces(t, 2, func(t *testing.T, ctx context.Context, q *recipes.Queue[int], other *zk.Session) {
				must(t, q.PutAll(ctx, 0, 1, 2))
				before := names(t, ctx, other, "/q-locks")
				acl := []zk.ACL{{Perm: perm | zk.PermAdmin, Scheme: "world", ID: "anyone"}}
				must(t, failureOf(other.SetACL(ctx, "/q-locks", acl, zk.AnyVersion)))
				must(t, failureOf(q.Take(ctx)))
				must(t, failureOf(other.SetACL(ctx, "/q-locks", zk.OpenACL(), zk.AnyVersion)))
				if after := names(t, ctx, other, "/q-locks"); !slices.Equal(after, before) {
					t.Errorf("the places are %q, want %q", after, before)
				}
			})
		})
	}
}

// Competing callers of Take must neither lock other consumers out of the claims, nor
// open the claims of a protected queue to strangers.
func TestTakeDoesNotDecideWhoMayClaim(t *testing.T) {
	for name, protected := range map[string]bool{"open": false, "protected": true} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				const takers = 6
				curator := func(s *zk.Session) *recipes.Queue[int] {
					return &recipes.Queue[int]{Session: s, Path: "/q", Layout: recipes.Curator}
				}
				worker := session(t, ctx, c.Member(0))
				must(t, curator(worker).PutAll(ctx, make([]int, 3*takers+1)...))
				if protected {
					acl := zk.ACL{Perm: zk.PermRead | zk.PermDelete, Scheme: "world", ID: "anyone"}
					must(t, failureOf(worker.SetACL(ctx, "/q", []zk.ACL{acl}, zk.AnyVersion)))
				}
				c.SlowDisk(0, 2*time.Millisecond) // so that the calls overlap
				var queues []*recipes.Queue[int]
				for i := range takers {
					queues = append(queues, curator(sessionAs(t, ctx, c, strconv.Itoa(i)).WithACL(zk.CreatorACL()...)))
				}
				var taking sync.WaitGroup
				for _, q := range queues {
					taking.Go(func() {
						for range 3 {
							if _, err := q.Take(ctx); err != nil {
								t.Error(err)
							}
						}
					})
				}
				taking.Wait()
				if _, created, err := worker.Exists(ctx, "/q-locks"); err != nil || created == protected {
					t.Errorf("/q-locks exists: %v, %v; want %v", created, err, !protected)
				}
				must(t, failureOf(curator(worker).Receive(ctx)))
			})
		})
	}
}

// interruptingCodec calls itself before it decodes a job.
type interruptingCodec func() error

func (interruptingCodec) Encode(int) ([]byte, error)   { return nil, nil }
func (f interruptingCodec) Decode([]byte) (int, error) { return 0, f() }

func TestFailedCallLeavesNoPlace(t *testing.T) {
	for name, interrupt := range map[string]func(cancel func()) error{
		"canceled":    func(cancel func()) error { cancel(); return nil },
		"undecodable": func(func()) error { return errors.New("bad job") },
		"panic":       func(func()) error { panic("bad codec") },
	} {
		t.Run(name, func(t *testing.T) {
			withPlaces(t, 2, func(t *testing.T, ctx context.Context, q *recipes.Queue[int], other *zk.Session) {
				must(t, q.PutAll(ctx, 0, 1, 2))
				taking, cancel := context.WithCancel(ctx)
				defer cancel()
				places := func() int { return len(names(t, ctx, other, "/q-locks")) }
				during := 0
				q.Codec = interruptingCodec(func() error { during = places(); return interrupt(cancel) })
				func() {
					defer func() { _ = recover() }()
					if _, err := q.Take(taking); err == nil {
						t.Error("got a job, want an error")
					}
				}()
				if during != 3 {
					t.Errorf("there were %d places during the call, want 3", during)
				}
				eventually(t, "the place is deleted", func() bool { return places() == 2 })
			})
		})
	}
}

func TestStrayPlacesAndClaimsAreReported(t *testing.T) {
	for _, stray := range []string{"/q-locks/place-0000000000", "/q-locks/queue-0000000000"} {
		t.Run(path.Base(stray), func(t *testing.T) {
			withPlaces(t, 0, func(t *testing.T, ctx context.Context, q *recipes.Queue[int], other *zk.Session) {
				must(t, q.Put(ctx, 1))
				must(t, failureOf(other.Create(ctx, stray, nil, zk.Persistent)))
				_, err := q.Take(ctx)
				if bad, ok := errors.AsType[*recipes.DecodeError](err); !ok || bad.Path != stray {
					t.Errorf("got %v, want a report of %s", err, stray)
				}
				same(t, "after the report", takeAvailable(t, ctx, q))
				if st, err := q.Stats(ctx); st.StrayClaims != 1 || err != nil {
					t.Errorf("got %+v, %v, want a stray claim", st, err)
				}
			})
		})
	}
}

// Q-S4. These consumers race, because they may not wait in /q/waiting.
func TestDefaultLayoutHasNoPlaces(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const consumers = 8
		c.SlowDisk(0, time.Millisecond)
		s := session(t, ctx, c.Member(0))
		must(t, failureOf(s.Txn(ctx, zk.OpCreate("/q/waiting", nil, zk.Parents), zk.OpSetACL("/q/waiting", zk.ReadACL(), zk.AnyVersion))))
		var messages [consumers]*recipes.Message[int]
		received := started(consumers, func(i int) (err error) {
			messages[i], err = newQueue(s).Receive(ctx)
			return err
		})
		still(t, "a job from an empty queue", received)
		must(t, newQueue(s).PutAll(ctx, 0, 1, 2, 3, 4, 5, 6, 7))
		all(t, "a job for each consumer", consumers, received)
		if st, _, err := s.Exists(ctx, "/q/taken", zk.Linearizable); st.Cversion != consumers || err != nil {
			t.Errorf("the claims have changed %d times, %v; want once for each job", st.Cversion, err)
		}
		for _, m := range messages {
			must(t, m.Ack(ctx))
		}
	})
}
