// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// terms has every leadership of one path, and checks them against each other.
type terms struct {
	grantLog
	lives map[*recipes.Leadership]context.Context // of lead's contexts
}

func (g *terms) begin(t *testing.T, ctx context.Context, l *recipes.Leadership) {
	g.enter(t, l.Held)
	g.mu.Lock()
	defer g.mu.Unlock()
	for other, life := range g.lives {
		if life.Err() == nil && other.Valid() { // ELEC-S2
			t.Errorf("%v leads beside %v", other.Token(), l.Token())
		}
	}
	if g.lives == nil {
		g.lives = map[*recipes.Leadership]context.Context{}
	}
	g.lives[l] = ctx
}

func (g *terms) end(l *recipes.Leadership) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.lives, l)
}

// run campaigns until ctx is canceled.
func (g *terms) run(t *testing.T, ctx context.Context, e *recipes.Election, hold time.Duration) {
	for ctx.Err() == nil {
		e.Run(ctx, nil, func(ctx context.Context, l *recipes.Leadership) error {
			g.begin(t, ctx, l)
			defer g.end(l)
			select {
			case <-ctx.Done():
			case <-time.After(hold):
			}
			return nil
		})
		recipes.Backoff{}.Wait(ctx, 3)
	}
}

// There are never two leaders, whatever the network does, and eventually there
// is one.
//
// Bug to avoid: there are two leaders after an outage, an expiry or a reconnect
// (CURATOR-696, CURATOR-620, CURATOR-653, CURATOR-460).
func TestElectionNeverHasTwoLeaders(t *testing.T) {
	seeds := size(30, testsize.Pick(1, 4))
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			bubble(t, 3, zktest.Config{Base: zk.Config{SessionTimeout: 2 * time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				r := rand.New(rand.NewPCG(uint64(seed), 34))
				c.Network().Latency(0, 2*time.Millisecond)
				g := &terms{}
				some, stop := context.WithCancel(ctx)
				var all sync.WaitGroup
				for i := range 6 {
					hold := time.Duration(1+r.IntN(4)) * time.Second
					all.Go(func() { g.run(t, some, recipes.NewElection(source(ctx, c.Member(i%3)), "/e"), hold) })
				}
				for range 12 {
					i := r.IntN(3)
					switch r.IntN(4) {
					case 0: // offline, longer than the timeout
						isolateMember(c, i)
						time.Sleep(time.Duration(r.IntN(6000)) * time.Millisecond)
					case 1: // nobody has a quorum
						partitionMembers(c, []int{0}, []int{1}, []int{2})
						time.Sleep(time.Duration(r.IntN(6000)) * time.Millisecond)
					case 2:
						c.DropForwards(i, 1+r.IntN(3))
					case 3:
						s, err := source(ctx, c.Member(i)).Session(ctx)
						must(t, err)
						must(t, c.Expire(ctx, s))
					}
					healCluster(c)
					time.Sleep(time.Duration(r.IntN(3000)) * time.Millisecond)
				}
				healCluster(c)
				n := g.len()
				time.Sleep(20 * time.Second)
				if g.len() == n { // ELEC-L1
					t.Error("nobody has led for 20 s")
				}
				stop()
				all.Wait()
				residue(t, ctx, c, "/e")
			})
		})
	}
}

// Candidates that are partitioned and come back again and again do not delete
// and create their znodes for it.
//
// Bug to avoid: candidates delete and create their znodes forever (CURATOR-644,
// CURATOR-645, CURATOR-504, CURATOR-87).
func TestFlappingCandidatesKeepTheirZnodes(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		rounds := size(100, 30)
		l := leader(t, ctx, c)
		some, stop := context.WithCancel(ctx)
		g := &terms{}
		var all sync.WaitGroup
		for i := range 3 {
			if i != l {
				all.Go(func() { g.run(t, some, recipes.NewElection(source(ctx, c.Member(i)), "/e"), time.Hour) })
			}
		}
		observer := session(t, ctx, c.Member(l))
		e := recipes.NewElection(observer, "/e")
		eventually(t, "they do not stand", func() bool { return len(candidates(t, ctx, e)) == 2 && g.len() == 1 })
		first := candidates(t, ctx, e)
		zxid := observer.LastZxid()
		for range rounds { // each shorter than the lease
			for i := range 3 {
				if i != l {
					c.Network().Reset(zktest.Name(i), zktest.Name(l))
					isolateMember(c, i)
				}
			}
			time.Sleep(300 * time.Millisecond)
			healCluster(c)
			time.Sleep(time.Second)
		}
		must(t, c.Quiesce(ctx))
		now := candidates(t, ctx, e)
		if len(now) != 2 || now[0].Token != first[0].Token || now[1].Token != first[1].Token || g.len() != 1 { // ELEC-L3, ELEC-L2
			t.Errorf("%d terms, candidates %+v, were %+v, want 1 term and the same two candidates", g.len(), now, first)
		}
		if n := observer.LastZxid() - zxid; n > 4 && !movesClients(t) {
			t.Errorf("%d log entries for %d reconnects, want at most 4", n, rounds)
		}
		stop()
		all.Wait()
		residue(t, ctx, c, "/e")
	})
}

// The token comes with the grant, and needs no quorum later.
//
// Bug to avoid: the fencing path is read too late (CURATOR-537).
func TestLeadershipKeepsTokenWhenPartitioned(t *testing.T) {
	onElectionScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, h *electionScene) {
		l := lead(t, ctx, h.e[0], "a")
		path := l.Path()
		st, ok, err := h.s[0].Exists(ctx, path)
		must(t, err)
		if !ok || l.Token() != zk.Token(st.Czxid) {
			t.Errorf("token %v, created at %v, want the same", l.Token(), st.Czxid)
		}
		isolateMember(h.c, h.at[0])
		soon(t, "not lost", l.Lost())
		if l.Token() != zk.Token(st.Czxid) || l.Path() != path {
			t.Errorf("token %v, path %s, want %v and %s", l.Token(), l.Path(), zk.Token(st.Czxid), path)
		}
	})
}

// During a change of leader, Leader returns a leader or ErrNoLeader, and no
// other error.
//
// Bug to avoid: nobody can ask who leads while the leader changes
// (CURATOR-358).
func TestLeaderQueryDuringChurn(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(0, time.Millisecond)
		some, stop := context.WithCancel(ctx)
		var all sync.WaitGroup
		g := &terms{}
		for i := range 6 {
			all.Go(func() { g.run(t, some, recipes.NewElection(source(ctx, c.Member(i%3)), "/e"), 3*time.Millisecond) })
		}
		asked, led := 0, 0
		for i := range 3 {
			s := session(t, ctx, c.Member(i))
			e := recipes.NewElection(s, "/e")
			for range 300 {
				who, err := e.Leader(ctx)
				asked++
				if err == nil {
					led++
					if who.Token == 0 || who.Session == 0 {
						t.Errorf("leader is %+v, want a token and a session", who)
					}
				} else {
					wants(t, err, recipes.ErrNoLeader)
				}
				if _, err := e.Candidates(ctx); err != nil {
					t.Error(err)
				}
				time.Sleep(time.Millisecond)
			}
		}
		stop()
		all.Wait()
		if led < asked/10 { // the rest of the time goes to the handovers
			t.Errorf("%d of %d times there was a leader, want at least a tenth", led, asked)
		}
		residue(t, ctx, c, "/e")
	})
}

// An observer that is late to a change sees the current leader, not an
// intermediate one.
//
// Bug to avoid: an observer sees the wrong leader (etcd #18163).
func TestLateObserverSeesCurrentLeader(t *testing.T) {
	onElectionScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, h *electionScene) {
		some, stop := context.WithCancel(ctx)
		defer stop()
		seen, goOn := make(chan recipes.Leader), make(chan struct{})
		go func() {
			for l, err := range h.e[2].Observe(some) {
				if err != nil {
					return
				}
				seen <- l
				<-goOn
			}
		}()
		if l := soon(t, "nothing observed", seen); l.Token != 0 {
			t.Errorf("observed %+v, want no leader", l)
		}
		a := lead(t, ctx, h.e[0], "a") // while it is held up
		waits := stand(t, ctx, h.e[1], "b")
		must(t, a.Proclaim(ctx, []byte("a2")))
		must(t, h.c.Quiesce(ctx))
		goOn <- struct{}{}
		if l := soon(t, "nothing observed", seen); l.Token != a.Token() || string(l.Value) != "a2" {
			t.Errorf("observed %+v, want %v", l, a.Token())
		}
		must(t, a.Resign(ctx)) // while it is held up again
		b := elected(t, waits)
		waits = stand(t, ctx, h.e[0], "c")
		must(t, h.c.Quiesce(ctx))
		goOn <- struct{}{}
		if l := soon(t, "nothing observed", seen); l.Token != b.Token() {
			t.Errorf("observed %+v, want %v", l, b.Token())
		}
		close(goOn)
		must(t, b.Resign(ctx))
		must(t, elected(t, waits).Resign(ctx))
		for l := range seen {
			if l.Token == 0 {
				break
			}
		}
	})
}

// An error in the middle of a campaign leaves no candidate behind that would
// block all others.
//
// Bug to avoid: a campaign that fails leaves its key behind (etcd #21128).
func TestFailedCampaignLeavesNoCandidate(t *testing.T) {
	onElectionScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, h *electionScene) {
		dir := h.e[0].Path
		_, err := h.s[1].Create(ctx, dir, nil, zk.Parents)
		must(t, err)
		// A candidate that may create and delete, but not read, cannot wait.
		_, err = h.s[1].SetACL(ctx, dir, []zk.ACL{{Perm: zk.PermCreate | zk.PermDelete | zk.PermAdmin, Scheme: "world", ID: "anyone"}}, zk.AnyVersion)
		must(t, err)
		must(t, h.c.Quiesce(ctx))
		_, err = h.e[0].Campaign(ctx, nil)
		wants(t, err, zk.ErrNoAuth)
		eventually(t, "a candidate is left", func() bool { return len(below(t, ctx, h.c.Member(h.at[1]), dir)) == 0 })
		nothing := func(context.Context, *recipes.Leadership) error { return nil }
		wants(t, h.e[0].Run(ctx, nil, nothing), zk.ErrNoAuth)
		_, err = h.s[1].SetACL(ctx, dir, zk.OpenACL(), zk.AnyVersion)
		must(t, err)
		must(t, h.c.Quiesce(ctx))
		must(t, lead(t, ctx, h.e[0], "a").Resign(ctx))
		must(t, h.s[1].DeleteTree(ctx, dir))
	})
}

// All candidates are suspended at once, and come back: one of them leads.
//
// Bug to avoid: nobody leads after a missed ping (kazoo #116).
func TestElectionRecoversAfterAllAreSuspended(t *testing.T) {
	bubble(t, 3, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		some, stop := context.WithCancel(ctx)
		g := &terms{}
		var all sync.WaitGroup
		for i := range 3 {
			all.Go(func() { g.run(t, some, recipes.NewElection(source(ctx, c.Member(i)), "/e"), time.Hour) })
		}
		eventually(t, "nobody leads", func() bool { return g.len() == 1 })
		for range 5 {
			n := g.len()
			var sessions []*zk.Session
			for i := range 3 {
				s, err := source(ctx, c.Member(i)).Session(ctx)
				must(t, err)
				sessions = append(sessions, s)
			}
			partitionMembers(c, []int{0}, []int{1}, []int{2})
			eventually(t, "they are not suspended", func() bool {
				return !slices.ContainsFunc(sessions, func(s *zk.Session) bool { return s.State() == zk.StateActive })
			})
			healCluster(c)
			eventually(t, "nobody leads", func() bool { return g.len() > n })
		}
		stop()
		all.Wait()
		residue(t, ctx, c, "/e")
	})
}

// The ensemble's leader dies between commit and reply. Each write of an
// election takes effect once, and leaves at most one znode.
func TestElectionWritesOnceWhenLeaderDies(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var l *recipes.Leadership
		for step, write := range []func(e *recipes.Election) error{
			func(e *recipes.Election) (err error) { l, err = e.Campaign(ctx, []byte("a")); return err },
			func(e *recipes.Election) error { return l.Proclaim(ctx, []byte("b")) },
			func(e *recipes.Election) error { return l.Resign(ctx) },
		} {
			ensemble := leader(t, ctx, c)
			at := (ensemble + 1) % 3
			if l != nil {
				for at = range 3 {
					if c.Member(at) == memberOf(ctx, l.Session()) {
						break
					}
				}
				if at == ensemble {
					must(t, c.Member(at).TransferLeadership(ctx, ""))
					ensemble = leader(t, ctx, c)
				}
			}
			third := 3 - at - ensemble
			src, err := source(ctx, c.Member(at)).Session(ctx)
			must(t, err)
			e := recipes.NewElection(src, "/e")
			must(t, c.Quiesce(ctx))
			holdClients(c)
			z := c.Member(third).Applied()
			c.DropForwards(at, 3)
			done := make(chan error, 1)
			go func() { done <- write(e) }()
			eventually(t, "not committed", func() bool { return c.Member(third).Applied() > z })
			must(t, crashMember(c, ensemble))
			c.DropForwards(at, 0)
			must(t, soon(t, fmt.Sprint("step ", step, ": no reply"), done))
			must(t, c.Restart(ctx, ensemble))
			must(t, c.Member(ensemble).Ready(ctx))
			must(t, c.Quiesce(ctx))
			list := candidates(t, ctx, e)
			switch step {
			case 0, 1:
				if len(list) != 1 || list[0].Token != l.Token() || string(list[0].Data) != string("ab"[step]) {
					t.Errorf("step %d: %+v, want one candidate with token %v and data %q", step, list, l.Token(), "ab"[step:step+1])
				}
			case 2:
				if len(list) != 0 {
					t.Errorf("left: %+v, want none", list)
				}
			}
		}
		synctest.Wait()
		residue(t, ctx, c, "/e")
	})
}

// Each candidate leaves between two reads of the client.
func TestDistantClientKeepsUpWithShortLeaderships(t *testing.T) {
	const roundTrip = 100 * time.Millisecond
	for name, row := range map[string]struct {
		term            time.Duration
		observe, hidden bool
	}{
		"Leader":                          {term: roundTrip * 8 / 10},
		"Leader, behind a hidden leader":  {term: roundTrip * 8 / 10, hidden: true},
		"Observe":                         {term: roundTrip * 19 / 10, observe: true},
		"Observe, behind a hidden leader": {term: roundTrip * 19 / 10, observe: true, hidden: true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				holdClients(c)
				s, err := c.Member(0).NewSession(ctx, zk.SessionConfig{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("a:b")}}})
				must(t, err)
				must(t, failureOf(s.Create(ctx, "/e", nil, zk.Persistent)))
				if row.hidden {
					defer lead(t, ctx, recipes.NewElection(s.WithACL(zk.CreatorACL()...), "/e"), "hidden").Close()
				}
				c.ClientNetwork().Latency(roundTrip/2, roundTrip/2)
				client, err := c.Client(ctx, "far")
				must(t, err)

				var turns sync.WaitGroup
				defer turns.Wait()
				asking, cancel := context.WithTimeout(ctx, 100*roundTrip)
				defer cancel()
				turns.Go(func() {
					if err := replaceCandidates(asking, s, row.term); asking.Err() == nil {
						t.Error(err)
					}
				})
				e := recipes.NewElection(client, "/e")
				var got recipes.Leader
				if row.observe {
					err = reaches(e.Observe(asking), func(l recipes.Leader) bool { got = l; return true })
				} else if got, err = e.Leader(asking); errors.Is(err, recipes.ErrNoLeader) {
					err = nil
				}
				must(t, err)
				if (got.Token == 0) != row.hidden {
					t.Errorf("got the leader %+v", got)
				}
			})
		})
	}
}

// replaceCandidates keeps one candidate at /e, and replaces it after each term, until ctx is done.
func replaceCandidates(ctx context.Context, s *zk.Session, term time.Duration) error {
	for last := ""; ; time.Sleep(term) {
		z, err := s.Create(ctx, "/e/0123456789abcdef0123456789abcdef__lock__", nil, zk.Ephemeral|zk.Sequential)
		if err == nil && last != "" {
			err = s.Delete(ctx, last, zk.AnyVersion)
		}
		if err != nil {
			return err
		}
		last = z.Path
	}
}
