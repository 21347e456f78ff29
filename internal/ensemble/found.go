// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/state"
)

// A new ensemble is founded by the voters in Peers together: when each of them has answered that it has no log of an ensemble,
// and was given the same list. No answer may mean a log with what somebody was answered, so who is silent is waited for. Only a
// majority of the list goes ahead after foundingPatience: without them nobody can have been answered anything by an
// ensemble of this list.
//
// To found is to write the first entry of the log, the configuration. It is the same for all who have the same list, so it does
// not matter who does it, nor how often. The first leader gives the ensemble its id.

// foundingPatience is how long a majority of the founders waits for the others.
const foundingPatience = 10 * time.Second

// founder is what a member answers that is asked about founding.
type founder struct {
	last  uint64 // entry of its log: 0 is none, 1 nothing but a founding
	peers string // the first members as it was told, or as it has founded with them; "" if it does not say
	given string // Peers as it has them now; "" if it does not say
}

func appendFounder(b []byte, f founder) []byte {
	b = codec.AppendString(codec.AppendUvarint(b, f.last), f.peers)
	return codec.AppendString(b, f.given) // which earlier releases pass over
}

func readFounder(r *codec.Reader) (founder, error) {
	f := founder{last: r.Uvarint(), peers: r.String()}
	if r.Len() > 0 {
		f.given = r.String()
	}
	return f, r.Err()
}

const observing = " (observer)"

// listed is a list of first members as founders compare it: without addresses, which may be told in more than one way.
func listed(peers []Peer) string {
	names := make([]string, 0, len(peers))
	for _, p := range peers {
		if p.Voter {
			names = append(names, p.ID)
		} else {
			names = append(names, p.ID+observing)
		}
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// council is how the founders stand, as one of them sees it.
type council struct {
	present, silent []string // voters that have answered, and those that have not
	settled         []string // members that belong to an ensemble
	inviting        int      // of these: they have the same Peers, so this one is to join them
	differ          []string // members that were given other Peers, and which
}

func weigh(peers []Peer, answers map[string]founder) (c council) {
	for _, p := range peers {
		f, ok := answers[p.ID]
		switch {
		case f.last > 1:
			c.settled = append(c.settled, p.ID)
			if f.given == listed(peers) {
				c.inviting++
			}
		case f.peers != "" && f.peers != listed(peers):
			c.differ = append(c.differ, p.ID+": "+f.peers)
		case ok && p.Voter:
			c.present = append(c.present, p.ID)
		case p.Voter:
			c.silent = append(c.silent, p.ID)
		}
	}
	return c
}

// agreed tells whether an ensemble is to be founded.
func (c *council) agreed(patient bool) bool {
	return len(c.settled)+len(c.differ) == 0 && (len(c.silent) == 0 || patient && len(c.present) > len(c.silent))
}

// founder is this member's own answer.
func (e *Ensemble) founder() founder {
	f := founder{last: e.lastIndex(), peers: listed(e.cfg.Peers), given: listed(e.cfg.Peers)}
	if f.last > 0 {
		var peers []Peer
		for _, s := range e.configuration() {
			peers = append(peers, Peer{ID: string(s.ID), Voter: isVoterSuffrage(s)})
		}
		f.peers = listed(peers)
	}
	return f
}

// asFounder is what this member answers another one that asks.
func (e *Ensemble) asFounder(from string) []byte {
	b := appendFounder(answer(nil, nil), e.founder())
	if g := e.cfg.Discover; g != nil {
		b = g.answer(b, from)
	}
	return b
}

// consult asks the other first members, each for a second at most.
func (e *Ensemble) consult() map[string]founder {
	ctx, cancel := context.WithTimeout(e.life, time.Second)
	defer cancel()
	answers := map[string]founder{e.cfg.ID: e.founder()}
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, p := range e.cfg.Peers {
		if p.ID == e.cfg.ID {
			continue
		}
		all.Go(func() {
			f, err := e.askFounder(ctx, p.ID)
			if err == nil {
				mu.Lock()
				defer mu.Unlock()
				answers[p.ID] = f
			}
		})
	}
	all.Wait()
	return answers
}

func (e *Ensemble) askFounder(ctx context.Context, id string) (founder, error) {
	r, err := e.ask(ctx, id, kindFounder, nil)
	if state.CodeOf(err) != state.ErrUnimplemented {
		return answeredFounder(r, err)
	}
	r, err = e.ask(ctx, id, kindHello, nil) // all that the first release says is whether it belongs to an ensemble
	if err == nil && r.Bool() {
		return founder{last: 2}, nil
	}
	return founder{}, err
}

// answeredFounder reads an answer. A member of the first release does not know the question.
func answeredFounder(r codec.Reader, err error) (founder, error) {
	if state.CodeOf(err) == state.ErrUnimplemented {
		return founder{}, nil
	}
	if err != nil {
		return founder{}, err
	}
	return readFounder(&r)
}

// settle founds the ensemble with the others, or waits until one that is there has taken this member in.
func (e *Ensemble) settle() {
	if g := e.cfg.Discover; g != nil {
		g.run(e)
		return
	}
	began := time.Now()
	since, present, invited := began, 0, false
	var refused error // who has asked to be taken in goes on until it has its vote
	for attempt := 0; e.raft.LastIndex() == 0 || refused != nil && !e.isVoter(e.cfg.ID); attempt++ {
		c := weigh(e.cfg.Peers, e.consult())
		if now := len(c.present); now != present {
			present, since = now, time.Now()
		}
		if c.agreed(time.Since(since) >= foundingPatience) && e.isFounder() && e.found(e.cfg.Peers) == nil {
			e.firstElection(e.begin())
			return
		}
		was := invited // an ensemble that has this member already, as when it was founded just now, sends its log meanwhile
		if invited = len(c.settled) > 0 && (c.inviting == len(c.settled) || e.cfg.Voters > 0); invited && was {
			refused = e.joinSettled(c.settled) // once it is nil they send their log
		}
		e.tellWaiting(began, &c, refused)
		if !Pause(e.life, Backoff(attempt)) {
			return
		}
	}
	if e.founder().peers == listed(e.cfg.Peers) { // another founder was first
		e.warnOfTwo(len(e.voterIDs()))
	}
}

// joinSettled has this member added to the ensemble of others that were given the same Peers: one that was founded with fewer
// members, most often with one, and is to grow. If they are of several ensembles nobody can say which is meant.
func (e *Ensemble) joinSettled(members []string) error {
	ensemble, at := "", ""
	e.peers.mu.Lock()
	for _, id := range members {
		switch of := e.peers.known[id].Cluster; { // "" of one that did not belong to it yet when this member met it
		case of == "" || of == ensemble:
		case ensemble != "":
			e.peers.mu.Unlock()
			return fmt.Errorf("%w: %q", state.ErrClusterMismatch, members)
		default:
			ensemble, at = of, id
		}
	}
	e.peers.mu.Unlock()
	addrs, err := e.resolve(e.life, at)
	if err != nil {
		return err
	}
	return e.joinAt(e.life, addrs[0], e.isFounder())
}

// outnumbered returns an error if a majority of Peers have founded an ensemble without this member, which has run alone before. Both ensembles
// would grant the same lock.
func (e *Ensemble) outnumbered(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, e.cfg.Election/2) // raft stands by itself after that
	defer cancel()
	var mu sync.Mutex
	var all sync.WaitGroup
	elsewhere := map[string][]string{} // members by their ensemble
	for _, p := range e.cfg.Peers {
		if p.ID != e.cfg.ID {
			all.Go(func() {
				who, _ := e.net.Probe(ctx, p.ID) // which is known even if it refuses
				mu.Lock()
				defer mu.Unlock()
				elsewhere[who.Cluster] = append(elsewhere[who.Cluster], p.ID)
			})
		}
	}
	all.Wait()
	for of, members := range elsewhere {
		if of != "" && of != e.cluster() && len(members) > len(e.cfg.Peers)/2 {
			slices.Sort(members)
			return &Error{Op: "open", Path: e.cfg.Dir, Code: state.ErrClusterMismatch, Err: fmt.Errorf("%q have founded another ensemble while this member was away: decide which to keep, empty the directories of the other one, and start its members again", members)}
		}
	}
	return nil
}

// tellWaiting says what a member waits for that belongs to no ensemble yet, and what to do about it.
func (e *Ensemble) tellWaiting(since time.Time, c *council, refused error) {
	switch {
	case refused != nil:
		e.lack(since, "not added to the ensemble yet", "members", c.settled, "err", refused)
	case len(c.settled) > 0:
		e.lack(since, "waiting to be taken in: there is an ensemble already, add this member to it, or start its members with these Peers", "members", c.settled)
	case len(c.differ) > 0:
		e.lack(since, "no ensemble is founded: members were given other Peers, make them the same", "here", listed(e.cfg.Peers), "differ", c.differ)
	default:
		e.lack(since, "no ensemble is founded yet: some of its first voters do not answer, start them", "silent", c.silent, "peers", e.cfg.Peers)
	}
}

// lack notes what a member waits for before it belongs to an ensemble. Callers that give up hear it at once, and the log if it has waited for a while.
func (e *Ensemble) lack(since time.Time, what string, attrs ...any) {
	text := what
	for i := 0; i < len(attrs); i += 2 {
		text += fmt.Sprintf("; %s: %v", attrs[i], attrs[i+1])
	}
	e.lacks.Store(&text)
	if time.Since(since) > tellAfter {
		if quiet, ok := e.unsettled.Tell(); ok {
			e.log.Warn(what, append(attrs, "more", quiet)...)
		}
	}
}

func (e *Ensemble) isFounder() bool {
	return slices.ContainsFunc(e.cfg.Peers, func(p Peer) bool { return p.ID == e.cfg.ID && p.Voter })
}

// found writes the first entry. Raft refuses where another founder has asked for its vote already: with Peers, that one will send it.
func (e *Ensemble) found(peers []Peer) error {
	return e.raft.BootstrapCluster(firstConfiguration(peers)).Error()
}

// foundAlone founds an ensemble of one, before raft starts.
func (e *Ensemble) foundAlone() error {
	err := e.store.Guard(func() error {
		alone := firstConfiguration([]Peer{{ID: e.cfg.ID, Voter: true}})
		return raft.BootstrapCluster(e.raftConfig(), e.store.Store, e.store.Store, e.store.Snapshots, e.net.Raft(), alone)
	})
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
		return &Error{Op: "open", Path: e.cfg.Dir, Code: state.ErrSystem, Err: err}
	}
	return nil
}

func firstConfiguration(peers []Peer) (c raft.Configuration) {
	for _, p := range peers {
		s := raft.Server{ID: raft.ServerID(p.ID), Address: raft.ServerAddress(p.ID), Suffrage: raft.Nonvoter}
		if p.Voter {
			s.Suffrage = raft.Voter
		}
		c.Servers = append(c.Servers, s)
	}
	slices.SortFunc(c.Servers, func(a, b raft.Server) int { return cmp.Compare(a.ID, b.ID) })
	return c
}

// firstElection spares a new ensemble raft's first timeout, and a split vote: the voters stand in the order of
// their ids (D26).
func (e *Ensemble) firstElection(voters []string) {
	rank := time.Duration(slices.Index(voters, e.cfg.ID))
	if !Pause(e.life, rank*300*time.Millisecond) {
		return
	}
	if _, leader := e.raft.LeaderWithID(); leader == "" && e.store.Term() <= 1 {
		e.look()
	}
}
