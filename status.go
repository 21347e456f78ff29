// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"errors"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/hosted"
	"github.com/zk/zk/internal/measure"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/watch"
)

// Ready returns once a leader is known, and this member has applied everything
// that was committed when it asked. A member that joins also waits until the leader
// has decided on its vote, so that the next one may call Shutdown. An error says why
// it stopped waiting: ctx is done, or the member has stopped.
func (m *Member) Ready(ctx context.Context) error {
	if err := m.checkCall(ctx, "ready"); err != nil {
		return err
	}
	return m.ready(ctx, "ready")
}

func (m *Member) ready(ctx context.Context, op string) error {
	if err := public(m.ensemble.Ready(ctx)); err != nil {
		return &Error{Op: op, Code: CodeOf(err), Err: err}
	}
	return nil
}

// Health is the member's liveness and readiness, for an orchestrator that
// decides whether to restart its process, and whether to send it requests.
type Health struct {
	Live  error // why to restart the process; nil while that would not help. Other members have no part in it
	Ready error // why to send requests elsewhere for now; nil while this member serves them

	// Warning has the details of Member.Warnings, one on each line, or is nil. It is
	// no reason to restart the process or to avoid it.
	Warning error
}

// healthTime bounds what Health asks of others.
const healthTime = time.Second

// Health returns the member's liveness and readiness. It is not live if it has
// stopped by itself, for example because of a disk error. Nor is it if its
// Transport was closed before any peer had connected. A member that was
// closed or removed is live. It is ready if it knows a leader, was current
// within three times [Config.Heartbeat] (see Fresh), and is not shutting down. It
// is not ready while its disk is stalled: [ErrStalled] (see [Config.DiskTimeout]).
// Nor is it while it joins, and waits for its vote.
// While the hosts are busy, a ready member may be up to 40 s staler, so that a load
// balancer does not drop all instances at a peak. Fresh keeps its bound.
//
// Health sends no message while the member is known to be that current.
// Otherwise it asks the leader, for at most a second. That is too long for a
// liveness probe, which should call [Member.Live].
//
// A member that has met a larger ensemble is not ready: [ErrClusterMismatch]. It
// gives no session a lease, and so grants no lock, until that ensemble is gone.
func (m *Member) Health(ctx context.Context) (h Health) {
	if ctx == nil {
		return Health{Ready: badContext("health")}
	}
	h.Live, h.Ready = m.Live(), m.checkReady(ctx)
	for _, w := range m.Warnings() {
		h.Warning = errors.Join(h.Warning, errors.New(w.Detail))
	}
	return h
}

// Live returns [Health.Live], and never waits.
func (m *Member) Live() error {
	if m.ensemble.TransportNeverOpen() && m.ensemble.Life.Running("health") == nil {
		return &Error{Op: "health", Code: ErrUnavailable, Err: errTransportClosed}
	}
	if err := m.Err(); !errors.Is(err, ErrNotMember) {
		return err
	}
	return nil
}

// Joined returns nil once the member has been current, or has started with its
// ensemble's data, and for as long as it is live. Before that it returns
// [ErrUnavailable]. It never waits.
//
// It is the check for a platform that replaces unhealthy instances. A new instance
// passes once it has caught up. It still passes after a loss of the quorum,
// when it may have the last copy.
func (m *Member) Joined() error {
	if err := m.Live(); err != nil || m.restarted || m.ensemble.Reads.Current() {
		return err
	}
	return reject("health", "", ErrUnavailable, "this member has not caught up with an ensemble yet")
}

func (m *Member) checkReady(ctx context.Context) error {
	if err := m.sessions.CheckOpen("health"); err != nil {
		return public(err)
	}
	e := m.ensemble
	if err := e.CheckWorks("health"); err != nil {
		return public(err)
	}
	ctx, cancel := context.WithTimeout(ctx, healthTime)
	defer cancel()
	if !e.Reads.Current() || e.AwaitsVote() {
		if err := m.ready(ctx, "health"); err != nil {
			return err
		}
	}
	if why := e.Roles.Leaderless(); why != "" {
		return reject("health", "", ErrUnavailable, why)
	}
	// The proof is as old as two calls: the one that gave it, and the one under way.
	if !e.Reads.Fresh(ctx, hosted.StaleBeats*m.cfg.Heartbeat+2*e.Load.Lasting()) {
		return reject("health", "", ErrUnavailable, "this member is behind, or no quorum confirms its leader")
	}
	if why := e.Membership.Outnumbered(); why != "" {
		return reject("health", "", ErrClusterMismatch, why)
	}
	return nil
}

// SlowMember says that a member's disk or link is slow, or does not respond.
type SlowMember struct {
	ID     string
	Part   string // "disk" or "link"
	Detail string // for people; it names the member, the part, and what was measured
}

// SlowMembers returns the slow disks and links of the ensemble, as far as this
// member knows them. A disk is slow from 100 ms for a write. A link is slow from
// 200 ms for a round trip, if a leader has found it cut while others reach both
// ends, or if a member catches up over it at less than 1 MiB a second. A member that
// is simply down is not in the list: see Members. Nor is a busy host: see Warnings.
//
// It does not block. The leader measures every 2 s, and reports up to 16 findings
// to the others, those of the voters first.
func (m *Member) SlowMembers() (list []SlowMember) {
	for _, s := range m.ensemble.SlowMembers() {
		list = append(list, SlowMember(s))
	}
	return list
}

// Digest returns the digest of the replicated state, and the zxid that it
// belongs to. It is equal on all members that have applied the same log.
// Changes that take no zxid, such as a new leader or configuration, change it
// too.
func (m *Member) Digest() (digest uint64, zxid Zxid) {
	m.replica.Read(func(t *state.State) { digest, zxid = t.Digest(), t.Zxid })
	return digest, zxid
}

// StateDigest is a digest of the replicated state as of one zxid.
type StateDigest struct {
	Zxid Zxid
	Sum  uint64
}

// Digests returns a digest for every 128 requests, the oldest first, for up to
// 1,024 of them. Each is as of the first log entry after those requests.
// Members that have applied the same log have the same digests at the same
// zxids, so you can compare them one by one. They are kept in memory since the
// member started.
func (m *Member) Digests() (list []StateDigest) {
	for _, c := range m.replica.Checkpoints() {
		list = append(list, StateDigest{c.Zxid, c.Sum})
	}
	return list
}

// Stats has a member's counters, for any metrics system. Counts and summaries
// begin when the member is opened. Unless they say otherwise, they are about
// this member only.
type Stats struct {
	Role                                 Role
	Term                                 uint64
	Committed, Applied                   Zxid  // the newest that this member knows to be committed, and has applied
	Znodes, Ephemerals, Sessions         int   // of the ensemble
	LocalSessions                        int   // sessions that only this member knows, including read-only ones
	Watches, WatchOverflows              int64 // a watch of kind WatchNode is two, of data and of children
	DataBytes                            int64 // of paths and data
	KeptBytes                            int64 // of old versions for open Views
	Reads, LinearReads, Writes, Failures int64 // Failures: valid writes that were refused, timed out or canceled
	Scanned                              int64 // znodes that lists, walks and steps to a sibling went over
	Frames, FramedWrites                 int64 // log entries this member made, and the writes they carried
	Forwards, Redrives                   int64 // batches forwarded to the leader; batches sent more than once

	// Deprecated: Use Member.WriteTimes.
	WriteP50, WriteP99 time.Duration
	// Deprecated: Use Commits.
	CommitP50, CommitP99 time.Duration
	// Deprecated: Use Applies.
	ApplyP50, ApplyP99 time.Duration

	LogBytes int64

	Commits       Summary[time.Duration] // time from proposing a batch as the leader until applying it
	Applies       Summary[time.Duration] // time that the state machine takes for any member's batch
	Propagation   Summary[time.Duration] // from the leader's timestamp until applied here, by the two wall clocks
	Proposals     Summary[int64]         // bytes of the batches that this member handed to raft as the leader
	LastProposal  int64                  // bytes of the newest of them; -1 before the first
	LogWrites     Summary[time.Duration] // time to write log entries or a vote to disk
	Snapshots     Summary[time.Duration] // time to write a snapshot
	SnapshotsSent int64                  // snapshots that it has sent as the leader to members far behind
	Waiting       int64                  // linearizable reads and calls of Sync and Ready that wait now

	// How Open went: for how long it read log and snapshot, and how many entries
	// the log had beyond the snapshot.
	Loading time.Duration
	Loaded  int64

	LeaderSince       time.Time              // since when this member leads; zero while it does not
	LeaderLosses      int64                  // how often this member has lost its leader; Open counts as once
	Elections         Summary[time.Duration] // time from losing a leader until knowing the next
	CatchUps          Summary[time.Duration] // a follower's time from knowing a leader to applying its first entry
	Outages           Summary[time.Duration] // time from losing a leader until applying the next one's first entry
	LeaderOutages     Summary[time.Duration] // the Outages that ended with this member as the leader
	Expired           int64                  // sessions that this member let expire, as the leader
	TTLCreated        int64                  // TTL znodes created, by whatever member
	TTLReaped         int64                  // TTL znodes deleted because their time was over, as the leader
	DigestMismatches  int64                  // 1 if the member stopped because its state differs from the leader's
	Faults            int64                  // 1 if it stopped by itself, other than by its removal
	Refusals          int64                  // connections of members rejected for a bad or missing certificate
	Created, Deleted  Summary[int64]         // watchers notified of a creation, of a deletion, if there were any
	Changed, Children Summary[int64]         // watchers notified of a change of data, of children

	SizeBytes      int64 // of the tree, as Config.MaxDataBytes counts it
	SizeLimitBytes int64 // the smallest limit of this member and the voters; -1 if there is none
	DiskFreeBytes  int64 // of this member's volume; -1 if that is unknown
	NoSpaceWrites  int64 // writes that this member refused with ErrNoSpace

	// SpaceWarning says why writes that grow the tree are refused, or soon will be:
	// it takes 80 % of its limit or more, or a voter's disk is nearly full. It names
	// the member and the limit. It also warns if Config.MaxDataBytes lets the tree
	// outgrow this member's memory. It is empty while there is enough space.
	SpaceWarning string

	ExpiryLag      time.Duration // for how long expired znodes have had a backlog, as the leader
	TimeAhead      time.Duration // how far the ensemble's time is ahead of this member's clock; at least 0
	CertificateEnd time.Time     // when the first of its certificates and their CAs expires; zero if unknown

	WantedVoters int // Config.Voters, or its default

	SchedulingDelay time.Duration // how long a runnable goroutine of this process waits for a processor
}

// Stats returns the member's counters.
func (m *Member) Stats() Stats {
	role := m.RoleInfo()
	st := Stats{
		Role: role.Role, Term: role.Term, LogBytes: m.store.LogBytes(), Refusals: m.ensemble.Refusals(),
		TTLCreated: m.fsm.ttlsCreated(), LocalSessions: m.replica.LocalSessions(), WantedVoters: m.cfg.Voters,
	}
	m.replica.Read(func(t *state.State) {
		size := t.Size()
		st.Applied, st.Znodes, st.Ephemerals, st.Sessions = t.Zxid, size.Znodes, size.Ephemerals, size.Sessions
		st.DataBytes, st.KeptBytes = size.Bytes, size.Kept
	})
	st.Reads, st.Scanned = m.replica.ReadCounts()
	st.SizeBytes, st.SizeLimitBytes, st.DiskFreeBytes = m.ensemble.Space.Usage()
	st.SpaceWarning = m.ensemble.Space.Warning()
	st.ExpiryLag, st.TimeAhead, st.CertificateEnd = m.stats.ExpiryLag(), m.timeAhead(), m.certificateEnd()
	st.SchedulingDelay = m.ensemble.Load.Delay()
	st.addWatches(m.watches)
	st.addCounters(&m.stats)
	return st
}

func (st *Stats) addWatches(t *watch.Table) {
	n, overflows := t.Counts()
	st.Watches, st.WatchOverflows = int64(n), overflows
	notified := func(of watch.EventType) Summary[int64] { return Summary[int64](t.Notified(of)) }
	st.Created, st.Deleted = notified(watch.EventCreated), notified(watch.EventDeleted)
	st.Changed, st.Children = notified(watch.EventChanged), notified(watch.EventChildren)
}

func (st *Stats) addCounters(c *ensemble.Counters) {
	st.Committed = max(st.Applied, Zxid(c.Committed.Load()))
	st.LinearReads, st.Writes, st.Failures = c.Linear.Load(), c.Writes.Load(), c.Failures.Load()
	st.Frames, st.FramedWrites = c.Frames.Load(), c.Packed.Load()
	st.Redrives, st.Forwards, st.NoSpaceWrites = c.Redrives.Load(), c.Forwards.Load(), c.NoSpace.Load()
	times := func(r *measure.Recorder[time.Duration]) Summary[time.Duration] {
		return Summary[time.Duration](r.Summary())
	}
	writes := times(&c.Latency)
	st.Commits, st.Applies, st.Propagation = times(&c.Commit), times(&c.Apply), times(&c.Propagation)
	st.LogWrites, st.Snapshots = times(&c.Written), times(&c.Snapshots)
	st.WriteP50, st.WriteP99 = writes.P50, writes.P99
	st.CommitP50, st.CommitP99 = st.Commits.P50, st.Commits.P99
	st.ApplyP50, st.ApplyP99 = st.Applies.P50, st.Applies.P99
	st.Proposals, st.LastProposal = Summary[int64](c.Proposals.Summary()), c.Proposals.Last()
	st.SnapshotsSent, st.Waiting = c.SnapshotsSent.Load(), c.Waiting.Load()
	st.Loading, st.Loaded = time.Duration(c.Loading.Load()), c.Loaded.Load()
	st.Expired, st.TTLReaped = c.Expired.Load(), c.Reaped.Load()
	st.DigestMismatches, st.Faults = c.Mismatches.Load(), c.Faults.Load()
	c.Elections.Read(func(
		since time.Time, losses int64, election, catchUp, outage, leading measure.Summary[time.Duration],
	) {
		st.LeaderSince, st.LeaderLosses = since, losses
		st.Elections, st.CatchUps = Summary[time.Duration](election), Summary[time.Duration](catchUp)
		st.Outages, st.LeaderOutages = Summary[time.Duration](outage), Summary[time.Duration](leading)
	})
}

// WriteTimes returns how long writes of this member took, from the call to its
// return.
func (m *Member) WriteTimes() Summary[time.Duration] {
	return Summary[time.Duration](m.stats.Latency.Summary())
}

// Summary summarizes measurements of one quantity, such as a latency or a size.
// Quantiles may be up to 25% too low. Without measurements everything is 0.
// When Sum would overflow, it starts again, together with Count and the quantiles.
type Summary[T ~int64] struct {
	Count               int64
	Sum, Min, Max       T
	P50, P95, P99, P999 T
}

// Recorder takes measurements for a Summary. The zero value is ready for use,
// and takes 2 KiB. It is safe for concurrent use, and takes no locks. The
// counters of Stats are made of it. A program that measures more, as package
// wire does, may use it too.
type Recorder[T ~int64] struct{ r measure.Recorder[T] }

// Add counts one measurement; one below 0 counts as 0.
func (r *Recorder[T]) Add(measured T) { r.r.Add(measured) }

// Last returns the measurement that was added last, or -1 if there is none.
func (r *Recorder[T]) Last() T { return r.r.Last() }

// Summary sums up what was added. A measurement that arrives meanwhile may be
// in one field and not yet in another.
func (r *Recorder[T]) Summary() Summary[T] { return Summary[T](r.r.Summary()) }
