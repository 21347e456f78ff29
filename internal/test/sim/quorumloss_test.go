// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// longestTimeout is Config.MaxTimeout in an outage. Sessions have less, unless they
// ask for it.
const longestTimeout = 20 * time.Second

// outage is an ensemble that loses its quorum. The first members are its voters.
type outage struct {
	t      *testing.T
	ctx    context.Context
	c      *zktest.Cluster
	h      *history
	random *rand.Rand
	writes []string // acknowledged, and known to a survivor
}

func inOutage(t *testing.T, seed uint64, members, voters int, play func(*outage)) {
	var h *history
	start := sync.OnceFunc(func() { h = newHistory() }) // in the bubble
	cfg := zktest.Config{
		Seed: seed, NonVoters: members - voters,
		Base: zk.Config{Voters: voters, SessionTimeout: 3 * time.Second, MaxTimeout: longestTimeout},
		Configure: func(_ int, cfg *zk.Config) {
			start()
			cfg.Logger = slog.New(slog.NewTextHandler(recordWriter{h}, nil))
		},
	}
	zktest.Run(t, members, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
		defer cancel()
		c.Network().Latency(time.Millisecond, 5*time.Millisecond)
		o := &outage{t: t, ctx: ctx, c: c, h: h, random: rand.New(rand.NewPCG(seed, 8))}
		o.write(0)
		o.must(c.Quiesce(ctx))
		play(o)
	})
}

func (o *outage) must(err error) {
	o.t.Helper()
	if err != nil {
		o.t.Fatalf("%v, after\n%s", err, o.h.text())
	}
}

func (o *outage) fails(err, want error) {
	o.t.Helper()
	if !errors.Is(err, want) {
		o.must(fmt.Errorf("got %v, want %w", err, want))
	}
}

func (o *outage) session(i int) *zk.Session {
	o.t.Helper()
	s, err := o.c.Member(i).NewSession(o.ctx, zk.SessionConfig{})
	o.must(err)
	return s
}

// create writes through a member, with a session of its own.
func (o *outage) create(i int, path string) {
	o.t.Helper()
	s := o.session(i)
	defer s.Close()
	_, err := s.Create(o.ctx, path, nil, zk.Parents)
	o.must(err)
}

// write is create for a write that must never be lost.
func (o *outage) write(i int) {
	o.t.Helper()
	name := fmt.Sprintf("%03d", len(o.writes))
	o.create(i, "/set/"+name)
	o.writes = append(o.writes, name)
}

// crash returns once the others have given up on a leader among them.
func (o *outage) crash(members ...int) {
	o.h.note("crash %v", members)
	for _, i := range members {
		for other := range o.c.Len() { // or the end of a partition would deliver what it has sent
			o.c.Network().Reset(zktest.Name(i), zktest.Name(other))
		}
		o.must(o.c.Crash(i))
	}
	time.Sleep(3500 * time.Millisecond)
}

func (o *outage) restart(members ...int) {
	o.h.note("restart %v", members)
	for _, i := range members {
		o.must(o.c.Restart(o.ctx, i))
	}
}

func idsOf(members ...int) (ids []string) {
	for _, i := range members {
		ids = append(ids, zktest.Name(i))
	}
	slices.Sort(ids)
	return ids
}

func (o *outage) recoverAt(i int, lost ...int) (zk.RecoveredQuorum, error) {
	done, err := o.c.Member(i).RecoverQuorum(o.ctx, zk.QuorumOptions{Lost: idsOf(lost...)})
	o.h.note("RecoverQuorum at %d: %+v, %v", i, done, err)
	return done, err
}

func (o *outage) mustRecover(i int, lost ...int) zk.RecoveredQuorum {
	o.t.Helper()
	done, err := o.recoverAt(i, lost...)
	o.must(err)
	return done
}

// check has one of the members write. All must then have the same tree, with
// exactly the writes that count.
func (o *outage) check(members ...int) {
	o.t.Helper()
	o.write(members[0])
	var first zk.Stat
	for _, i := range members {
		s, err := o.c.Member(i).LocalSession(zk.SessionConfig{})
		o.must(err)
		names, stat, err := s.Children(o.ctx, "/set", zk.Linearizable)
		o.must(errors.Join(err, s.Close(), o.c.Member(i).Health(o.ctx).Ready))
		if i == members[0] {
			first = stat
		}
		if !slices.Equal(names, o.writes) || stat != first {
			o.must(fmt.Errorf("m%d has %q with %+v, want %q with %+v", i, names, stat, o.writes, first))
		}
	}
}

// awaitStop waits until members that were left behind have noticed it.
func (o *outage) awaitStop(members ...int) {
	o.t.Helper()
	for _, i := range members {
		select {
		case <-o.c.Member(i).Done():
		case <-time.After(time.Minute):
		}
		o.fails(o.c.Member(i).Err(), zk.ErrWiped)
	}
}

// awaitStopOrYield is like awaitStop, for members that may have a leader of their
// own by the time they notice. Such members keep running, but no longer serve.
func (o *outage) awaitStopOrYield(members ...int) {
	o.t.Helper()
	for _, i := range members {
		select {
		case <-o.c.Member(i).Done():
			o.fails(o.c.Member(i).Err(), zk.ErrWiped)
		case <-time.After(time.Minute):
			o.checkYields(i)
		}
	}
}

// leadWith makes a voter the leader.
func (o *outage) leadWith(i int) {
	o.t.Helper()
	if o.c.Member(i).Role() != zk.RoleLeader {
		o.must(o.c.Member(i).TransferLeadership(o.ctx, zktest.Name(i)))
	}
}

func (o *outage) lock(source zk.SessionSource) *recipes.Held {
	o.t.Helper()
	held, err := recipes.NewLock(source, "/job").Acquire(o.ctx)
	o.must(err)
	return held
}

var quorumLosses = map[string]func(*outage){
	"the voters had acknowledged more":         (*outage).loseWrites,
	"the old quorum answers":                   (*outage).refuse,
	"the old voters restart":                   (*outage).restartOldVoters,
	"the old voters were only partitioned":     (*outage).meetOldQuorum,
	"both sides of a partition are recovered":  (*outage).recoverBothSides,
	"the survivors have restarted":             (*outage).restartSurvivors,
	"the quorum is lost again during the wait": (*outage).loseAgain,
}

// Survivors form a new quorum, and no lock gets a second holder (P24).
func TestQuorumRecovery(t *testing.T) {
	testsize.SkipByDefault(t, "each kind of outage has six members")
	t.Parallel()
	for name, play := range quorumLosses {
		for seed := *first; seed < *first+uint64(max(*seeds, 1)); seed++ {
			t.Run(fmt.Sprintf("%s/seed=%d", name, seed), func(t *testing.T) {
				t.Parallel()
				inOutage(t, seed, 6, 3, play)
			})
		}
	}
}

// loseWrites has two voters go on alone before they crash. They grant the lock to
// a client, whose session no survivor knows. Of the survivors an observer has most.
func (o *outage) loseWrites() {
	o.leadWith(0)
	doomed := o.session(4)
	_, err := doomed.Create(o.ctx, "/alive", nil, zk.Ephemeral)
	o.must(err)
	o.c.Partition([]int{0, 1, 4}, []int{2, 3, 5})
	o.write(4)
	time.Sleep(100 * time.Millisecond)
	kept := o.c.Member(4).Applied()
	o.c.Partition([]int{0, 1}, []int{2, 3, 4, 5})
	client, err := o.c.Client(o.ctx, "client", 0)
	o.must(err)
	holder, err := client.NewSession(o.ctx, zk.SessionConfig{Timeout: longestTimeout})
	o.must(err)
	o.create(0, "/set/lost")
	old := o.lock(holder)
	lost := o.c.Member(0).Applied()
	o.crash(0, 1)
	o.c.Heal()

	plan, err := o.c.Member(2).RecoverQuorum(o.ctx, zk.QuorumOptions{DryRun: true})
	o.must(err)
	done := o.mustRecover(2, 0, 1)
	if fmt.Sprint(plan) != fmt.Sprint(done) || done.Source != "m4" || done.Zxid != kept || done.Wait != longestTimeout ||
		len(done.Voters) != 3 || !slices.Equal(done.Survivors, idsOf(2, 3, 4, 5)) || !slices.Equal(done.Lost, idsOf(0, 1)) {
		o.t.Errorf("planned %+v, and done %+v; m4 had %v; want the same: from m4 at that zxid, with a wait of %v, 3 voters, m2 to m5 surviving, and m0 and m1 lost", plan, done, kept, longestTimeout)
	}
	if !old.Valid() {
		o.t.Fatal("the old lease is over too soon to show anything")
	}
	if next := o.lock(o.c.Member(3)); old.Valid() || next.Token() <= zk.Token(lost) {
		o.t.Errorf("token %v after zxid %v; the old holder is valid: %t, want a greater token and false", next.Token(), lost, old.Valid())
	}
	o.fails(doomed.Err(), zk.ErrSessionExpired)
	o.check(2, 3, 4, 5)
	o.checkCursors(kept, lost)
}

// checkCursors checks that a feed goes on from the last write that was kept, with
// the end of its sessions, and from no later one.
func (o *outage) checkCursors(kept, lost zk.Zxid) {
	s := o.session(5)
	for _, z := range [...]zk.Zxid{kept + 1, lost} {
		_, err := s.Feed(o.ctx, "/", zk.FeedOptions{After: z})
		o.fails(err, zk.ErrOtherHistory)
		o.fails(o.c.Member(3).CheckZxid(o.ctx, z), zk.ErrOtherHistory)
	}
	feed, err := s.Feed(o.ctx, "/alive", zk.FeedOptions{After: kept})
	o.must(err)
	defer feed.Close()
	if u := <-feed.Updates(); len(u.Changes) != 1 || u.Changes[0].Type != zk.EventDeleted || u.Zxid <= lost {
		o.t.Errorf("after %v the feed has %+v, and %v; want one deletion after %v", kept, u, feed.Err(), lost)
	}
}

// refuse asks for recoveries that must change nothing: the old voters go on.
func (o *outage) refuse() {
	o.leadWith(0)
	_, err := o.recoverAt(3)
	o.fails(err, zk.ErrHasQuorum)

	for _, voter := range idsOf(0, 1, 2) { // m4 is the only sign of them
		o.c.Network().Stall(voter, "m3")
		o.c.Network().Stall(voter, "m5")
	}
	time.Sleep(4 * time.Second)
	_, err = o.recoverAt(3, 0, 1, 2)
	o.fails(err, zk.ErrHasQuorum)

	o.c.Heal()
	o.crash(0, 1)
	o.c.Isolate(5)
	for _, lost := range [][]int{{}, {0, 1}, {0, 1, 4, 5}, {0, 1, 5, 9}} {
		_, err = o.recoverAt(3, lost...)
		o.fails(err, zk.ErrBadArguments)
	}
	o.c.Heal()
	o.restart(1) // before the election
	_, err = o.recoverAt(3, 0)
	o.fails(err, zk.ErrHasQuorum)
	o.check(1, 2, 3, 4, 5)
}

// restartOldVoters brings back a quorum with longer logs, and an observer. New
// instances then take their places.
func (o *outage) restartOldVoters() {
	o.leadWith(0)
	o.c.Partition([]int{0, 1, 5}, []int{2, 3, 4})
	for i := range 5 {
		o.create(0, fmt.Sprint("/set/lost", i))
	}
	o.must(o.c.Member(1).Compact(o.ctx))
	o.crash(0, 1, 5)
	o.c.Heal()
	o.mustRecover(3, 0, 1, 5)
	o.write(3)
	began := time.Now()
	o.restart(0, 1, 5)
	o.awaitStop(0, 1)
	if time.Since(began) >= time.Second {
		o.t.Errorf("the old voters have run for %v, in which raft may elect one", time.Since(began))
	}
	o.awaitStop(5)
	fresh, err := o.c.Start(o.ctx, func(cfg *zk.Config) { cfg.ID, cfg.Join = "m0", idsOf(2) })
	o.must(err)
	o.must(o.c.Member(fresh).Ready(o.ctx))
	o.check(2, 3, 4, fresh)
}

// meetOldQuorum has an operator take a partition for a loss. The old side holds
// elections after it, while a survivor has just restarted and applied nothing.
func (o *outage) meetOldQuorum() {
	o.leadWith(0)
	o.c.Partition([]int{0, 1}, []int{2, 3, 4, 5})
	time.Sleep(4 * time.Second)
	o.mustRecover(2, 0, 1)
	o.write(2)
	o.create(0, "/set/lost")
	held := o.lock(o.c.Member(1))
	o.crash(2)
	o.c.Partition([]int{0, 1, 2}, []int{3, 4, 5})
	o.restart(2)
	o.leadWith(1)
	time.Sleep(5 * time.Second)
	o.c.Heal()
	time.Sleep(10 * time.Second)
	o.checkYields(0, 1)
	if held.Valid() {
		o.t.Error("the old side still grants the lock")
	}
	o.check(2, 3, 4, 5)
}

// checkYields checks members that are not ready, but still have their data.
func (o *outage) checkYields(members ...int) {
	o.t.Helper()
	for _, i := range members {
		err := o.c.Member(i).Health(o.ctx).Ready
		o.fails(err, zk.ErrClusterMismatch)
		if !strings.Contains(err.Error(), "recovered without") {
			o.t.Errorf("m%d does not say why: %v, want an error with %q", i, err, "recovered without")
		}
		_, err = o.c.Member(i).Backup(o.ctx, io.Discard)
		o.fails(err, zk.ErrClusterMismatch)
	}
}

// recoverBothSides has two operators who each take the other's side for lost.
func (o *outage) recoverBothSides() {
	o.crash(0, 1)
	stays, yields := []int{2, 3}, []int{4, 5}
	o.c.Partition(stays, yields)
	o.mustRecover(2, 0, 1, 4, 5)
	o.mustRecover(4, 0, 1, 2, 3)
	switch a, b := o.generation(2), o.generation(4); {
	case a == b:
		return // once in 4,096 times
	case a < b:
		stays, yields = yields, stays
	}
	o.c.Heal()
	time.Sleep(30 * time.Second)
	o.checkYields(yields...)
	o.check(stays...)
}

// restartSurvivors recovers with members that have a log, and have applied none.
func (o *outage) restartSurvivors() {
	kept := o.c.Member(3).Applied()
	o.crash(0, 1, 2, 3, 4, 5)
	o.restart(3, 4)
	if done := o.mustRecover(4, 0, 1, 2, 5); done.Zxid != kept || len(done.Voters) != 2 {
		o.t.Errorf("%+v, want zxid %v and two voters", done, kept)
	}
	o.check(3, 4)
	o.crash(3, 4)
	o.restart(3, 4)
	o.check(3, 4)
}

// loseAgain checks that a second recovery does not cut the wait of the first short.
func (o *outage) loseAgain() {
	o.crash(0, 1)
	began := time.Now()
	o.mustRecover(5, 0, 1)
	time.Sleep(time.Second)
	o.crash(2, 3, 4)
	for {
		_, err := o.c.Member(5).RecoverQuorum(o.ctx, zk.QuorumOptions{Lost: idsOf(2, 3, 4), MaxTimeout: time.Millisecond})
		if !errors.Is(err, zk.ErrReconfigInProgress) {
			o.must(err)
			break
		}
		time.Sleep(time.Second)
	}
	again := time.Now()
	o.check(5)
	if time.Since(again) < longestTimeout {
		o.t.Errorf("a session has opened %v after the first recovery, and %v after the second; want at least %v",
			time.Since(began), time.Since(again), longestTimeout)
	}
}

// Two operators call at once, while a survivor crashes or is partitioned at a
// random moment. They then call until it works. The lost voters return at the end.
func TestInterruptedQuorumRecovery(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	t.Parallel()
	testsize.Search(t, seedsOf(*seeds, 3, 29894505, 756098959, 2428373400), func(t *testing.T, seed uint64) {
		inOutage(t, seed, 6, 3, func(o *outage) {
			o.crash(0, 1)
			victim := o.interrupt(seed % 3)
			left := o.insist(slices.DeleteFunc([]int{2, 3, 4, 5}, func(i int) bool { return i == victim }))
			o.write(left[0])
			o.c.Heal()
			o.restart(0, 1, victim)
			await := o.awaitStop
			if seed%3 == 0 && victim == 2 {
				// The third old voter was only cut off, and has been campaigning all along.
				await = o.awaitStopOrYield
			}
			await(0, 1)
			switch {
			case o.generation(victim) > o.generation(left[0]):
				left = append(left, o.replaceUnfinished(victim, left[0]))
			case o.isListed(left[0], victim):
				o.must(o.c.Member(victim).Ready(o.ctx))
				left = append(left, victim)
			default:
				await(victim)
			}
			o.check(left...)
		})
	})
}

// interrupt runs two recoveries and one fault, and returns whom that has hit.
func (o *outage) interrupt(fault uint64) (victim int) {
	upTo := func(limit time.Duration) time.Duration { return time.Duration(o.random.Int64N(int64(limit))) }
	var all sync.WaitGroup
	var errs [2]error
	for k := range errs {
		at, delay := 2+o.random.IntN(4), upTo(40*time.Millisecond)
		all.Go(func() {
			time.Sleep(delay)
			_, errs[k] = o.recoverAt(at, 0, 1)
		})
	}
	victim = max(2, o.random.IntN(6)) // often the one with the newest log
	time.Sleep(30*time.Millisecond + upTo(90*time.Millisecond))
	o.h.note("fault %d hits %d", fault, victim)
	switch fault {
	case 0:
		o.c.Isolate(victim)
	case 1:
		o.must(o.c.Crash(victim))
	case 2:
		o.must(o.c.Crash(victim))
		o.restart(victim)
	}
	all.Wait()
	if errs[0] == nil && errs[1] == nil {
		o.must(errors.New("both recoveries have succeeded"))
	}
	return victim
}

// insist recovers until these members have a quorum, and returns them.
func (o *outage) insist(members []int) []int {
	for {
		time.Sleep(4 * time.Second)
		m := o.c.Member(members[0])
		plan, err := m.RecoverQuorum(o.ctx, zk.QuorumOptions{DryRun: true})
		if err == nil {
			_, err = m.RecoverQuorum(o.ctx, zk.QuorumOptions{Lost: plan.Lost})
		}
		o.h.note("again: %+v, %v", plan, err)
		if err == nil || errors.Is(err, zk.ErrHasQuorum) {
			return members
		}
		if !errors.Is(err, zk.ErrNoQuorumForConfig) { // another survivor may still be bound to the interrupted recovery
			o.fails(err, zk.ErrReconfigInProgress)
		}
	}
}

// generation returns the upper half of a member's term, which each recovery raises.
func (o *outage) generation(i int) uint64 { return o.c.Member(i).RoleInfo().Term >> 32 }

// replaceUnfinished deals with a member that was alone in beginning a recovery,
// and happened to pick a later generation than the one that succeeded. It cannot
// follow the others, so it must ask for an empty directory. replaceUnfinished
// gives it one, and returns the new instance.
func (o *outage) replaceUnfinished(i, through int) int {
	o.t.Helper()
	const advice = "start this member again with an empty directory"
	ctx, cancel := context.WithTimeout(o.ctx, time.Minute)
	defer cancel()
	if err := o.c.Member(i).Ready(ctx); err == nil || !strings.Contains(err.Error(), advice) {
		o.must(fmt.Errorf("m%d: got %q, want an error with %q", i, fmt.Sprint(err), advice))
	}
	o.crash(i)
	fresh, err := o.c.Start(o.ctx, func(cfg *zk.Config) { cfg.ID, cfg.Join = zktest.Name(i), idsOf(through) })
	o.must(err)
	o.must(o.c.Member(fresh).Ready(o.ctx))
	return fresh
}

func (o *outage) isListed(by, i int) bool {
	list, err := o.c.Member(by).Members(o.ctx)
	o.must(err)
	return slices.ContainsFunc(list, func(m zk.MemberInfo) bool { return m.ID == zktest.Name(i) })
}

// Fifty members lose three of five voters and an observer. One survivor is slow.
func TestQuorumRecoveryOfFifty(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	t.Parallel()
	size := testsize.Pick(12, 50)
	inOutage(t, *first, size, 5, func(o *outage) {
		var left []int
		for i := 4; i < size-1; i++ {
			left = append(left, i)
			o.c.Network().Slow(zktest.Name(i), zktest.Name(size-1), 200*time.Millisecond)
		}
		o.crash(0, 1, 2)
		o.c.Isolate(3)
		done, err := o.c.Member(7).RecoverQuorum(o.ctx, zk.QuorumOptions{Lost: idsOf(0, 1, 2, 3), MaxTimeout: time.Second})
		o.must(err)
		if len(done.Voters) != 5 || len(done.Survivors) != size-4 {
			o.t.Errorf("got %+v, want 5 voters and %v survivors", done, size-4)
		}
		o.c.Heal()
		o.awaitStop(3)
		o.check(append(left, size-1)...)
	})
}

// Two voters crash together under load, and the orchestrator replaces them. The
// new pods wait for the recovery, and then join.
func TestOrchestratorRecoversQuorum(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	t.Parallel()
	for _, w := range [...]workload{deployment, statefulSet} {
		t.Run(fmt.Sprint("workload=", w), func(t *testing.T) {
			t.Parallel()
			orchestrate(t, *first, w, func(o *orchestrator) {
				replicated := o.allWrites()
				time.Sleep(time.Second)
				for _, p := range o.voters()[:2] {
					o.destroy(p)
				}
				m := o.c.Member(o.running()[0].slot)
				o.reconcile()
				time.Sleep(5 * time.Second)
				o.mu.Lock()
				o.writes = replicated
				o.mu.Unlock()
				fresh := o.c.Member(o.c.Len() - 1)
				if _, err := fresh.RecoverQuorum(o.t.Context(), zk.QuorumOptions{DryRun: true}); !errors.Is(err, zk.ErrNotMember) {
					o.t.Errorf("a new pod: %v, want ErrNotMember", err)
				}
				plan, err := m.RecoverQuorum(o.t.Context(), zk.QuorumOptions{DryRun: true})
				if err == nil {
					_, err = m.RecoverQuorum(o.t.Context(), zk.QuorumOptions{Lost: plan.Lost, MaxTimeout: 4 * time.Second})
				}
				if err != nil {
					o.t.Fatal(err)
				}
				grants := len(o.allGrants())
				time.Sleep(10 * time.Second)
				if len(o.allGrants()) == grants {
					o.t.Error("the lock is not granted again")
				}
			})
		})
	}
}
