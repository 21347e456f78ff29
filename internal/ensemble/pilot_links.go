// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// A leader whose links are cut or slow asks the other voters about theirs, and
// hands over to one that is better placed (D62). A voter of an earlier release does
// not know the question, and is not chosen.

const (
	// reachTimeout bounds a kindReach call, in which the voter probes twice.
	reachTimeout = 8 * time.Second

	// maxAskPause is how long the leader waits at most before it asks again about
	// the same trouble. Usually the members that it misses are simply down.
	maxAskPause = 30 * time.Second

	// closerAsks is how often in a row a voter must be closer than the leader has been at
	// its best meanwhile. Jitter makes any voter look closer now and then.
	closerAsks = 4

	// maxLostAsked is how many of those it asks about, the latest first.
	maxLostAsked = 8

	// takeOverWithin is how soon after such a question a new leadership counts as
	// its result.
	takeOverWithin = 10 * time.Second
)

// watchLinks looks for members that only the leader cannot reach, until the
// leadership ends. The polls are too slow for that: a lease may have 5 s left.
func (p *pilot) watchLinks(l *leadership) {
	var asked []string
	var next time.Time
	pause := pollEvery
	for wait.Sleep(l.ctx, p.node.cfg.Heartbeat/2) {
		lost := p.lostMembers(l)
		suspects := lost
		if fresh := without(lost, asked); len(fresh) > 0 {
			// They come first and alone, because a probe of a vanished host takes a second.
			suspects, next, pause = fresh, time.Time{}, pollEvery
		}
		asked = lost
		if len(lost) > 0 && time.Now().After(next) {
			p.leaveCutLinks(l, lost, suspects[:min(len(suspects), maxLostAsked)])
			next = time.Now().Add(pause)
			pause = min(2*pause, maxAskPause)
		}
	}
}

// lostMembers returns those that have accepted no heartbeat for long, the latest
// first. A member that is catching up may only have a full link.
func (p *pilot) lostMembers(l *leadership) []string {
	heard := p.peers.net.Heard
	if time.Since(l.began) < 2*p.node.cfg.Heartbeat {
		return nil
	}
	lost := slices.DeleteFunc(slices.Clone(p.peers.others()), func(id string) bool {
		if !p.isSilent(id) {
			return true
		}
		_, lags := p.node.laggards.get(id)
		return lags || p.health.departed.has(id)
	})
	slices.SortFunc(lost, func(a, b string) int { return heard(b).Compare(heard(a)) })
	return lost
}

// isSilent reports whether a member has accepted no heartbeat for long.
func (p *pilot) isSilent(id string) bool {
	return time.Since(p.peers.net.Heard(id)) >= 2*p.node.cfg.Heartbeat
}

// leaveCutLinks transfers leadership to a voter that reaches more members, because
// it reaches some suspects. Those are among the lost members.
func (p *pilot) leaveCutLinks(l *leadership, lost, suspects []string) {
	reached := p.askVoters(l, without(p.transfers.candidates(), lost), suspects)
	maps.DeleteFunc(reached, func(_ string, t autopilot.Trips) bool { return len(t) == 0 })
	var elsewhere []string
	for _, trips := range reached {
		elsewhere = slices.AppendSeq(elsewhere, maps.Keys(trips))
	}
	// The leader tries last, because a partition may just have ended.
	_, failures := p.health.probeAll(l.ctx, union(elsewhere))
	cut := slices.DeleteFunc(p.lostMembers(l), func(id string) bool { return failures[id] == nil })
	if l.ctx.Err() != nil {
		return
	}
	p.health.noteCut(suspects, cut)
	if len(cut) == 0 {
		return
	}
	own := p.reached(lost)
	// Both sides leave out the members that no voter is known to reach.
	members := append(slices.Concat(slices.Collect(maps.Keys(own)), cut), p.node.cfg.ID)
	p.transferForLinks(l, "cut link: transferring leadership to a voter that reaches more members",
		slices.Collect(maps.Keys(reached)), members, func(_ string, t autopilot.Trips, _ serverStats) bool {
			return t.ReachesMore(own, p.node.voters())
		}, "unreached", cut)
}

// leaveSlowLinks transfers leadership to a voter that is much closer to a quorum.
// It reports whether it has looked for one.
func (p *pilot) leaveSlowLinks(l *leadership, polled autopilot.Trips) (looked bool) {
	if !polled.FarFromQuorum(p.node.voters()) {
		return false
	}
	// The leader measures as the voters do. Short pauses slow down its polls too.
	own := maps.Clone(polled)
	maps.Copy(own, p.measureTrips(l.ctx, slices.Collect(maps.Keys(polled))))
	if !own.FarFromQuorum(p.node.voters()) {
		return true
	}
	trip, _ := own.ToQuorum(p.node.voters())
	members := append(slices.Collect(maps.Keys(own)), p.node.cfg.ID)
	closer := func(id string, t autopilot.Trips, stats serverStats) bool {
		if stats.write > trip+p.health.writeTime() { // its disk would cost more than these links do
			return false
		}
		for asks := 1; t.MuchCloser(own, p.node.voters()); asks++ {
			if asks == closerAsks {
				return true
			}
			var both sync.WaitGroup
			both.Go(func() {
				for member, again := range p.measureTrips(l.ctx, slices.Collect(maps.Keys(own))) {
					own[member] = min(own[member], again)
				}
			})
			t = p.askVoters(l, []string{id}, members)[id]
			both.Wait()
		}
		return false
	}
	p.transferForLinks(l, "slow link: transferring leadership to a voter that is closer to the others",
		p.transfers.candidates(), members, closer, "round trip", trip)
	return true
}

// transferForLinks asks candidates for their round trips to members, and hands over
// to the first for which better is true. It logs why.
func (p *pilot) transferForLinks(
	l *leadership, why string, candidates, members []string,
	better func(id string, t autopilot.Trips, stats serverStats) bool, attrs ...any,
) {
	n := p.node
	p.mu.Lock()
	allowed := p.linkTransfers.Allowed(time.Now())
	p.mu.Unlock()
	if !allowed {
		return
	}
	trips := p.askVoters(l, candidates, members)
	for _, id := range p.transfers.candidates() {
		t, answered := trips[id]
		if !answered {
			continue
		}
		if stats, err := p.transfers.checkReady(l.ctx, id, 0); err != nil || !stats.idle() || !better(id, t, stats) {
			continue
		}
		n.log.Warn(why, append(attrs, "to", id)...)
		err := p.transfers.transfer(l.ctx, l, id)
		if err != nil && l.ctx.Err() == nil {
			n.log.Warn("leadership transfer failed", "to", id, "err", err)
			return
		}
		p.noteLinkTransfer()
		return
	}
}

func (p *pilot) noteLinkTransfer() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.linkTransfers.Happened(time.Now())
}

// noteLeadership has a new leader wait as its predecessor does, if that one has
// handed over because of its links.
func (p *pilot) noteLeadership() {
	if at := p.weighed.Swap(nil); at != nil && time.Since(*at) < takeOverWithin {
		p.noteLinkTransfer()
	}
}

// reached returns the other members but for the lost ones, without their round trips.
func (p *pilot) reached(lost []string) autopilot.Trips {
	trips := autopilot.Trips{}
	for _, id := range without(p.peers.others(), slices.Concat(lost, p.health.departed.list())) {
		trips[id] = 0
	}
	return trips
}

// askVoters returns the round trips from each voter that answers to members.
func (p *pilot) askVoters(l *leadership, voters, members []string) map[string]autopilot.Trips {
	ctx, cancel := context.WithTimeout(l.ctx, reachTimeout)
	defer cancel()
	var mu sync.Mutex
	var all sync.WaitGroup
	answers := map[string]autopilot.Trips{}
	for _, id := range voters {
		all.Go(func() {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			all.Go(func() { p.cancelIfSilent(ctx, cancel, id) })
			r, err := p.peers.call(ctx, id, kindReach, state.AppendIDs(nil, members))
			trips := autopilot.Trips{}
			for range r.Count(2) {
				member := r.String()
				trips[member] = time.Duration(r.Varint())
			}
			if self := p.node.cfg.ID; slices.Contains(members, self) && !trips.Reaches(self) {
				trips[self] = pollTimeout // it has answered, so only its probe was too slow
			}
			mu.Lock()
			defer mu.Unlock()
			if err == nil && r.Err() == nil {
				answers[id] = trips
			}
		})
	}
	all.Wait()
	return answers
}

// cancelIfSilent ends a question to a member whose link is cut meanwhile. Its lease
// would not outlast reachTimeout.
func (p *pilot) cancelIfSilent(ctx context.Context, cancel func(), id string) {
	for wait.Sleep(ctx, p.node.cfg.Heartbeat/4) {
		if p.isSilent(id) {
			cancel()
		}
	}
}

// handleReach is a voter's side of askVoters.
func (p *pilot) handleReach(ctx context.Context, fromLeader bool, r *codec.Reader) []byte {
	asked := state.ReadIDs(r)
	switch {
	case r.Err() != nil:
		return response(state.ErrMarshalling, nil)
	case !fromLeader:
		return response(state.ErrUnavailable, nil)
	}
	if slices.Contains(asked, p.node.cfg.ID) { // the leader compares, and may hand over
		now := time.Now()
		p.weighed.Store(&now)
	}
	members := slices.DeleteFunc(slices.Clone(p.peers.others()), func(id string) bool {
		return !slices.Contains(asked, id)
	})
	trips := p.measureTrips(ctx, members)
	body := codec.AppendUvarint(nil, uint64(len(trips)))
	for id, trip := range trips {
		body = codec.AppendVarint(codec.AppendString(body, id), int64(trip))
	}
	return response(nil, body)
}

// measureTrips probes members twice, because the first probe may have to dial.
func (p *pilot) measureTrips(ctx context.Context, members []string) autopilot.Trips {
	first, _ := p.health.probeAll(ctx, members)
	again, _ := p.health.probeAll(ctx, slices.Collect(maps.Keys(first)))
	trips := autopilot.Trips{}
	for id, stats := range first {
		trips[id] = stats.roundTrip
		if second, ok := again[id]; ok {
			trips[id] = min(stats.roundTrip, second.roundTrip)
		}
	}
	return trips
}
