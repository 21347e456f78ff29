// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/state"
)

// A leader whose process died is found by its closed sockets, not by a timeout (D17). A follower whose streams from
// the leader broke and whose redial is refused asks the other voters whether they see the same; with a majority it
// stands for election at once. Everything else is left to raft's timeouts and pre-vote.

// witnessTimeout bounds one question to a voter, its own probe of the leader included.
const witnessTimeout = 500 * time.Millisecond

// askAgain is the pause between two looks at a leader that seems to be gone, and between two rounds of questions.
const askAgain = 10 * time.Millisecond

// streamLost is told by the network when the last raft stream from a member broke.
func (e *Ensemble) streamLost(id string, incarnation uint64) {
	e.peers.mu.Lock()
	e.peers.lost[id] = max(e.peers.lost[id], incarnation)
	e.peers.mu.Unlock()
	if !e.booting() {
		e.doubt()
	}
}

// doubt suspects the leader if its streams broke. It is asked when they do, and when raft learns of a leader: that may
// be a moment later.
func (e *Ensemble) doubt() {
	leader, incarnation, term := e.net.Leader()
	e.peers.mu.Lock()
	start := leader != "" && e.peers.lost[leader] >= incarnation && e.peers.doubted != term
	if start {
		e.peers.doubted = term
	}
	e.peers.mu.Unlock()
	if !start {
		return
	}
	e.Spawn(func() {
		e.suspect(leader, incarnation, term)
		e.peers.mu.Lock()
		if e.peers.doubted == term {
			e.peers.doubted = 0
		}
		e.peers.mu.Unlock()
	})
}

// gone reports whether a member's process is gone: its streams broke and it has opened none since, and nobody answers
// at its address, or a newer incarnation does. (Not raft's last contact: what came in before the streams broke may take
// raft until well after it.) While the process ends, its address may still take a connection, only to reset it: whoever
// asks should ask again.
func (e *Ensemble) gone(ctx context.Context, id string, incarnation uint64) bool {
	e.peers.mu.Lock()
	lost, met := e.peers.lost[id]
	e.peers.mu.Unlock()
	if !met || lost < incarnation || e.net.Hears(id, incarnation) {
		return false
	}
	who, err := e.net.Probe(ctx, id)
	if who.ID == id {
		return who.Incarnation != incarnation
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

// suspect is the follower's side. It asks until a majority has seen what it sees, the leader is back, or another term
// has come.
func (e *Ensemble) suspect(leader string, incarnation, term uint64) {
	ctx, cancel := context.WithTimeout(e.life, 4*witnessTimeout)
	defer cancel()
	voters := e.voterIDs()
	if !slices.Contains(voters, e.cfg.ID) {
		return
	}
	// The rank keeps the others from standing at the same time.
	rank := slices.Index(slices.DeleteFunc(slices.Clone(voters), func(id string) bool { return id == leader }), e.cfg.ID)
	turn := time.Duration(rank) * 150 * time.Millisecond
	for e.raft.State() == raft.Follower && e.follows(leader, term) && !e.net.Hears(leader, incarnation) {
		if e.gone(ctx, leader, incarnation) && !e.net.Installing() {
			if !Pause(ctx, turn) {
				return
			}
			turn = 0
			if e.witnessed(ctx, voters, leader, incarnation, term) && e.stand(ctx, leader, term) {
				e.log.Info("the leader's process is gone", "leader", leader, "term", term)
			}
		}
		if !Pause(ctx, askAgain) {
			return
		}
	}
}

// stand has raft begin an election if this member still follows the leader that is gone. It may have helped to elect another
// one while it asked: then its own election would depose that one, and win nothing.
func (e *Ensemble) stand(ctx context.Context, leader string, term uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	defer cancel()
	return e.net.TimeoutNow(ctx, func() bool { return e.follows(leader, term) }) == nil
}

// regain has a leader stand again at once that raft has deposed because it had heard of no majority for too long: it was
// paused, as by a busy host, or cut off. The others may take it for their leader still and will for another second or two, in
// which they vote for nobody else. If they have a new leader, or cannot be reached, nothing happens.
func (e *Ensemble) regain(term uint64) {
	for e.raft.State() == raft.Follower && e.follows("", term) && e.isVoter(e.cfg.ID) {
		if e.load.busySamples.Load() < 2 && e.preferred(term) { // a busy host would only hand over again
			if e.stand(e.life, "", term) {
				e.log.Info("a leader that was paused stands again", "term", term)
			}
			return
		}
		if !Pause(e.life, askAgain) {
			return
		}
	}
}

// preferred reports whether a majority of the voters would vote for this member, and has not begun another term. It asks as
// raft does before it stands.
func (e *Ensemble) preferred(term uint64) bool {
	voters := e.voterIDs()
	lastIndex, lastTerm := e.store.Last()
	id := []byte(e.cfg.ID)
	question := raft.RequestPreVoteRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: id, Addr: id}, Term: term, LastLogIndex: lastIndex, LastLogTerm: lastTerm,
	}
	return e.majority(e.life, voters, "", func(id string) bool {
		var r raft.RequestPreVoteResponse
		err := e.net.Raft().RequestPreVote(raft.ServerID(id), raft.ServerAddress(id), &question, &r)
		return err == nil && r.Granted
	})
}

// majority asks all voters at once but this member, which says yes, and one that has none to say, and reports whether a majority says yes.
func (e *Ensemble) majority(ctx context.Context, voters []string, but string, ask func(id string) bool) bool {
	answers := make(chan bool, len(voters))
	asked := 0
	for _, id := range voters {
		if id != e.cfg.ID && id != but {
			asked++
			e.work.Go(func() { answers <- ask(id) })
		}
	}
	yes := 1
	for ; asked > 0 && yes <= len(voters)/2; asked-- {
		select {
		case a := <-answers:
			if a {
				yes++
			}
		case <-ctx.Done():
			return false
		}
	}
	return yes > len(voters)/2
}

// witnessed asks the other voters. Anything but a yes is a no.
func (e *Ensemble) witnessed(ctx context.Context, voters []string, leader string, incarnation, term uint64) bool {
	question := codec.AppendUvarint(nil, term)
	question = codec.AppendString(question, leader)
	question = codec.AppendUvarint(question, incarnation)
	lastIndex, lastTerm := e.store.Last()
	question = codec.AppendUvarint(question, lastTerm)
	question = codec.AppendUvarint(question, lastIndex)
	return e.majority(ctx, voters, leader, func(id string) bool {
		ctx, cancel := context.WithTimeout(ctx, witnessTimeout)
		defer cancel()
		r, err := e.ask(ctx, id, kindWitness, question)
		return err == nil && r.Bool() && r.Done() == nil
	})
}

// follows reports whether this member is one of those that a leader leads in a term: it knows of no other, does not
// lead itself, and no newer term has come. It may be a candidate that has lost; raft goes on calling it one for a while
// when it was told to stand.
func (e *Ensemble) follows(leader string, term uint64) bool {
	state := e.raft.State()
	_, now := e.raft.LeaderWithID()
	return (state == raft.Follower || state == raft.Candidate) && (now == "" || string(now) == leader) && e.store.Term() == term
}

// witness is the other voter's side.
func (e *Ensemble) witness(ctx context.Context, r *codec.Reader) []byte {
	term, leader, incarnation, lastTerm, lastIndex := r.Uvarint(), r.String(), r.Uvarint(), r.Uvarint(), r.Uvarint()
	if r.Done() != nil {
		return answer(state.ErrMarshalling, nil)
	}
	ctx, cancel := context.WithTimeout(ctx, witnessTimeout)
	defer cancel()
	myIndex, myTerm := e.store.Last()
	behind := myTerm < lastTerm || myTerm == lastTerm && myIndex <= lastIndex
	yes := behind && e.follows(leader, term) && !e.net.Installing()
	for yes && !e.gone(ctx, leader, incarnation) {
		yes = Pause(ctx, askAgain) // the news of the broken stream may be on its way here too
	}
	return answer(nil, codec.AppendBool(nil, yes && e.follows(leader, term) && !e.net.Installing()))
}
