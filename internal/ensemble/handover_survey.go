// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// question is what a survey asks each voter.
type question struct {
	members   []string      // which of these does it reach?
	diskLimit time.Duration // does its disk take a write that soon?
	width     int           // a link to a voter counts only if it carries so many wide probes
	breaking  []string      // do its streams to these last, unlike the leader's?
	survey    uint64        // the same in a repeated question; 0 from an earlier release
}

// reach is a voter's answer to a survey.
type reach struct {
	trips   autopilot.Trips // nil if the voter is of a release that cannot tell
	stalled []string        // the members that it reaches whose disks are stalled
	tardy   bool            // its disk has not taken a write in time
	stats   serverStats
}

// isIdeal reports whether the voter works, and is close to all of some others.
func (r reach) isIdeal(others []string) bool {
	apart := func(id string) bool { return !r.trips.Reaches(id) || r.trips[id] >= autopilot.SlowTrip }
	return r.stats.works() && !r.tardy && !slices.ContainsFunc(others, apart)
}

// isHealthy reports whether the voter works, and is close to a quorum.
func (r reach) isHealthy(voters []string) bool {
	trip, ok := r.trips.ToQuorum(voters)
	return r.stats.works() && !r.tardy && ok && trip < autopilot.SlowTrip
}

// confirmedSurvey tests the links' width before leadership moves again for a lost voter. One
// behind a narrow link is lost to each leader in turn, and seems healthy to the others.
func (h *handover) confirmedSurvey(l *leadership, due []autopilot.Trouble, lost, lagging []string) *autopilot.Survey {
	s := h.survey(l, due, lost, lagging, 0)
	movesAgain := s.Resting && slices.Contains(due, autopilot.CutVoter) && s.Successor(autopilot.CutVoter) != ""
	if movesAgain && s.Width == 0 && !h.allStreamsBreak() {
		return h.survey(l, due, lost, lagging, 1)
	}
	return s
}

// survey finds out how well each voter would lead. The leader's links may be slow, and a
// lease may have only 5 s left, so that takes one round trip.
func (h *handover) survey(l *leadership, due []autopilot.Trouble, lost, lagging []string, width int) *autopilot.Survey {
	s := &autopilot.Survey{Voters: h.node.voters(), Leader: h.own(), Lost: lost, Width: width}
	began := time.Now()
	s.Resting = h.rests.Resting(began, autopilot.CutVoter)
	observers := without(lost, s.Voters)
	skipped := observers[min(len(observers), maxLostAsked):]
	members := without(h.members(), skipped)
	var mustHave uint64
	if slices.Contains(due, autopilot.NarrowLinks) {
		mustHave = h.node.raft.CommitIndex() // on such links, a voter may need long for a few entries
		s.Starved, width = h.starved(l.ctx, lagging)
		s.Width = max(s.Width, width)
		if len(due) == 1 && width == 0 {
			return s // the voters lag for another reason
		}
	}
	ask := func(about, breaking []string) map[string]reach {
		return h.askVoters(l, question{about, h.diskLimit(due), s.Width, breaking, Nonce()})
	}
	onlyCuts := due[0] >= autopilot.CutVoter && due[len(due)-1] <= autopilot.CutObserver
	if onlyCuts && len(members) > largeFleet && len(reachedBy(ask(without(lost, skipped), nil))) == 0 {
		h.noteCut(lost, nil)
		return s // no voter reaches the lost members, so they are down, and a full survey is not needed
	}
	// The leader measures the members that it misses while the voters do, and in the same
	// way. Otherwise one that keeps pausing would seem closer to each of them.
	measuring, stop := context.WithCancel(l.ctx)
	measured := h.measure(measuring, slices.DeleteFunc(slices.Clone(members), h.serves), 0)
	defer measured()
	defer stop()
	breaking := h.breakingVoters()
	if l.narrow.inherited || l.narrow.tested { // their test takes time, so a first attempt does not wait for it
		breaking = union(breaking, h.starvedByBreaks(s.Starved, began.Add(-laggingAfter)))
	}
	l.narrow.tested = l.narrow.tested || len(s.Starved) > 0
	reaches := ask(members, breaking)
	if s.Width > 0 {
		s.Starved = h.stillStarved(l.ctx, s, reachedBy(reaches), without(h.lagging(l), lagging))
	}
	suspects := slices.DeleteFunc(reachedBy(reaches), h.serves)
	back := h.recheck(l, suspects, measured)
	if l.ctx.Err() == nil {
		h.noteCut(lost, without(suspects, slices.Collect(maps.Keys(back))))
	}
	for id, stats := range back {
		s.Leader.Trips[id] = stats.roundTrip
	}
	s.Lost = union(lost, h.lostMembers(l))
	if time.Since(l.began) < shortLease {
		h.node.machine.Read(func(st *state.State) { s.Expiring = l.leases.RunningOut(st, time.Now(), shortLease) })
	}
	h.addLeader(s, members)
	for _, id := range slices.Sorted(maps.Keys(reaches)) {
		h.addVoter(s, id, reaches[id], mustHave)
	}
	s.Leader.Unsteady = slices.DeleteFunc(breaking, func(id string) bool { return !h.peers.keepsBreaking(id) })
	s.DropUnsteadyLinks()
	return s
}

// recheck returns the suspects that the leader reaches after all. It probes them once
// more, because a partition may have ended since it began to measure.
func (h *handover) recheck(l *leadership, suspects []string, measured func() probes) probes {
	back, _ := gather(suspects, func(id string) (serverStats, error) {
		stats, err := h.health.probeWithin(l.ctx, id, pollTimeout/4)
		if first, ok := measured()[id]; ok && (err != nil || first.roundTrip < stats.roundTrip) {
			return first, nil
		}
		return stats, err
	})
	return back
}

// diskLimit returns how soon the voters' disks must take a write. Cloud volumes stall
// together, and an election would then cost all locks.
func (h *handover) diskLimit(due []autopilot.Trouble) time.Duration {
	limit := writesPerVote * h.health.latency.median()
	if slices.ContainsFunc(due, autopilot.Trouble.OfDisk) {
		limit = h.own().Write / 3
	}
	return min(max(limit, pollTimeout), maxCheckTimeout)
}

func reachedBy(reaches map[string]reach) (ids []string) {
	for _, r := range reaches {
		ids = slices.AppendSeq(ids, maps.Keys(r.trips))
	}
	return union(ids)
}

// noteCut records which of the lost members are behind a cut link. A transfer gets
// round such a link, but an operator still has to mend it.
func (h *handover) noteCut(lost, cut []string) {
	for _, id := range lost {
		is := slices.Contains(cut, id) && h.isSilent(id)
		h.health.roster.update(id, func(m *memberRecord) { m.cut = is })
	}
}

// addLeader adds what the leader knows from its heartbeats and polls.
func (h *handover) addLeader(s *autopilot.Survey, members []string) {
	s.Leader.Has = h.node.raft.LastIndex()
	if h.health.diskStalled() {
		s.Stalled = append(s.Stalled, s.Leader.ID)
	}
	for _, id := range members {
		polled, heartbeat := h.health.roster.get(id).lastAnswer(), h.peers.net.RoundTrip(id)
		if h.serves(id) && !slices.Contains(s.Starved, id) {
			s.Leader.Trips[id] = min(heartbeat, cmp.Or(polled.roundTrip, heartbeat))
		}
		if polled.stalled && !h.isSilent(id) {
			s.Stalled = append(s.Stalled, id)
		}
	}
}

// addVoter adds a voter's answer. An earlier release reports no round trips, so the leader's
// are used. A voter is fit only if it has the entry mustHave, and lacks few committed ones.
func (h *handover) addVoter(s *autopilot.Survey, id string, r reach, mustHave uint64) {
	c := autopilot.Candidate{ID: id, Trips: r.trips, Write: r.stats.write, Delay: r.stats.delay}
	if c.Trips == nil {
		c.Trips = maps.Clone(s.Leader.Trips)
		delete(c.Trips, id)
	}
	if s.Leader.Trips.Reaches(id) {
		c.Trips[s.Leader.ID] = s.Leader.Trips[id]
	}
	polls := h.health.roster.get(id).trips
	c.Has, c.Quick, c.Unsteady = h.peers.net.Matched(id), polls.Quick(), r.stats.unsteady
	caughtUp := c.Has >= mustHave && c.Has+maxAppendSmall >= h.node.raft.CommitIndex()
	c.Fit = r.stats.works() && !r.stats.stopping && caughtUp
	s.Others, s.Stalled = append(s.Others, c), append(s.Stalled, r.stalled...)
	if r.tardy {
		s.Tardy = append(s.Tardy, id)
	}
}

// askVoters puts q to the voters that the leader hears. It leaves out the far
// ones, which would delay the survey, unless there are no others.
func (h *handover) askVoters(l *leadership, q question) map[string]reach {
	voters := slices.DeleteFunc(h.heardVoters(), h.isFar)
	if len(voters) == 0 {
		voters = h.heardVoters()
	}
	began, usual := time.Now(), q.diskLimit+pollTimeout+h.health.loadAllowance()
	if q.width > 0 {
		usual += pollTimeout * 3 / 2
	}
	if len(q.breaking) > 0 {
		usual += steadyFor
	}
	timeout := usual
	if l.unanswered { // a leader that keeps pausing needs longer than its best round trips say
		timeout += 3 * pollTimeout
	}
	asking, stop := context.WithCancel(l.ctx)
	defer stop()
	var settled atomic.Bool // a voter has answered that a distant one could not beat
	var healthy atomic.Int64
	answers, _ := gather(voters, func(id string) (reach, error) {
		ctx, cancel := context.WithTimeout(asking, timeout+h.peers.linkAllowance(id))
		defer cancel()
		h.node.life.Spawn(func() { // the timeout is long on slow disks, and the link may just have been cut
			for wait.Sleep(ctx, pollTimeout/10) {
				if h.isSilent(id) || settled.Load() && time.Since(began) >= usual {
					cancel()
				}
			}
		})
		var r reach
		err := h.peers.outlastBreaks(ctx, id, func() (err error) {
			r, err = h.askVoter(ctx, id, q)
			return err
		})
		if err == nil && r.isIdeal(without(h.node.otherVoters(), []string{id})) {
			settled.Store(true)
		}
		// Healthy voters answer at about the same time, since all wait for the same ill members.
		if all := h.node.voters(); err == nil && r.isHealthy(all) && int(healthy.Add(1)) == len(all)/2+1 {
			h.node.life.Spawn(func() {
				wait.Sleep(asking, pollTimeout/4)
				stop()
			})
		}
		return r, err
	})
	l.unanswered = l.unanswered || len(voters) > 0 && len(answers) == 0
	return answers
}

func (h *handover) askVoter(ctx context.Context, id string, q question) (reach, error) {
	var answer reach
	request := codec.AppendVarint(state.AppendIDs(nil, q.members), int64(q.diskLimit))
	request = codec.AppendUvarint(codec.AppendBool(request, q.width > 0), uint64(q.width))
	request = codec.AppendUvarint(state.AppendIDs(request, q.breaking), q.survey)
	r, err := h.peers.call(ctx, id, kindReach, request)
	if err == nil {
		answer.trips = autopilot.Trips{}
		for range r.Count(2) {
			member := r.String()
			answer.trips[member] = time.Duration(r.Varint())
		}
	} else if state.CodeOf(err) != state.ErrUnimplemented {
		return answer, err
	}
	if r.Len() == 0 { // the voter is of a release up to 2026-12-28, and cannot tell a narrow link
		answer.tardy = q.width > 0 || h.health.checkDisk(ctx, id, q.diskLimit) != nil
		answer.stats, err = h.health.probe(ctx, id)
		return answer, cmp.Or(r.Err(), err)
	}
	answer.stalled, answer.tardy = state.ReadIDs(&r), r.Bool()
	answer.stats, err = readStats(r, nil)
	return answer, err
}

// handleReach is a voter's side of askVoter.
func (h *handover) handleReach(ctx context.Context, fromLeader bool, r *codec.Reader) []byte {
	q := question{members: state.ReadIDs(r)}
	if r.Len() > 0 {
		q.diskLimit = time.Duration(r.Varint())
		if r.Bool() {
			q.width = 1
		}
	}
	if r.Len() > 0 { // a leader of an earlier release sends no width, and means one probe
		q.width = int(r.Uvarint())
	}
	if r.Len() > 0 {
		q.breaking, q.survey = state.ReadIDs(r), r.Uvarint()
	}
	switch {
	case r.Err() != nil:
		return response(state.ErrMarshalling, nil)
	case !fromLeader:
		return response(state.ErrUnavailable, nil)
	case q.survey == 0:
		return h.answer(ctx, q)
	}
	return h.answerOnce(q)
}

// answer measures this voter's links and its disk.
func (h *handover) answer(ctx context.Context, q question) []byte {
	if slices.Contains(q.members, h.node.cfg.ID) {
		h.surveyed.Store(new(time.Now()))
		if h.rests.Resting(time.Now(), autopilot.NarrowLinks) { // small probes would win it the leadership again
			q.width = max(q.width, int(h.mustCarry.Load()))
		}
	}
	asked := union(q.members)
	members := slices.DeleteFunc(h.members(), func(id string) bool { return !inSorted(asked, id) })
	measured := h.measure(ctx, members, q.width)
	tested := without(members, without(members, q.breaking))
	steady := h.holdStreams(ctx, tested)
	write, inTime := h.health.timeWrite(ctx, q.diskLimit) // last, because all disks may stall meanwhile
	answers, own := measured(), h.health.own()
	own.unsteady = slices.DeleteFunc(tested, steady.Reaches)
	if write >= slowWrite { // this write counts too, because the median of an idle disk is out of date
		own.write = max(own.write, write)
	}

	var stalled []string
	body := codec.AppendUvarint(nil, uint64(len(answers)))
	for id, stats := range answers {
		if trip, ok := steady[id]; ok { // measureLink may have waited for the stream of that test
			stats.roundTrip = min(stats.roundTrip, trip)
		}
		body = codec.AppendVarint(codec.AppendString(body, id), int64(stats.roundTrip))
		if stats.stalled {
			stalled = append(stalled, id)
		}
	}
	return response(nil, appendStats(codec.AppendBool(state.AppendIDs(body, stalled), !inTime), own))
}

// probes has the answers of members by id.
type probes = map[string]serverStats

// measure begins to probe members, and returns a function that waits for their answers.
func (h *handover) measure(ctx context.Context, members []string, width int) func() probes {
	var answers probes
	done := make(chan struct{})
	go func() {
		defer close(done)
		answers, _ = gather(members, func(id string) (serverStats, error) { return h.measureLink(ctx, id, width) })
	}()
	return func() probes {
		<-done
		return answers
	}
}

// measureLink probes a member twice, because the first probe may have to dial.
func (h *handover) measureLink(ctx context.Context, id string, width int) (serverStats, error) {
	stats, err := h.health.probeWithin(ctx, id, pollTimeout)
	// The second probe is made only if it has time, because a timeout closes the stream.
	if err == nil && stats.roundTrip < pollTimeout/2 {
		if again, err := h.health.probeWithin(ctx, id, pollTimeout-stats.roundTrip); err == nil {
			stats.roundTrip = min(stats.roundTrip, again.roundTrip)
		}
	}
	if err == nil && width > 0 && h.node.isVoter(id) && !h.hasWidth(ctx, id, width) {
		err = context.DeadlineExceeded
	}
	return stats, err
}
