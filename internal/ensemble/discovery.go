// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

const (
	probeEvery      = time.Second            // the longest pause between two rounds
	cooldownPerAddr = time.Millisecond       // a pause for each address of a fleet, which all call one instance
	callerTTL       = 5 * time.Second        // how long a caller's address is probed too
	firstLogWithin  = 100 * time.Millisecond // how soon a new ensemble sends its log to its first voters
	// electedWithin is how soon a bootstrapper is elected, if it ever is. No
	// instance gives a bootstrap up sooner.
	electedWithin = 5 * time.Second
)

// discoverAdvice is for a platform whose DNS waits for a health check, or has one address
// for the whole service.
const discoverAdvice = "let Discover return all instances, also those that are not ready, each at its own address; " +
	"if it returns only a few seeds, those need lasting disks"

// unprovenAdvice is for lists that differ for good, as lists of seeds do.
const unprovenAdvice = "an address may be stale until its instance has run for a minute: to start sooner, " +
	"let Discover return the same list everywhere, or write IP addresses into discover.Names"

// discovery is the loop around bootstrap.View, for an instance with Discover.
//
// Invariant: a caller that has heard this instance's endorsement can rely on it for
// bootstrap.Timeout.
type discovery struct {
	node  *node
	peers *peers
	boot  *bootstrapper

	leaders          *recent // those that call this instance as their seed
	newCaller        chan struct{}
	warnedSplitBrain logging.Limit
	order            maphash.Seed // fixes the order in which addresses are probed
	reached          sync.Map     // the instances that were found at their advertised addresses

	// These belong to run.
	began        time.Time
	silentSince  time.Time       // when the endorsed instance was last heard of
	lastTicket   string          // the ticket that was endorsed in the round before
	lastAnswered bool            // whether the endorsed instance answered in that round
	foundAt      time.Time       // when it met an ensemble; zero if there is none
	lastEndorsed string          // the storage id that it endorsed before it went back to itself
	covered      []string        // what the endorsed instance has last reported to probe
	answered     map[string]bool // the addresses that have answered since the leader was lost
	lead         string          // the instance to ask first, after the endorsed one has stepped back
	searches     int             // picks the next address

	mu        sync.Mutex // guards the fields below; run writes own and covers, and reads them without it
	own       bootstrap.Endorsement
	withholds bool                 // see bootstrap.View.Links
	abandoned []string             // storage ids that it has endorsed, and then left for another
	callers   map[string]caller    // by address, which Discover may not return
	named     map[string]time.Time // the addresses that others have endorsed, and when
	covers    []string             // the addresses of its present round
	reason    string               // why it waits
	list      []string             // what Discover has returned last
	listedAt  time.Time            // and when
	renewing  bool                 // noteCaller has begun a lookup
}

func newDiscovery(b *bootstrapper) *discovery {
	return &discovery{
		node: b.node, peers: b.peers, boot: b, leaders: newRecent(),
		newCaller: make(chan struct{}, 1), callers: map[string]caller{}, named: map[string]time.Time{},
		order: maphash.MakeSeed(), answered: map[string]bool{},
	}
}

// run probes whenever this member knows no leader, until it stops. A member of an
// ensemble learns the new addresses of the others that way.
func (d *discovery) run() {
	d.began = time.Now()
	d.endorseSelf()
	waitingSince := d.began // since when this member has had a log, but no leader
	for attempt := 0; ; attempt++ {
		pause, wake := min(5*time.Millisecond<<min(attempt, 10), probeEvery), d.newCaller
		switch last := d.node.lastIndex(); {
		case d.boot.roles.Role().Leader != "":
			waitingSince, pause, wake = time.Now(), probeEvery, nil
			clear(d.answered)
			if d.node.joinIs(joinAsked) {
				d.boot.join(func() []string { return nil })
			}
		case last == 0:
			probes, err := d.probeRound()
			waitingSince = time.Now()
			if members, one := d.findEnsemble(probes); one && d.node.lastIndex() == 0 {
				if next, acted := d.step(bootstrap.Observe(d.own, probes), members, err); acted {
					attempt, pause = 0, next
				}
			}
			if pause > 0 && len(d.covers) > bootstrap.Few {
				wait.Sleep(d.node.life.ctx, time.Duration(len(d.covers))*cooldownPerAddr)
			}
		case d.node.hadLeader.Load() && d.peers.skipsDial():
			// This member has had a leader at its present address, so the next
			// leader finds it without a probe.
			wake = nil
		default:
			overdue := d.peers.cluster() == "" && time.Since(waitingSince) > electedWithin
			probes := d.search(overdue)
			d.findEnsemble(probes)
			if overdue && d.bootstrapFailed(last, probes) && d.abortBootstrap(last) {
				d.endorseSelf()
				attempt, pause = 0, 0
			}
			// A new caller does not start a round. Its handshake has given its
			// address, and our probes would wake the other members in turn.
			wake = nil
		}
		if pause == 0 {
			continue
		}
		select {
		case <-time.After(pause):
		case <-wake:
			attempt = 0
		case <-d.node.life.done():
			return
		}
	}
}

// step acts on one view, whose ensemble to join has these members. If it has changed
// something, it returns when to probe next.
func (d *discovery) step(v bootstrap.View, members []bootstrap.Probe, lookUpErr error) (_ time.Duration, acted bool) {
	cfg := d.node.cfg
	d.lead = ""
	if v.EndorsedStands {
		d.covered = v.EndorsedReport.Covers
	}
	d.withhold(!d.endorsesSelf() && v.Links(d.own, d.covered))
	if len(v.Established) == 0 {
		d.foundAt = time.Time{}
		if met := d.met(); len(met) > 0 {
			d.awaitEnsemble(awaitsEnsemble, met)
			return 0, false
		}
		if leaders := union(d.leaders.list()); len(leaders) > 0 {
			d.awaitEnsemble(awaitsLeader, leaders)
			return 0, false
		}
	}
	switch v.Decide(d.own, d.endorsesSelf(), d.endorsedSilence(v.EndorsedAnswers) >= bootstrap.Timeout, cfg.Voters) {
	case bootstrap.EndorseOldest:
		d.withhold(v.Links(v.Oldest, v.OldestReport.Covers))
		d.endorse(bootstrap.Endorsement{Ticket: v.Oldest.Ticket, Addr: v.Oldest.Addr, MayVote: d.own.MayVote})
		d.covered = v.OldestReport.Covers
		return 0, true
	case bootstrap.EndorseSelf:
		d.lastEndorsed, d.lead = d.own.Storage(), v.Oldest.Addr
		d.endorseSelf()
		return 0, true
	case bootstrap.Bootstrap:
		// After a failed lookup it may have missed an instance, so it must not bootstrap.
		if lookUpErr == nil && len(d.awaitedCallers()) == 0 {
			d.bootstrapWith(v.Agreeing)
			return firstLogWithin, true
		}
	case bootstrap.Join:
		if len(members) == 0 && lookUpErr == nil {
			d.setReason(oneAddressOnly)
			d.boot.roles.reportWaiting(d.began, "waiting to join", "why", oneAddressOnly, "found", v.Established)
			return 0, false
		}
		if d.foundAt.IsZero() {
			d.foundAt = time.Now()
			return firstLogWithin, true // if this is one of the first voters, the log comes without a join
		}
		if time.Since(d.foundAt) >= firstLogWithin && len(members) > 0 {
			d.join(members)
		}
		if lookUpErr == nil {
			return 0, false // join reports what is in its way
		}
	}
	why := v.Reason(cfg.Voters)
	if callers := d.awaitedCallers(); len(callers) > 0 && d.endorsesSelf() {
		why += "; " + callers[0] + ": calls, but is not discovered yet, or is of another installation"
	}
	if lookUpErr != nil {
		why = "the other instances cannot be looked up: " + lookUpErr.Error()
	}
	d.setReason(why)
	attrs := []any{"why", why}
	// There is no advice if an ensemble exists: alone, this instance would serve a second tree.
	if len(v.Established) == 0 && !strings.Contains(why, ensembleExists) {
		advice := discoverAdvice
		if strings.Contains(why, "of another installation") {
			advice = unprovenAdvice
		} else if onLoopback(append(slices.Clone(d.covers), cfg.Advertise)) {
			advice = standaloneAdvice
		}
		attrs = append(attrs, "advice", advice)
	}
	d.boot.roles.reportWaiting(d.began, "waiting to bootstrap", attrs...)
	return 0, false
}

// awaitEnsemble is the step of an instance that has met an ensemble, and finds none
// now. It endorses no other, so none that discovers it can bootstrap.
func (d *discovery) awaitEnsemble(why string, members []string) {
	if !d.endorsesSelf() {
		d.endorseSelf()
	}
	d.setReason(fmt.Sprintf("%s; %q has met %q", why, d.node.cfg.ID, members))
	d.boot.roles.reportWaiting(d.began, "waiting to join: "+why, "members", members)
}

func (d *discovery) setReason(why string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.reason = why
}

// endorsedSilence returns how long nothing has changed about the endorsed instance.
// A probe from it counts too, since it has then heard the endorsement.
func (d *discovery) endorsedSilence(answered bool) time.Duration {
	if d.own.Ticket != d.lastTicket || answered != d.lastAnswered {
		d.lastTicket, d.lastAnswered, d.silentSince = d.own.Ticket, answered, time.Now()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if called := d.callers[d.own.Addr].last; called.After(d.silentSince) {
		d.silentSince = called
	}
	return time.Since(d.silentSince)
}

// endorsesSelf reports whether this instance is its own choice of bootstrapper.
// The caller is run, or holds d.mu.
func (d *discovery) endorsesSelf() bool {
	return strings.HasSuffix(d.own.Ticket, d.node.store.StorageID)
}

func (d *discovery) setEndorsement(e bootstrap.Endorsement) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.own = e
}

func (d *discovery) endorseSelf() {
	cfg := d.node.cfg
	ticket := bootstrap.Ticket(time.Now(), d.node.store.StorageID, !cfg.NonVoter)
	d.setEndorsement(bootstrap.Endorsement{Ticket: ticket, Addr: cfg.Advertise, MayVote: !cfg.NonVoter})
}

// endorse turns to another instance. The one before it gets no vote from now on.
func (d *discovery) endorse(e bootstrap.Endorsement) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lastEndorsed != "" {
		d.abandoned = append(d.abandoned, d.lastEndorsed)
	}
	d.abandoned = slices.DeleteFunc(d.abandoned, func(storage string) bool { return storage == e.Storage() })
	d.own, d.lastEndorsed = e, ""
}

func (d *discovery) hasAbandoned(storage string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Contains(d.abandoned, storage)
}

func (d *discovery) withhold(withholds bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.withholds = withholds
}

// endorsement is what this instance tells those that probe it.
func (d *discovery) endorsement() bootstrap.Endorsement {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.withholds && d.own.Ticket != "" && !d.endorsesSelf() {
		return d.own.Withheld()
	}
	return d.own
}

// findEnsemble returns the probes of the ensemble that this instance's list leads to, if
// any. If there are two, counting this member's own, it logs the split brain.
func (d *discovery) findEnsemble(probes []bootstrap.Probe) (members []bootstrap.Probe, one bool) {
	own, addrs := d.peers.cluster(), map[string][]string{}
	if own != "" {
		addrs[own] = []string{d.node.cfg.Advertise}
	}
	ensembles := bootstrap.Ensembles(probes)
	for cluster, found := range ensembles {
		if cluster == own || d.confirms(found, own == "" && len(ensembles) == 1) {
			members = found
			for _, p := range found {
				addrs[cluster] = append(addrs[cluster], p.Addr)
			}
		}
	}
	if len(addrs) > 1 {
		logSplitBrain(d.node.log, &d.warnedSplitBrain, addrs)
		return nil, false
	}
	return members, true
}

// join has the members of an ensemble add this instance.
func (d *discovery) join(members []bootstrap.Probe) {
	// This endorses no bootstrapper, but its address leads the instances that
	// probe this one to the ensemble.
	d.setEndorsement(bootstrap.Endorsement{Addr: members[0].Addr})
	d.node.setJoin(joinAsked)
	probed := time.Now()
	d.boot.join(func() []string {
		if time.Since(probed) > callerTTL {
			probes, _ := d.probeRound()
			members, _ = d.findEnsemble(probes)
			probed = time.Now()
		}
		v := bootstrap.Observe(d.own, members)
		return v.JoinThrough()
	})
	d.endorseSelf()
}

// bootstrapWith writes the first entry, with as many of the others as are to vote.
func (d *discovery) bootstrapWith(others []Peer) {
	cfg := d.node.cfg
	others = others[:min(len(others), cfg.Voters-1)]
	d.peers.addHints(others)
	voters := append([]Peer{{ID: cfg.ID, Voter: true}}, others...)
	err := d.boot.bootstrap(voters)
	if errors.Is(err, raft.ErrCantBootstrap) {
		err = d.bootstrapAgain(voters)
	}
	if err == nil { // The write fails if an ensemble has found this instance meanwhile.
		d.boot.adoptConfig()
		d.boot.electFirstLeader([]string{cfg.ID}) // only this instance has the entry, so it campaigns at once
	}
}

// bootstrapAgain writes the first entry where raft refuses to, because this instance
// has voted before or has aborted a bootstrap.
func (d *discovery) bootstrapAgain(voters []Peer) error {
	data := raft.EncodeConfiguration(firstConfiguration(voters))
	entry := &raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: data}
	return d.peers.net.Append(d.node.life.ctx, d.unchanged(0), d.node.store.Term(), entry)
}

// unchanged returns a check that there is no leader, and that the log ends at last.
func (d *discovery) unchanged(last uint64) func() bool {
	return func() bool { return d.node.leader() == "" && d.node.lastIndex() == last }
}

// bootstrapFailed reports whether the log, which ends at last, is of a
// bootstrap that has failed. No client has written to it, and no ensemble can
// come of it.
func (d *discovery) bootstrapFailed(last uint64, probes []bootstrap.Probe) bool {
	if d.peers.cluster() != "" {
		return false
	}
	for i := uint64(2); i <= last; i++ {
		var l raft.Log
		if d.node.store.ReadLog(i, &l) != nil {
			return false
		}
		if _, err := state.ReadEpoch(l.Data); err != nil && l.Type != raft.LogNoop {
			return false
		}
	}
	// A leader has two entries before any other member has one. So a log with
	// only the first entry shows that no leader was elected.
	return last == 1 || bootstrap.Abandoned(d.node.cfg.ID, d.node.voters(), probes)
}

// abortBootstrap discards the log, which ends at last, unless there is a leader.
//
// Raft cannot empty a log, but it replaces entries by those of another term. So this
// instance sends itself a first entry of term 0, which gives way to any leader's.
// An empty message comes first, and makes a candidate a follower. If raft campaigns
// again in between, its term is newer, and it rejects the entry.
func (d *discovery) abortBootstrap(last uint64) bool {
	n, net := d.node, d.peers.net
	term, voters := n.store.Term(), n.voters()
	if net.Append(n.life.ctx, d.unchanged(last), term) != nil ||
		net.Append(n.life.ctx, d.unchanged(last), term, &raft.Log{Index: 1, Type: raft.LogNoop}) != nil {
		return false
	}
	n.log.Info("bootstrap failed; restarting discovery", "voters", voters)
	d.boot.onConfig(nil)
	return true
}
