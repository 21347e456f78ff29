// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkerr"
)

// The first byte of a kindAdmin call.
const (
	adminJoin     byte = 1
	adminRemove   byte = 2
	adminTransfer byte = 3
	adminExpect   byte = 4
	adminDepart   byte = 5
	adminDemote   byte = 6
)

// adminTimeout bounds one attempt at a change, with the time for catching up.
const adminTimeout = 30 * time.Second

// Membership takes requests to change the ensemble on any member, and brings them
// to the leader's changer.
//
// Invariant: every change is idempotent, so a lost response is asked for again.
type Membership struct {
	node    *node
	peers   *peers
	roles   *RoleTracker
	health  *health
	changes *changer

	windingDown atomic.Bool // it is stopping, but its sessions are open
}

// adminRequest is the body of a kindAdmin call.
type adminRequest struct {
	kind    byte
	member  state.Member // for adminJoin and adminExpect
	id      string       // for the other kinds
	voter   bool         // for adminJoin
	durable bool         // for adminDepart
}

func (q adminRequest) encode() []byte {
	b := []byte{q.kind}
	switch q.kind {
	case adminJoin:
		return codec.AppendBool(state.AppendMember(b, q.member), q.voter)
	case adminExpect:
		return state.AppendMember(b, q.member)
	case adminDepart:
		return codec.AppendBool(codec.AppendString(b, q.id), q.durable)
	}
	return codec.AppendString(b, q.id)
}

func readAdminRequest(r *codec.Reader) adminRequest {
	q := adminRequest{kind: r.Byte()}
	switch q.kind {
	case adminJoin:
		q.member, q.voter = state.ReadMember(r), r.Bool()
	case adminExpect:
		q.member = state.ReadMember(r)
	case adminDepart:
		q.id, q.durable = r.String(), r.Bool()
	default:
		q.id = r.String()
	}
	return q
}

func joinRequest(m state.Member, voter bool) []byte {
	return adminRequest{kind: adminJoin, member: m, voter: voter}.encode()
}

// Add adds a member that runs. It gets a vote, if p asks for one, once it has
// caught up.
func (m *Membership) Add(ctx context.Context, op string, p Peer) error {
	return m.add(ctx, op, state.Member{ID: p.ID, Addr: p.Addr}, p.Voter)
}

func (m *Membership) add(ctx context.Context, op string, who state.Member, votes bool) error {
	return m.request(ctx, op, joinRequest(who, votes), m.added(who.ID, votes))
}

// added returns a test for whether the state shows a member that is about to be added.
// A later removal counts too, because it may hide the addition. An earlier one does not.
func (m *Membership) added(id string, votes bool) func(*state.State) bool {
	var before state.Zxid
	m.node.machine.Read(func(s *state.State) { before = s.ShownAt() })
	return func(s *state.State) bool {
		voter, listed := s.Server(id)
		r := s.Member(id)
		return listed && (voter || !votes) || r != nil && r.Removed && s.ShownAt() > before
	}
}

// Expect adds an observer that may not run yet.
func (m *Membership) Expect(ctx context.Context, op string, p Peer) error {
	return m.expect(ctx, op, state.Member{ID: p.ID, Addr: p.Addr})
}

func (m *Membership) expect(ctx context.Context, op string, who state.Member) error {
	return m.request(ctx, op, adminRequest{kind: adminExpect, member: who}.encode(), m.added(who.ID, false))
}

// Demote makes a voter an observer.
func (m *Membership) Demote(ctx context.Context, op, id string) error {
	return m.request(ctx, op, adminRequest{kind: adminDemote, id: id}.encode(), func(s *state.State) bool {
		voter, _ := s.Server(id)
		return !voter
	})
}

// AddOrExpect is Add, or Expect for an observer that does not answer. The state
// keeps the client address of a new id, until that member announces its own.
func (m *Membership) AddOrExpect(ctx context.Context, op string, p Peer, clientAddr string) error {
	who := state.Member{ID: p.ID, Addr: p.Addr, Client: clientAddr}
	err := m.add(ctx, op, who, p.Voter)
	if !p.Voter && state.CodeOf(err) == state.ErrNoQuorumForConfig {
		return m.expect(ctx, op, who)
	}
	return err
}

// Transfer makes another voter the leader, the best one if id is "".
func (m *Membership) Transfer(ctx context.Context, op, id string) error {
	body, first := adminRequest{kind: adminTransfer, id: id}.encode(), ""
	return m.retry(ctx, op, func() error {
		// This member often learns of the next leader before the response
		// arrives. A retry would make that leader hand over too, so any new
		// leader counts as success.
		leader := m.node.leader()
		first = cmp.Or(first, leader)
		if id == "" && leader != "" && leader != first {
			return nil
		}
		return m.ask(ctx, body)
	})
}

// Remove removes a member. If that is this one, it keeps running until the caller
// has its result. It may learn of its removal before it has applied the entry, and
// that counts as success too.
func (m *Membership) Remove(ctx context.Context, op, id string) error {
	gone := func(s *state.State) bool { return !s.IsServer(id) }
	self := id == m.node.cfg.ID
	if self {
		defer m.node.life.expectRemoval()()
	}
	err := m.request(ctx, op, adminRequest{kind: adminRemove, id: id}.encode(), gone)
	if !self || err == nil || !m.node.life.wasRemoved() {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, removalGrace)
	defer cancel()
	// A later read should see the removal. The wait is short, because the entry
	// may never reach this member.
	m.node.await(ctx, gone)
	return nil
}

// Leave removes this member, and waits for other changes to finish first.
func (m *Membership) Leave(ctx context.Context) error {
	for {
		err := m.Remove(ctx, "leave", m.node.cfg.ID)
		if state.CodeOf(err) != state.ErrReconfigInProgress || !wait.Sleep(ctx, retryEvery) {
			return err
		}
	}
}

// SetStopping tells the others that this member shuts down, so that they give it
// neither a vote nor leadership. Call it before Depart. The leader polls afresh for
// each departure, so of two members that stop together it knows of at least one
// when it decides about the other.
func (m *Membership) SetStopping(stopping bool) {
	if was := m.health.stopping.Swap(stopping); stopping && !was {
		m.node.life.Spawn(func() { m.peers.offerWhile(m.health.stopping.Load) })
	}
}

// Depart hands this member's vote to the others, where the autopilot wants that,
// because the member may never return (D38). A member without a disk leaves
// too. Depart tries until ctx is canceled, or for adminTimeout. An error means
// that the member still votes, and that the ensemble may need that vote.
func (m *Membership) Depart(ctx context.Context, hasDisk bool) error {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	d := m.departure(hasDisk)
	err := m.handOverVote(ctx, d)
	if err != nil {
		m.node.log.Warn("shutting down while still a voter: the ensemble may lose its quorum", "err", err)
		return &zkerr.Error{Op: "shutdown", Code: state.ErrNoQuorumForConfig, Err: err}
	}
	// If no member remains, the last voters do not leave. Each would pass the leadership
	// to the other, in order to be removed by it.
	if !hasDisk && (!m.node.isVoter(d.ID) || d.NeedsLeader(m.pollServers(ctx))) {
		m.leaveThroughElections(ctx)
	}
	return nil
}

func (m *Membership) departure(hasDisk bool) autopilot.Departure {
	return autopilot.Departure{ID: m.node.cfg.ID, Durable: hasDisk && !m.node.cfg.EphemeralDir}
}

func (m *Membership) handOverVote(ctx context.Context, d autopilot.Departure) error {
	n := m.node
	var why error
	for attempt := 0; n.lastIndex() > 0; attempt++ {
		err := m.tryDepart(ctx, d)
		left := m.roles.quorumLeft()
		if err == nil || n.life.wasRemoved() || (left || m.roles.Role().Leader == "") && m.mayKeepVote(ctx, d) {
			return nil
		}
		if why == nil || ctx.Err() == nil {
			why = err
		}
		if cause := n.life.sleep(ctx, wait.Backoff(attempt)); cause != nil {
			if !n.isVoter(d.ID) {
				return nil
			}
			return fmt.Errorf("the vote was not handed over: %w", errors.Join(cause, why))
		}
	}
	return nil
}

func (m *Membership) tryDepart(ctx context.Context, d autopilot.Departure) error {
	ctx, stop := m.roles.WhileLeaderKnown(ctx)
	defer stop()
	err := m.request(ctx, "shutdown", adminRequest{kind: adminDepart, id: d.ID, durable: d.Durable}.encode(), nil)
	switch oldLeader := state.CodeOf(err) == state.ErrUnimplemented; {
	case oldLeader && d.Durable:
		return nil // a leader of an earlier release cannot demote on request
	case oldLeader:
		return m.Leave(ctx)
	}
	return err
}

// leaveThroughElections removes this member, which will not come back. It waits
// for a leader while the voters that stay can elect one. If it fails, the leader
// removes the observer an hour later.
func (m *Membership) leaveThroughElections(ctx context.Context) {
	n := m.node
	for n.isServer(n.cfg.ID) && !n.life.wasRemoved() && ctx.Err() == nil && !m.roles.quorumLeft() {
		if m.roles.Role().Leader == "" && !autopilot.CanElect(m.pollServers(ctx)) {
			return
		}
		led, stop := m.roles.WhileLeaderKnown(ctx)
		err := m.Leave(led)
		stop()
		if state.CodeOf(err) != state.ErrUnavailable {
			return
		}
	}
}

// mayKeepVote reports whether a member that knows no leader may stop without
// waiting for one to take its vote. That is so when the whole ensemble stops.
func (m *Membership) mayKeepVote(ctx context.Context, d autopilot.Departure) bool {
	return !m.node.isVoter(d.ID) || !d.NeedsLeader(m.pollServers(ctx))
}

// pollServers describes the members without the help of a leader.
func (m *Membership) pollServers(ctx context.Context) []autopilot.Server {
	answers, failures := m.health.pollPresent(ctx)
	m.peers.offerToLeaders(answers)
	servers := m.health.describe(time.Now(), m.health.scratchRoster(), answers)
	for i, s := range servers {
		if errors.Is(failures[s.ID], syscall.ECONNREFUSED) {
			// Nothing listens at its address, so it counts as gone at once.
			servers[i].Silent = autopilot.DemoteAfter
		}
	}
	return m.health.countLeftAsGone(servers)
}

// OnlyVoter reports whether no other member has a vote.
func (m *Membership) OnlyVoter() bool {
	voters := m.node.voters()
	return len(voters) == 1 && voters[0] == m.node.cfg.ID
}

// Outnumbered describes a larger ensemble that this one has met. It is "" if there
// is none.
func (m *Membership) Outnumbered() string { return m.health.splitBrainReason() }

// request has the leader make a change. It then waits until applied is true of this
// member's state, so that a read sees the change. applied may be nil.
func (m *Membership) request(ctx context.Context, op string, body []byte, applied func(*state.State) bool) error {
	return m.retry(ctx, op, func() error {
		if err := m.ask(ctx, body); err != nil || applied == nil {
			return err
		}
		return m.node.await(ctx, applied)
	})
}

// ask gives a change to the leader, once.
func (m *Membership) ask(ctx context.Context, body []byte) error {
	if m.node.leading() {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(m.node.life.ctx, cancel)()
		r := codec.NewReader(body)
		return m.changes.execute(ctx, &r)
	}
	return m.roles.whileSameLeader(ctx, func(ctx context.Context) error {
		_, err := m.peers.callLeader(ctx, kindAdmin, body)
		return err
	})
}

// retry calls try until it succeeds, is refused, or ctx is done.
func (m *Membership) retry(ctx context.Context, op string, try func() error) error {
	var why error // the last response, which says more than a timeout
	for attempt := 0; ; attempt++ {
		err := try()
		switch code := state.CodeOf(err); code {
		case 0:
			return nil
		case state.ErrSystem, state.ErrUnavailable, state.ErrClosed:
			// These are retried. ErrClosed may come from the leader, and not from this member.
		default:
			return &zkerr.Error{Op: op, Code: code, Err: err}
		}
		if why == nil || ctx.Err() == nil {
			why = err
		}
		switch cause := m.node.life.sleep(ctx, wait.Backoff(attempt)); {
		case cause == state.ErrClosed:
			return &zkerr.Error{Op: op, Code: state.ErrClosed, MaybeApplied: true, Err: err}
		case cause != nil:
			return &zkerr.Error{Op: op, Code: state.ErrUnavailable, MaybeApplied: true, Err: errors.Join(cause, why)}
		}
	}
}

// handleAdmin makes a change for another member, or forwards it to the leader.
func (m *Membership) handleAdmin(ctx context.Context, from raftnet.Identity, r *codec.Reader) []byte {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	if l := m.node.leadership.Load(); l != nil {
		// Only a direct request waits in the queue. A forwarded one would hold
		// up a connection of the member that has forwarded it.
		if isOwnJoin(kindAdmin, *r, from) {
			if err := l.joins.enter(ctx); err != nil {
				return response(err, nil)
			}
			defer l.joins.leave()
		}
		return response(m.changes.execute(ctx, r), nil)
	}
	leader := m.node.leader()
	switch {
	case leader == "":
		return response(&remoteError{state.ErrUnavailable, m.roles.Leaderless()}, nil)
	case leader == m.node.cfg.ID:
		return response(errNotLeader, nil)
	case leader == from.ID && m.peers.checkStorage(from) == nil:
		// The request comes from the member that we take for the leader, so it
		// must not go back there. A request from another data directory with that id
		// is forwarded, and the leader rejects it.
		return response(errNotLeader, nil)
	}
	return response(m.roles.whileSameLeader(ctx, func(ctx context.Context) error {
		_, err := m.peers.call(ctx, leader, kindAdmin, r.Rest())
		return err
	}), nil)
}

// AddrOf returns the likeliest address of a member, or "".
func (m *Membership) AddrOf(ctx context.Context, id string) string { return m.peers.addrOf(ctx, id) }
