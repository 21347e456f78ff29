// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

var onlyEvent = flag.String("sim.event", "", "a regular expression: run only the membership events whose names match")

func eventEnabled(name string) bool { return regexp.MustCompile(*onlyEvent).MatchString(name) }

// event is a fault or a membership change that happens to a healthy ensemble.
type event struct {
	name string
	do   func(*memberRun) error
}

var memberEvents = []event{
	{"arrive", func(e *memberRun) error {
		return e.arrive(joinMethod(e.rand.IntN(joinMethods)), joinFault(e.rand.IntN(joinFaults)), e.rand.IntN(4) > 0)
	}},
	{"arrive in pairs", (*memberRun).arriveInPairs},
	{"depart", func(e *memberRun) error { return e.depart(e.any(e.members())) }},
	{"lose a reply", func(e *memberRun) error {
		return e.loseReply(moment(e.rand.IntN(moments)), e.upTo(15*time.Second)*time.Duration(e.rand.IntN(2)), e.rand.IntN(2) == 0)
	}},
	{"roll back", func(e *memberRun) error { return e.rollBack(e.any(e.members()), e.rand.IntN(2) == 0) }},
	{"slow leader", func(e *memberRun) error { return e.slowLeader(millis(20 + e.rand.IntN(500))) }},
	{"slow followers", func(e *memberRun) error { return e.slowFollowers(millis(20 + e.rand.IntN(3500))) }},
	{"pause", func(e *memberRun) error { return e.pause(e.any(e.members()), millis(500+e.rand.IntN(4500)), unlucky) }},
	{"pause the leader", func(e *memberRun) error {
		l, err := e.leader()
		if err != nil {
			return err
		}
		return e.pause(l, millis(500+e.rand.IntN(4500)), unlucky)
	}},
	{"wrong clock", func(e *memberRun) error {
		return e.wrongClock([]time.Duration{-year, -time.Hour, time.Minute, time.Hour, 24 * time.Hour, year, 10 * year}[e.rand.IntN(7)])
	}},
	{"hand over to a laggard", (*memberRun).handOverToLaggard},
	{"lose the sender", (*memberRun).loseSender},
	{"move", func(e *memberRun) error { return e.move(e.rand.IntN(2) == 0, true) }},
	{"crash", func(e *memberRun) error { return e.crash(1 + e.rand.IntN(len(e.members()))) }},
}

// runEvent runs one random event, and then heals the ensemble.
func (e *memberRun) runEvent() error {
	list := slices.DeleteFunc(slices.Clone(memberEvents), func(b event) bool { return !eventEnabled(b.name) })
	b := event{"nothing", func(e *memberRun) error { sleep(e.whole, 10*time.Second); return nil }}
	if len(list) > 0 {
		b = list[e.rand.IntN(len(list))]
	}
	if len(e.members()) > most {
		b = event{"too many", func(e *memberRun) error { return e.depart(e.any(e.members())) }}
	}
	if err := b.do(e); err != nil {
		return fmt.Errorf("%s: %w", b.name, err)
	}
	if err := e.heal(); err != nil {
		return fmt.Errorf("%s: healed: %w", b.name, err)
	}
	return nil
}

// joinMethod is how a new member joins an ensemble.
type joinMethod int

const (
	listed      joinMethod = iota // Peers lists all members and itself; an operator adds it
	asks                          // it asks to be added itself
	alone                         // Peers are itself alone: it has an ensemble of its own, and is added all the same
	behind                        // Peers are itself and one member; somebody adds it
	joinMethods int        = iota
)

func (w joinMethod) String() string {
	return [...]string{"with the right Peers", "with Join", "with itself as its only peer", "with Peers that lack members"}[w]
}

// joinFault is the fault that is present when a new member first starts.
type joinFault int

const (
	noFault joinFault = iota
	othersDown
	othersSilent
	othersFar
	partitioned
	joinFaults int = iota
)

func (t joinFault) String() string {
	return [...]string{"all is well", "the others are down", "the others do not answer", "answers take long", "it is partitioned"}[t]
}

// arrive has a new member join.
func (e *memberRun) arrive(w joinMethod, wrong joinFault, voter bool) error {
	before, n := e.members(), e.c.Len()
	name := zktest.Name(n)
	e.h.note("%s starts %v while %v; voter: %v", name, w, wrong, voter)
	ctx, cancel := context.WithTimeout(e.whole, time.Minute)
	defer cancel()
	switch wrong {
	case othersDown:
		for _, i := range before {
			if err := e.c.Crash(i); err != nil {
				return err
			}
		}
	case othersSilent:
		for _, i := range before {
			e.c.Pause(i)
		}
	case othersFar:
		far := millis(150 + e.rand.IntN(700))
		for _, i := range before {
			e.c.Network().Slow(name, zktest.Name(i), far)
			e.c.Network().Slow(zktest.Name(i), name, far)
		}
	case partitioned:
		e.c.Isolate(n)
	}
	begin := func(cfg *zk.Config) {
		switch w {
		case asks:
			cfg.NonVoter = !voter
			for _, i := range before {
				cfg.Join = append(cfg.Join, e.places.of(i))
			}
		case alone:
			cfg.Peers = e.peers(n)
		case behind:
			cfg.Peers = e.peers(before[0], n)
		default:
			cfg.Peers = e.peers(append(e.others(n), n)...)
		}
	}
	if _, err := e.c.Start(ctx, begin); err != nil {
		return err
	}
	sleep(ctx, e.upTo(3*time.Second))
	if err := e.heal(); err != nil {
		return fmt.Errorf("%s is there, and was not added yet: %w", name, err)
	}
	if e.rand.IntN(2) == 0 && len(e.voters()) >= fewest { // two voters tolerate no failure
		if err := e.injectFault(e.any(before)); err != nil {
			return err
		}
	}
	if err := e.admit(n, w, voter); err != nil {
		e.h.note("%s is not added: %v", name, err)
		if w != alone {
			return err
		}
		return e.c.Crash(n)
	}
	e.mute[n] = !voter
	e.addWriter(n)
	return nil
}

// arriveInPairs starts two new members that name each other and one member,
// while the others are down. They are a majority of the peers that they know.
// They may be added later, unless they have bootstrapped their own ensemble by
// then.
func (e *memberRun) arriveInPairs() error {
	before, n := e.members(), e.c.Len()
	pair := []int{n, n + 1}
	old := e.any(before)
	for _, i := range before {
		if err := e.c.Crash(i); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(e.whole, time.Minute)
	defer cancel()
	for range pair {
		if _, err := e.c.Start(ctx, func(cfg *zk.Config) { cfg.Peers = e.peers(old, n, n+1) }); err != nil {
			return err
		}
	}
	alone := e.upTo(20 * time.Second)
	e.h.note("%s and %s start, and have nobody but each other for %v", zktest.Name(n), zktest.Name(n+1), alone)
	sleep(ctx, alone)
	if err := e.heal(); err != nil {
		return err
	}
	for _, i := range pair {
		if err := e.admit(i, listed, true); err != nil {
			e.h.note("%s is not added: %v", zktest.Name(i), err)
			if alone < 9*time.Second || !errors.Is(err, zk.ErrClusterMismatch) { // it has not bootstrapped yet
				return err
			}
			if err := e.c.Crash(i); err != nil {
				return err
			}
			continue
		}
		e.addWriter(i)
	}
	return nil
}

// admit adds a new member, or waits until it is added.
func (e *memberRun) admit(n int, w joinMethod, voter bool) error {
	if w == asks {
		ctx, cancel := context.WithTimeout(e.whole, 30*time.Second)
		defer cancel()
		return e.c.Member(n).Ready(ctx)
	}
	return e.ask(func(ctx context.Context, m *zk.Member) error {
		return m.AddMember(ctx, zk.Peer{ID: zktest.Name(n), Addr: e.places.of(n), Voter: voter})
	})
}

// injectFault injects a fault into one member that the others can tolerate.
func (e *memberRun) injectFault(i int) error {
	name := zktest.Name(i)
	switch e.rand.IntN(5) {
	case 0:
		e.h.note("kill %s", name)
		return e.c.Crash(i)
	case 1:
		e.h.note("cut %s off", name)
		e.c.Isolate(i)
	case 2:
		each := millis(e.rand.IntN(200))
		e.h.note("each write to the disk of %s takes %v", name, each)
		e.c.SlowDisk(i, each)
	case 3:
		far := millis(e.rand.IntN(200))
		e.h.note("%s is far: %v", name, far)
		for _, j := range e.others(i) {
			e.c.Network().Slow(name, zktest.Name(j), far)
			e.c.Network().Slow(zktest.Name(j), name, far)
		}
	}
	return nil
}

// An ensemble has at least fewest voters, and seldom more than most members.
const fewest, most = 3, 5

// depart removes a member while another one may be down or slow. If too few
// would remain, a new one joins first.
func (e *memberRun) depart(i int) error {
	if len(e.voters()) <= fewest {
		if err := e.arrive(listed, noFault, true); err != nil {
			return err
		}
		if err := e.heal(); err != nil {
			return err
		}
	}
	if err := e.injectFault(e.any(e.others(i))); err != nil {
		return err
	}
	return e.remove(i)
}

// fallBehind stops a follower and writes so much that it needs a snapshot when
// it comes back.
func (e *memberRun) fallBehind() (leader, laggard int, err error) {
	if leader, err = e.leader(); err != nil {
		return 0, 0, err
	}
	laggard = e.any(e.others(leader))
	if err := e.c.Crash(laggard); err != nil {
		return 0, 0, err
	}
	if err := e.burst(leader, 200); err != nil {
		return 0, 0, err
	}
	ctx, cancel := context.WithTimeout(e.whole, 20*time.Second)
	defer cancel()
	if err := e.c.Member(leader).Compact(ctx); err != nil {
		return 0, 0, err
	}
	return leader, laggard, e.burst(leader, 10)
}

// loseReply has a follower install a snapshot, and loses its reply at the
// given moment. The connection breaks or, if late is positive, the reply is
// delayed by that much. The leader may die soon after.
func (e *memberRun) loseReply(at moment, late time.Duration, dies bool) error {
	leader, laggard, err := e.fallBehind()
	if err != nil {
		return err
	}
	from, to := zktest.Name(laggard), zktest.Name(leader)
	e.h.note("%s receives a snapshot from %s; when %v an answer is lost, or late by %v; the leader dies: %v", from, to, at, late, dies)
	reached := e.taps.await(laggard, at, func() {
		if late > 0 {
			e.c.Network().Cut(from, to)
		} else {
			e.c.Network().Reset(from, to)
		}
	})
	if err := e.up(laggard); err != nil {
		return err
	}
	if err := e.burst(leader, 3); err != nil { // the entries after the snapshot
		return err
	}
	select {
	case <-reached:
	case <-time.After(20 * time.Second):
		return errors.New("the follower has not come that far")
	}
	sleep(e.whole, late)
	e.c.Heal()
	if !dies {
		ctx, cancel := context.WithTimeout(e.whole, 5*time.Second)
		defer cancel()
		if err := e.c.Member(laggard).Ready(ctx); err != nil {
			return fmt.Errorf("%s does not catch up after one lost answer: %w", from, err)
		}
		return nil
	}
	sleep(e.whole, e.upTo(2*time.Second))
	if err := e.c.Crash(leader); err != nil {
		return err
	}
	sleep(e.whole, e.upTo(3*time.Second))
	return nil
}

// rollBack starts a member from an older copy of its disk, which was made while
// it ran or while it was down.
func (e *memberRun) rollBack(i int, running bool) error {
	name := zktest.Name(i)
	e.h.note("copy the disk of %s; it runs: %v", name, running)
	if !running {
		if err := e.c.Crash(i); err != nil {
			return err
		}
	}
	restore, err := e.c.CopyDisk(i)
	if err != nil {
		return err
	}
	if err := e.up(i); err != nil {
		return err
	}
	if _, err := e.writeThrough(i, 10*time.Second); err != nil {
		return err
	}
	for range e.rand.IntN(2) {
		if err := e.burst(i, 1+e.rand.IntN(200)); err != nil {
			return err
		}
	}
	if err := e.awaitReady(10 * time.Second); err != nil { // all members have the writes that it will lose
		return err
	}
	e.rolled[i] = true
	for range 1 + e.rand.IntN(2) { // it also forgets what it did in between
		if !e.belongs(i) {
			return nil
		}
		e.h.note("%s starts from the copy", name)
		if err := e.c.Crash(i); err != nil {
			return err
		}
		if err := restore(); err != nil {
			return err
		}
		if err := e.up(i); err != nil {
			return err
		}
		sleep(e.whole, e.upTo(5*time.Second))
	}
	return nil
}

// slowLeader slows the leader's disk down. Another member must take over soon
// (P20).
func (e *memberRun) slowLeader(each time.Duration) error {
	l, err := e.leader()
	if err != nil {
		return err
	}
	e.h.note("each write to the disk of %s, which leads, takes %v", zktest.Name(l), each)
	e.c.SlowDisk(l, each)
	sleep(e.whole, 20*time.Second)
	now, err := e.leader()
	if err != nil {
		return err
	}
	if now == l && each > 50*time.Millisecond && !e.spared[l] && len(e.voters()) > 1 {
		return fmt.Errorf("%s still leads after 20 s in which each write to its disk took %v", zktest.Name(l), each)
	}
	e.spared[l] = true
	return nil
}

func (e *memberRun) term() (newest uint64) {
	for _, i := range e.members() {
		if e.c.Up(i) {
			newest = max(newest, e.c.Member(i).RoleInfo().Term)
		}
	}
	return newest
}

// slowFollowers slows the disks of all followers down, which must not cause an
// election.
func (e *memberRun) slowFollowers(each time.Duration) error {
	l, err := e.leader()
	if err != nil {
		return err
	}
	e.h.note("each write to the disks of all but %s, which leads, takes %v", zktest.Name(l), each)
	before := e.term()
	for _, i := range e.others(l) {
		e.c.SlowDisk(i, each)
	}
	sleep(e.whole, 30*time.Second)
	if now := e.term(); now != before {
		return fmt.Errorf("%d elections in 30 s in which each write to the disks of followers took %v", now-before, each)
	}
	return nil
}

// unlucky is how long writes may wait where an election is lost before one is
// won.
const unlucky = 3 * time.Second

// pause stops a member for a while. Writes through others resume soon after the
// pause.
func (e *memberRun) pause(i int, d, soon time.Duration) error {
	e.h.note("pause %s for %v", zktest.Name(i), d)
	e.c.Pause(i)
	sleep(e.whole, d)
	e.c.Resume(i)
	took, err := e.writeThrough(e.any(e.others(i)), 10*time.Second)
	if err == nil && took > soon {
		err = fmt.Errorf("the first write takes %v after a pause of %v", took, d)
	}
	return err
}

const year = 365 * 24 * time.Hour

// wrongClock makes a member with a wrong clock the leader. Nothing expires
// early. Once the clock is corrected, so are the timestamps of znodes.
func (e *memberRun) wrongClock(by time.Duration) error {
	l, err := e.leader()
	if err != nil {
		return err
	}
	if len(e.voters()) < 2 {
		return nil // nobody else can lead
	}
	i := e.any(e.otherVoters(l))
	e.h.note("the clock of %s, which is to lead, is wrong by %v", zktest.Name(i), by)
	path := fmt.Sprint("/lasts-", e.c.Len(), "-", e.rand.Uint32())
	if err := e.on(e.any(e.members()), func(ctx context.Context, s *zk.Session) error {
		_, err := s.Txn(ctx, zk.OpCreate(path, nil, zk.Persistent).WithTTL(time.Hour))
		return err
	}); err != nil {
		return err
	}
	e.clocks.jump(i, by)
	if err := e.lead(i); err != nil {
		return err
	}
	sleep(e.whole, e.upTo(10*time.Second))
	e.clocks.jump(i, -by)
	if err := e.lead(e.any(e.otherVoters(i))); err != nil {
		return err
	}
	return e.on(e.any(e.members()), func(ctx context.Context, s *zk.Session) error {
		if err := s.Sync(ctx); err != nil {
			return err
		}
		if _, there, err := s.Exists(ctx, path); err != nil || !there {
			return fmt.Errorf("what was to last an hour is there: %v, %v", there, err)
		}
		if off := time.Until(s.Now()); off.Abs() > time.Minute {
			return fmt.Errorf("all clocks are correct again, and the ensemble's time is %v ahead", off)
		}
		return nil
	})
}

// lead makes a member the leader.
func (e *memberRun) lead(i int) error {
	ctx, cancel := context.WithTimeout(e.whole, 20*time.Second)
	defer cancel()
	for {
		l, err := e.leader()
		if err != nil || l == i {
			return err
		}
		err = e.c.Member(l).TransferLeadership(ctx, zktest.Name(i))
		if !sleep(ctx, 50*time.Millisecond) {
			return fmt.Errorf("%s is to lead: %w", zktest.Name(i), err)
		}
	}
}

// on runs an operation with the session of a healthy member.
func (e *memberRun) on(i int, do func(ctx context.Context, s *zk.Session) error) error {
	ctx, cancel := context.WithTimeout(e.whole, 10*time.Second)
	defer cancel()
	s, err := e.session(ctx, i)
	if err != nil {
		return err
	}
	return do(ctx, s)
}

// handOverToLaggard transfers leadership to a follower that is still receiving
// a snapshot. The transfer may fail, but writes must continue.
func (e *memberRun) handOverToLaggard() error {
	leader, laggard, err := e.fallBehind()
	if err != nil {
		return err
	}
	e.h.note("%s is to lead, and receives a snapshot that takes long", zktest.Name(laggard))
	begun := e.taps.await(laggard, snapshotBegun, func() { e.c.SlowDisk(laggard, 4*time.Second) })
	if err := e.up(laggard); err != nil {
		return err
	}
	select {
	case <-begun:
	case <-time.After(20 * time.Second):
		return errors.New("no snapshot was sent")
	}
	ctx, cancel := context.WithTimeout(e.whole, 4*time.Second)
	defer cancel()
	err = e.c.Member(leader).TransferLeadership(ctx, zktest.Name(laggard))
	e.h.note("the transfer has ended: %v", err)
	_, err = e.writeThrough(leader, 3*time.Second)
	return err
}

// loseSender partitions the leader while a follower receives a snapshot from
// it. The others need that one's vote.
func (e *memberRun) loseSender() error {
	leader, laggard, err := e.fallBehind()
	if err != nil {
		return err
	}
	e.h.note("%s is partitioned while it sends a snapshot to %s", zktest.Name(leader), zktest.Name(laggard))
	begun := e.taps.await(laggard, snapshotBegun, func() { e.c.Isolate(leader) })
	if err := e.up(laggard); err != nil {
		return err
	}
	select {
	case <-begun:
	case <-time.After(20 * time.Second):
		return errors.New("no snapshot was sent")
	}
	if took, err := e.writeThrough(laggard, 12*time.Second); err != nil {
		return fmt.Errorf("without the leader %s takes no writes for %v: %w", zktest.Name(laggard), took, err)
	}
	return nil
}

// move has members come back on new addresses, all at once or one after the
// other. A snapshot has the old ones; Peers may list the new ones.
func (e *memberRun) move(together, told bool) error {
	e.h.note("all members move, together: %v; Peers are updated: %v", together, told)
	e.told = told
	ids := e.members()
	for _, i := range ids {
		ctx, cancel := context.WithTimeout(e.whole, 10*time.Second)
		err := e.c.Member(i).Compact(ctx)
		cancel()
		if err != nil {
			return err
		}
	}
	for _, i := range ids {
		if err := e.c.Crash(i); err != nil {
			return err
		}
		e.places.move(i)
		if together {
			continue
		}
		if err := e.up(i); err != nil {
			return err
		}
		if err := e.awaitReady(10 * time.Second); err != nil {
			return err
		}
	}
	return nil
}

// crash kills some members at once.
func (e *memberRun) crash(n int) error {
	ids := e.members()
	e.rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	var names []string
	for _, i := range ids[:n] {
		names = append(names, zktest.Name(i))
		if err := e.c.Crash(i); err != nil {
			return err
		}
	}
	e.h.note("%s are killed", strings.Join(names, ", "))
	sleep(e.whole, e.upTo(3*time.Second))
	return nil
}

// follower picks a member that does not lead.
func (e *memberRun) follower(do func(i int) error) error {
	l, err := e.leader()
	if err != nil {
		return err
	}
	return do(e.any(e.others(l)))
}
