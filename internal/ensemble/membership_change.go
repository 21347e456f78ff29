// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// changeGrace is how long a change waits for the one before it. That one is
// visible a moment before it ends, and a caller may have waited to see it.
const changeGrace = 100 * time.Millisecond

// maxRunningMembers bounds an ensemble. The leader sends each entry to every member,
// and accepts only so many connections.
const maxRunningMembers = 500

// changer changes the configuration, on the leader.
//
// Invariant: one change runs at a time, and none removes a vote that the quorum
// needs.
type changer struct {
	node      *node
	peers     *peers
	health    *health
	writes    *Writer
	transfers *transferer

	maxRunning int // maxRunningMembers, except in tests
}

// changeState is the changer's part of a leadership.
type changeState struct {
	mu       sync.Mutex // guards running
	running  bool
	removing sync.Map // ids of removed members that do not know it yet

	// forwarding is held for reading while a forwarded batch is checked and
	// appended. A member's replacement takes it to drain those of the old replica.
	forwarding sync.RWMutex
}

// begin returns false while another change runs.
func (s *changeState) begin() (ok bool) {
	s.unlessRunning(func() { s.running, ok = true, true })
	return ok
}

func (s *changeState) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = false
}

// unlessRunning calls fn if no change runs, and lets none begin meanwhile.
func (s *changeState) unlessRunning(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.running {
		fn()
	}
}

func (s *changeState) isRemoving(id string) bool {
	_, is := s.removing.Load(id)
	return is
}

// execute decodes a kindAdmin call, and makes the change.
func (c *changer) execute(ctx context.Context, r *codec.Reader) error {
	l := c.node.leadership.Load()
	if l == nil {
		return errNotLeader
	}
	if err := l.awaitEpoch(ctx); err != nil {
		return err
	}
	var change func() error
	q := readAdminRequest(r)
	kind, m := q.kind, q.member
	switch kind {
	case adminTransfer:
		change = func() error { return c.transfers.transfer(ctx, l, q.id) }
	case adminJoin:
		change = func() error { return c.add(ctx, l, m, q.voter && c.wantsVoter(m)) }
	case adminExpect:
		change = func() error { return c.expect(ctx, l, m) }
	case adminDepart:
		change = func() error { return c.release(ctx, l, autopilot.Departure{ID: q.id, Durable: q.durable}) }
	case adminRemove:
		change = func() error { return c.substituteAndRemove(ctx, l, q.id) }
	case adminDemote:
		change = func() error { return c.withdrawVote(ctx, l, q.id) }
	default:
		return state.ErrUnimplemented
	}
	if r.Done() != nil || (kind == adminJoin || kind == adminExpect) && (m.ID == "" || len(m.ID) > state.MaxMemberID) {
		return state.ErrMarshalling
	}
	if kind != adminTransfer { // a leader that stops must hand over during another change too
		for began := time.Now(); !l.changes.begin(); {
			if time.Since(began) >= changeGrace || !wait.Sleep(ctx, retryEvery) {
				return state.ErrReconfigInProgress
			}
		}
		defer l.changes.end()
	}
	return change()
}

// wantsVoter reports whether a member that asks for a vote gets one. An operator's
// AddMember names no storage id, and is always obeyed.
func (c *changer) wantsVoter(m state.Member) bool {
	n := c.node
	return m.Storage == "" || n.cfg.Voters == 0 || len(n.voters()) < n.cfg.Voters || n.isVoter(m.ID)
}

// changeConfig makes one change in raft, and waits until it is applied and done is
// true. change gets the index of the configuration that it is to follow.
//
// /zookeeper/config names a configuration by a zxid, and raft's own entries take
// none. So a request that does nothing comes first (DM-15).
func (c *changer) changeConfig(
	ctx context.Context, l *leadership, change func(prev uint64) raft.IndexFuture, done func(*state.State) bool,
) error {
	ctx, cancel := c.node.load.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	n, prev := c.node, c.node.configIndex()
	_, err := c.writes.Request(ctx, "reconfigure", &state.Request{Kind: state.ReqAbandon, Restore: Nonce()})
	if err == nil {
		err = awaitFuture(ctx, l.submit(func() raft.Future { return change(prev) }))
	}
	if err == nil {
		err = l.await(ctx, func(st *state.State) bool { return n.configIndex() > prev && done(st) })
	}
	// A member's announcement of its address has used the zxid meanwhile.
	// Another write gives the new configuration a zxid of its own.
	if err == nil && n.config.Load().sharesZxid {
		err = c.record(ctx, "reconfigure", n.self())
	}
	if err != nil && l.ctx.Err() == nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("%w: %w", state.ErrNoQuorumForConfig, err)
	}
	return l.orDeposed(err) // after errNotLeader the caller asks the next leader
}

// record writes a member's storage id and address into the state.
func (c *changer) record(ctx context.Context, op string, m state.Member) error {
	_, err := c.writes.Request(ctx, op, &state.Request{Kind: state.ReqMember, Member: m})
	return err
}

// promote gives a vote to an observer, once that has shown that its disk works.
func (c *changer) promote(ctx context.Context, l *leadership, id string) error {
	if err := c.health.checkDisk(ctx, id, maxCheckTimeout); err != nil {
		return l.orDeposed(refusal(state.ErrUnavailable, "%q is unreachable, or its disk takes no write: %v", id, err))
	}
	return c.changeConfig(ctx, l, func(prev uint64) raft.IndexFuture {
		return c.node.raft.AddVoter(raft.ServerID(id), c.node.raftAddress(id), prev, time.Second)
	}, func(s *state.State) bool { voter, _ := s.Server(id); return voter })
}

func (c *changer) demote(ctx context.Context, l *leadership, id string) error {
	return c.changeConfig(ctx, l, func(prev uint64) raft.IndexFuture {
		return c.node.raft.DemoteVoter(raft.ServerID(id), prev, time.Second)
	}, func(s *state.State) bool { voter, _ := s.Server(id); return !voter })
}

// add adds a member as an observer, in place of its previous replica if there is
// one. If voter is set it then waits for the member to catch up, and promotes it.
func (c *changer) add(ctx context.Context, l *leadership, m state.Member, voter bool) error {
	n := c.node
	if m.ID == n.cfg.ID {
		if m.Storage != "" && m.Storage != n.store.StorageID {
			return errIDInUse(m.ID)
		}
		return nil
	}
	if err := c.checkFleetSize(m.ID); err != nil {
		return err
	}
	defer c.peers.net.HangUp(m.Addr)
	storage, replaces, err := c.inspect(ctx, m)
	if err == nil {
		err = c.checkRoom(state.Member{ID: m.ID, Storage: storage})
	}
	if err != nil {
		return err
	}
	if replaces {
		err = c.removePreviousReplica(ctx, l, m)
	} else {
		err = c.checkFormat(ctx, l, m, 1)
	}
	if err != nil {
		return err
	}
	m.Storage = storage
	if err := c.record(ctx, "add member", m); err != nil {
		return err
	}
	var isVoter, listed bool
	n.machine.Read(func(st *state.State) { isVoter, listed = st.Server(m.ID) })
	if !listed {
		if err := c.addNonvoter(ctx, l, m, voter); err != nil {
			return err
		}
	}
	if !voter || isVoter {
		return nil
	}
	for !c.peers.caughtUp(m.ID) || c.peers.net.Matched(m.ID) == 0 {
		if l.ctx.Err() != nil {
			return errNotLeader
		}
		if n.life.sleep(ctx, retryEvery) != nil {
			return fmt.Errorf("%w: %q is not catching up", state.ErrUnavailable, m.ID)
		}
	}
	if stats, err := c.health.probe(ctx, m.ID); err != nil || stats.stopping || !stats.works() {
		return fmt.Errorf("%w: %q is stalled, behind, stopping or unreachable", state.ErrUnavailable, m.ID)
	}
	return c.promote(ctx, l, m.ID)
}

// inspect checks that the leader can reach a new member, and that the member has no
// log of its own. replaces reports that another data directory is listed under its id.
func (c *changer) inspect(ctx context.Context, m state.Member) (storage string, replaces bool, err error) {
	ctx, cancel := c.node.load.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	c.peers.net.HangUp(m.Addr)
	// An empty request tells whoever is there that an operator wants it added. An instance
	// that asks for itself needs no such word, and its address may be a stranger's.
	var request []byte
	if m.Storage != "" {
		request = []byte{onlyLooks}
	}
	b, who, err := c.peers.net.Poll(ctx, m.Addr, kindBootstrap, request) // Poll keeps the connection for checkFormat
	advice := ""
	if m.Storage != "" && who.Storage != m.Storage { // it has asked, so it runs, but not there
		advice = "; " + setAdvertise
	}
	if err != nil {
		code := cmp.Or(refusalCode(err), state.ErrNoQuorumForConfig)
		return "", false, fmt.Errorf("%w: %q at %s: %w%s", code, m.ID, m.Addr, err, advice)
	}
	if who.ID != m.ID {
		return "", false, fmt.Errorf("%w: %q is running at %s, and not %q%s",
			state.ErrBadArguments, who.ID, m.Addr, m.ID, advice)
	}
	if m.Storage != "" && who.Storage != m.Storage { // the DNS may still have the address of a stranger
		return "", false, fmt.Errorf("%w: another instance of %q is running at %s", state.ErrUnavailable, m.ID, m.Addr)
	}
	known, listed := c.peers.storageOf(m.ID), c.node.isServer(m.ID)
	differs := known != "" && known != who.Storage
	if differs || who.Cluster == "" && known == "" && !listed {
		r, err := readResponse(b)
		if state.CodeOf(err) == state.ErrUnimplemented { // The first release cannot say whether it has a log.
			return who.Storage, differs && listed, nil
		}
		switch status, err := readStatus(&r, err); {
		case err != nil:
			return "", false, err
		case status.LastIndex > 0 && differs:
			return "", false, fmt.Errorf("%w: %q was replaced by an instance with another data directory: "+
				"empty this one's directory, and start it again", state.ErrWiped, m.ID)
		case status.LastIndex > 0:
			return "", false, fmt.Errorf("%w: %q has bootstrapped its own ensemble: "+
				"to add it, start it with an empty directory, and keep the old one if you need its data",
				state.ErrClusterMismatch, m.ID)
		}
	}
	return who.Storage, differs && listed, nil
}

// checkFormat rejects a new member that would stop at the first entry, because it
// does not know the ensemble's format, or minFormat.
func (c *changer) checkFormat(ctx context.Context, l *leadership, m state.Member, minFormat uint64) error {
	b, _, err := c.peers.net.Poll(ctx, m.Addr, kindHealth, nil)
	if err != nil {
		return fmt.Errorf("%w: %q at %s: %w", state.ErrUnavailable, m.ID, m.Addr, err)
	}
	stats, err := readStats(readResponse(b))
	if err != nil {
		return err
	}
	format := max(minFormat, l.format.Load())
	c.node.machine.Read(func(st *state.State) { format = max(format, st.Format) })
	if stats.format < format {
		return fmt.Errorf("%w: the ensemble has format %d, and %q supports %d: %w",
			state.ErrUnimplemented, format, m.ID, stats.format, state.ErrFormat)
	}
	return nil
}

// removePreviousReplica frees a member's id for a new data directory. A replica that runs
// stays, since the new one was then given its id by mistake. One that has only just
// gone silent may be restarting.
func (c *changer) removePreviousReplica(ctx context.Context, l *leadership, m state.Member) error {
	if _, err := c.health.probe(ctx, m.ID); err == nil {
		return errIDInUse(m.ID)
	}
	if c.mayRun(m.ID) {
		text := fmt.Sprintf("%q can be replaced once it has been unreachable for %v", m.ID, autopilot.StableAfter)
		return &remoteError{state.ErrUnavailable, text}
	}
	if !c.mayReplace(m.ID) {
		text := fmt.Sprintf("%q can be replaced once all other members are running and upgraded", m.ID)
		return &remoteError{state.ErrUnavailable, text}
	}
	if err := c.checkFormat(ctx, l, m, state.FormatSuccessors); err != nil {
		return err
	}
	l.raiseFormat(state.FormatSuccessors)
	if err := c.remove(ctx, l, m.ID); err != nil {
		return err
	}
	// The lock waits for the forwards under way. After that, each batch of the
	// old replica is in the log, or never will be.
	l.changes.forwarding.Lock()
	defer l.changes.forwarding.Unlock()
	c.node.log.Info("member replaced by an instance with a new data directory", "member", m.ID)
	return nil
}

// mayRun reports whether a member has answered lately, or was never polled.
func (c *changer) mayRun(id string) bool {
	last := c.health.roster.get(id).contact.Last
	return last.IsZero() || time.Since(last) < autopilot.StableAfter
}

func errIDInUse(id string) error {
	return fmt.Errorf("%w, or has a duplicate id: member %q is running, so give this one its own id",
		state.ErrWiped, id)
}

// newAddress returns raft's address for a member that is added now.
func (c *changer) newAddress(m state.Member) raft.ServerAddress {
	if c.node.canReplace() && m.Storage != "" {
		return raft.ServerAddress(m.Storage)
	}
	return raft.ServerAddress(m.ID)
}

// checkFleetSize rejects a new member if maxRunning others are running. Those that
// have crashed stay listed for an hour, and must not keep out their replacements.
func (c *changer) checkFleetSize(id string) error {
	running := 0
	for _, s := range c.node.servers() {
		if c.mayRun(string(s.ID)) {
			running++
		}
	}
	if running >= c.maxRunning && !c.node.isServer(id) {
		return fmt.Errorf("%w: no room for %q: an ensemble has at most %d running members, so connect it as a client",
			state.ErrTooLarge, id, c.maxRunning)
	}
	return nil
}

// checkRoom rejects a member that the configuration has no room for. Followers
// would refuse its entry, and no later one could be committed.
func (c *changer) checkRoom(m state.Member) error {
	listed := raft.Server{ID: raft.ServerID(m.ID), Address: c.newAddress(m), Suffrage: raft.Nonvoter}
	others := slices.DeleteFunc(slices.Clone(c.node.servers()), func(s raft.Server) bool { return s.ID == listed.ID })
	if err := raftnet.CheckConfiguration(raft.Configuration{Servers: append(others, listed)}); err != nil {
		return fmt.Errorf("%w: no room for %q beside %d members: remove some: %w",
			state.ErrTooLarge, m.ID, len(others), err)
	}
	return nil
}

// addNonvoter lists a member that the state has a record of. voter only appears in the log message.
func (c *changer) addNonvoter(ctx context.Context, l *leadership, m state.Member, voter bool) error {
	c.peers.net.Forget(m.ID) // the progress of its previous replica does not count
	err := c.changeConfig(ctx, l, func(prev uint64) raft.IndexFuture {
		return c.node.raft.AddNonvoter(raft.ServerID(m.ID), c.newAddress(m), prev, time.Second)
	}, func(s *state.State) bool { return s.IsServer(m.ID) })
	if err == nil {
		c.node.log.Info("member joined the ensemble", "member", m.ID, "addr", m.Addr, "voter", voter)
	}
	return err
}

// expect adds an observer without checking that it runs.
func (c *changer) expect(ctx context.Context, l *leadership, m state.Member) error {
	if c.node.isServer(m.ID) {
		return nil
	}
	if err := c.checkRoom(m); err != nil {
		return err
	}
	// The state keeps a removed data directory out, and takes two unknown ones for the same.
	// A member that never ran has none to keep out, so a placeholder replaces its record first.
	if was := c.node.record(m.ID); was.Removed && was.Storage == "" {
		if err := c.record(ctx, "expect member", state.Member{ID: m.ID, Storage: "none"}); err != nil {
			return err
		}
	}
	if err := c.record(ctx, "expect member", m); err != nil {
		return err
	}
	return c.addNonvoter(ctx, l, m, false)
}
