// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/rank"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

const (
	// leaderDownTimeout bounds one kindLeaderDown call, with the voter's own probe.
	leaderDownTimeout = 500 * time.Millisecond

	// campaignSpacing keeps the voters from campaigning at the same time.
	campaignSpacing = 150 * time.Millisecond

	// campaignTimeout bounds the wait for a busy raft to begin a campaign.
	campaignTimeout = 200 * time.Millisecond
)

// failover starts an election without waiting for raft's timeout (D17). A voter
// notices that the leader's process has ended: its connections break, and its address
// refuses connections. Or it notices that the leader has fallen silent
// (failover_silence.go), or is degraded (handover.go). The voter asks the others
// whether they see the same.
//
// Invariant: a member campaigns early only if a quorum agrees, so it never deposes
// a healthy leader.
type failover struct {
	node   *node
	peers  *peers
	health *health
	vetoes func(id string) bool // see handover.vetoes
	view   func() rank.View     // see handover.view

	silence    silence
	backing    backing
	campaigned atomic.Uint64 // the last term that this member has tried to end
	ahead      atomic.Uint64 // the last term in which the other follower of three had a shorter log
	wake       chan struct{} // tells awaitDelay that ahead has changed

	confirmed atomic.Pointer[time.Time] // when it last agreed with a voter whose turn comes before its own

	mu        sync.Mutex        // guards the fields below
	lost      map[string]uint64 // the newest incarnation of each member whose connections broke
	suspected uint64            // the term whose leader is being checked
}

func newFailover(n *node, p *peers, h *health) *failover {
	f := &failover{node: n, peers: p, health: h, lost: map[string]uint64{}, wake: make(chan struct{}, 1)}
	f.silence.slack, f.silence.load = n.cfg.tick(), n.load
	return f
}

// connLost reports that the last raft connection from a member has broken.
func (f *failover) connLost(id string, incarnation uint64) {
	f.mu.Lock()
	f.lost[id] = max(f.lost[id], incarnation)
	f.mu.Unlock()
	if !f.node.life.booting() {
		f.suspectLeader()
	}
}

// forget drops members that have left the ensemble.
func (f *failover) forget(ids []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range ids {
		delete(f.lost, id)
	}
}

// retain drops the members for which keep is false. A member's connections may break
// after it has left.
func (f *failover) retain(keep func(id string) bool) {
	f.mu.Lock()
	ids := slices.Collect(maps.Keys(f.lost))
	f.mu.Unlock()
	f.forget(slices.DeleteFunc(ids, keep))
}

// suspectLeader checks on the leader if its connections have broken. Raft may learn of
// a leader just after that, so each change of leader calls it too.
func (f *failover) suspectLeader() {
	leader, incarnation, term := f.peers.net.Leader()
	f.mu.Lock()
	defer f.mu.Unlock()
	if leader == "" || f.lost[leader] < incarnation || f.suspected == term {
		return
	}
	f.suspected = term
	f.node.life.Spawn(func() {
		f.replaceLeader(leader, incarnation, term)
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.suspected == term {
			f.suspected = 0
		}
	})
}

// processEnded reports whether a member's connections have broken, and its address
// refuses connections or has a newer incarnation. Raft's last contact does not
// help, because a busy raft reads the last messages long after the connections broke.
// A process that is ending may still accept a connection, so callers try again.
func (f *failover) processEnded(ctx context.Context, id string, incarnation uint64) bool {
	f.mu.Lock()
	lost, broke := f.lost[id]
	f.mu.Unlock()
	if !broke || lost < incarnation || f.peers.net.HasConnFrom(id, incarnation) {
		return false
	}
	who, err := f.peers.net.Probe(ctx, id)
	if who.ID == id {
		return who.Incarnation != incarnation
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

// replaceLeader campaigns once a quorum confirms that the leader is down. It gives
// up when the leader is back, or another term begins.
func (f *failover) replaceLeader(leader string, incarnation, term uint64) {
	n, net := f.node, f.peers.net
	delay, votes := f.campaignDelay(n.cfg.ID, leader, n.load.Allowance())
	if !votes || !f.yieldToFasterDisks() {
		return
	}
	ctx, cancel := n.load.WithTimeout(n.life.ctx, 4*leaderDownTimeout+delay)
	defer cancel()
	follows := func() bool { return f.follows(leader, term) }
	for n.raft.State() == raft.Follower && follows() && !net.HasConnFrom(leader, incarnation) {
		if f.processEnded(ctx, leader, incarnation) && !net.Installing() {
			if !f.awaitDelay(ctx, delay, term) {
				return
			}
			delay = 0
			if f.confirmLeaderDown(ctx, leader, incarnation, term) && f.campaign(ctx, term, follows) {
				n.log.Info("the leader's process is gone", "leader", leader, "term", term)
			}
		}
		if !wait.Sleep(ctx, retryEvery) {
			return
		}
	}
}

// replaceVetoedLeader campaigns if a quorum vetoes the leader, and reports whether it has.
func (f *failover) replaceVetoedLeader(leader string, incarnation, term uint64) bool {
	ctx := f.node.life.ctx
	delay, _ := f.campaignDelay(f.node.cfg.ID, leader, f.node.load.Allowance())
	vetoed := func() bool { return f.follows(leader, term) && !f.peers.net.Installing() && f.vetoes(leader) }
	return wait.Sleep(ctx, delay) && vetoed() && f.confirmLeaderDown(ctx, leader, incarnation, term) &&
		f.campaign(ctx, term, vetoed)
}

// campaignDelay returns how long a voter lets those before it try to replace a
// leader. votes is false for a member that has no vote.
func (f *failover) campaignDelay(id, leader string, allowance time.Duration) (delay time.Duration, votes bool) {
	place := slices.Index(slices.DeleteFunc(f.node.voters(), func(v string) bool { return v == leader }), id)
	return time.Duration(place) * (campaignSpacing + allowance/2), place >= 0
}

// yieldToFasterDisks has a voter with a slow disk campaign last. As the winner it
// would only hand over again. It first waits for its pending writes: a campaign
// needs them anyway, and they may be the first to show that the disk is slow. It
// returns false if the member stops.
func (f *failover) yieldToFasterDisks() bool {
	n := f.node
	began := time.Now()
	last, _ := n.store.LastIndex()
	if n.store.FlushedContext(n.life.ctx, last) != nil {
		return false
	}
	if max(n.load.Discount(time.Since(began)), f.health.writeTime()) < slowWrite {
		return true
	}
	return wait.Sleep(n.life.ctx, time.Duration(len(n.voters())-1)*campaignSpacing)
}

// awaitDelay lets the voters before this one try first. It stops waiting once this
// is known to be the only voter that can win, and returns false if ctx ends.
func (f *failover) awaitDelay(ctx context.Context, delay time.Duration, term uint64) bool {
	timer := time.NewTimer(delay)
	defer timer.Stop()
	for f.ahead.Load() != term {
		select {
		case <-f.wake:
		case <-timer.C:
			return true
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// campaign starts the election that ends a term, if precondition is still true
// when raft is free. This member may have voted for another one since it asked,
// and would only depose that one.
func (f *failover) campaign(ctx context.Context, term uint64, precondition func() bool) bool {
	net := f.peers.net
	ctx, cancel := f.node.load.WithTimeout(ctx, campaignTimeout)
	defer cancel()
	// Raft's own timeout may have come first. The others have then rejected its
	// pre-vote, because they still knew the leader.
	if f.node.raft.State() == raft.Candidate && net.AbandonPreVote(ctx, precondition, term) != nil {
		return false
	}
	if net.TimeoutNow(ctx, precondition) != nil {
		return false
	}
	f.campaigned.Store(term)
	f.back(f.node.cfg.ID, f.node.logEnd()) // raft would grant pre-votes for the term in which it has voted for itself
	return true
}

// prepareTransfer has raft obey the TimeoutNow of its leader. Raft ignores it
// during a pre-vote, which a slow link to the leader causes.
func (f *failover) prepareTransfer() {
	n, net := f.node, f.peers.net
	leader, _, term := net.Leader()
	preVoting := func() bool { return n.raft.State() == raft.Candidate && f.follows(leader, term) }
	if preVoting() {
		ctx, cancel := n.load.WithTimeout(n.life.ctx, campaignTimeout)
		defer cancel()
		net.AbandonPreVote(ctx, preVoting, term) // if this fails, the leader tries again later
	}
}

// follows reports whether this member is still in a term, and knows no leader but
// this one. It may be a candidate that has lost: after TimeoutNow raft stays one.
func (f *failover) follows(leader string, term uint64) bool {
	role, known := f.node.raft.State(), f.node.leader()
	following := role == raft.Follower || role == raft.Candidate
	return following && (known == "" || known == leader) && f.node.store.Term() == term
}

// leaderDown is the body of a kindLeaderDown call.
type leaderDown struct {
	term                uint64
	leader              string
	incarnation         uint64 // the leader's
	lastTerm, lastIndex uint64 // of the caller's log
}

func appendLeaderDown(b []byte, q leaderDown) []byte {
	b = codec.AppendUvarint(codec.AppendString(codec.AppendUvarint(b, q.term), q.leader), q.incarnation)
	return codec.AppendUvarint(codec.AppendUvarint(b, q.lastTerm), q.lastIndex)
}

func readLeaderDown(r *codec.Reader) leaderDown {
	return leaderDown{
		term: r.Uvarint(), leader: r.String(), incarnation: r.Uvarint(), lastTerm: r.Uvarint(), lastIndex: r.Uvarint(),
	}
}

// confirmLeaderDown asks the other voters whether the leader has ended, or is
// silent or degraded, and whether they would vote for this member's log.
func (f *failover) confirmLeaderDown(ctx context.Context, leader string, incarnation, term uint64) bool {
	n := f.node
	// The question and the election need a quorum without the leader, which may be a busier one.
	// A raised allowance shrinks while the question waits. So the question has its own, and the
	// election gets a new one.
	v := f.view()
	delete(v.Peers, leader)
	delay := v.QuorumDelay()
	timeout := leaderDownTimeout + n.load.Beyond(delay)
	n.load.Raise(delay)
	defer n.timer.refresh()
	defer n.load.Raise(delay)
	allowance := n.load.Allowance()
	q := leaderDown{term: term, leader: leader, incarnation: incarnation}
	q.lastIndex, q.lastTerm = n.store.Last()
	body := appendLeaderDown(nil, q)
	agreed := n.quorumAgrees(ctx, n.voters(), func(id string) bool {
		if id == n.cfg.ID || id == leader {
			return id == n.cfg.ID
		}
		ctx, cancel := n.load.WithTimeout(ctx, timeout)
		defer cancel()
		r, err := f.peers.call(ctx, id, kindLeaderDown, body)
		return err == nil && r.Bool() && r.Done() == nil
	})
	// On busy hosts the questions of two voters cross, and a split vote would cost a stretched
	// election timeout. So the later voter leaves the earlier one the time to ask for its vote.
	if at := f.confirmed.Load(); agreed && at != nil && time.Since(*at) < allowance {
		return wait.Sleep(ctx, allowance-time.Since(*at))
	}
	return agreed
}

// handleLeaderDown is the other voter's side of confirmLeaderDown.
func (f *failover) handleLeaderDown(ctx context.Context, caller string, r *codec.Reader) []byte {
	q := readLeaderDown(r)
	term, leader := q.term, q.leader
	if r.Done() != nil {
		return response(state.ErrMarshalling, nil)
	}
	ctx, cancel := f.node.load.WithTimeout(ctx, leaderDownTimeout)
	defer cancel()
	// This member may have begun a campaign of its own. The term shows that
	// only once it is on disk, so canVote checks campaigned too.
	canVote := func() bool {
		return f.follows(leader, term) && f.campaigned.Load() != term && !f.peers.net.Installing()
	}
	// longer is called twice, because this member's log grows until the
	// leader's connections have been read to their end.
	longer := func() bool { return f.node.logEnd().newerThan(logEnd{q.lastIndex, q.lastTerm}) }
	yes := !longer() && canVote()
	unfit := func() bool { return (f.silentFor(caller, leader) || f.vetoes(leader)) && !f.vetoes(caller) }
	for yes && !unfit() && !f.processEnded(ctx, leader, q.incarnation) {
		yes = wait.Sleep(ctx, retryEvery) // this member may be about to notice it too
	}
	if !longer() {
		yes = yes && canVote()
		if voters := f.node.voters(); yes && slices.Index(voters, caller) < slices.Index(voters, f.node.cfg.ID) {
			f.confirmed.Store(new(time.Now()))
		}
		return response(nil, codec.AppendBool(nil, yes))
	}
	// This member's log is longer than the caller's. That is common under load,
	// when the leader's last entry reaches only one follower. Of three voters
	// only this one can then win, so it need not wait for its turn. Among more,
	// the caller may still win, or several may be ahead of it.
	if len(f.node.voters()) == 3 && f.follows(leader, term) {
		f.ahead.Store(term)
		wait.Signal(f.wake)
	}
	return response(nil, codec.AppendBool(nil, false))
}

// unstickCandidate frees a candidate that believes in a dead leader. After
// TimeoutNow raft stays a candidate even when it hears of another's victory. If
// that leader then dies, raft believes in it for ever, and refuses every vote.
// Another TimeoutNow makes it forget.
func (f *failover) unstickCandidate() {
	n := f.node
	stuck := func() bool {
		return n.raft.State() == raft.Candidate && n.sinceLeaderContact() > n.load.Stretch(n.cfg.Election)
	}
	if stuck() {
		n.life.run(func() { f.peers.net.TimeoutNow(n.life.ctx, stuck) })
	}
}
