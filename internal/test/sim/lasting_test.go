// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"flag"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

var lastingSeeds = flag.Int("sim.lasting", 0, "seeds of TestLastingFaults; 0 lets the size of the run decide")

// A healthy majority works, whatever the other members suffer, and after any
// history (P20). A random strike often frees an ensemble that is stuck, so there is
// none in the second half of a run.
func TestLastingFaults(t *testing.T) {
	t.Parallel()
	waits, known := newWaits(), testsize.Pick([]uint64{989, 7818}, []uint64{50, 989, 7818})
	tried := testsize.Search(t, seedsOf(*lastingSeeds, testsize.Scale(1, 3, 3), known...), func(t *testing.T, seed uint64) {
		play := (*run).playFewParts
		if seed%200 == 50 { // all recipes and their checks cost as much as thirty other seeds
			play = (*run).playAllParts
		}
		synctest.Test(t, func(t *testing.T) { withRun(t, lastingShape(seed, waits), play) })
	})
	t.Cleanup(func() { waits.judge(t, tried) })
}

func lastingShape(seed uint64, waits *waits) shape {
	random := rand.New(rand.NewPCG(seed, 4))
	voters := oneOf(random, 3, 3, 5)
	s := shape{
		seed: seed, observers: oneOf(random, 0, 0, 0, 1, 2), remotes: 1, voters: oneOf(random, 0, voters),
		faults: millis(random.IntN(20_000)), timeout: oneOf(random, 4*time.Second, 10*time.Second), waits: waits,
		trip: drawTrip(seed), far: drawFar(seed),
	}
	s.members, s.degradedFor = voters+s.observers, 3*s.timeout+12*time.Second
	if seed%20 == 0 { // votes move after a minute
		s.degradedFor = 100 * time.Second
	}
	return s
}

func oneOf[T any](random *rand.Rand, list ...T) T { return list[random.IntN(len(list))] }

// playFewParts checks registers, locks, the order of writes and digests, under no load, a little or much.
func (r *run) playFewParts() {
	load := oneOf(rand.New(rand.NewPCG(r.seed, 5)), 0, 0, 0, 0, 1, 1, 1, 1, 1, 2)
	r.h.note("load %d on %+v", load, r.shape)
	order := r.writeOrderPart()
	for client := range load {
		r.work.Go(func() { order.work(client, rand.New(rand.NewPCG(r.seed, uint64(200+client)))) })
		r.work.Go(func() { r.registerClient(client, rand.New(rand.NewPCG(r.seed, uint64(100+client)))) })
	}
	if load == 2 {
		r.work.Go(func() { r.writeHeavily(rand.New(rand.NewPCG(r.seed, 6))) })
	}
	if err := r.injectFaults().heal(r.whole); err != nil {
		r.t.Fatal(err)
	}
	r.rest()
	ctx, cancel := r.within(time.Minute)
	defer cancel()
	if err := r.c.Quiesce(ctx); err != nil {
		r.t.Error(err)
	}
	if s, err := r.c.Member(0).Session(ctx); err != nil {
		r.t.Error(err)
	} else if err := order.check(ctx, s); err != nil {
		r.t.Error(err)
	}
	r.linearizable("registers", registers, r.registers)
	r.linearizable("lock", lockModel, r.locks.h)
}

// writeHeavily writes through all members, and waits for none that is degraded.
func (r *run) writeHeavily(random *rand.Rand) {
	data := make([]byte, oneOf(random, 0, 4000))
	for r.idle(random, 30) {
		m := r.c.Member(random.IntN(r.c.Len()))
		r.work.Go(func() {
			ctx, cancel := context.WithTimeout(r.ctx, time.Second)
			defer cancel()
			if s, err := m.Session(ctx); err == nil {
				s.Set(ctx, "/", data, -1)
			}
		})
	}
}

// slowestWriteMillis is about how long a write takes on the worst disk that does not hang.
const slowestWriteMillis = 8000

// strikeAndLeaveDegraded strikes at random. It then heals a majority, gives the other
// members faults that last, and checks the progress of the healthy ones.
func (n *nemesis) strikeAndLeaveDegraded() {
	r := n.r
	p := startProgress(r)
	voters := r.members()[:r.shape.members-r.observers]
	later := n.changeVoteSoon(voters)
	n.strikeAtRandom()
	healthy := n.pickMajority(voters, later)
	n.c.Heal()
	r.spreadOut(max(r.trip, 800*time.Microsecond))
	for _, i := range r.members() {
		n.c.Resume(i)
		n.c.DropForwards(i, 0)
		if slices.Contains(healthy, i) {
			n.cure(i)
		}
	}
	breaks := rand.New(rand.NewPCG(r.seed, 10))
	breaking := breaks.IntN(4) == 0
	for _, i := range r.members() {
		if breaking && !slices.Contains(healthy, i) {
			n.keepBreakingConns(i, breaks)
		}
		for faults := 1 + n.rand.IntN(3); faults > 0 && !slices.Contains(healthy, i); faults-- {
			if hung := n.afflict(i); hung && !slices.Contains(voters, i) && !slices.Contains(later, i) && r.voters == 0 {
				r.work.Go(func() { n.offerVote(healthy[0], i) })
			}
		}
	}
	n.h.note("healthy from now on: %v", healthy)
	p.expect(slices.DeleteFunc(slices.Clone(healthy), func(i int) bool {
		return !slices.Contains(voters, i) || !slices.Contains(later, i)
	}))
	const settles = 15 * time.Second
	sleep(r.ctx, settles)
	term := n.c.Member(healthy[0]).RoleInfo().Term
	sleep(r.ctx, r.degradedFor-settles)
	if elections := n.c.Member(healthy[0]).RoleInfo().Term - term; elections > 3 {
		r.t.Errorf("%d elections while the faults stood still, want at most 3", elections)
	}
	p.awaitCalls()
}

// changeVoteSoon may give a member a vote during the random faults, or take one
// away. It returns the voters as they are if that succeeds.
func (n *nemesis) changeVoteSoon(voters []int) []int {
	if n.rand.IntN(4) > 0 {
		return voters
	}
	i, through := n.rand.IntN(n.c.Len()), n.rand.IntN(n.c.Len())
	promote := !slices.Contains(voters, i)
	after := n.r.faults - millis(n.rand.IntN(5000))
	n.r.work.Go(func() {
		sleep(n.r.ctx, after)
		n.r.struck("change a vote", "of %s to %v", zktest.Name(i), promote)
		ctx, cancel := context.WithTimeout(n.r.ctx, 5*time.Second)
		defer cancel()
		n.c.Member(through).SetMember(ctx, zk.Peer{ID: zktest.Name(i), Addr: zktest.Name(i), Voter: promote}, "")
	})
	if promote {
		return append(slices.Clone(voters), i)
	}
	return slices.Delete(slices.Clone(voters), i, i+1)
}

// pickMajority returns members that are a majority of each list of voters. The
// leader is seldom among them.
func (n *nemesis) pickMajority(lists ...[]int) (picked []int) {
	order := n.rand.Perm(n.c.Len())
	spare := n.rand.IntN(3) > 0
	if leader, err := n.leader(n.r.ctx); err == nil && spare {
		order = append(slices.DeleteFunc(order, func(i int) bool { return i == leader }), leader)
	}
	votes := make([]int, len(lists))
	for _, i := range order {
		needed := false
		for k, voters := range lists {
			if slices.Contains(voters, i) && votes[k] <= len(voters)/2 {
				votes[k]++
				needed = true
			}
		}
		if needed {
			picked = append(picked, i)
		}
	}
	return picked
}

// offerVote tries to promote an observer whose disk hangs. The healthy voters would then
// be no majority.
func (n *nemesis) offerVote(through, i int) {
	ctx, cancel := context.WithTimeout(n.r.ctx, 10*time.Second)
	defer cancel()
	m, id := n.c.Member(through), zktest.Name(i)
	err := m.SetMember(ctx, zk.Peer{ID: id, Addr: id, Voter: true}, "")
	list, _ := m.Members(n.r.ctx)
	if slices.ContainsFunc(list, func(m zk.MemberInfo) bool { return m.ID == id && m.Voter }) {
		n.r.t.Errorf("%s has got a vote (%v), want none while its disk hangs", id, err)
	}
}

// cure repairs a member's disk, and restarts the member if it is down.
func (n *nemesis) cure(i int) {
	n.c.SlowDisk(i, 0)
	n.c.StallDisk(i, 0)
	if !n.c.Up(i) {
		if err := n.c.Restart(n.r.ctx, i); err != nil {
			n.r.t.Errorf("restart %s: %v", zktest.Name(i), err)
		}
	}
}

// keepBreakingConns resets a member's connections every few round trips, until the run heals
// everything. A short call may get through between two resets, and a longer one never.
func (n *nemesis) keepBreakingConns(i int, random *rand.Rand) {
	a, net := zktest.Name(i), n.c.Network()
	oneWay := millis(5 + random.IntN(90))
	every := oneWay * time.Duration(5+random.IntN(16))
	n.r.struck("lasting resets", "of %s every %v, on links that take %v", a, every, oneWay)
	links := func(fault func(b string)) {
		for j := range n.c.Len() {
			if j != i {
				fault(zktest.Name(j))
			}
		}
	}
	links(func(b string) { net.Slow(a, b, oneWay) })
	reset := func() { links(func(b string) { net.Reset(a, b) }) }
	n.r.work.Go(func() { resetOften(n.r.ctx, every, reset) })
}

// afflict gives a member a fault that lasts until the run heals everything. It reports
// whether that is a hung disk.
func (n *nemesis) afflict(i int) (hung bool) {
	a, net := zktest.Name(i), n.c.Network()
	someLinks := func(kind string, fault func(b string)) {
		for j := range n.c.Len() {
			if j != i && n.rand.IntN(2) == 0 {
				n.r.struck("lasting "+kind, "%s %s", a, zktest.Name(j))
				fault(zktest.Name(j))
			}
		}
	}
	switch n.rand.IntN(16) {
	case 0, 1, 2:
		n.r.struck("lasting hung disk", "of %s", a)
		n.c.StallDisk(i, time.Hour)
		return true
	case 3, 4:
		each := millis(50 + n.rand.IntN(slowestWriteMillis)>>n.rand.IntN(4))
		n.r.struck("lasting slow disk", "of %s: %v for each write", a, each)
		n.c.SlowDisk(i, each)
	case 5, 6:
		someLinks("cut link", func(b string) { net.Stall(a, b) })
	case 7:
		someLinks("loss of what is sent", func(b string) { net.Cut(a, b) })
	case 8:
		someLinks("loss of what is received", func(b string) { net.Cut(b, a) })
	case 9, 10:
		oneWay := millis(50 + n.rand.IntN(900))
		n.h.note("a high-latency link of %s takes %v", a, oneWay)
		someLinks("high-latency link", func(b string) { net.Slow(a, b, oneWay) })
	case 11:
		stands, runs := millis(50+n.rand.IntN(1500)), millis(5+n.rand.IntN(200))
		n.r.struck("lasting busy host", "%s stands still for %v, and runs for %v", a, stands, runs)
		n.r.work.Go(func() {
			for sleep(n.r.ctx, runs) {
				n.c.Pause(i)
				sleep(n.r.ctx, stands)
				n.c.Resume(i)
			}
		})
	case 12, 13:
		rate := 1000 << n.rand.IntN(9)
		n.h.note("a low-bandwidth link of %s carries %d bytes a second", a, rate)
		someLinks("low-bandwidth link", func(b string) {
			net.Narrow(a, b, rate)
			context.AfterFunc(n.r.ctx, func() { // Heal would keep the rate, also for what is under way
				net.Narrow(a, b, 0)
				net.Reset(a, b)
			})
		})
	case 14, 15:
		d, rate := direction{a, oneOf(n.rand, false, true)}, 2000<<n.rand.IntN(8)
		n.r.struck("lasting bottleneck", "%+v carries %d bytes a second", d, rate)
		n.r.bottlenecks.throttle(n.r.ctx, d, rate, oneOf(n.rand, smallBuffer, largeBuffer))
	}
	return false
}
