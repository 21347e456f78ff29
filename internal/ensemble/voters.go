// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/state"
)

const (
	awayFor   = time.Minute      // a voter that has not answered for so long may lose its vote,
	steadyFor = 10 * time.Second // and who has answered for so long may get one
	forgetFor = time.Hour        // an observer that has not answered for so long is forgotten
	patchyFor = 5 * time.Second  // one answer may come too late, or get lost
)

// attendance remembers which members answer a leader.
type attendance map[string]*presence

// absence is who did not answer a leader's last survey, and since when. All members are told with the next one, so that whoever leads next goes on
// counting. Under a load that is too much for it an ensemble may change its leader more than once in a minute.
type absence struct {
	told time.Time
	last map[string]time.Time // when each did answer last
}

// Whoever reads it ignores what a later release puts behind.
func (a *absence) append(b []byte, now time.Time) []byte {
	if a == nil {
		return codec.AppendUvarint(b, 0)
	}
	b = codec.AppendUvarint(b, uint64(len(a.last)))
	for id, last := range a.last {
		b = codec.AppendVarint(codec.AppendString(b, id), int64(now.Sub(last)))
	}
	return b
}

func readAbsence(r *codec.Reader, now time.Time) *absence {
	a := &absence{told: now, last: map[string]time.Time{}}
	for n := r.Uvarint(); n > 0 && r.Err() == nil; n-- {
		id := r.String()
		a.last[id] = now.Add(-time.Duration(r.Varint()))
	}
	if r.Err() != nil {
		return nil
	}
	return a
}

// attendance is what a leader begins with. What was told long ago may not be true any more.
func (a *absence) attendance(now time.Time) attendance {
	if a == nil || now.Sub(a.told) >= steadyFor {
		return attendance{}
	}
	return a.known()
}

// known is what the last leader has said, however long ago.
func (a *absence) known() attendance {
	present := attendance{}
	if a != nil {
		for id, last := range a.last {
			present[id] = &presence{last: last}
		}
	}
	return present
}

// presence says since when a member has answered, but for a moment, which is zero if it does not, and when it did last.
type presence struct {
	since, last time.Time
	zone        string // what it named last
	leads       bool
	ineligible  bool // it has said last that it takes no vote
}

// note takes down whether a member has answered. Who has not answered since the leadership began counts as away from then on.
func (a attendance) note(now time.Time, id string, here bool) {
	p := a[id]
	if p == nil {
		p = &presence{last: now}
		a[id] = p
	}
	switch {
	case !here:
		if now.Sub(p.last) > patchyFor {
			p.since = time.Time{}
		}
	case p.since.IsZero():
		p.since = now
		fallthrough
	default:
		p.last = now
	}
}

// see notes whether a member is among those that have answered, and what zone it names.
func (a attendance) see(now time.Time, id string, answers map[string]condition) {
	c, here := answers[id]
	if a.note(now, id, here); here {
		a[id].zone, a[id].ineligible = c.zone, !c.stands
	}
	if c.stopping { // nobody needs to wait a minute to know that it is away
		a[id].since, a[id].last = time.Time{}, now.Add(-awayFor)
	}
}

// crowd counts the voters in a member's zone. Whoever names none is in none.
func (a attendance) crowd(id string, voters []string) (n int) {
	for _, v := range voters {
		if p := a[v]; p != nil && p.zone != "" && p.zone == a[id].zone { // one that got its vote just now may not have been seen yet
			n++
		}
	}
	return n
}

// vote decides whose vote is to change next so that want members have one, "" for nobody's. spare are those who may have a
// vote, have none, and lack nothing.
//
// The vote is taken first and given then: the other way round the ensemble would stop if the new voter failed at once. Where
// nobody is there to take over, a lost voter keeps its vote, for without it the number would be even; of two lost ones both go.
//
// Where zones are named an observer gets its vote in the one that has the fewest. While all voters are there, one in a zone that has two more than
// that of an observer gives its vote to that. Then the vote is given first and taken then, for both are there. The leader keeps its own.
func (a attendance) vote(now time.Time, want int, voters, spare []string) (id string, gets bool) {
	lost, silent, away := "", false, 0
	crowded, most := "", 1
	for _, id := range voters {
		silent = silent || a[id].last.Before(now)
		if now.Sub(a[id].last) >= awayFor {
			if away++; away == 1 {
				lost = id
			}
		}
		if n := a.crowd(id, voters); !a[id].leads && n > most {
			crowded, most = id, n
		}
	}
	steady, ready, least := "", 0, 0
	for _, id := range spare {
		if p := a[id]; !p.since.IsZero() && now.Sub(p.since) >= steadyFor {
			if n := a.crowd(id, voters); ready == 0 || n < least {
				steady, least = id, n
			}
			ready++
		}
	}
	even := len(voters)%2 == 0
	switch {
	case away > 0 && (even || away > 1 || ready > 0) && len(voters)-away > (len(voters)-1)/2:
		return lost, false
	case len(voters) < want && !silent && (even && ready > 0 || ready > 1):
		return steady, true
	case silent || most == 1:
	case len(voters) == want+1:
		return crowded, false
	case len(voters) == want && ready > 0 && a[steady].zone != "" && most >= least+2 && now.Sub(a[steady].since) >= awayFor:
		return steady, true
	}
	return "", false
}

// observe records the answers to a health poll, and describes the members.
func (l *leadership) observe(answers map[string]condition) []autopilot.Server {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.noteLocked(time.Now(), answers)
	return l.describe(l.present, answers)
}

func (l *leadership) noteLocked(now time.Time, answers map[string]condition) {
	l.present.note(now, l.cfg.ID, true)
	l.present[l.cfg.ID].zone, l.present[l.cfg.ID].leads = l.cfg.Zone, true
	for _, s := range l.configuration() {
		if id := string(s.ID); id != l.cfg.ID {
			l.present.see(now, id, answers)
		}
	}
	away := &absence{told: now, last: map[string]time.Time{}}
	for id, p := range l.present {
		if p.last != now {
			away.last[id] = p.last
		}
	}
	l.away.Store(away)
}

// keepVoters notes who is there. Where Config.Voters asks for it it gives and takes votes, so that so many members have one that are there,
// and forgets observers that stay away.
func (l *leadership) keepVoters(answers map[string]condition) {
	now := time.Now()
	var voters, spare []string
	lost, format := "", uint64(state.NewestFormat) // that all know who were there within the hour
	l.mu.Lock()
	servers := l.configuration()
	l.noteLocked(now, answers)
	for _, s := range servers {
		id := string(s.ID)
		if l.present[id] == nil { // it was removed just now
			continue
		}
		l.net.Observes(id, !isVoterSuffrage(s))
		if isVoterSuffrage(s) {
			voters = append(voters, id)
		} else if l.stands(id, answers) {
			spare = append(spare, id)
		} else if now.Sub(l.present[id].last) >= forgetFor {
			lost = id
			continue
		}
		if id != l.cfg.ID {
			format = min(format, answers[id].format)
		}
	}
	slices.Sort(voters)
	id, gets := l.present.vote(now, l.cfg.Voters, voters, spare)
	l.mu.Unlock()
	if now.Sub(l.began) < steadyFor { // what others have counted it has to see for itself
		return
	}
	if max(format, l.feature.Load()) < state.FormatSuccessors && !l.succeeds() {
		lost = ""
	}
	if l.cfg.Voters == 0 || id == "" && lost == "" || !l.beginChange() {
		return
	}
	defer l.endChange()
	if !slices.Equal(voters, l.voterIDs()) || !l.isServer(cmp.Or(id, lost)) { // somebody has changed that since
		return
	}
	if gets {
		if c, err := l.reach(l.over, id); err != nil || !c.stands { // it may have begun to stop since the poll
			return
		}
	}
	if id == "" {
		if err := l.forget(l.over, lost); err == nil {
			l.log.Warn("an observer has been away for long: it is forgotten until it comes back", "member", lost)
		}
		return
	}
	err := l.setVote(l.over, id, gets)
	switch {
	case err != nil:
		l.log.Warn("votes stay as they are", "err", err)
	case gets:
		l.log.Info("an observer gets a vote", "member", id)
	case answers[id].stands:
		l.log.Info("a voter gives its vote to another zone", "member", id)
	default:
		l.log.Warn("a voter has been away for long: it loses its vote until it is needed", "member", id)
	}
}

// forget removes a member that may come back as itself: it has no address before it goes.
func (l *leadership) forget(ctx context.Context, id string) error {
	l.feature.Store(max(l.feature.Load(), state.FormatSuccessors)) // it may never have said what it knows
	_, err := l.Request(ctx, "forget member", &state.Request{Kind: state.ReqMember, Member: state.Member{ID: id, Storage: l.storageOf(id)}})
	if err == nil {
		err = l.remove(ctx, id)
	}
	return err
}

// stands tells whether an observer may have a vote, and lacks nothing.
func (e *Ensemble) stands(id string, answers map[string]condition) bool {
	return answers[id].stands && e.net.Matched(id)+caughtUp >= e.raft.LastIndex()
}

func (l *leadership) setVote(ctx context.Context, id string, gets bool) error {
	return l.reshape(ctx, func(since uint64) raft.IndexFuture {
		if gets {
			return l.raft.AddVoter(raft.ServerID(id), l.addressOf(id), since, time.Second)
		}
		return l.raft.DemoteVoter(raft.ServerID(id), since, time.Second)
	}, func(s *state.State) bool { voter, _ := s.Server(id); return voter == gets })
}

// substitute gives an observer the vote of a member that is about to leave, so that all can be replaced as fast as they like: one whose zone has
// the fewest others, and of these the newest. That one still answers: whoever is gone already keepVoters replaces.
func (l *leadership) substitute(ctx context.Context, id string) error {
	voters := l.voterIDs()
	if len(voters) > l.cfg.Voters || !slices.Contains(voters, id) {
		return nil
	}
	answers := l.survey(ctx)
	next := autopilot.Substitute(slices.DeleteFunc(l.observe(answers), func(s autopilot.Server) bool { return s.ID == id }))
	if _, here := answers[id]; !here || next == "" {
		return nil
	}
	return l.setVote(ctx, next, true)
}
