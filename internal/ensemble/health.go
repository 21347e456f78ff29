// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/autopilot"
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
	strangers *recent         // addresses of members of other ensembles that have called this one
	list      *autopilot.List // nil without Config.FollowPeers; set during the boot

	stopping atomic.Bool  // this member shuts down
	delay    atomic.Int64 // how long a runnable goroutine has last waited
	busy     atomic.Bool  // that was long, several times in a row

	unreachable atomic.Pointer[unreachableSince] // the leader sends it with each poll
	departed    *departed                        // and this
	slow        atomic.Pointer[slowReport]       // and this; without a leader the member makes its own
	cut         cutLinks
}

func newHealth(n *node, p *peers, latency *diskLatency) *health {
	return &health{node: n, peers: p, latency: latency, strangers: newRecent(), departed: newDeparted(p)}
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

	list *autopilot.List // its Peers, if the ensemble is to follow them

	strangers []string // as in health

	stalled         bool     // its disk does not respond
	snapshotStalled bool     // the same for a snapshot, which holds up nothing else
	leader          string   // whom it follows; "" if it knows no leader
	cut             []string // members that it cannot reach, although others can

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
	b = state.AppendIDs(appendList(b, s.list), s.strangers)
	b = codec.AppendBool(codec.AppendBool(b, s.stalled), s.snapshotStalled)
	return state.AppendIDs(codec.AppendString(b, s.leader), s.cut)
}

// readStats decodes the result of a poll. The first release does not know the
// call, and so has format 1. Later releases may end the response at any of the
// checks below.
func readStats(r codec.Reader, err error) (serverStats, error) {
	if state.CodeOf(err) == state.ErrUnimplemented {
		return serverStats{format: 1}, nil
	}
	if err != nil {
		return serverStats{}, err
	}
	s := serverStats{format: r.Uvarint(), clock: r.Varint(), write: time.Duration(r.Varint()), received: time.Now()}
	if r.Len() > 0 {
		s.eligible = r.Bool()
	}
	if r.Len() > 0 {
		s.zone = r.String()
	}
	if r.Len() > 0 {
		s.stopping, s.delay = r.Bool(), time.Duration(r.Varint())
	}
	if r.Len() > 0 {
		s.cannotDial = r.Bool()
	}
	if r.Len() > 0 {
		s.generation = r.Uvarint()
	}
	if r.Len() > 0 {
		s.list = readList(&r)
	}
	if r.Len() > 0 {
		s.strangers = state.ReadIDs(&r)
	}
	if r.Len() > 0 {
		s.stalled, s.snapshotStalled, s.leader, s.cut = r.Bool(), r.Bool(), r.String(), state.ReadIDs(&r)
	}
	return s, r.Err()
}

// idle reports whether a member would make a good leader.
func (s serverStats) idle() bool { return !s.stopping && !s.stalled && s.delay < autopilot.BusyDelay }

// unreachableSince has the last contact of each member that missed the leader's
// last poll. Every member learns of them, so that the next leader keeps
// counting. An overloaded ensemble may change its leader several times a
// minute.
type unreachableSince struct {
	asOf        time.Time
	lastContact map[string]time.Time
}

func appendUnreachable(b []byte, lastContact map[string]time.Time, now time.Time) []byte {
	b = codec.AppendUvarint(b, uint64(len(lastContact)))
	for id, last := range lastContact {
		b = codec.AppendVarint(codec.AppendString(b, id), int64(now.Sub(last)))
	}
	return b
}

func readUnreachable(r *codec.Reader, now time.Time) *unreachableSince {
	a := &unreachableSince{asOf: now, lastContact: map[string]time.Time{}}
	for n := r.Uvarint(); n > 0 && r.Err() == nil; n-- {
		id := r.String()
		a.lastContact[id] = now.Add(-time.Duration(r.Varint()))
	}
	if r.Err() != nil {
		return nil
	}
	return a
}

// lastUnreachable returns the last report of unreachable members, however old.
func (h *health) lastUnreachable() map[string]time.Time {
	if a := h.unreachable.Load(); a != nil {
		return a.lastContact
	}
	return nil
}

// inherit returns the unreachable members for a new leader, unless the report
// is stale.
func (h *health) inherit(now time.Time) map[string]time.Time {
	if a := h.unreachable.Load(); a != nil && now.Sub(a.asOf) < autopilot.StableAfter {
		return a.lastContact
	}
	return nil
}

// splitBrainReason says why this ensemble yields to another, or is "".
func (h *health) splitBrainReason() string {
	if h.node.superseded() {
		return supersededEnsemble
	}
	if why := h.node.notes.outnumbered.get(); len(why) > 0 {
		return why[0]
	}
	return ""
}

func (h *health) own() serverStats {
	n, s := h.node, h.ownCondition()
	s.format, s.clock, s.zone = state.NewestFormat, n.cfg.Now().UnixMilli(), n.cfg.Zone
	s.stopping, s.delay = h.stopping.Load(), time.Duration(h.delay.Load())
	s.eligible = n.cfg.Voters > 0 && !n.cfg.NonVoter && !s.stopping
	s.leader = n.leader()
	s.cannotDial = h.peers.net.CannotDial(s.leader)
	s.generation, s.list, s.strangers = n.newestGeneration(), h.list, h.strangers.list()
	return s
}

// handlePoll responds with this member's stats. The body is empty if the leader
// has nothing to report, or is of an earlier release.
func (h *health) handlePoll(fromLeader bool, r *codec.Reader) []byte {
	if fromLeader {
		h.unreachable.Store(readUnreachable(r, time.Now()))
		splitBrain := r.String()
		if generation := r.Uvarint(); r.Err() == nil && generation > h.node.generation() {
			h.peers.learnGeneration(generation) // the text says the same, for earlier releases
		} else {
			h.setSplitBrain(splitBrain)
		}
		h.departed.follow(state.ReadIDs(r))
		h.reportSlow(readSlow(r))
	}
	return response(nil, appendStats(nil, h.own()))
}

// pollTimeout is how long a probe waits on an idle host.
const pollTimeout = time.Second

// probe polls one member. It waits longer on a busy host, where the response may
// lie unread.
func (h *health) probe(ctx context.Context, id string) (serverStats, error) {
	return h.probeWithin(ctx, id, pollTimeout)
}

// probeWithin is probe with a timeout of its own.
func (h *health) probeWithin(ctx context.Context, id string, timeout time.Duration) (serverStats, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout+4*min(time.Duration(h.delay.Load()), time.Second))
	defer cancel()
	began := time.Now()
	stats, err := readStats(h.peers.call(ctx, id, kindHealth, h.pollBody()))
	stats.roundTrip = time.Since(began)
	if err == nil {
		h.peers.learnGeneration(stats.generation)
	}
	return stats, err
}

// pollBody returns what a poll tells its receiver, which ignores it unless this
// member leads.
func (h *health) pollBody() []byte {
	absent, splitBrain, departed, slow := h.lastUnreachable(), h.splitBrainReason(), h.departed.list(), h.reportedSlow()
	if len(absent)+len(splitBrain)+len(departed)+len(slow) == 0 {
		return nil
	}
	b := codec.AppendString(appendUnreachable(nil, absent, time.Now()), splitBrain)
	b = codec.AppendUvarint(b, h.node.newestGeneration())
	return appendSlow(state.AppendIDs(b, departed), slow)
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
	var mu sync.Mutex
	var all sync.WaitGroup
	answers, failures = map[string]serverStats{}, map[string]error{}
	for _, id := range ids {
		all.Go(func() {
			s, err := h.probe(ctx, id)
			if s.cannotDial && h.node.leading() {
				h.peers.net.Offer(id)
			}
			for _, addr := range s.strangers {
				h.strangers.add(addr)
			}
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				answers[id] = s
			} else {
				failures[id] = err
			}
		})
	}
	all.Wait()
	return answers, failures
}

// observe records a leader's poll, and describes the members for the autopilot.
func (h *health) observe(l *leadership, answers map[string]serverStats) []autopilot.Server {
	now := time.Now()
	servers := h.describe(now, l.contacts, answers)
	l.contacts.Retain(servers)
	h.departed.observe(h.peers.others(), answers)
	h.unreachable.Store(&unreachableSince{asOf: now, lastContact: l.contacts.Absent(now)})
	return servers
}

// describe records a poll in contacts, and returns the members of the configuration.
func (h *health) describe(
	now time.Time, contacts *autopilot.Health, answers map[string]serverStats,
) (servers []autopilot.Server) {
	for _, r := range h.node.servers() {
		id := string(r.ID)
		stats, ok := answers[id]
		self := id == h.node.cfg.ID
		if self {
			stats, ok = h.own(), true
		}
		var report *autopilot.Report
		if ok {
			report = &autopilot.Report{Zone: stats.zone, Ineligible: !stats.eligible, Stopping: stats.stopping}
		}
		s := contacts.Record(now, id, report)
		s.Voter, s.Leader, s.CaughtUp = hasVote(r), self, self || h.peers.caughtUp(id)
		servers = append(servers, s)
	}
	return servers
}

// medianClock returns the voters' time, if a quorum of their clocks is known.
func (h *health) medianClock(answers map[string]serverStats) (millis int64, ok bool) {
	var clocks []int64
	voters := h.node.voters()
	for _, id := range voters {
		if id == h.node.cfg.ID {
			clocks = append(clocks, h.node.cfg.Now().UnixMilli())
		} else if s := answers[id]; s.clock != 0 {
			clocks = append(clocks, s.clock+time.Since(s.received).Milliseconds())
		}
	}
	return median(clocks, len(voters))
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
	for _, p := range slices.SortedFunc(slices.Values(n.cfg.Peers), func(a, b Peer) int {
		return strings.Compare(a.ID, b.ID)
	}) {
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
		first := before == nil && string(s.Address) == id // it has bootstrapped, and so was on a list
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
	h.list = list
	return nil
}

// setSplitBrain notes why this ensemble yields to another, or "" if it does
// not. A change makes all sessions due, so that their leases end or resume at
// once. After a restart it holds until the leader has looked again.
func (h *health) setSplitBrain(why string) {
	changed := h.node.notes.outnumbered.update(func([]string) []string {
		if why == "" {
			return nil
		}
		return []string{why}
	})
	if changed {
		h.node.cfg.Hooks.Led()
	}
}
