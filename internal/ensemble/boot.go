// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
)

// afterConfig runs when a configuration is committed, or found in a snapshot.
func (e *Ensemble) afterConfig(servers []state.Server) {
	Signal(e.reshaped)
	self := false
	var others []string
	for _, s := range servers {
		if s.ID == e.cfg.ID {
			self = true
		} else {
			others = append(others, s.ID)
		}
	}
	e.peers.mu.Lock()
	var gone []string // another storage may come under their ids
	for _, id := range e.peers.members {
		if !slices.Contains(others, id) {
			delete(e.peers.known, id)
			delete(e.peers.lost, id)
			delete(e.peers.replaced, id)
			gone = append(gone, id)
		}
	}
	e.peers.members = others
	e.peers.mu.Unlock()
	for _, id := range gone {
		if !e.lead.Load().dismisses(id) { // else it hears of its removal first
			e.net.Forget(id)
		}
	}
	if hook := e.cfg.Hooks.MembersChanged; hook != nil {
		list := make([]Peer, 0, len(servers))
		for _, s := range servers {
			list = append(list, Peer{ID: s.ID, Addr: e.lastKnown(s.ID), Voter: s.Voter})
		}
		hook(list)
	}
	var rec state.Member
	e.machine.Read(func(st *state.State) {
		if r := st.Member(e.cfg.ID); r != nil {
			rec = *r
		}
	})
	if !self && rec.Removed && rec.Storage == e.store.StorageID {
		e.fail(&Error{Op: "member", Code: state.ErrNotMember, Err: errors.New("removed from the ensemble")})
	}
}

// foundingMembers is who this member has met, for the first epoch entry.
func (e *Ensemble) foundingMembers() []state.Member {
	list := []state.Member{{ID: e.cfg.ID, Storage: e.store.StorageID, Addr: e.cfg.Advertise}}
	e.peers.mu.Lock()
	defer e.peers.mu.Unlock()
	for _, id := range e.peers.members {
		if k, ok := e.peers.known[id]; ok {
			list = append(list, state.Member{ID: id, Storage: k.Storage, Addr: k.Addr})
		}
	}
	slices.SortFunc(list, func(a, b state.Member) int { return cmp.Compare(a.ID, b.ID) })
	return list
}

// keepEnsemble notes beside the log whose it is, so that a member says so before it has read it. The first release would not
// open such a directory, but it cannot read a log of a later format either.
func (e *Ensemble) keepEnsemble() {
	if e.noted.Load() {
		return
	}
	var id string
	e.machine.Read(func(st *state.State) {
		if st.Feature > 1 {
			id = st.Cluster
		}
	})
	if id != "" && !e.noted.Swap(true) {
		e.Spawn(func() { e.store.SetEnsemble(id) }) // the disk may be slow
	}
}

// announce records this member's storage, address and run where the state does not have them. Every member does at the
// beginning of each leadership: what is not recorded could be wiped, or put back to an older copy, unnoticed.
func (e *Ensemble) announce() {
	want := state.Member{ID: e.cfg.ID, Storage: e.store.StorageID, Addr: e.cfg.Advertise}
	done, another := false, false
	var run uint64
	e.machine.Read(func(st *state.State) {
		r := st.Member(e.cfg.ID)
		_, is := st.Server(e.cfg.ID)
		another = r != nil && r.Storage != "" && r.Storage != want.Storage
		if o := st.Origin(e.cfg.ID); o != nil {
			run = o.Incarnation
		}
		known := run == e.store.Incarnation || len(st.Servers) == 1 // alone there is nobody to remind it
		done = !is || r != nil && r.Storage == want.Storage && r.Addr == want.Addr && !r.Removed && known
	})
	if another {
		return // it reads of the one whose place it takes, or of who has its own: then nobody sends it more, and it asks
	}
	if predates(e.store.Incarnation, run) {
		e.fail(&Error{Op: "member", Code: state.ErrWiped, Err: olderCopy(e.cfg.ID)})
		return
	}
	if done {
		return
	}
	e.Enqueue(e.life, NewCall(state.AppendRequest(nil, &state.Request{Kind: state.ReqMember, Member: want})), false)
}

func (e *Ensemble) raftConfig() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(e.cfg.ID)
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = e.cfg.Heartbeat, e.cfg.Election, e.cfg.Heartbeat-nudge
	c.MaxAppendEntries = appendedAtOnce
	c.ShutdownOnRemove = false
	c.SnapshotThreshold = 1 << 62 // Member.compact decides, by bytes
	c.SnapshotInterval = 24 * time.Hour
	c.TrailingLogs = trailingLogs
	c.Logger = logging.ForRaft(e.log)
	return c
}

// appendedAtOnce is how many entries raft reads at a time, of whatever size.
const appendedAtOnce = 16

// trailingLogs stay after a snapshot, for followers that are a little behind.
const trailingLogs = 128

// boot decides how this member begins, and starts raft.
func (e *Ensemble) boot(ctx context.Context) (err error) {
	fresh, err := e.store.Fresh()
	if err != nil {
		return &Error{Op: "open", Path: e.cfg.Dir, Code: state.ErrDataInconsistency, Err: err}
	}
	e.old, _ = e.store.LastIndex() // the store knows it since it was opened
	if fresh && len(e.cfg.Join) == 0 && len(e.cfg.Peers) <= 1 && e.cfg.Discover == nil {
		if err := e.foundAlone(); err != nil {
			return err
		}
	}
	began := time.Now()
	var r *raft.Raft
	err = e.store.Guard(func() (err error) {
		r, err = raft.NewRaft(e.raftConfig(), &applier{e: e}, e.store.Store, e.store.Store, e.store.Snapshots, &transport{*e.net.Raft(), e})
		return err
	})
	if err != nil {
		if cause := e.Failure(); cause != nil { // raft says only that it has found no snapshot to start from
			return cause
		}
		if e, ok := errors.AsType[*Error](err); ok {
			return e
		}
		return &Error{Op: "open", Path: e.cfg.Dir, Code: state.ErrDataInconsistency, Err: err}
	}
	e.store.Lead(raft.ServerID(e.cfg.ID), r)
	e.stats.Loading.Add(int64(time.Since(began)))
	e.stats.Loaded.Store(int64(e.old) - int64(r.AppliedIndex()))
	e.raft, e.restored = r, r.AppliedIndex() > 0 && r.AppliedIndex() >= e.store.LastCommand(e.old)
	if !fresh {
		if err := e.runsElsewhere(ctx); err != nil {
			return err
		}
	}
	e.mu.Lock()
	close(e.booted)
	cause := e.cause
	e.mu.Unlock()
	if cause != nil {
		return cause
	}
	voters := e.begin()
	switch {
	case len(voters) == 1 && voters[0] == e.cfg.ID:
		e.led.Store(true) // by itself, in a moment
		if err := e.outnumbered(ctx); err != nil {
			return err
		}
		e.work.Go(func() { e.net.TimeoutNow(e.life, nil) })
	case len(e.cfg.Join) > 0 && (fresh || !e.cfg.NonVoter && !slices.Contains(voters, e.cfg.ID)):
		e.work.Go(func() { e.join(nil) }) // again, if it was stopped before it had its vote
	case r.LastIndex() == 0 || e.cfg.Discover != nil:
		e.work.Go(e.settle)
	}
	return nil
}

// runsElsewhere returns an error if another process runs on a copy of this member's storage. The others would turn away the one that was there first, whose
// log has more, and the copy would vote without its memory. So whoever comes to a new address asks at its old ones before it speaks to anybody else.
func (e *Ensemble) runsElsewhere(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, e.cfg.Election/2) // raft stands by itself after that
	defer cancel()
	addrs, _ := e.resolve(ctx, e.cfg.ID)
	for _, addr := range addrs {
		if addr == e.cfg.Advertise {
			continue
		}
		_, who, _ := e.net.CallAddr(ctx, addr, kindHello, nil) // who is known even if it refuses
		if who.Storage == e.store.StorageID && who.Incarnation != e.store.Incarnation {
			return &Error{Op: "open", Path: e.cfg.Dir, Code: state.ErrLocked, Err: fmt.Errorf("%q runs on it at %s, or on a copy of it: stop that one first, or start this one with an empty directory and an id of its own", e.cfg.ID, addr)}
		}
	}
	return nil
}

// begin takes over the configuration that raft begins with, and returns its voters. Its entry may not be committed yet.
func (e *Ensemble) begin() (voters []string) {
	known := 0
	e.machine.Read(func(st *state.State) { known = len(st.Servers) })
	if known == 0 {
		var servers []state.Server
		for _, s := range e.configuration() {
			servers = append(servers, state.Server{ID: string(s.ID), Voter: isVoterSuffrage(s)})
		}
		e.afterConfig(servers)
	}
	if voters = e.voterIDs(); slices.Contains(voters, e.cfg.ID) {
		e.warnOfTwo(len(voters))
	}
	return voters
}

// transport is how raft reaches the others.
type transport struct {
	raftnet.RaftTransport
	e *Ensemble
}

var _ raft.WithPreVote = (*transport)(nil) // raft would do without, and say nothing

// AppendEntries sends more than raft has asked for if that is as much as raft asks for at a time: whoever is far behind lacks thousands of entries, most
// often small ones, and raft takes what was sent from args.
func (t *transport) AppendEntries(id raft.ServerID, addr raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if n := len(args.Entries); n == appendedAtOnce {
		size, last := 0, t.e.raft.LastIndex()
		for i := args.PrevLogEntry + uint64(n) + 1; i <= last && len(args.Entries) < 8*appendedAtOnce && size < 1<<20; i++ {
			l := new(raft.Log)
			if t.e.store.GetLog(i, l) != nil {
				break
			}
			size += len(l.Data)
			args.Entries = append(args.Entries, l)
		}
	}
	t.e.withholdConfig(string(id), args)
	return t.RaftTransport.AppendEntries(id, addr, args, resp)
}

// InstallSnapshot counts the snapshots.
func (t *transport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	err := t.RaftTransport.InstallSnapshot(id, target, args, resp, data)
	if err == nil && resp.Success {
		t.e.stats.SnapshotsSent.Add(1)
	}
	return err
}

// warnOfTwo warns of an ensemble that is less available than one member alone, or no more.
func (e *Ensemble) warnOfTwo(voters int) {
	switch members := len(e.configuration()); {
	case voters == 2:
		e.log.Warn("an ensemble of two stops when either member does: use one or three")
	case voters == 1 && members > 2:
		e.log.Warn("only one member has a vote: the ensemble stops when it does", "members", members)
	}
}

func isVoterSuffrage(s raft.Server) bool { return s.Suffrage == raft.Voter }

// voterIDs lists the voters in order.
func (e *Ensemble) voterIDs() (ids []string) {
	for _, s := range e.configuration() {
		if isVoterSuffrage(s) {
			ids = append(ids, string(s.ID))
		}
	}
	slices.Sort(ids)
	return ids
}

// nudge is what the heartbeat timeout is shortened by to make raft look at it.
const nudge = time.Nanosecond

// look makes a follower's raft look, once, whether it has heard from a leader in time, as it does by itself every second
// or two: if not it stands, after a pre-vote. Whoever loses then follows the winner, other than a member that was told
// to stand by TimeoutNow, which stays a candidate until its election times out.
func (e *Ensemble) look() {
	c := e.raft.ReloadableConfig()
	for _, timeout := range [...]time.Duration{e.cfg.Heartbeat, e.cfg.Heartbeat - nudge} { // raft looks when it gets shorter
		c.HeartbeatTimeout = timeout
		if err := e.raft.ReloadConfig(c); err != nil {
			e.log.Warn("an election is left to raft's timeout", "err", err)
		}
	}
}

// joinPatience is how long an address that does not answer holds up the next one. To be added may take longer.
const joinPatience = 5 * time.Second

// join asks to be added through the addresses that are returned each time, Config.Join with nil: until it is, or there are none. Whoever is asked may be cut off before it can answer, so others are asked
// meanwhile.
func (e *Ensemble) join(through func() []string) {
	ctx, added := context.WithCancel(e.life)
	defer added()
	began := time.Now()
	for attempt := 0; ; attempt++ {
		addrs := e.cfg.Join
		if through != nil {
			addrs = through()
		}
		for _, addr := range addrs {
			asked, answered := context.WithTimeout(ctx, joinPatience)
			if !e.Spawn(func() {
				defer answered()
				if err := e.joinAt(ctx, addr, !e.cfg.NonVoter); err == nil {
					added()
				} else if ctx.Err() == nil {
					e.lack(began, "not added to the ensemble yet", "asked", addr, "err", err)
				}
			}) {
				answered()
				return
			}
			<-asked.Done()
			if ctx.Err() != nil {
				return
			}
		}
		if len(addrs) == 0 || !Pause(ctx, Backoff(attempt)) {
			return
		}
	}
}

// joinAt asks one member to add this one.
func (e *Ensemble) joinAt(ctx context.Context, addr string, voter bool) error {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	body := codec.AppendByte(nil, adminJoin)
	body = state.AppendMember(body, state.Member{ID: e.cfg.ID, Storage: e.store.StorageID, Addr: e.cfg.Advertise})
	body = codec.AppendBool(body, voter)
	b, _, err := e.net.CallAddr(ctx, addr, kindAdmin, body)
	if err == nil {
		_, err = readAnswer(b)
	}
	switch c := state.CodeOf(err); c {
	case state.ErrUnimplemented, // it does not know the ensemble's format, which never goes back
		state.ErrWiped: // its namesake runs, or it was replaced itself
		e.fail(&Error{Op: "join", Code: c, Err: err})
	}
	e.log.Debug("join", "addr", addr, "err", err)
	return err
}
