// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"hash/fnv"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/ensemble/rank"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// health polls the other members, and responds to their polls.
//
// Invariant: a member reads what it knows of a poll or a response, and ignores
// what a later release has appended.
type health struct {
	node      *node
	peers     *peers
	latency   *diskLatency
	strangers *recent // addresses of members of other ensembles that have called this one

	writesWaited func() time.Duration // for how long this member's oldest write has been waiting
	writesLag    func() time.Duration // see Writer.lag

	list atomic.Pointer[peerList] // nil without Config.FollowPeers; set during the boot

	stopping atomic.Bool // this member shuts down

	cut atomic.Pointer[[]string] // see cutLinks; the handover sets it

	roster roster
	slow   atomic.Pointer[slowReport] // the leader sends it with each poll; without one the member makes its own
}

func newHealth(n *node, p *peers, latency *diskLatency) *health {
	return &health{node: n, peers: p, latency: latency, strangers: newRecent()}
}

// serverStats is what a member says of itself in a poll.
type serverStats struct {
	format   uint64        // the newest that it knows
	clock    int64         // its wall clock, in milliseconds
	write    time.Duration // its disk latency; 0 if it has not written lately
	eligible bool          // it takes a vote if the leader gives it one
	zone     string
	stopping bool
	delay    time.Duration // how long its goroutines wait for a processor

	cannotDial bool // it has failed to dial its leader

	generation uint64 // the newest whose recovery it knows to have succeeded

	list peerList // its Peers, if the ensemble is to follow them

	strangers []string // its health.strangers

	stalled         bool     // its disk does not respond
	snapshotStalled bool     // a snapshot's write hangs, which holds up nothing else
	leader          string   // whom it follows; "" if it knows no leader
	cut             []string // members that it cannot reach, although others can

	behind     bool   // it hears a leader, and does not apply what that commits or get its writes there
	choked     bool   // its oldest write has waited for long
	maxEntries uint64 // how many entries it takes in one request; 0 if it does not say

	stamp int64 // its estimate of the ensemble's time; see node.countedStamp

	absences uint64 // see digestAbsences; 0 from an earlier release

	// The caller measures these.
	received  time.Time
	roundTrip time.Duration
}

func appendStats(b []byte, s serverStats) []byte {
	b = codec.AppendUvarint(b, s.format)
	b = codec.AppendVarint(b, s.clock)
	b = codec.AppendVarint(b, int64(s.write))
	b = codec.AppendString(codec.AppendBool(b, s.eligible), s.zone)
	b = codec.AppendVarint(codec.AppendBool(b, s.stopping), int64(s.delay))
	b = codec.AppendUvarint(codec.AppendBool(b, s.cannotDial), s.generation)
	b = state.AppendIDs(appendList(b, s.list.List), s.strangers)
	b = codec.AppendBool(codec.AppendBool(b, s.stalled), s.snapshotStalled)
	b = state.AppendIDs(codec.AppendString(b, s.leader), s.cut)
	b = codec.AppendUvarint(codec.AppendBool(codec.AppendBool(b, s.behind), s.choked), s.maxEntries)
	b = codec.AppendUvarint(codec.AppendVarint(b, s.stamp), s.absences)
	// Earlier releases add a bool and a list, which a new field must follow.
	return codec.AppendUvarint(b, s.list.digest)
}

// readStats decodes the result of a poll. The first release does not know the
// call, and so has format 1. Later releases may end the response before any of
// the additions.
func readStats(r codec.Reader, err error) (serverStats, error) {
	if state.CodeOf(err) == state.ErrUnimplemented {
		return serverStats{format: 1}, nil
	}
	if err != nil {
		return serverStats{}, err
	}
	s := serverStats{format: r.Uvarint(), clock: r.Varint(), write: time.Duration(r.Varint()), received: time.Now()}
	for _, readAddition := range [...]func(){
		func() { s.eligible = r.Bool() },
		func() { s.zone = r.String() },
		func() { s.stopping, s.delay = r.Bool(), time.Duration(r.Varint()) },
		func() { s.cannotDial = r.Bool() },
		func() { s.generation = r.Uvarint() },
		func() { s.list.List = readList(&r) },
		func() { s.strangers = state.ReadIDs(&r) },
		func() {
			s.stalled, s.snapshotStalled, s.leader, s.cut = r.Bool(), r.Bool(), r.String(), state.ReadIDs(&r)
		},
		func() { s.behind, s.choked, s.maxEntries, s.stamp = r.Bool(), r.Bool(), r.Uvarint(), r.Varint() },
		func() { s.absences = r.Uvarint() },
		func() { s.list.digest = r.Uvarint() },
	} {
		if r.Len() > 0 {
			readAddition()
		}
	}
	return s, r.Err()
}

// works reports whether a member that has answered also does its work: its disk takes
// writes, and it applies them. An answer alone needs neither.
func (s serverStats) works() bool { return !s.stalled && !s.behind }

// idle reports whether a member would make a good leader.
func (s serverStats) idle() bool { return !s.stopping && s.delay < rank.BusyDelay }

// pollNews is the part of a kindHealth call that is encoded once for many members.
type pollNews struct {
	absent     map[string]time.Time
	splitBrain string
	generation uint64
	departed   []string
	slow       []Slow
	unchanged  bool // absent and departed are left out, because the member has them
}

func encodeNews(n pollNews, now time.Time) []byte {
	b := codec.AppendUvarint(codec.AppendString(appendUnreachable(nil, n.absent, now), n.splitBrain), n.generation)
	return codec.AppendBool(appendSlow(state.AppendIDs(b, n.departed), n.slow), n.unchanged)
}

// encodePoll ends with the ensemble's time, which is 0 unless the sender leads.
func encodePoll(news []byte, expectedList uint64, stamp int64) []byte {
	return codec.AppendVarint(codec.AppendUvarint(slices.Clip(news), expectedList), stamp)
}

// readPoll leaves the fields that a poll lacks at zero.
func readPoll(r *codec.Reader, now time.Time) (n pollNews, expectedList uint64, stamp int64) {
	n.absent, n.splitBrain, n.generation = readUnreachable(r, now), r.String(), r.Uvarint()
	n.departed, n.slow, n.unchanged = state.ReadIDs(r), readSlow(r), r.Bool()
	expectedList = r.Uvarint()
	if r.Len() > 0 {
		stamp = r.Varint()
	}
	return n, expectedList, stamp
}

func appendUnreachable(b []byte, lastContact map[string]time.Time, now time.Time) []byte {
	b = codec.AppendUvarint(b, uint64(len(lastContact)))
	for id, last := range lastContact {
		b = codec.AppendVarint(codec.AppendString(b, id), int64(now.Sub(last)))
	}
	return b
}

func readUnreachable(r *codec.Reader, now time.Time) map[string]time.Time {
	lastContact := map[string]time.Time{}
	for n := r.Uvarint(); n > 0 && r.Err() == nil; n-- {
		id := r.String()
		lastContact[id] = now.Add(-time.Duration(r.Varint()))
	}
	if r.Err() != nil {
		return nil
	}
	return lastContact
}

// splitBrainReason says why this ensemble yields to another, or is "".
func (h *health) splitBrainReason() string {
	if h.node.superseded() {
		return supersededEnsemble
	}
	if why := h.node.markers.outnumbered.get(); len(why) > 0 {
		return why[0]
	}
	return ""
}

func (h *health) own() serverStats {
	n, s := h.node, h.ownCondition()
	s.format, s.clock, s.zone = state.NewestFormat, n.cfg.Now().UnixMilli(), n.cfg.Zone
	s.stopping = h.stopping.Load()
	s.eligible = n.cfg.Voters > 0 && !n.cfg.NonVoter && !s.stopping
	s.leader, s.maxEntries, s.stamp = n.leader(), raftnet.MaxEntries, n.countedStamp()
	// A member that hears no leader may only be cut off, so it does not report that it is behind.
	s.behind = s.behind && time.Since(h.peers.net.LeaderHeard()) < 2*n.cfg.Heartbeat
	s.cannotDial, s.choked = h.peers.net.CannotDial(s.leader), h.writesWaited() >= pollEvery+pollTimeout
	s.generation, s.list, s.strangers = n.newestGeneration(), h.ownList(), h.strangers.list()
	return s
}

// handlePoll responds with this member's stats. The body is empty if the caller
// has nothing to say, or is of an earlier release.
func (h *health) handlePoll(fromLeader bool, r *codec.Reader) []byte {
	news, expectedList, stamp := readPoll(r, time.Now())
	if fromLeader {
		h.node.machine.HeardTime(stamp)
		if news.generation > h.node.generation() {
			h.peers.learnGeneration(news.generation) // splitBrain then only repeats this, for earlier releases
		} else {
			h.setSplitBrain(news.splitBrain)
		}
		h.reportSlow(news.slow)
		if news.unchanged {
			news.absent, news.departed = h.roster.unreachable(), h.roster.departed()
		}
		h.roster.setUnreachable(time.Now(), news.absent)
		h.followDeparted(news.departed)
	}
	s := h.own()
	s.absences = digestAbsences(h.roster.unreachable(), h.roster.departed())
	if s.list.digest == expectedList {
		s.list.List = nil
	}
	return response(nil, appendStats(nil, s))
}

// digestAbsences identifies who is absent and who has departed. It is 0 for nobody.
func digestAbsences(absent map[string]time.Time, departed []string) uint64 {
	if len(absent)+len(departed) == 0 {
		return 0
	}
	return digestOf(state.AppendIDs(state.AppendIDs(nil, slices.Sorted(maps.Keys(absent))), departed))
}

// digestOf stands for a list in a poll. It is never 0.
func digestOf(encoded []byte) uint64 {
	digest := fnv.New64a()
	digest.Write(encoded)
	return max(digest.Sum64(), 1)
}

// pollTimeout is how long a probe waits on an idle host.
const pollTimeout = time.Second

// probe polls one member.
func (h *health) probe(ctx context.Context, id string) (serverStats, error) {
	return h.probeWithin(ctx, id, h.timeoutFor(id))
}

func (h *health) timeoutFor(id string) time.Duration {
	return max(pollTimeout+h.node.load.Beyond(h.roster.get(id).lastAnswer().delay), h.peers.linkAllowance(id))
}

// probeWithin is probe with a timeout of its own.
func (h *health) probeWithin(ctx context.Context, id string, timeout time.Duration) (serverStats, error) {
	return h.sendPoll(ctx, id, timeout, h.pollBodies())
}

// sendPoll returns once ctx is done, but lets the call go on. Canceling it would close its
// connection, which may be the last one to a member whose listener is closed (D38).
func (h *health) sendPoll(ctx context.Context, id string, timeout time.Duration, body pollBody) (serverStats, error) {
	if err := ctx.Err(); err != nil {
		return serverStats{}, err
	}
	var stats serverStats
	done := make(chan error, 1)
	if !h.node.life.Spawn(func() {
		var err error
		stats, err = h.callPoll(id, timeout, body)
		done <- err
	}) {
		return serverStats{}, state.ErrClosed
	}
	select {
	case err := <-done:
		return stats, err
	case <-ctx.Done():
		return serverStats{}, ctx.Err()
	}
}

func (h *health) callPoll(id string, timeout time.Duration, body pollBody) (serverStats, error) {
	ctx, cancel := h.node.load.WithTimeout(h.node.life.ctx, timeout)
	defer cancel()
	expected, began := h.expectedList(id), time.Now()
	stats, err := readStats(h.peers.call(ctx, id, kindHealth, body(id, expected.digest)))
	stats.roundTrip = time.Since(began)
	if err == nil {
		if stats.list.digest == expected.digest && stats.list.List == nil {
			stats.list = expected
		}
		h.roster.update(id, func(m *memberRecord) { m.answer = &stats })
		h.peers.learnGeneration(stats.generation)
	}
	return stats, err
}

// pollBody returns the request for one member. The member leaves its list out of the
// response if the list has the digest expectedList.
type pollBody func(id string, expectedList uint64) []byte

// pollBodies returns what a poll tells each receiver, which ignores the news unless
// this member leads. A large fleet may have hundreds of absent members for an
// hour, so an observer that knows them is not told again.
func (h *health) pollBodies() pollBody {
	splitBrain, slow := h.splitBrainReason(), h.reportedSlow()
	encode := func(absent map[string]time.Time, departed []string, unchanged bool) []byte {
		news := pollNews{absent, splitBrain, h.node.newestGeneration(), departed, slow, unchanged}
		return encodeNews(news, time.Now())
	}
	absent, departed := h.roster.unreachable(), h.roster.departed()
	full, brief, digest := encode(absent, departed, false), encode(nil, nil, true), digestAbsences(absent, departed)
	return func(id string, expectedList uint64) []byte {
		var stamp int64
		if l := h.node.leadership.Load(); l != nil {
			stamp = l.committedTime()
		}
		news := full
		switch {
		case digest == 0 && splitBrain == "" && len(slow) == 0 && expectedList == 0 && stamp == 0:
			return nil
		case digest != 0 && digest == h.roster.get(id).lastAnswer().absences && !h.node.isVoter(id):
			news = brief
		}
		return encodePoll(news, expectedList, stamp)
	}
}

// poll probes all other members.
func (h *health) poll(ctx context.Context) (answers map[string]serverStats, failures map[string]error) {
	return h.probeAll(ctx, h.peers.others())
}

// probeAll probes members at once. It returns the stats of those that have
// answered, and the errors of the rest.
func (h *health) probeAll(
	ctx context.Context, ids []string,
) (answers map[string]serverStats, failures map[string]error) {
	body := h.pollBodies()
	return gather(ids, func(id string) (serverStats, error) {
		s, err := h.sendPoll(ctx, id, h.timeoutFor(id), body)
		if s.cannotDial && h.node.leading() {
			h.peers.net.Offer(id)
		}
		for _, addr := range s.strangers {
			h.strangers.add(addr)
		}
		return s, err
	})
}

// refresh checks the facts that nothing else would correct. It forgets the members that
// have left.
// A member that gets no entries writes something, to see whether its disk still hangs. So
// does one without a leader whose disk was slow, because elections wait for slow disks.
func (h *health) refresh() {
	n := h.node
	if h.diskStalled() || n.leader() == "" && h.latency.wasSlow() && !n.timer.held() {
		h.startWrite()
	}
	h.roster.retain(n.isServer)
}

// observe records a leader's poll, and describes the members for the autopilot.
func (h *health) observe(l *leadership, answers map[string]serverStats) []autopilot.Server {
	if l.ctx.Err() != nil { // the poll was cut short
		return h.describe(time.Now(), h.scratchRoster(), answers)
	}
	return h.describe(time.Now(), &h.roster, answers)
}

// scratchRoster returns a roster for a poll that is not to be remembered.
func (h *health) scratchRoster() *roster {
	r := new(roster)
	r.setUnreachable(time.Now(), h.roster.unreachable())
	return r
}

// describe records a poll in a roster, and returns the members of the configuration.
func (h *health) describe(now time.Time, in *roster, answers map[string]serverStats) (servers []autopilot.Server) {
	absent := map[string]time.Time{}
	for _, r := range h.node.servers() {
		id := string(r.ID)
		stats, ok := answers[id]
		self, incarnation := id == h.node.cfg.ID, h.peers.lastHandshake(id).Incarnation
		var answer *serverStats
		if self {
			stats = h.own()
		} else if ok {
			answer = &stats
		}
		var report *autopilot.Report
		if ok || self {
			report = &autopilot.Report{
				Zone: stats.zone, Ineligible: !stats.eligible, Stopping: stats.stopping, Degraded: !stats.works(),
			}
		}
		var s autopilot.Server
		in.update(id, func(m *memberRecord) {
			m.answer, s = answer, m.contact.Record(now, id, report)
			m.observeDeparture(incarnation)
		})
		if s.Silent > 0 {
			absent[id] = now.Add(-s.Silent)
		}
		s.Voter, s.Leader, s.CaughtUp = hasVote(r), self, self || h.peers.caughtUp(id)
		servers = append(servers, s)
	}
	in.setUnreachable(now, absent)
	return servers
}

// medianClock returns the voters' time, if a quorum of their clocks is known.
func (h *health) medianClock(answers map[string]serverStats) (millis int64, ok bool) {
	return median(h.voterClocks(answers))
}

// voterClocks returns the voters' clocks that are known, and the number of voters.
func (h *health) voterClocks(answers map[string]serverStats) (clocks []int64, of int) {
	voters := h.node.voters()
	for _, id := range voters {
		if id == h.node.cfg.ID {
			clocks = append(clocks, h.node.cfg.Now().UnixMilli())
		} else if s := answers[id]; s.clock != 0 {
			clocks = append(clocks, s.clock+time.Since(s.received).Milliseconds())
		}
	}
	return clocks, len(voters)
}

// commonFormat returns the newest format that all members know, except one. A
// member that has not answered may know only the first.
func (h *health) commonFormat(answers map[string]serverStats, except string) uint64 {
	format := uint64(state.NewestFormat)
	for _, s := range h.node.servers() {
		if id := string(s.ID); id != h.node.cfg.ID && id != except {
			format = min(format, answers[id].format)
		}
	}
	return format
}

// loadList sets the list that this member reports. The store remembers who has
// been on it, which tells a dropped member from one that has joined in another
// way. Call it once raft runs, and before the boot is finished.
func (h *health) loadList() error {
	n, list := h.node, new(autopilot.List)
	if !n.cfg.FollowPeers {
		return nil
	}
	var listed []string
	byID := func(a, b Peer) int { return strings.Compare(a.ID, b.ID) }
	for _, p := range slices.SortedFunc(slices.Values(n.cfg.Peers), byID) {
		listed = append(listed, p.ID)
		if p.Voter {
			list.Voters = append(list.Voters, p.ID)
		} else {
			list.Observers = append(list.Observers, p.ID)
		}
	}
	before, err := n.store.Listed()
	for _, s := range n.servers() {
		id := string(s.ID)
		// Without a stored list, an address that equals the id marks a member
		// from the bootstrap, which was therefore in Peers.
		first := before == nil && string(s.Address) == id
		if (first || slices.Contains(before, id)) && !slices.Contains(listed, id) {
			list.Dropped = append(list.Dropped, id)
		}
	}
	if now := append(listed, list.Dropped...); err == nil && !slices.Equal(now, before) {
		err = n.store.SetListed(now)
	}
	if err != nil {
		return &zkerr.Error{Op: "open", Path: n.cfg.Dir, Code: state.ErrSystem, Err: err}
	}
	h.list.Store(&peerList{list, digestOf(appendList(nil, list))})
	return nil
}

// setSplitBrain notes why this ensemble yields to another, or "" if it does
// not. A change makes all sessions due, so that their leases end or resume at
// once. After a restart it holds until the leader has looked again.
func (h *health) setSplitBrain(why string) {
	changed := h.node.markers.outnumbered.impose(func([]string) []string {
		if why == "" {
			return nil
		}
		return []string{why}
	})
	if changed {
		h.node.cfg.Hooks.Led()
	}
}
