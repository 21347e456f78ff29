// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
)

// Membership changes are made by the leader; every member takes them and hands them on.
const (
	adminJoin byte = iota + 1
	adminRemove
	adminTransfer
	adminExpect
	adminDepart
)

const (
	// adminTimeout bounds one attempt of a membership change, catching up included.
	adminTimeout = 30 * time.Second

	// caughtUp is how many entries a new voter may be behind.
	caughtUp = 64
)

// AddMember adds a member that runs at an address: as a voter, if asked for, once it has caught up.
func (e *Ensemble) AddMember(ctx context.Context, op string, p Peer) error {
	body := codec.AppendByte(nil, adminJoin)
	body = state.AppendMember(body, state.Member{ID: p.ID, Addr: p.Addr})
	return e.administer(ctx, op, codec.AppendBool(body, p.Voter), func(s *state.State) bool {
		voter, is := s.Server(p.ID)
		r := s.Member(p.ID)
		return is && (voter || !p.Voter) || r != nil && r.Removed
	})
}

// ExpectMember adds an observer that may not run yet.
func (e *Ensemble) ExpectMember(ctx context.Context, op string, p Peer) error {
	body := state.AppendMember(codec.AppendByte(nil, adminExpect), state.Member{ID: p.ID, Addr: p.Addr})
	return e.administer(ctx, op, body, func(s *state.State) bool {
		r := s.Member(p.ID)
		return s.IsServer(p.ID) || r != nil && r.Removed
	})
}

// Transfer makes another voter the leader, the one that is furthest if id is "".
func (e *Ensemble) Transfer(ctx context.Context, op, id string) error {
	body := codec.AppendString(codec.AppendByte(nil, adminTransfer), id)
	return e.administer(ctx, op, body, func(*state.State) bool { return true })
}

// Leave has this member removed, as soon as others that come or go have done so.
func (e *Ensemble) Leave(ctx context.Context) error {
	for {
		err := e.RemoveMember(ctx, "leave", e.cfg.ID)
		if state.CodeOf(err) != state.ErrReconfigInProgress || !Pause(ctx, askAgain) {
			return err
		}
	}
}

// RemoveMember has a member removed. If it is this one that goes, whoever asked is to be answered before it stops; and that it
// learns of its removal is an answer too, which may come before the entry that removes it.
func (e *Ensemble) RemoveMember(ctx context.Context, op, id string) error {
	gone := func(s *state.State) bool { return !s.IsServer(id) }
	self := id == e.cfg.ID
	if self {
		e.mu.Lock()
		e.parting++
		e.mu.Unlock()
		defer func() {
			e.mu.Lock()
			e.parting--
			e.mu.Unlock()
		}()
	}
	err := e.administer(ctx, op, codec.AppendString(codec.AppendByte(nil, adminRemove), id), gone)
	if !self || err == nil || !e.removed() {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, partingTime)
	defer cancel()
	_ = e.machine.Wait(ctx, e.stop, func(st *state.State) bool { return gone(st) }) // a read that follows is to see it, if it comes at all
	return nil
}

// OnlyVoter tells whether nobody else has a vote.
func (e *Ensemble) OnlyVoter() bool {
	voters := e.voterIDs()
	return len(voters) == 1 && voters[0] == e.cfg.ID
}

// removed tells whether this member knows that it does not belong to the ensemble any more.
func (e *Ensemble) removed() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.dismissed || errors.Is(e.cause, state.ErrNotMember)
}

// administer finds the leader and has it make the change, and returns once this member shows it: a read that follows is to
// see what was done. Every change can be made twice, so a lost answer is asked for again.
func (e *Ensemble) administer(ctx context.Context, op string, body []byte, shown func(*state.State) bool) error {
	var why error // the last answer, which says more than that the time is over
	for attempt := 0; ; attempt++ {
		var err error
		if e.Leading() {
			r := codec.NewReader(body)
			err = e.change(ctx, &r)
		} else {
			err = e.whileLed(ctx, func(ctx context.Context) error {
				_, err := e.askLeader(ctx, kindAdmin, body)
				return err
			})
		}
		if err == nil {
			err = e.machine.Wait(ctx, e.stop, func(st *state.State) bool { return shown(st) })
		}
		if err == nil {
			return nil
		}
		if code := state.CodeOf(err); code != state.ErrSystem && code != state.ErrUnavailable && code != state.ErrClosed { // which may be the leader's
			return &Error{Op: op, Code: code, Err: err}
		}
		if why == nil || ctx.Err() == nil {
			why = err
		}
		switch cause := e.pause(ctx, Backoff(attempt)); {
		case cause == state.ErrClosed:
			return &Error{Op: op, Code: state.ErrClosed, MaybeApplied: true, Err: err}
		case cause != nil:
			return &Error{Op: op, Code: state.ErrUnavailable, MaybeApplied: true, Err: errors.Join(cause, why)}
		}
	}
}

// administered answers a change that another member hands on, or that a new member asks for.
func (e *Ensemble) administered(ctx context.Context, from raftnet.Identity, r *codec.Reader) []byte {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	if !e.Leading() {
		_, leader := e.raft.LeaderWithID()
		switch string(leader) {
		case "":
			return answer(&remoteError{state.ErrUnavailable, e.Leaderless()}, nil)
		case e.cfg.ID, from.ID:
			if string(leader) == e.cfg.ID || e.meant(from) == nil { // else the leader's namesake asks, and is to hear that
				return answer(errNotLeader, nil)
			}
		}
		return answer(e.whileLed(ctx, func(ctx context.Context) error {
			_, err := e.ask(ctx, string(leader), kindAdmin, r.Rest())
			return err
		}), nil)
	}
	return answer(e.change(ctx, r), nil)
}

// change makes one membership change, as the leader.
func (e *Ensemble) change(ctx context.Context, r *codec.Reader) error {
	l := e.lead.Load()
	if l == nil {
		return errNotLeader
	}
	if err := l.opened(ctx); err != nil {
		return err
	}
	what := r.Byte()
	if what == adminTransfer { // it changes no configuration, and waits for none: a leader that stops hands over meanwhile
		id := r.String()
		if r.Done() != nil {
			return state.ErrMarshalling
		}
		return l.transfer(ctx, id)
	}
	if !l.beginChange() {
		return state.ErrReconfigInProgress
	}
	defer l.endChange()
	switch what {
	case adminJoin:
		rec := state.ReadMember(r)
		voter := r.Bool()
		if r.Done() != nil || rec.ID == "" || len(rec.ID) > state.MaxMemberID {
			return state.ErrMarshalling
		}
		if voter && rec.Storage != "" && e.cfg.Voters > 0 && len(e.voterIDs()) >= e.cfg.Voters && !e.isVoter(rec.ID) {
			voter = false // it asks for itself, and there are enough; AddMember, which knows no storage, is obeyed
		}
		return l.add(ctx, rec, voter)
	case adminExpect:
		rec := state.ReadMember(r)
		if r.Done() != nil || rec.ID == "" || len(rec.ID) > state.MaxMemberID {
			return state.ErrMarshalling
		}
		return l.expect(ctx, rec)
	case adminDepart:
		d := autopilot.Departure{ID: r.String(), Durable: r.Bool()}
		if r.Done() != nil {
			return state.ErrMarshalling
		}
		return l.release(ctx, d)
	case adminRemove:
		id := r.String()
		if r.Done() != nil {
			return state.ErrMarshalling
		}
		if err := l.substitute(ctx, id); err != nil {
			return err
		}
		if err := l.remove(ctx, id); err != nil {
			return err
		}
		l.warnOfTwo(len(l.voterIDs()))
		return nil
	}
	return state.ErrUnimplemented
}

// beginChange is false while another membership change is under way.
func (l *leadership) beginChange() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.changing {
		return false
	}
	l.changing = true
	return true
}

func (l *leadership) endChange() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changing = false
}

// shaped is the index of the newest configuration entry that was applied, 0 before the first.
func (e *Ensemble) shaped() uint64 {
	if s := e.shape.Load(); s != nil {
		return s.index
	}
	return 0
}

// reshape makes one change of raft's configuration, and returns once it is committed and ok holds. /zookeeper/config names
// a configuration by the zxid of the last request, and the entries of raft's own take none: so a request that changes
// nothing else comes first (DM-15). change is given the index of the configuration that it is to follow.
func (l *leadership) reshape(ctx context.Context, change func(since uint64) raft.IndexFuture, ok func(*state.State) bool) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	defer context.AfterFunc(l.over, cancel)()
	before := l.shaped()
	_, err := l.Request(ctx, "reconfigure", &state.Request{Kind: state.ReqAbandon, Restore: Nonce()})
	if err == nil {
		taken, refuse := context.WithCancelCause(ctx)
		defer whenRefused(change(before), refuse)()
		err = l.machine.Wait(taken, l.over.Done(), func(st *state.State) bool { return l.shaped() > before && ok(st) })
	}
	if err == nil && l.shape.Load().twice { // a member told an address in between: what shows now needs a zxid of its own
		self := state.Member{ID: l.cfg.ID, Storage: l.store.StorageID, Addr: l.cfg.Advertise}
		_, err = l.Request(ctx, "reconfigure", &state.Request{Kind: state.ReqMember, Member: self})
	}
	switch {
	case err == nil:
		return nil
	case l.over.Err() != nil:
		return errNotLeader // the next leader looks again
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return fmt.Errorf("%w: %w", state.ErrNoQuorumForConfig, err)
	}
	return err
}

func (l *leadership) add(ctx context.Context, rec state.Member, voter bool) error {
	if rec.ID == l.cfg.ID {
		if rec.Storage != "" && rec.Storage != l.store.StorageID {
			return runs(rec.ID)
		}
		return nil
	}
	// Nobody becomes a member whom the leader cannot reach.
	reach, cancel := context.WithTimeout(ctx, 5*time.Second)
	b, who, err := l.net.CallAddr(reach, rec.Addr, kindFounder, nil)
	cancel()
	if err != nil {
		return fmt.Errorf("%w: %q at %s: %w", cmp.Or(refusalOf(err), state.ErrNoQuorumForConfig), rec.ID, rec.Addr, err)
	}
	if who.ID != rec.ID {
		return fmt.Errorf("%w: %q answers at %s", state.ErrBadArguments, who.ID, rec.Addr)
	}
	storage := l.storageOf(rec.ID)
	another := storage != "" && storage != who.Storage
	if another || who.Cluster == "" && storage == "" && !l.isServer(rec.ID) {
		f, err := answeredFounder(readAnswer(b))
		switch {
		case err != nil:
			return err
		case f.last > 0 && another:
			return fmt.Errorf("%w: another storage has the place of %q: empty this one's directory, and start it again", state.ErrWiped, rec.ID)
		case f.last > 0:
			return fmt.Errorf("%w: %q has founded one of its own: empty its directory, and start it again", state.ErrClusterMismatch, rec.ID)
		}
	}
	another = another && l.isServer(rec.ID)
	least := uint64(1)
	if another {
		if err := l.vacant(ctx, rec.ID); err != nil {
			return err
		}
		least = state.FormatSuccessors
	}
	if err := l.understands(ctx, rec.ID, rec.Addr, least); err != nil {
		return err
	}
	if another {
		l.feature.Store(max(l.feature.Load(), least))
		if err := l.remove(ctx, rec.ID); err != nil {
			return err
		}
		l.passing.Lock() // what the old one has sent is in the log now, or never will be
		l.log.Info("another storage takes a member's place", "member", rec.ID)
		l.passing.Unlock()
	}
	rec.Storage = who.Storage
	if _, err := l.Request(ctx, "add member", &state.Request{Kind: state.ReqMember, Member: rec}); err != nil {
		return err
	}
	var isVoter, is bool
	l.machine.Read(func(st *state.State) { isVoter, is = st.Server(rec.ID) })
	if !is {
		if err := l.enlist(ctx, rec, voter); err != nil {
			return err
		}
	}
	if !voter || isVoter {
		return nil
	}
	for l.net.Matched(rec.ID)+caughtUp < l.raft.LastIndex() || l.net.Matched(rec.ID) == 0 {
		if l.over.Err() != nil {
			return errNotLeader
		}
		if l.pause(ctx, 10*time.Millisecond) != nil {
			return fmt.Errorf("%w: %q does not catch up", state.ErrUnavailable, rec.ID)
		}
	}
	if c, err := l.reach(ctx, rec.ID); err != nil || c.stopping { // it would take the vote along
		return fmt.Errorf("%w: %q is stopping, or does not answer", state.ErrUnavailable, rec.ID)
	}
	return l.setVote(ctx, rec.ID, true)
}

// vacant tells why a member's place cannot be given to another storage, if it cannot. One that runs stays: then the other was given its id
// by mistake. Whoever has not answered for a moment only may be about to come back.
func (l *leadership) vacant(ctx context.Context, id string) error {
	_, err := l.reach(ctx, id)
	l.mu.Lock()
	p := l.present[id]
	gone := p != nil && time.Since(p.last) >= steadyFor
	l.mu.Unlock()
	switch {
	case err == nil:
		return runs(id)
	case !gone:
		return &remoteError{state.ErrUnavailable, fmt.Sprintf("the place of %q is free when that has not answered for %v", id, steadyFor)}
	case !l.succeeds() && l.common(*l.conditions.Load(), id) < state.FormatSuccessors:
		return &remoteError{state.ErrUnavailable, fmt.Sprintf("%q can be replaced when all others run, and are upgraded", id)}
	}
	return nil
}

// runs says what to do about two storages of one id that run. Nobody is to remove a member because another instance was given its id by
// mistake.
func runs(id string) error {
	return fmt.Errorf("%w, or was given the id of another: the member %q runs, so give this one an id of its own", state.ErrWiped, id)
}

// enlist makes a member that the state knows an observer.
func (l *leadership) enlist(ctx context.Context, rec state.Member, voter bool) error {
	l.net.Forget(rec.ID) // what its namesake had it may not have
	err := l.reshape(ctx, func(since uint64) raft.IndexFuture {
		addr := rec.ID
		if l.succeeds() && rec.Storage != "" {
			addr = rec.Storage
		}
		return l.raft.AddNonvoter(raft.ServerID(rec.ID), raft.ServerAddress(addr), since, time.Second)
	}, func(s *state.State) bool { return s.IsServer(rec.ID) })
	if err == nil {
		l.log.Info("a member joins the ensemble", "member", rec.ID, "addr", rec.Addr, "voter", voter)
	}
	return err
}

// expect adds an observer unseen, if it is not there.
func (l *leadership) expect(ctx context.Context, rec state.Member) error {
	if l.isServer(rec.ID) {
		return nil
	}
	if _, err := l.Request(ctx, "expect member", &state.Request{Kind: state.ReqMember, Member: rec}); err != nil {
		return err
	}
	return l.enlist(ctx, rec, false)
}

func (l *leadership) remove(ctx context.Context, id string) error {
	var is bool
	voters := 0
	l.machine.Read(func(st *state.State) {
		_, is = st.Server(id)
		for _, v := range st.Servers {
			if v.Voter && v.ID != id {
				voters++
			}
		}
	})
	switch {
	case !is:
		return nil
	case voters == 0:
		return fmt.Errorf("%w: %q is the last voter", state.ErrNoQuorumForConfig, id)
	case id == l.cfg.ID:
		if err := l.transfer(ctx, ""); err != nil {
			return err
		}
		return errNotLeader // the next leader does it
	}
	if l.isVoter(id) {
		if err := l.spare(ctx, id); err != nil {
			return err
		}
	}
	l.leave(id, true)
	err := l.reshape(ctx, func(since uint64) raft.IndexFuture {
		return l.raft.RemoveServer(raft.ServerID(id), since, time.Second)
	}, func(s *state.State) bool { return !s.IsServer(id) })
	if err != nil {
		l.leave(id, false)
		return err
	}
	gone := l.shaped()
	l.Spawn(func() { l.dismiss(id, gone) })
	return nil
}

// leave notes that a member is being removed, or that this is over.
func (l *leadership) leave(id string, begins bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if begins {
		l.leaving[id] = true
		delete(l.present, id) // if it comes back it begins anew
	} else {
		delete(l.leaving, id)
	}
}

// dismisses tells whether a removed member may still be talked to, so that it hears of its removal.
func (l *leadership) dismisses(id string) bool {
	if l == nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.leaving[id]
}

// dismiss sends a removed member the entry that removes it, and what is missing before. Raft tries that once at most, and
// does not say that the entry is committed.
func (l *leadership) dismiss(id string, index uint64) {
	defer func() {
		l.leave(id, false)
		if !l.isServer(id) {
			l.net.Forget(id)
		}
	}()
	self := []byte(l.cfg.ID)
	args := raft.AppendEntriesRequest{Term: l.term, LeaderCommitIndex: index}
	args.RPCHeader = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: self, Addr: self}
	for has := index - 1; has < index && index-has <= caughtUp && l.over.Err() == nil; {
		entries := make([]raft.Log, index-has+1)
		args.Entries = nil
		for i := range entries {
			if l.store.ReadLog(has+uint64(i), &entries[i]) != nil {
				return
			}
			args.Entries = append(args.Entries, &entries[i])
		}
		args.PrevLogEntry, args.PrevLogTerm, args.Entries = has, entries[0].Term, args.Entries[1:]
		var resp raft.AppendEntriesResponse
		if l.net.Raft().AppendEntries(raft.ServerID(id), raft.ServerAddress(id), &args, &resp) != nil {
			return
		}
		if resp.Success {
			has += uint64(len(args.Entries))
		} else {
			has = min(has-1, resp.LastLog)
		}
	}
}

// spare makes sure that the ensemble has a quorum without one of its voters.
func (e *Ensemble) spare(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	members, err := e.Members(ctx)
	if err != nil {
		return err
	}
	up, voters := 0, 0
	for _, i := range members {
		if i.Voter && i.ID != id {
			voters++
			if !i.LastSeen.IsZero() {
				up++
			}
		}
	}
	if up <= voters/2 {
		return fmt.Errorf("%w: of the %d voters that would be left %d answer", state.ErrNoQuorumForConfig, voters, up)
	}
	return nil
}
