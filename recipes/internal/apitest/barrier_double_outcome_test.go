// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func doRound(ctx context.Context, s *zk.Session, n, size int, result error) <-chan error {
	return started(n, func(int) error {
		return recipes.NewDoubleBarrier(s, "/app/db", size).Do(ctx, func(context.Context) error { return result })
	})
}

// DB-S6. Which participant leaves last depends on their random names, so each case is repeated.
func TestDoubleBarrierDoTellsWhetherAllHaveFinished(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for name, row := range map[string]struct {
			end  func(*recipes.Membership) error
			want error
		}{
			"Leave":   {func(m *recipes.Membership) error { return m.Leave(ctx) }, nil},
			"Release": {func(m *recipes.Membership) error { return m.Release(ctx) }, nil},
			"canceled Leave": {func(m *recipes.Membership) error {
				done, cancel := context.WithCancel(ctx)
				cancel()
				wants(t, m.Leave(done), context.Canceled)
				return m.Release(ctx)
			}, nil},
			"crash": {func(m *recipes.Membership) error { return c.Expire(ctx, m.Session()) }, recipes.ErrIncomplete},
		} {
			for range 4 {
				done := doRound(ctx, s, 2, 3, nil)
				own := session(t, ctx, c.Member(0))
				must(t, row.end(admitted(t, entering(ctx, recipes.NewDoubleBarrier(own, "/app/db", 3)))))
				for range 2 {
					if err := <-done; !errors.Is(err, row.want) {
						t.Errorf("%s: got %v, want %v", name, err, row.want)
					}
				}
				if left := names(t, ctx, s, "/app/db"); len(left) > 0 {
					t.Fatalf("%s: Curator and kazoo would count %q, want no children", name, left)
				}
				own.Close()
			}
		}
	})
}

// DB-S6. The others have left, and the next round is over, before the slow participant looks.
func TestSlowParticipantLearnsOfIncompleteRound(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		s, far := session(t, ctx, c.Member(0)), sessionOf(t, client(t, ctx, c))
		c.ClientNetwork().Latency(200*time.Millisecond, 0)
		for range 4 {
			slow, failure := doRound(ctx, far, 1, 3, nil), errors.New("no input")
			quick := doRound(ctx, s, 1, 3, nil)
			wants(t, <-doRound(ctx, s, 1, 3, failure), failure)
			wants(t, <-quick, recipes.ErrIncomplete)
			all(t, "the next round", 3, doRound(ctx, s, 3, 3, nil))
			wants(t, <-slow, recipes.ErrIncomplete)
		}
	})
}

// DB-S6.
func TestRoundIsNotJudgedIfAParticipantCannotReport(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		_, err := s.Create(ctx, "/app/db", nil, zk.Persistent|zk.Parents)
		must(t, err)
		noWrite := s.WithACL(zk.ACL{Perm: zk.PermAll &^ zk.PermWrite, Scheme: "world", ID: "anyone"})
		all(t, "nobody may report", 3, doRound(ctx, noWrite, 3, 3, nil))

		// Only the participant that arrives last, and so creates ready, may set it.
		owner, err := newSession(ctx, c.Member(0), zk.SessionConfig{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("a:b")}}})
		must(t, err)
		others := doRound(ctx, s, 2, 3, nil)
		eventually(t, "the others have not arrived", func() bool { return len(names(t, ctx, s, "/app/db")) == 2 })
		acl := append(zk.CreatorACL(), zk.ACL{Perm: zk.PermRead, Scheme: "world", ID: "anyone"})
		must(t, <-doRound(ctx, owner.WithACL(acl...), 1, 3, nil))
		all(t, "only one may report", 2, others)

		// These participants have the names that kazoo and earlier releases use.
		for _, name := range []string{"5f0c1d0a6b7e4c1f9a3d2e4b6c8d0e1f", fmt.Sprintf("5f0c1d0a-6b7e-8c1f-9a3d-2e4b%08x", 3)} {
			z, err := s.Create(ctx, "/app/db/"+name, nil, zk.Ephemeral)
			must(t, err)
			done := doRound(ctx, s, 2, 3, nil)
			eventually(t, "the round does not begin", func() bool { return slices.Contains(names(t, ctx, s, "/app/db"), "ready") })
			must(t, s.Delete(ctx, z.Path, zk.AnyVersion))
			all(t, "one does not report", 2, done)
		}
		if left := names(t, ctx, s, "/app/db"); len(left) > 0 {
			t.Errorf("got the children %q, want none", left)
		}
	})
}

// DB-S6. The participants may not create the record beside the barrier.
func TestIncompleteRoundWithoutARecord(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, failure := session(t, ctx, c.Member(0)), errors.New("no input")
		_, err := s.Txn(ctx, zk.OpCreate("/app", nil, zk.Persistent), zk.OpCreate("/app/db", nil, zk.Persistent),
			zk.OpSetACL("/app", []zk.ACL{{Perm: zk.PermRead, Scheme: "world", ID: "anyone"}}, zk.AnyVersion))
		must(t, err)
		done := doRound(ctx, s, 2, 3, nil)
		wants(t, <-doRound(ctx, s, 1, 3, failure), failure)
		wants(t, <-done, recipes.ErrIncomplete)
		wants(t, <-done, recipes.ErrIncomplete)
		all(t, "the next round", 3, doRound(ctx, s, 3, 3, nil))
	})
}

// DB-S6. Which participant would leave last depends on their random names, so the case is repeated.
func TestFinishedParticipantMayStopBeforeTheRoundEnds(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for range 12 {
			quick := session(t, ctx, c.Member(0))
			stopped := doRound(ctx, quick, 1, 2, nil)
			must(t, recipes.NewDoubleBarrier(s, "/app/db", 2).Do(ctx, func(context.Context) error {
				time.Sleep(time.Second)
				return quick.Close()
			}))
			<-stopped
		}
	})
}

// DB-S6. The slow participant looks only when the record of its round has been replaced.
func TestRecordsOfIncompleteRoundsAreBounded(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		s, far := session(t, ctx, c.Member(0)), sessionOf(t, client(t, ctx, c))
		failure := errors.New("no input")
		c.ClientNetwork().Latency(200*time.Millisecond, 0)
		slow := doRound(ctx, far, 1, 3, nil)
		eventually(t, "the client has not arrived", func() bool {
			st, _, _ := s.Exists(ctx, "/app/db")
			return st.NumChildren == 1
		})
		for i := range 20 {
			done := doRound(ctx, s, min(i+1, 2), 3, nil)
			wants(t, <-doRound(ctx, s, 1, 3, failure), failure)
			for range min(i+1, 2) {
				wants(t, <-done, recipes.ErrIncomplete)
			}
		}
		wants(t, <-slow, recipes.ErrIncomplete)
		if got := names(t, ctx, s, "/app/db-zk-incomplete"); len(got) != 8 {
			t.Errorf("got %d records, want 8", len(got))
		}
		all(t, "a complete round", 3, doRound(ctx, s, 3, 3, nil))
	})
}

// The deadline passes while the last participant's early report is being
// written. Only one order of the names has that participant finish first.
func TestDoubleBarrierLetsSimulatedTimePassDuringAReport(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		c.SlowDisk(0, 50*time.Millisecond)
		for round := range 12 {
			done := started(2, func(i int) error {
				end := time.Now().Add(time.Duration(2+3*i) * time.Second)
				ctx, cancel := context.WithDeadline(ctx, end.Add(10*time.Millisecond))
				defer cancel()
				return recipes.NewDoubleBarrier(s, fmt.Sprint("/round", round), 2).Do(ctx, func(context.Context) error {
					time.Sleep(time.Until(end))
					return nil
				})
			})
			for range 2 {
				if err := <-done; errors.Is(err, recipes.ErrIncomplete) {
					t.Errorf("got %v, although both participants have finished", err)
				}
			}
		}
	})
}
