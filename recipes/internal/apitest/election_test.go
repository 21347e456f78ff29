// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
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

// campaignResult is the result of Campaign.
type campaignResult struct {
	l   *recipes.Leadership
	err error
	at  time.Time
}

func campaigning(ctx context.Context, e *recipes.Election, value string) <-chan campaignResult {
	done := make(chan campaignResult, 1)
	go func() {
		l, err := e.Campaign(ctx, []byte(value))
		done <- campaignResult{l, err, time.Now()}
	}()
	return done
}

// stand campaigns and returns once the candidate is there.
func stand(t *testing.T, ctx context.Context, e *recipes.Election, value string) <-chan campaignResult {
	t.Helper()
	before := len(candidates(t, ctx, e))
	done := campaigning(ctx, e, value)
	eventually(t, "no candidate", func() bool { return len(done) > 0 || len(candidates(t, ctx, e)) > before })
	return done
}

func candidates(t *testing.T, ctx context.Context, e *recipes.Election) []recipes.Contender {
	t.Helper()
	list, err := e.Candidates(ctx)
	must(t, err)
	return list
}

func elected(t *testing.T, ch <-chan campaignResult) *recipes.Leadership {
	t.Helper()
	b := soon(t, "not elected", ch)
	must(t, b.err)
	if !b.l.Valid() {
		t.Fatalf("elected, but %v, want a valid grant", b.l.Err())
	}
	return b.l
}

func lead(t *testing.T, ctx context.Context, e *recipes.Election, value string) *recipes.Leadership {
	t.Helper()
	return elected(t, campaigning(ctx, e, value))
}

// electionScene is an election among three sessions. The first is on a
// follower, and the others have long timeouts.
type electionScene struct {
	c  *zktest.Cluster
	at [3]int
	s  [3]*zk.Session
	e  [3]*recipes.Election
}

func onElectionScene(t *testing.T, cfg zktest.Config, fn func(t *testing.T, ctx context.Context, h *electionScene)) {
	t.Helper()
	bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		sc := newScene(t, ctx, c)
		h := &electionScene{c: c, at: sc.at, s: sc.s}
		for i, s := range h.s {
			h.e[i] = recipes.NewElection(s, "/app/leader")
		}
		fn(t, ctx, h)
		healCluster(c)
		residue(t, ctx, c, "/app/leader")
	})
}

func TestElectionHasOneLeader(t *testing.T) {
	onElectionScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, h *electionScene) {
		_, err := h.e[0].Leader(ctx)
		wants(t, err, recipes.ErrNoLeader)
		if len(candidates(t, ctx, h.e[0])) != 0 {
			t.Error("got candidates before any campaign, want none")
		}
		var last zk.Token
		for i, e := range h.e {
			name := fmt.Sprint("candidate ", i)
			l := lead(t, ctx, e, name)
			if l.Token() <= last { // HELD-S2
				t.Fatalf("token %v after %v, want a greater one", l.Token(), last)
			}
			last = l.Token()
			isHeld(t, l.Held)
			must(t, l.Verify(ctx))
			who, err := e.Leader(ctx)
			must(t, err)
			if string(who.Value) != name || who.Token != l.Token() || who.Session != h.s[i].ID() {
				t.Errorf("leader is %+v, want %s with token %v and session %v", who, name, l.Token(), h.s[i].ID())
			}
			list := candidates(t, ctx, e)
			if len(list) != 1 || !list[0].Holding || list[0].Token != l.Token() || string(list[0].Data) != name {
				t.Errorf("candidates %+v, want only %s, holding with token %v", list, name, l.Token())
			}
			must(t, l.Proclaim(ctx, []byte("changed")))
			must(t, l.Proclaim(ctx, nil))
			if who, err = e.Leader(ctx); err != nil || who.Value != nil || who.Token != l.Token() {
				t.Errorf("leader is %+v, %v, want token %v and no value", who, err, l.Token())
			}
			next := stand(t, ctx, h.e[(i+1)%3], "next")
			must(t, h.c.Quiesce(ctx))
			synctest.Wait()
			if len(next) != 0 { // ELEC-S1
				t.Fatal("there are two leaders")
			}
			must(t, l.Resign(ctx))
			wants(t, l.Err(), recipes.ErrReleased)
			wants(t, l.Proclaim(ctx, []byte("late")), recipes.ErrReleased)
			n := elected(t, next)
			if n.Token() <= last {
				t.Errorf("token %v after %v, want a greater one", n.Token(), last)
			}
			last = n.Token()
			must(t, n.Resign(ctx))
			must(t, h.c.Quiesce(ctx))
		}
	})
}

func TestElectionArguments(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		e := recipes.NewElection(source(ctx, c.Member(0)), "/e")
		nothing := func(context.Context, *recipes.Leadership) error { return nil }
		for _, value := range []string{"__REVOKE__", "unlock"} {
			_, err := e.Campaign(ctx, []byte(value))
			wants(t, err, zk.ErrBadArguments)
			wants(t, e.Run(ctx, []byte(value), nothing), zk.ErrBadArguments)
		}
		l := lead(t, ctx, e, "a")
		wants(t, l.Proclaim(ctx, []byte("unlock")), zk.ErrBadArguments)
		must(t, l.Resign(ctx))
		wants(t, e.Run(ctx, nil, nil), zk.ErrBadArguments)
		wants(t, e.Run(nil, nil, nothing), zk.ErrBadArguments)
		_, err := e.Campaign(nil, nil)
		wants(t, err, zk.ErrBadArguments)
		for _, bad := range []*recipes.Election{recipes.NewElection(nil, "/e"), recipes.NewElection(source(ctx, c.Member(0)), "e")} {
			_, err := bad.Campaign(ctx, nil)
			wants(t, err, zk.ErrBadArguments)
			_, err = bad.Leader(ctx)
			wants(t, err, zk.ErrBadArguments)
			_, err = bad.Candidates(ctx)
			wants(t, err, zk.ErrBadArguments)
			wants(t, bad.Run(ctx, nil, nothing), zk.ErrBadArguments)
			for _, err := range bad.Observe(ctx) {
				wants(t, err, zk.ErrBadArguments)
			}
		}
		for _, err := range e.Observe(nil) {
			wants(t, err, zk.ErrBadArguments)
		}
		residue(t, ctx, c, "/e")
	})
}

// The cost of a campaign matches its comment.
func TestElectionCost(t *testing.T) {
	onElectionScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, h *electionScene) {
		m := h.c.Member(h.at[0])
		costs := func(what string, entries, linear int64, fn func()) {
			t.Helper()
			if p := spendOn(m, fn); p.Entries != entries || p.Rounds != linear {
				t.Errorf("%s: %+v, want %d entries, %d rounds", what, p, entries, linear)
			}
		}
		var l *recipes.Leadership
		costs("campaign", 1, 0, func() { l = lead(t, ctx, h.e[0], "a") })
		costs("proclaim", 1, 0, func() { must(t, l.Proclaim(ctx, []byte("b"))) })
		costs("leader", 0, 0, func() { h.e[0].Leader(ctx) })
		watches := m.Stats().Watches
		some, stop := context.WithCancel(ctx)
		observed := make(chan recipes.Leader, 8)
		go func() {
			for l, err := range h.e[0].Observe(some) {
				if err == nil {
					observed <- l
				}
			}
		}()
		<-observed
		synctest.Wait()
		if n := m.Stats().Watches - watches; n != 1 {
			t.Errorf("an observer has %d watches, want 1", n)
		}
		var next <-chan campaignResult
		costs("stand", 1, 0, func() { next = stand(t, ctx, h.e[0], "c") })
		if n := m.Stats().Watches - watches; n != 3 {
			t.Errorf("an observer and a candidate have %d watches, want 3", n)
		}
		costs("resign", 1, 0, func() {
			must(t, l.Resign(ctx))
			l = elected(t, next)
		})
		stop()
		must(t, l.Resign(ctx))
	})
}

// However many candidates there are, a hand-over wakes one, lists nothing and
// takes one log entry.
func TestElectionManyCandidates(t *testing.T) {
	n := testsize.Pick(200, 1000)
	onElectionScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, h *electionScene) {
		reads := func() (calls, scanned int64) {
			synctest.Wait()
			for _, m := range h.at {
				st := h.c.Member(m).Stats()
				calls, scanned = calls+st.Reads, scanned+st.Scanned
			}
			return calls, scanned
		}
		l := lead(t, ctx, h.e[0], "first")
		_, scanned := reads()
		won := make(chan *recipes.Leadership)
		var all sync.WaitGroup
		for i := range n {
			all.Go(func() {
				l, err := h.e[i%3].Campaign(ctx, fmt.Append(nil, i))
				if err != nil {
					t.Error(err)
				}
				won <- l
			})
		}
		eventually(t, "they do not all stand", func() bool { return h.c.Member(h.at[0]).Stats().Ephemerals == n+1 })
		must(t, h.c.Quiesce(ctx))
		if _, over := reads(); over-scanned > int64(2*n) { // a new waiter looks only at its predecessor
			t.Errorf("%.1f siblings looked at by each that came, want at most 2", float64(over-scanned)/float64(n))
		}
		zxid := h.s[0].LastZxid()
		before, scanned := reads()
		time.Sleep(time.Minute)
		if r, _ := reads(); h.s[0].LastZxid() != zxid || r != before { // waiting is free
			t.Errorf("%d log entries and %d reads in an idle minute, want none", h.s[0].LastZxid()-zxid, r-before)
		}
		watch := h.c.Member(h.at[0]).Stats().Watches
		for range n {
			last := l.Token()
			must(t, l.Resign(ctx))
			l = <-won
			if l == nil {
				t.Fatal("a candidate was not elected, want each in turn")
			}
			if l.Token() <= last { // HELD-S2, and the order of candidates
				t.Fatalf("token %v after %v, want a greater one", l.Token(), last)
			}
		}
		all.Wait()
		// One wake-up for each: the look at the own znode, the one before, the grant.
		r, over := reads()
		r -= before
		if r > int64(4*n) {
			t.Errorf("%.1f local reads for a hand-over, want at most 4", float64(r)/float64(n))
		}
		if over != scanned { // the new leader is first, so it scans nothing
			t.Errorf("%.1f siblings looked at for a hand-over, want none", float64(over-scanned)/float64(n))
		}
		if z := h.s[0].LastZxid(); z-zxid != zk.Zxid(n) {
			t.Errorf("%d log entries for %d hand-overs, want one each", z-zxid, n)
		}
		if watch < int64(2*n/3) {
			t.Errorf("%d watches, want at least %d", watch, 2*n/3)
		}
		must(t, l.Resign(ctx))
	})
}

// Observe yields only current or former leaders (ELEC-S3), and finally the
// current one.
func TestObserveFollowsLeaders(t *testing.T) {
	onElectionScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, h *electionScene) {
		some, stop := context.WithCancelCause(ctx)
		seen := make(chan recipes.Leader, 100)
		ended := make(chan error, 1)
		go func() {
			for l, err := range h.e[2].Observe(some) {
				if err != nil {
					ended <- err
					return
				}
				seen <- l
			}
		}()
		next := func(value string, token zk.Token) {
			t.Helper()
			l := soon(t, "nothing observed", seen)
			if string(l.Value) != value || l.Token != token || (l.Session == 0) != (token == 0) {
				t.Fatalf("observed %+v, want %s %v", l, value, token)
			}
		}
		next("", 0) // the directory does not exist
		a := lead(t, ctx, h.e[0], "a")
		next("a", a.Token())
		must(t, a.Proclaim(ctx, []byte("a2")))
		next("a2", a.Token())
		waits := stand(t, ctx, h.e[1], "b")
		synctest.Wait()
		if len(seen) != 0 {
			t.Errorf("another candidate changed the leader: %+v", <-seen)
		}
		must(t, a.Resign(ctx))
		b := elected(t, waits)
		next("b", b.Token())
		must(t, b.Resign(ctx))
		next("", 0)
		if _, err := h.s[0].Create(ctx, "/app/leader/foreign", nil, zk.Persistent); err != nil {
			t.Fatal(err)
		}
		must(t, h.s[0].Delete(ctx, "/app/leader/foreign", zk.AnyVersion))
		c := lead(t, ctx, h.e[1], "c")
		next("c", c.Token())
		why := errors.New("why")
		stop(why)
		wants(t, soon(t, "it continues", ended), context.Canceled, why)
		must(t, c.Resign(ctx))
	})
}

// A slow observer skips leaders, and is never shown an older one.
func TestSlowObserverSkipsLeaders(t *testing.T) {
	onElectionScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, h *electionScene) {
		const rounds = 200
		var all sync.WaitGroup
		some, stop := context.WithCancel(ctx)
		var last zk.Token
		var final recipes.Leader
		yields := 0
		all.Go(func() {
			for l, err := range h.e[2].Observe(some) {
				if err != nil {
					return
				}
				yields++
				if l.Token != 0 && l.Token < last { // ELEC-S3
					t.Errorf("token %v after %v, want no smaller one", l.Token, last)
				}
				last, final = max(last, l.Token), l
				time.Sleep(100 * time.Millisecond)
			}
		})
		var l *recipes.Leadership
		for i := range rounds {
			if l != nil {
				must(t, l.Resign(ctx))
			}
			l = lead(t, ctx, h.e[i%2], fmt.Sprint(i))
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Second)
		stop()
		all.Wait()
		if final.Token != l.Token() || yields > rounds {
			t.Errorf("at last %+v after %d yields, want token %v after at most %d", final, yields, l.Token(), rounds)
		}
		must(t, l.Resign(ctx))
	})
}

// An observer on a member resumes after a session expiry. One on a session ends
// with it.
func TestObserveResumesAfterExpiry(t *testing.T) {
	bubble(t, 3, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		e := recipes.NewElection(session(t, ctx, c.Member((at+1)%3)), "/e")
		shared, err := source(ctx, c.Member(at)).Session(ctx)
		must(t, err)
		some, stop := context.WithCancel(ctx)
		defer stop()
		over, ends := make(chan error, 2), 0
		seen := make(chan recipes.Leader, 10)
		for i, src := range []zk.SessionSource{shared, source(ctx, c.Member(at))} {
			go func() {
				for l, err := range recipes.NewElection(src, "/e").Observe(some) {
					if err != nil {
						over <- err
					} else if i == 1 {
						seen <- l
					}
				}
			}()
		}
		soon(t, "nothing observed", seen)
		must(t, c.Expire(ctx, shared))
		wants(t, soon(t, "it continues", over), zk.ErrSessionExpired)
		l := lead(t, ctx, e, "x")
		for ends == 0 {
			if o := soon(t, "nothing observed", seen); o.Token == l.Token() {
				ends++
			}
		}
		stop()
		wants(t, soon(t, "it continues", over), context.Canceled)
		must(t, l.Resign(ctx))
		residue(t, ctx, c, "/e")
	})
}

// Candidates of other libraries take part, and unknown children are skipped.
func TestElectionLayouts(t *testing.T) {
	onElectionScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, h *electionScene) {
		dir := h.e[0].Path
		const uuid = "0123abcd-0123-4567-89ab-0123456789ab"
		for _, name := range []string{"_c_" + uuid + "-latch-", "_c_" + uuid + "-lock-", "0123456789abcdef0123456789abcdef__lock__"} {
			z, err := h.s[1].Create(ctx, dir+"/"+name, []byte("theirs"), zk.Ephemeral|zk.Sequential|zk.Parents)
			must(t, err)
			must(t, h.c.Quiesce(ctx))
			next := stand(t, ctx, h.e[0], "ours")
			still(t, name+" came first", next)
			who, err := h.e[0].Leader(ctx)
			must(t, err)
			if who.Token != zk.Token(z.Stat.Czxid) || string(who.Value) != "theirs" {
				t.Errorf("leader is %+v, want \"theirs\" with token %v", who, zk.Token(z.Stat.Czxid))
			}
			must(t, h.s[1].Delete(ctx, z.Path, zk.AnyVersion))
			must(t, elected(t, next).Resign(ctx))
			must(t, h.c.Quiesce(ctx))
		}
		for _, name := range []string{"_c_", "x", "latch-", "latch-0000000000", "_c_" + uuid + "-lease-0000000000", "_c_" + uuid + "-latch-000000000", "ünïcode-0000000000"} {
			_, err := h.s[1].Create(ctx, dir+"/"+name, nil, zk.Ephemeral|zk.Parents)
			must(t, err)
		}
		must(t, h.c.Quiesce(ctx))
		_, err := h.e[0].Leader(ctx)
		wants(t, err, recipes.ErrNoLeader)
		for layout, part := range map[recipes.Layout]string{0: "-latch-", recipes.Curator: "-latch-", recipes.Selector: "-lock-", recipes.Kazoo: "__lock__"} {
			e := recipes.NewElection(h.s[0], dir)
			e.Layout = layout
			l := lead(t, ctx, e, "ours")
			if !strings.Contains(l.Path(), part) {
				t.Errorf("%v writes %s, want %q in it", layout, l.Path(), part)
			}
			if layout.String() == "unknown" {
				t.Error("a layout prints as unknown, want its name")
			}
			must(t, l.Resign(ctx))
		}
		must(t, h.c.Quiesce(ctx))
		names, _, err := h.s[1].Children(ctx, dir)
		must(t, err)
		for _, name := range names {
			must(t, h.s[1].Delete(ctx, dir+"/"+name, zk.AnyVersion))
		}
	})
}

// The rows of the table of reactions, for the leader and for a candidate.
func TestElectionEvents(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	for name, row := range map[string]func(t *testing.T, ctx context.Context, h *electionScene, l *recipes.Leadership, next <-chan campaignResult){
		"the leader is suspended": func(t *testing.T, ctx context.Context, h *electionScene, l *recipes.Leadership, next <-chan campaignResult) {
			lost := stopwatch(l.Lost())
			isolateMember(h.c, h.at[0])
			b := soon(t, "not elected", next)
			must(t, b.err)
			if at := lost(); !at.Before(b.at) { // ELEC-S1, HELD-L1
				t.Errorf("lost at %v, the next was elected at %v, want the loss first", at, b.at)
			}
			isLost(t, l.Held, zk.ErrSuspended)
			wants(t, l.Proclaim(ctx, []byte("late")), recipes.ErrLost)
			healCluster(h.c)
			must(t, b.l.Resign(ctx))
		},
		"the leader's session expires": func(t *testing.T, ctx context.Context, h *electionScene, l *recipes.Leadership, next <-chan campaignResult) {
			must(t, h.c.Expire(ctx, h.s[0]))
			isLost(t, l.Held, zk.ErrSuspended)
			must(t, elected(t, next).Resign(ctx))
		},
		"the leader's session closes": func(t *testing.T, ctx context.Context, h *electionScene, l *recipes.Leadership, next <-chan campaignResult) {
			began := time.Now()
			must(t, h.s[0].Close())
			n := elected(t, next)
			if took := time.Since(began); took > time.Second {
				t.Errorf("elected after %v, want at most 1s", took)
			}
			if l.Valid() {
				t.Error("valid beyond its session")
			}
			must(t, n.Resign(ctx))
		},
		"the leader's process dies": func(t *testing.T, ctx context.Context, h *electionScene, l *recipes.Leadership, next <-chan campaignResult) {
			began := time.Now()
			must(t, crashMember(h.c, h.at[0]))
			n := elected(t, next)
			if took, most := time.Since(began), h.s[0].Timeout()+5*time.Second; took > most { // ELEC-L1
				t.Errorf("elected after %v, want at most %v", took, most)
			}
			must(t, n.Resign(ctx))
		},
		"an operator deletes the leader's znode": func(t *testing.T, ctx context.Context, h *electionScene, l *recipes.Leadership, next <-chan campaignResult) {
			must(t, h.s[1].Delete(ctx, l.Path(), zk.AnyVersion))
			n := elected(t, next)
			eventually(t, "not lost", func() bool { return !l.Valid() })
			isLost(t, l.Held, zk.ErrNoNode)
			wants(t, l.Proclaim(ctx, []byte("late")), recipes.ErrLost)
			must(t, l.Resign(ctx))
			isHeld(t, n.Held) // HELD-S4
			must(t, n.Resign(ctx))
		},
		"an operator deletes the directory": func(t *testing.T, ctx context.Context, h *electionScene, l *recipes.Leadership, next <-chan campaignResult) {
			must(t, h.s[1].DeleteTree(ctx, h.e[0].Path))
			wants(t, soon(t, "it waits", next).err, recipes.ErrBroken)
			eventually(t, "not lost", func() bool { return !l.Valid() })
			isLost(t, l.Held, zk.ErrNoNode)
		},
		"the ensemble's leader changes": func(t *testing.T, ctx context.Context, h *electionScene, l *recipes.Leadership, next <-chan campaignResult) {
			for range 5 { // ELEC-L2
				i := leader(t, ctx, h.c)
				must(t, h.c.Member(i).TransferLeadership(ctx, ""))
				leader(t, ctx, h.c)
			}
			still(t, "it lost the leadership", next)
			isHeld(t, l.Held)
			must(t, l.Proclaim(ctx, []byte("still here")))
			must(t, l.Resign(ctx))
			must(t, elected(t, next).Resign(ctx))
		},
		"a partition shorter than the lease": func(t *testing.T, ctx context.Context, h *electionScene, l *recipes.Leadership, next <-chan campaignResult) {
			isolateMember(h.c, h.at[0])
			time.Sleep(h.s[0].Timeout() / 2)
			healCluster(h.c)
			still(t, "it lost the leadership", next) // ELEC-L2
			isHeld(t, l.Held)
			must(t, l.Resign(ctx))
			must(t, elected(t, next).Resign(ctx))
		},
		"a candidate's znode is deleted": func(t *testing.T, ctx context.Context, h *electionScene, l *recipes.Leadership, next <-chan campaignResult) {
			must(t, h.s[1].Delete(ctx, candidates(t, ctx, h.e[1])[1].Path, zk.AnyVersion))
			wants(t, soon(t, "it waits", next).err, recipes.ErrBroken)
			isHeld(t, l.Held)
			must(t, l.Resign(ctx))
		},
		"a candidate's session expires": func(t *testing.T, ctx context.Context, h *electionScene, l *recipes.Leadership, next <-chan campaignResult) {
			must(t, h.c.Expire(ctx, h.s[1]))
			wants(t, soon(t, "it waits", next).err, zk.ErrSessionExpired)
			isHeld(t, l.Held)
			must(t, l.Resign(ctx))
		},
		"quorum is lost for longer than the lease": func(t *testing.T, ctx context.Context, h *electionScene, l *recipes.Leadership, next <-chan campaignResult) {
			partitionMembers(h.c, []int{0}, []int{1}, []int{2})
			soon(t, "not lost", l.Lost())
			time.Sleep(time.Minute)
			if len(next) != 0 { // ELEC-S1
				t.Error("elected without a quorum")
			}
			healCluster(h.c)
			must(t, elected(t, next).Resign(ctx))
		},
	} {
		t.Run(name, func(t *testing.T) {
			onElectionScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, h *electionScene) {
				l := lead(t, ctx, h.e[0], "first")
				must(t, h.c.Quiesce(ctx))
				next := stand(t, ctx, h.e[1], "second")
				must(t, h.c.Quiesce(ctx))
				row(t, ctx, h, l, next)
			})
		})
	}
	t.Run("ctx is canceled", func(t *testing.T) {
		onElectionScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, h *electionScene) {
			l := lead(t, ctx, h.e[0], "first")
			must(t, h.c.Quiesce(ctx))
			why := errors.New("why")
			some, cancel := context.WithCancelCause(ctx)
			next := stand(t, some, h.e[1], "second")
			third := stand(t, ctx, h.e[1], "third")
			synctest.Wait()
			began := time.Now()
			cancel(why)
			wants(t, soon(t, "it waits", next).err, context.Canceled, why)
			if time.Now() != began {
				t.Errorf("ended after %v, want at once", time.Since(began))
			}
			eventually(t, "the candidate is left", func() bool { return len(candidates(t, ctx, h.e[1])) == 2 })
			must(t, l.Resign(ctx))
			must(t, elected(t, third).Resign(ctx))
		})
	})
}

// Run leads, again and again, until it is told to stop.
//
// Bug to avoid: a candidate is lost after an interrupt (CURATOR-518,
// CURATOR-671).
func TestElectionRunLeadsUntilCanceled(t *testing.T) {
	bubble(t, 3, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		e := recipes.NewElection(source(ctx, c.Member(at)), "/e")
		some, stop := context.WithCancelCause(ctx)
		terms := make(chan *recipes.Leadership)
		done := make(chan error, 1)
		inside := make(chan bool, 1) // ELEC-S2
		broken := errors.New("out of order")
		fail, calls := false, 0
		go func() {
			done <- e.Run(some, []byte("runner"), func(ctx context.Context, l *recipes.Leadership) error {
				select {
				case inside <- true:
				default:
					t.Error("two at a time")
				}
				defer func() { <-inside }()
				terms <- l
				<-ctx.Done()
				if fail {
					return broken
				}
				calls++
				if calls%2 == 0 { // both say that the context is canceled
					return ctx.Err()
				}
				return context.Cause(ctx)
			})
		}()
		l := soon(t, "no term", terms)
		first := l.Session()
		for _, disturb := range []func(){
			func() { must(t, first.Delete(ctx, l.Path(), zk.AnyVersion)) },
			func() { must(t, c.Expire(ctx, first)) },
			func() {
				s, err := source(ctx, c.Member((at+1)%3)).Session(ctx)
				must(t, err)
				must(t, s.DeleteTree(ctx, "/e"))
			},
			func() {
				isolateMember(c, at)
				<-l.Lost()
				time.Sleep(time.Minute)
				healCluster(c)
			},
		} {
			before := l.Token()
			disturb()
			l = soon(t, "no term", terms)
			if l.Token() <= before || !l.Valid() {
				t.Fatalf("token %v after %v, %v, want a greater one that is valid", l.Token(), before, l.Err())
			}
		}
		why := errors.New("why")
		stop(why)
		wants(t, soon(t, "it continues", done), context.Canceled, why)
		if l.Valid() {
			t.Error("it still leads")
		}
		// An error of lead ends Run, which can be called again.
		fail = true
		some, stop = context.WithCancelCause(ctx)
		go func() { done <- e.Run(some, nil, func(context.Context, *recipes.Leadership) error { return broken }) }()
		if err := soon(t, "it continues", done); !errors.Is(err, broken) {
			t.Errorf("it ended with %v, want %v", err, broken)
		}
		stop(nil)
		residue(t, ctx, c, "/e")
	})
}

// A candidate that cannot do the job pauses, so that another gets it.
func TestElectionRunBacksOff(t *testing.T) {
	onElectionScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, h *electionScene) {
		some, stop := context.WithCancel(ctx)
		var starts []time.Time
		done := make(chan error, 2)
		h.e[0].Rest = 10 * time.Second
		go func() {
			done <- h.e[0].Run(some, []byte("ill"), func(context.Context, *recipes.Leadership) error {
				starts = append(starts, time.Now())
				return nil
			})
		}()
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		for i, at := range starts[1:] {
			if pause := at.Sub(starts[i]); pause < 10*time.Second || pause > 16*time.Second {
				t.Errorf("a pause of %v, want 10s to 16s", pause)
			}
		}
		if len(starts) < 7 {
			t.Errorf("%d terms, want at least 7", len(starts))
		}
		well := make(chan struct{})
		go func() {
			done <- h.e[1].Run(some, []byte("well"), func(ctx context.Context, _ *recipes.Leadership) error {
				close(well)
				<-ctx.Done()
				return nil
			})
		}()
		soon(t, "the other is not elected", well)
		n := len(starts)
		time.Sleep(time.Minute)
		if len(starts) > n {
			t.Error("it was elected again")
		}
		stop()
		for range 2 {
			wants(t, soon(t, "it continues", done), context.Canceled)
		}
	})
}

// A panic of lead releases the leadership, and reaches the caller.
func TestElectionRunResignsAfterPanic(t *testing.T) {
	onElectionScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, h *electionScene) {
		func() {
			defer func() {
				if v := recover(); v != "lead" {
					t.Errorf("recovered %v, want lead", v)
				}
			}()
			h.e[0].Run(ctx, nil, func(context.Context, *recipes.Leadership) error { panic("lead") })
		}()
		must(t, lead(t, ctx, h.e[1], "next").Resign(ctx))
	})
}

// Everything can be called from within lead and from within an observer's loop.
func TestElectionCallsAreReentrant(t *testing.T) {
	onElectionScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, h *electionScene) {
		e := h.e[0]
		enough := errors.New("enough")
		err := e.Run(ctx, []byte("a"), func(ctx context.Context, l *recipes.Leadership) error {
			must(t, l.Proclaim(ctx, []byte("b")))
			for who, err := range e.Observe(ctx) {
				must(t, err)
				if who.Token != l.Token() {
					t.Errorf("observed %+v, want token %v", who, l.Token())
				}
				if _, err := e.Leader(ctx); err != nil {
					t.Error(err)
				}
				if len(candidates(t, ctx, e)) != 1 {
					t.Error("got none or several candidates, want 1")
				}
				break
			}
			own := ctx
			ctx = context.WithoutCancel(ctx)
			must(t, l.Resign(ctx))
			eventually(t, "lead's context continues", func() bool { return own.Err() != nil })
			must(t, lead(t, ctx, h.e[0], "c").Resign(ctx))
			return enough
		})
		if !errors.Is(err, enough) {
			t.Errorf("it ended with %v, want %v", err, enough)
		}
		if list := candidates(t, ctx, e); len(list) != 0 {
			t.Errorf("left: %+v, want none", list)
		}
	})
}

// A leader whose function returns at once does not keep the ensemble busy with
// its elections.
func TestElectionRunDoesNotSpin(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		some, cancel := context.WithTimeout(ctx, 10*time.Second-time.Millisecond) // At 10 s it would race with the 101st election.
		defer cancel()
		n := 0
		wants(t, recipes.NewElection(source(ctx, c.Member(0)), "/job").Run(some, nil, func(context.Context, *recipes.Leadership) error { n++; return nil }), context.DeadlineExceeded)
		if n > 100 || n < 50 {
			t.Errorf("%d elections in 10 s, want 50 to 100", n)
		}
	})
}
