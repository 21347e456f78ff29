// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"flag"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
)

var operators = flag.Int("sim.operators", 0, "seeds of TestOperatorMistakes; 0 lets the size of the run decide")

// TestOperatorMistakes has a tired operator bootstrap an ensemble, change its
// servers and recover its quorum. Any step may be repeated, be the last of its
// procedure, or be followed by a mishap. The referee says what must hold anyway.
func TestOperatorMistakes(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a long series of procedures")
	t.Parallel()
	// Four seeds have every style. Seed 559 recovers the quorum of a bootstrap that has not finished.
	testsize.Search(t, seedsOf(*operators, testsize.Pick(1, 4), 559), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			o := &operator{site: newSite(t, seed), rand: rand.New(rand.NewPCG(seed, 9))}
			defer o.close()
			stuck := time.AfterFunc(time.Hour, func() { panic("a step hangs, after\n" + o.schedule.text()) })
			defer stuck.Stop()
			o.work()
			o.tidyUp()
		})
	})
}

// operator draws the schedule. No draw depends on what the members do, so a seed
// always has the same steps.
type operator struct {
	*site
	rand    *rand.Rand
	lists   [][]*machine // every list of servers so far, the present one last
	fatigue int          // the chance of a mishap after a step, in percent
}

// procedure is a series of steps from the manual.
type procedure []func()

// forEach returns a procedure with one step for each machine.
func forEach(machines []*machine, step func(*machine)) (p procedure) {
	for _, m := range machines {
		p = append(p, func() { step(m) })
	}
	return p
}

func pickOne[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

func except(machines []*machine, others ...*machine) []*machine {
	return slices.DeleteFunc(slices.Clone(machines), func(m *machine) bool { return slices.Contains(others, m) })
}

func (o *operator) chance(percent int) bool { return o.rand.IntN(100) < percent }

func (o *operator) list() []*machine { return o.lists[len(o.lists)-1] }

// some returns up to n of the machines, in a random order.
func (o *operator) some(n int, machines []*machine) []*machine {
	machines = slices.Clone(machines)
	o.rand.Shuffle(len(machines), func(i, j int) { machines[i], machines[j] = machines[j], machines[i] })
	return machines[:min(n, len(machines))]
}

func (o *operator) shuffled(machines []*machine) []*machine { return o.some(len(machines), machines) }

// anyone returns a machine, most often one on the list.
func (o *operator) anyone() *machine { return pickOne(o.rand, slices.Concat(o.list(), o.machines)...) }

// upTo returns a random part of one of the limits.
func (o *operator) upTo(limits ...time.Duration) time.Duration {
	return time.Duration(o.rand.Int64N(int64(pickOne(o.rand, limits...))))
}

func (o *operator) waitUpTo(limits ...time.Duration) { time.Sleep(o.upTo(limits...)) }

func (o *operator) work() {
	o.fatigue = pickOne(o.rand, 5, 15, 30)
	o.lists = [][]*machine{o.machines[:pickOne(o.rand, 3, 3, 3, 4, 5)]}
	o.follow(o.bootstrap())
	for range 3 {
		if o.chance(70) { // the last procedure may have left machines down
			o.startList()
			o.waitUpTo(10 * time.Second)
		}
		draw := []func() procedure{o.loseQuorum, o.loseQuorum, o.loseQuorum, o.changeServers, o.replaceDisk}
		if o.style == followedPeers {
			draw = append(draw, o.changeServers, o.changeServers, o.changeServers)
		}
		o.follow(pickOne(o.rand, draw...)())
	}
}

// follow carries out a procedure, more or less.
func (o *operator) follow(p procedure) {
	for len(p) > 0 && !o.t.Failed() {
		p[0]()
		if !o.chance(o.fatigue / 3) { // or else the step is repeated
			p = p[1:]
		}
		if o.chance(o.fatigue) {
			o.waitUpTo(30*time.Millisecond, 300*time.Millisecond, 3*time.Second)
			o.mishap()
		}
		o.waitUpTo(300*time.Millisecond, 3*time.Second, 3*time.Second, 20*time.Second)
		if o.chance(o.fatigue / 4) {
			o.note("give up")
			return
		}
	}
}

func (o *operator) mishap() {
	m := o.anyone()
	pickOne(o.rand,
		func() { o.kill(m) },
		func() { o.reboot(m) },
		func() { o.split(o.some(1+o.rand.IntN(2), o.list())) },
		o.heal,
		func() { o.recoverAt(m) },
		func() {
			o.emptyByMistake(m)
			o.reboot(m)
		},
		func() {
			o.configure(m, pickOne(o.rand, o.lists...))
			o.reboot(m)
		},
		func() {
			o.configure(m, []*machine{m})
			o.reboot(m)
		},
	)()
}

// reboot stops a machine if it runs, gracefully or not, and starts it again.
func (o *operator) reboot(m *machine) {
	if o.chance(50) {
		o.shutDown(m)
	}
	o.kill(m)
	o.waitUpTo(50*time.Millisecond, 3*time.Second)
	o.start(m)
}

// install restarts a machine with the present list.
func (o *operator) install(m *machine) {
	o.configure(m, o.list())
	o.reboot(m)
}

// startList starts the machines on the list, with their old files if they have any.
func (o *operator) startList() {
	for _, m := range o.list() {
		if m.list == nil {
			o.configure(m, o.list())
		}
		o.start(m)
	}
}

func (o *operator) bootstrap() procedure {
	return forEach(o.shuffled(o.list()), o.install)
}

func (o *operator) replaceDisk() procedure {
	m := pickOne(o.rand, o.list()...)
	return procedure{func() { o.emptyByMistake(m) }, func() { o.start(m) }}
}

// changeServers edits the list, or goes back to an earlier one. It starts the new
// servers, restarts the others in turn, and retires those that were dropped.
func (o *operator) changeServers() procedure {
	old := o.list()
	next := slices.Concat(o.some(1+o.rand.IntN(len(old)), old), o.some(o.rand.IntN(3), except(o.machines, old...)))
	if o.chance(25) {
		next = pickOne(o.rand, o.lists...)
	}
	if o.style == discovered && len(next) < 3 {
		next = old
	}
	o.lists = append(o.lists, next)
	o.note("change the servers from %v to %v", old, next)
	added := except(next, old...)
	return slices.Concat(
		forEach(added, o.install),
		forEach(o.shuffled(except(next, added...)), o.install),
		forEach(except(old, next...), func(m *machine) { o.retire(m, pickOne(o.rand, next...)) }),
	)
}

// loseQuorum cuts a minority off from the rest, which is dead or only seems so,
// and recovers the quorum there. Then the rest returns, and one side is given up.
func (o *operator) loseQuorum() procedure {
	survivors := o.some(1+o.rand.IntN(max(len(o.list())/2, 1)), o.list())
	lost := o.shuffled(except(o.list(), survivors...))
	dead := lost[o.rand.IntN(len(lost)+1):]
	outage := func() {
		o.split(survivors)
		for _, m := range dead {
			o.kill(m)
		}
	}
	recovered := survivors[:1:1]
	if o.chance(50) { // a colleague on the other side has the same idea
		recovered = append(recovered, lost[:min(len(lost), 1)]...)
	}
	back := append(forEach(dead, o.start), o.heal, func() { o.startAll(survivors) })
	o.rand.Shuffle(len(back), func(i, j int) { back[i], back[j] = back[j], back[i] })
	return slices.Concat(
		procedure{outage},
		forEach(recovered, o.recoverAt),
		back,
		procedure{func() { o.waitUpTo(2 * meetWithin) }},
		pickOne(o.rand,
			forEach(o.list(), func(m *machine) { o.takeAdvice(m) }),
			o.goBack(survivors, lost),
			o.restartApart(survivors, lost),
		),
	)
}

// restartApart is what an operator tries first on members that refuse to serve.
func (o *operator) restartApart(survivors, lost []*machine) procedure {
	return slices.Concat(procedure{func() { o.split(survivors) }}, forEach(lost, o.reboot), procedure{o.heal})
}

// goBack undoes a recovery, as docs/recovery.md says.
func (o *operator) goBack(survivors, lost []*machine) procedure {
	return slices.Concat(
		forEach(survivors, o.shutDown),
		forEach(lost, o.start),
		forEach(lost[:min(len(lost), 1)], o.recoverAt),
		forEach(survivors, o.emptyByMistake),
		forEach(survivors, o.start),
	)
}

// recoverAt confirms whatever a dry run says, without a look at the lost members.
// Often a survivor is killed or cut off while the recovery is under way: among
// the promises, or in the election after the new configuration is written.
func (o *operator) recoverAt(m *machine) {
	interrupted, delay, victim := o.chance(40), o.upTo(8*o.diskTime), o.rand.Int()
	fault := pickOne(o.rand, o.kill, o.kill, o.kill, o.isolate, func(m *machine) {
		o.kill(m)
		o.start(m)
	})
	time.Sleep(4 * time.Second) // for the survivors to give up on their leader
	began := time.Now()
	plan, ok := o.planRecovery(m)
	if !ok {
		return
	}
	probeRound, member := time.Since(began), m.member
	call, returned := context.WithCancel(context.Background())
	go func() {
		defer returned()
		o.recoverQuorum(member, plan)
	}()
	if interrupted {
		if promises := 3 * o.diskTime; delay < promises {
			sleep(call, probeRound+delay) // the call begins with the same probe round
		} else {
			o.awaitAppend(call, o.named(plan.Source))
			sleep(call, delay-promises)
		}
		fault(o.named(plan.Survivors[victim%len(plan.Survivors)]))
	}
	<-call.Done()
}

// takeAdvice starts a member with an empty directory if it says so, and reports that.
func (o *operator) takeAdvice(m *machine) (emptied bool) {
	err := o.complaint(m)
	emptied = errors.Is(err, zk.ErrWiped) || errors.Is(err, zk.ErrNotMember) ||
		isLeftBehind(err) && o.successorRuns(m)
	if emptied {
		o.note("%v says: %.120v", m, err)
		o.kill(m)
		o.referee.advisedToEmpty(m)
		o.empty(m)
	}
	o.start(m)
	return emptied
}

// tidyUp ends all faults, and follows the manual until it has nothing more to say.
// The members that serve then show the referee what has become of the writes.
func (o *operator) tidyUp() {
	o.note("tidy up")
	o.heal()
	o.startList()
	o.startAll(o.machines)
	for round, acted := 0, true; acted && !o.t.Failed(); round++ {
		time.Sleep(2 * siteTimeout)
		if o.referee.hasTwoHolders() {
			time.Sleep(rivalWithin)
		}
		acted = round < 3 && o.repair()
	}
}

// repair recovers a quorum if it can, or else takes advice. It reports whether there
// was anything to do.
func (o *operator) repair() (acted bool) {
	for _, m := range o.machines {
		if plan, ok := o.planRecovery(m); ok {
			o.recoverQuorum(m.member, plan)
			return true
		}
	}
	for _, m := range o.machines {
		acted = o.takeAdvice(m) || acted
	}
	return acted
}
