// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/state"
)

// A member that shuts down first says so in its answers to health polls, and
// then asks the leader to release it. The leader polls again for each request.
// So of two members that stop together, at least the second is known to stop
// when the leader decides about the first, or the other way round.

// SetStopping tells the others that this member shuts down, so that they give
// it neither a vote nor leadership.
func (e *Ensemble) SetStopping(stopping bool) { e.stopping.Store(stopping) }

// Depart hands this member's vote to the others, where the autopilot wants
// that. It keeps trying until ctx ends, or for adminTimeout. An error means that
// the member still votes, and that the ensemble may need that vote.
func (e *Ensemble) Depart(ctx context.Context, durable bool) error {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	d := autopilot.Departure{ID: e.cfg.ID, Durable: durable}
	body := codec.AppendBool(codec.AppendString([]byte{adminDepart}, d.ID), durable)
	why := errNoLeader
	for attempt := 0; e.lastIndex() > 0; attempt++ {
		led, cancel := e.WhileLeaderKnown(ctx)
		err := e.administer(led, "shutdown", body, func(*state.State) bool { return true })
		switch {
		case durable && state.CodeOf(err) == state.ErrUnimplemented:
			err = nil // a leader of an earlier release cannot demote on request
		case durable:
		case err == nil:
			e.Leave(led) // if it fails, the leader removes the observer an hour later
		case state.CodeOf(err) == state.ErrUnimplemented:
			err = e.Leave(led)
		}
		cancel()
		if err == nil || e.removed() || e.Role().Leader == "" && e.mayKeepVote(ctx, d) {
			return nil
		}
		if ctx.Err() == nil || attempt == 0 {
			why = err
		}
		if cause := e.pause(ctx, Backoff(attempt)); cause != nil {
			if !e.isVoter(e.cfg.ID) {
				return nil
			}
			e.log.Warn("this member stops and takes its vote along: the ensemble may lose its quorum", "err", why)
			err := fmt.Errorf("the vote was not handed over: %w", errors.Join(cause, why))
			return &Error{Op: "shutdown", Code: state.ErrNoQuorumForConfig, Err: err}
		}
	}
	return nil
}

// mayKeepVote decides without a leader whether one is worth waiting for. It is
// not when the whole ensemble stops.
func (e *Ensemble) mayKeepVote(ctx context.Context, d autopilot.Departure) bool {
	if !e.isVoter(d.ID) {
		return true
	}
	answers, failures := e.poll(ctx)
	servers := e.describe(e.away.Load().known(), answers)
	for i, s := range servers {
		servers[i].Gone = !s.Responsive && (s.Gone || errors.Is(failures[s.ID], syscall.ECONNREFUSED))
	}
	return d.MayKeepVote(servers)
}

// release changes the votes until a member that shuts down may go.
func (l *leadership) release(ctx context.Context, d autopilot.Departure) error {
	servers := l.observe(l.survey(ctx))
	for {
		a := autopilot.Depart(servers, d, l.cfg.Voters)
		switch {
		case a.Kind == autopilot.None:
			return nil
		case a.Kind == autopilot.Wait:
			return &remoteError{state.ErrUnavailable, "no member that stays can take the vote yet"}
		case a.ID == l.cfg.ID:
			if err := l.transfer(ctx, ""); err != nil {
				return err
			}
			return errNotLeader // the next leader goes on
		}
		promote := a.Kind == autopilot.Promote
		if err := l.setVote(ctx, a.ID, promote); err != nil {
			return err
		}
		l.log.Info("a vote changes because a member shuts down", "member", a.ID, "voter", promote, "stopping", d.ID)
		servers[slices.IndexFunc(servers, func(s autopilot.Server) bool { return s.ID == a.ID })].Voter = promote
	}
}

// describe lists the members of the configuration for the autopilot.
func (e *Ensemble) describe(present attendance, answers map[string]condition) (servers []autopilot.Server) {
	for _, r := range e.configuration() {
		id := string(r.ID)
		s := autopilot.Server{ID: id, Voter: isVoterSuffrage(r), CaughtUp: e.net.Matched(id)+caughtUp >= e.raft.LastIndex()}
		if p := present[id]; p != nil {
			s.Zone, s.Ineligible, s.Gone = p.zone, p.ineligible, time.Since(p.last) >= awayFor
		}
		c, ok := answers[id]
		if id == e.cfg.ID {
			c, ok, s.CaughtUp = e.condition(), true, true
		}
		if ok {
			s.Responsive, s.Zone, s.Ineligible, s.Stopping = true, c.zone, !c.stands, c.stopping
		}
		servers = append(servers, s)
	}
	return servers
}
