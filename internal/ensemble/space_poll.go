// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// Members exchange the budgets of space.go in one call, kindSpace. The leader
// makes it regularly, and every other member once, when it has started.

const (
	// exchangeTimeout bounds that call.
	exchangeTimeout = time.Second

	// maxVoterWait is how long a leader that has just started holds up writes for
	// a voter that does not answer.
	maxVoterWait = 200 * time.Millisecond
)

// learn finds out the tree's size and limit. A member that has just started knows
// neither: it has applied only its snapshot, and has heard no other's budget.
func (s *Space) learn() {
	defer wait.Signal(s.changed)
	defer close(s.learned)
	if !s.reads.awaitCurrent(s.node.life.ctx) {
		return
	}
	if !s.node.leading() {
		s.askLeader()
		return
	}
	ctx, cancel := context.WithTimeout(s.node.life.ctx, maxVoterWait)
	defer cancel()
	for _, answered := range s.poll() {
		select {
		case <-answered:
		case <-ctx.Done():
		}
	}
}

// knowsEnough reports whether writes can be checked. An empty tree is not at its
// limit, so a new ensemble need not wait for learn.
func (s *Space) knowsEnough() bool {
	select {
	case <-s.learned:
		return true
	default:
	}
	if !s.beganEmpty.Load() && s.reads.Current() {
		empty := state.New().Size().Znodes
		s.node.machine.Read(func(st *state.State) { s.beganEmpty.Store(st.Size().Znodes == empty) })
	}
	return s.beganEmpty.Load()
}

// askLeader tells the leader this member's budget, and notes the voters'. If that
// fails, the leader's next poll does both.
func (s *Space) askLeader() {
	leader := s.node.leader()
	if leader == "" || leader == s.node.cfg.ID {
		return
	}
	if held, err := s.exchange(leader, s.encode(s.ownBudget())); err == nil {
		s.noteLeader(held)
	}
}

// poll sends the voters' budget to every other member, and notes those of
// the voters as they answer. An observer that runs out of space stops alone. It
// returns a channel for each voter, which is closed when its call has ended.
func (s *Space) poll() (answered []chan struct{}) {
	others, voters := s.peers.others(), s.node.voters()
	s.keepVoters(voters)
	request := s.encode(s.budget(false))
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range others {
		if s.polling[id] == nil {
			done := make(chan struct{})
			s.polling[id] = done
			s.node.life.run(func() {
				defer close(done)
				s.pollMember(id, request)
			})
		}
		if slices.Contains(voters, id) {
			answered = append(answered, s.polling[id])
		}
	}
	return answered
}

// keepVoters forgets the budgets of the members that have no vote. A new leader
// also takes over the limit that the last one has sent, because the voter with
// that limit may be restarting.
func (s *Space) keepVoters(voters []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if last, ok := s.others[fromLeader]; ok && last.limiter != s.node.cfg.ID {
		if _, known := s.others[last.limiter]; !known {
			last.budget = last.onlyLimit()
			s.others[last.limiter] = last
		}
	}
	maps.DeleteFunc(s.others, func(id string, _ heldBudget) bool {
		return id != fromLeader && !slices.Contains(voters, id)
	})
}

func (s *Space) pollMember(id string, request []byte) {
	held, err := s.exchange(id, request)
	if err == nil {
		s.noteVoter(id, held)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.polling, id)
	if last, ok := s.others[id]; ok && err != nil {
		last.budget = last.onlyLimit()
		s.others[id] = last
		wait.Signal(s.changed)
	}
}

// noteVoter is how the leader takes the budget of a member, if that has a vote.
func (s *Space) noteVoter(id string, held heldBudget) {
	if !s.node.isVoter(id) {
		return
	}
	s.keepVoters(s.node.voters())
	s.mu.Lock()
	defer s.mu.Unlock()
	s.others[id] = held
	delete(s.others, fromLeader)
	wait.Signal(s.changed)
}

// noteLeader takes the budget of all voters.
func (s *Space) noteLeader(held heldBudget) {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.others)
	s.others[fromLeader] = held
	wait.Signal(s.changed)
}

func (s *Space) exchange(id string, request []byte) (heldBudget, error) {
	ctx, cancel := s.node.load.WithTimeout(s.node.life.ctx, exchangeTimeout)
	defer cancel()
	r, err := s.peers.call(ctx, id, kindSpace, request)
	if err != nil {
		return heldBudget{}, err
	}
	return s.holdBudget(&r)
}

// handleExchange notes another member's budget. The leader answers with that of
// all voters, and every other member with its own.
func (s *Space) handleExchange(ctx context.Context, from string, fromTheLeader bool, r *codec.Reader) []byte {
	held, err := s.holdBudget(r)
	switch {
	case err != nil:
		return response(err, nil)
	case fromTheLeader:
		s.noteLeader(held)
	case s.node.leading() && held.limiter == from:
		// Only a member's own budget counts. A deposed leader's poll may carry
		// another member's limit.
		s.noteVoter(from, held)
		select {
		case <-s.learned:
		case <-ctx.Done():
		}
		return response(nil, s.encode(s.budget(false)))
	}
	return response(nil, s.encode(s.ownBudget()))
}

// ownBudget returns what this member alone can take now.
func (s *Space) ownBudget() budget {
	appended := s.node.store.AppendedBytes()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.own.spend(appended - s.own.appended)
}

func (s *Space) encode(b budget) []byte {
	last, _ := s.node.store.LastIndex()
	return appendBudget(nil, b, last)
}

// holdBudget reads another member's budget. Whatever this member's log has
// beyond that member's will be charged to it.
func (s *Space) holdBudget(r *codec.Reader) (heldBudget, error) {
	b, index, err := readBudget(r)
	if err != nil {
		return heldBudget{}, fmt.Errorf("%w: %w", state.ErrMarshalling, err)
	}
	if b.backup == (backupLimits{}) { // an earlier release has only one limit
		b.backup[treeSize] = backupLimit{b.limit, b.why}
	}
	return heldBudget{b, s.node.store.AppendedAt(index), time.Now()}, nil
}
