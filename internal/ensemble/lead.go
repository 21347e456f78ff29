// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/state"
)

// leadership is one term of this member as the leader, from when its epoch entry was handed to raft.
type leadership struct {
	*Ensemble
	term      uint64
	began     time.Time
	over      context.Context
	end       context.CancelFunc
	ended     chan struct{}             // closed when its goroutine is gone
	successor atomic.Pointer[successor] // who was to take over last; nil: nobody

	feature    atomic.Uint64                        // the newest format that all members are known to know
	conditions atomic.Pointer[map[string]condition] // of the others, as of the last survey; nil before the first

	mu        sync.Mutex // guards the fields below
	deadlines map[state.SessionID]deadline
	closing   map[state.SessionID]bool // an expiry was proposed: never acknowledged again
	changing  bool                     // a membership change is under way
	leaving   map[string]bool          // members that are being removed, and do not know it yet
	present   attendance

	passing sync.RWMutex // held for reading while a frame from another member is on its way into the log
}

// deadline is when a session expires unless its owner is heard of before. It belongs to one attachment: whoever has
// attached the session since has a lease that began later.
type deadline struct {
	at   time.Time
	mark state.Zxid
}

// leads reports whether this member leads another in a term, for the network: replication to it is worth waiting for. Not
// to its successor, for raft wants to hear whether it can take over.
func (e *Ensemble) leads(id string, term uint64) bool {
	if e.booting() || e.store.Term() != term || e.raft.State() != raft.Leader || !e.isServer(id) {
		return false
	}
	l := e.lead.Load()
	return l == nil || l.successorNow() != id
}

// follow watches leadership come and go. One goroutine; it owns m.lead, and lets one leadership end before the next
// begins.
func (e *Ensemble) follow() {
	seen := make(chan raft.Observation, 1)
	observer := raft.NewObserver(seen, false, func(o *raft.Observation) bool {
		_, leader := o.Data.(raft.LeaderObservation)
		_, state := o.Data.(raft.RaftState)
		return leader || state
	})
	e.raft.RegisterObserver(observer)
	var l *leadership // the last one
	defer func() { e.stopLeading(l) }()
	e.noteRole()
	tick := time.NewTicker(lostTick)
	led := time.Now() // when a leader was known last
	for n := 0; ; n++ {
		if _, leader := e.raft.LeaderWithID(); leader != "" {
			led = time.Now()
			e.diagnosis.Store(nil)
		}
		select {
		case <-tick.C:
			e.keepEnsemble()
			switch _, leader := e.raft.LeaderWithID(); {
			case leader == "":
				e.inquire(n)
				e.tellLeaderless(led)
			case e.stuck():
				e.work.Go(func() { e.net.TimeoutNow(e.life, e.stuck) })
			}
		case <-e.raft.LeaderCh():
			e.stopLeading(l)
			if e.raft.State() == raft.Leader {
				l = e.startLeading(e.store.Term(), l)
			} else if l != nil {
				term := l.term
				e.work.Go(func() { e.regain(term) })
			}
		case <-seen:
		case <-e.reshaped:
		case <-e.stop:
			return
		}
		e.noteRole()
		e.doubt()
		Signal(e.writes.leader)
		e.cfg.Hooks.Led()
	}
}

// stuck reports whether this member is a candidate and believes in a leader that is gone. A candidate that was told to stand
// stays one even when it hears another's victory. If that leader dies before the next election undoes it, raft believes in
// it for ever, and refuses all others its vote. To be told again makes it forget.
func (e *Ensemble) stuck() bool {
	return e.raft.State() == raft.Candidate && e.Heard() > e.cfg.Election
}

// tellAfter is how long a member waits for the others before it says so.
const tellAfter = 4 * time.Second

// tellLeaderless says what a member waits for that has had no leader for a while. What it waits for before it belongs to
// an ensemble settle and join say.
func (e *Ensemble) tellLeaderless(since time.Time) {
	if time.Since(since) < tellAfter || e.lastIndex() == 0 {
		return
	}
	attrs := []any{"voters", e.voterIDs(), "unreached", e.net.Unreached()}
	if text := e.diagnoseQuorum(time.Since(since)); text != "" {
		e.diagnosis.Store(&text)
		attrs = append(attrs, "advice", text)
	}
	if quiet, ok := e.noLeader.Tell(); ok {
		e.log.Warn("no leader is known, so calls wait: more than half of the voters have to run and to reach each other", append(attrs, "more", quiet)...)
	}
}

// lostTick is how often a member that knows of no leader asks a peer whether it still belongs to the ensemble: a
// member that was removed is told by nobody else.
const lostTick = time.Second

func (e *Ensemble) inquire(n int) {
	others := e.peers.others()
	if len(others) == 0 {
		return
	}
	e.work.Go(func() {
		ctx, cancel := context.WithTimeout(e.life, lostTick)
		defer cancel()
		addrs, _ := e.resolve(ctx, others[n%len(others)])
		if len(addrs) == 0 {
			return
		}
		addr := addrs[n/len(others)%len(addrs)] // whoever is there now: all others may have been replaced
		b, _, err := e.net.CallAddr(ctx, addr, kindHello, nil)
		if err == nil {
			_, err = readAnswer(b)
		}
		if r, ok := errors.AsType[*remoteError](err); !ok || r.code != state.ErrNotMember {
			return
		}
		// It may have been forgotten, or replaced, or the other one lags. The leader knows.
		ctx, cancel = context.WithTimeout(e.life, joinPatience)
		defer cancel()
		if err := e.joinAt(ctx, addr, false); state.CodeOf(err) == state.ErrNotMember {
			e.fail(&Error{Op: "member", Code: state.ErrNotMember, Err: err})
		}
	})
}

// opened returns once this member has applied the beginning of a leadership.
func (l *leadership) opened(ctx context.Context) error {
	return l.why(l.machine.Wait(ctx, l.over.Done(), func(st *state.State) bool { return st.Term >= l.term }))
}

func (e *Ensemble) startLeading(term uint64, last *leadership) *leadership {
	now := time.Now()
	l := &leadership{Ensemble: e, term: term, began: now, ended: make(chan struct{}), deadlines: map[state.SessionID]deadline{}, closing: map[state.SessionID]bool{}, leaving: map[string]bool{}, present: e.away.Load().attendance(now)}
	if last != nil && last.term == term {
		l.closing = last.closing // what was proposed in this term may still be applied
	}
	l.over, l.end = context.WithCancel(e.life)
	l.feature.Store(1)
	l.agree(nil)
	e.work.Go(func() { l.runLeadership() })
	return l
}

// stopLeading ends a leadership and returns when its goroutine is gone.
func (e *Ensemble) stopLeading(l *leadership) {
	if l == nil {
		return
	}
	l.end()
	e.lead.CompareAndSwap(l, nil)
	<-l.ended
	e.lead.CompareAndSwap(l, nil) // it may have been about to begin
}

// runLeadership opens the epoch and then does what only a leader does: it expires sessions and reaps znodes.
func (l *leadership) runLeadership() {
	defer close(l.ended)
	defer l.end()
	if l.date(l.over); l.over.Err() != nil {
		return
	}
	data := state.AppendEpoch(nil, &state.Epoch{Cluster: newID(), Members: l.foundingMembers()})
	for {
		l.raft.ApplyLog(raft.Log{Data: data, Extensions: state.AppendStamp(nil, l.stamp())}, time.Second)
		// The entry is in raft's hands, in front of everything that is proposed from here on.
		l.lead.CompareAndSwap(nil, l)
		Signal(l.writes.leader)
		if l.raft.State() != raft.Leader || l.store.Term() != l.term {
			l.lead.CompareAndSwap(l, nil)
			return
		}
		ctx, cancel := context.WithTimeout(l.over, resendAfter)
		err := l.opened(ctx)
		cancel()
		if err == nil {
			break
		}
		if l.over.Err() != nil {
			return
		}
	}
	l.clock.raise(l.lastStamp()) // the log has been read to its end by now
	l.log.Info("leading", "term", l.term)
	l.work.Go(func() { l.attend() })
	l.expire()
}

// newID names an ensemble.
func newID() string {
	b := make([]byte, 16)
	rand.Read(b)
	return hex.EncodeToString(b)
}

// noteRole publishes changes of role and leader.
func (e *Ensemble) noteRole() {
	info := RoleInfo{Term: e.store.Term()}
	_, leader := e.raft.LeaderWithID()
	info.Leader = string(leader)
	switch e.raft.State() {
	case raft.Leader:
		info.Role = RoleLeader
	case raft.Candidate:
		info.Role = RoleCandidate
	case raft.Shutdown:
		info.Role = RoleStopped
	default:
		info.Role = RoleFollower
		if !e.votes() {
			info.Role = RoleNonVoter
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.setRoleLocked(info)
}

func (e *Ensemble) setRoleLocked(info RoleInfo) {
	if info == e.role || e.role.Role == RoleStopped {
		return
	}
	if info.Leader != e.role.Leader && info.Leader != "" {
		e.led.Store(true)
		e.log.Info("leader", "leader", info.Leader, "term", info.Term)
	}
	e.role = info
	e.stats.Elections.follow(info)
	close(e.changed)
	e.changed = make(chan struct{})
	if hook := e.cfg.Hooks.RoleChanged; hook != nil {
		hook(info)
	}
}

// votes reports whether this member has a vote. One that comes after its peers have founded the ensemble has no
// configuration until a leader sends it: then it is what Peers says. Who joins has no vote before.
func (e *Ensemble) votes() bool {
	if len(e.configuration()) > 0 {
		return e.isVoter(e.cfg.ID)
	}
	return len(e.cfg.Join) == 0 && slices.ContainsFunc(e.cfg.Peers, func(p Peer) bool { return p.ID == e.cfg.ID && p.Voter })
}

// isVoter asks raft's newest configuration.
func (e *Ensemble) isVoter(id string) bool {
	for _, s := range e.configuration() {
		if string(s.ID) == id {
			return s.Suffrage == raft.Voter
		}
	}
	return false
}

func (e *Ensemble) configuration() []raft.Server {
	f := e.raft.GetConfiguration()
	if f.Error() != nil {
		return nil
	}
	return f.Configuration().Servers
}

// notify runs on raft's goroutine: the leader tells its peers that everything up to an entry is committed (D13). It does so in the term
// that it has won, so what it says stays true when leadership is lost meanwhile.
func (e *Ensemble) notify(last *raft.Log, origin string) {
	l := e.lead.Load()
	if l == nil || e.cfg.DisableCommitNotice {
		return
	}
	others := e.peers.others()
	for _, turn := range [...]bool{false, true} { // the origin's comes last
		for _, id := range others {
			if (id == origin) == turn {
				e.net.Notify(id, l.term, last.Index, last.Term, e.cfg.ID)
			}
		}
	}
}

// afterEpoch runs when a leadership's first entry is applied here.
func (e *Ensemble) afterEpoch(term uint64) {
	e.stats.Elections.begun(term)
	e.announce()
	e.writes.epoch(term)
	Signal(e.writes.leader)
	e.cfg.Hooks.Led()
}
