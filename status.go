// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/measure"
	"github.com/zk/zk/internal/state"
)

// Role is a member's role in its ensemble.
type Role uint8

// The roles.
const (
	RoleFollower Role = iota
	RoleCandidate
	RoleLeader
	RoleNonVoter // an observer
	RoleStopped

	// RoleUnknown is that of a member that does not answer.
	RoleUnknown Role = 255
)

// String names the role.
func (r Role) String() string {
	if r <= RoleStopped {
		return [...]string{"follower", "candidate", "leader", "non-voter", "stopped"}[r]
	}
	return "unknown"
}

// MarshalText returns the name of the role, for example for JSON.
func (r Role) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalJSON reads a role by its name, or by its number, which earlier releases wrote.
func (r *Role) UnmarshalJSON(b []byte) error {
	text := strings.Trim(string(b), `"`)
	if n, err := strconv.ParseUint(text, 10, 8); err == nil {
		*r = Role(n)
		return nil
	}
	for known := range RoleStopped + 1 {
		if known.String() == text {
			*r = known
			return nil
		}
	}
	if text != RoleUnknown.String() {
		return fmt.Errorf("unknown role %s", b)
	}
	*r = RoleUnknown
	return nil
}

// Stats has a member's counters, for any metrics system. Counts and summaries
// begin when the member is opened. Unless they say otherwise, they are about
// this member only.
type Stats struct {
	Role                                 Role
	Term                                 uint64
	Committed, Applied                   Zxid  // the newest that this member knows to be committed, and has applied
	Znodes, Ephemerals, Sessions         int   // of the ensemble
	LocalSessions                        int   // that this member alone knows, read-only ones among them
	Watches, WatchOverflows              int64 // a watch of kind WatchNode is two, of data and of children
	DataBytes                            int64 // of paths and data
	KeptBytes                            int64 // of old versions for open Views
	Reads, LinearReads, Writes, Failures int64
	Scanned                              int64         // znodes that lists, walks and steps to a sibling went over
	Frames, FramedWrites                 int64         // log entries this member made, and the writes they carried
	Forwards, Redrives                   int64         // batches forwarded to the leader; batches sent more than once
	WriteP50, WriteP99                   time.Duration // of this member's writes, from the call to its return
	CommitP50, CommitP99                 time.Duration // of batches proposed as the leader, until applied here
	ApplyP50, ApplyP99                   time.Duration // of batches, of whatever member, in the state machine
	LogBytes                             int64

	Commits       Summary[time.Duration] // as CommitP50
	Applies       Summary[time.Duration] // as ApplyP50
	Propagation   Summary[time.Duration] // from the leader's timestamp until applied here, by the two wall clocks
	Proposals     Summary[int64]         // bytes of the batches that this member handed to raft as the leader
	LastProposal  int64                  // bytes of the newest of them; -1 before the first
	LogWrites     Summary[time.Duration] // of log entries and votes, until they are on disk
	Snapshots     Summary[time.Duration] // to write a snapshot
	SnapshotsSent int64                  // to members that lagged too far behind for the log, as the leader
	Waiting       int64                  // now: linearizable reads, and calls of Sync and Ready

	// How Open went: for how long it read log and snapshot, and how many entries
	// the log had beyond the snapshot.
	Loading time.Duration
	Loaded  int64

	LeaderSince       time.Time              // since when this member leads; zero while it does not
	LeaderLosses      int64                  // how often it had no leader to follow any more, Open included
	Elections         Summary[time.Duration] // how long it then knew no leader
	CatchUps          Summary[time.Duration] // as a follower, from then until it applied that leader's first entry
	Outages           Summary[time.Duration] // from the loss until it had
	LeaderOutages     Summary[time.Duration] // of those, the ones that ended with this member as the leader
	Expired           int64                  // sessions that this member let expire, as the leader
	TTLCreated        int64                  // TTL znodes created, by whatever member
	TTLReaped         int64                  // TTL znodes deleted because their time was over, as the leader
	DigestMismatches  int64                  // 1 if the member stopped because its state differs from the leader's
	Faults            int64                  // 1 if it stopped by itself, other than by its removal
	Refusals          int64                  // streams between members rejected for a bad or missing certificate
	Created, Deleted  Summary[int64]         // watchers notified of a creation, of a deletion, if there were any
	Changed, Children Summary[int64]         // and of a change of data, of children

	SizeBytes      int64 // of the tree, as Config.MaxDataBytes counts it
	SizeLimitBytes int64 // the smallest limit of this member and the voters; -1 if there is none
	DiskFreeBytes  int64 // of this member's volume; -1 if that is unknown
	NoSpaceWrites  int64 // writes that this member refused with ErrNoSpace
}

// counters are written from everywhere.
type counters struct {
	ensemble.Counters
	reads, scanned atomic.Int64
}

// Stats returns the member's counters.
func (m *Member) Stats() Stats {
	role, c := m.RoleInfo(), &m.stats
	st := Stats{
		Role: role.Role, Term: role.Term, Reads: c.reads.Load(), Scanned: c.scanned.Load(),
		LinearReads: c.Linear.Load(), Writes: c.Writes.Load(),
		Failures: c.Failures.Load(), Frames: c.Frames.Load(), FramedWrites: c.Packed.Load(),
		Redrives: c.Redrives.Load(), Forwards: c.Forwards.Load(),
		LogBytes: m.store.LogBytes(), Refusals: m.ensemble.Refusals(), TTLCreated: m.fsm.ttls.Load(),
	}
	m.fsm.reading(func() {
		size := m.fsm.st.Size()
		st.Applied, st.Znodes, st.Ephemerals, st.Sessions = m.fsm.st.Zxid, size.Znodes, size.Ephemerals, size.Sessions
		st.DataBytes, st.KeptBytes = size.Bytes, size.Kept
		for _, h := range m.fsm.handles {
			if h.readOnly || h.scope.Load() != scopeEnsemble {
				st.LocalSessions++
			}
		}
	})
	st.SizeBytes, st.SizeLimitBytes, st.DiskFreeBytes = m.ensemble.Space.Usage()
	st.NoSpaceWrites = c.NoSpace.Load()
	st.Committed = max(st.Applied, Zxid(m.stats.Committed.Load()))
	n, overflows := m.watches.counts()
	st.Watches, st.WatchOverflows = int64(n), overflows
	c.summarize(&st)
	for kind, to := range map[EventType]*Summary[int64]{
		EventCreated: &st.Created, EventDeleted: &st.Deleted, EventChanged: &st.Changed, EventChildren: &st.Children,
	} {
		*to = Summary[int64](m.watches.notified[kind].Summary())
	}
	return st
}

// Role returns this member's current role.
func (m *Member) Role() Role { return m.RoleInfo().Role }

// RoleInfo returns the role, the term and the leader that this member knows.
func (m *Member) RoleInfo() RoleInfo { return publicRole(m.ensemble.Roles.Role()) }

// Leader returns the leader that this member knows. It is false if it knows none.
func (m *Member) Leader() (Peer, bool) {
	info := m.RoleInfo()
	if info.Leader == "" {
		return Peer{}, false
	}
	return Peer{ID: info.Leader, Addr: m.ensemble.Membership.AddrOf(m.ensemble.Life.Context(), info.Leader), Voter: true}, true
}

// Roles yields the role, and then every change of role, term or leader. A slow
// consumer gets only the newest. It ends after RoleStopped, or with ctx's
// error.
func (m *Member) Roles(ctx context.Context) iter.Seq2[RoleInfo, error] {
	if ctx == nil {
		return func(yield func(RoleInfo, error) bool) { yield(RoleInfo{}, badContext("roles")) }
	}
	return func(yield func(RoleInfo, error) bool) {
		for {
			now, changed := m.ensemble.Roles.Watch()
			info := publicRole(now)
			if !yield(info, nil) || info.Role == RoleStopped {
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
				yield(info, ctxError("roles", "", ctx))
				return
			}
		}
	}
}

func publicRole(i ensemble.RoleInfo) RoleInfo { return RoleInfo{Role(i.Role), i.Term, i.Leader} }

// Ready returns once a leader is known, and this member has applied everything
// that was committed when it asked. An error says why it stopped waiting: ctx
// is done, or the member has stopped.
func (m *Member) Ready(ctx context.Context) error {
	if ctx == nil {
		return badContext("ready")
	}
	if err := m.running("ready"); err != nil {
		return err
	}
	return m.ready(ctx, "ready")
}

func (m *Member) ready(ctx context.Context, op string) error {
	if err := public(m.ensemble.Reads.Ready(ctx)); err != nil {
		return &Error{Op: op, Code: CodeOf(err), Err: err}
	}
	return nil
}

// summarize fills in what the summaries have, and what is counted along with them.
func (c *counters) summarize(st *Stats) {
	writes := c.Latency.Summary()
	st.WriteP50, st.WriteP99 = writes.P50, writes.P99
	for _, s := range [...]struct {
		to   *Summary[time.Duration]
		from *measure.Recorder[time.Duration]
	}{
		{&st.Commits, &c.Commit}, {&st.Applies, &c.Apply}, {&st.Propagation, &c.Propagation},
		{&st.LogWrites, &c.Written}, {&st.Snapshots, &c.Snapshots},
	} {
		*s.to = Summary[time.Duration](s.from.Summary())
	}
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

// Summary summarizes measurements of one quantity, such as a latency or a size.
// Quantiles may be up to 25% too low. Without measurements everything is 0.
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

// Health is the member's liveness and readiness, for an orchestrator that
// decides whether to restart its process, and whether to send it requests.
type Health struct {
	Live  error // why to restart the process; nil while that would not help. Other members have no part in it
	Ready error // why to send requests elsewhere for now; nil while this member serves them
}

// healthTime bounds what Health asks of others.
const healthTime = time.Second

// Health returns the member's liveness and readiness. It is not live if it has
// stopped by itself, for example because of a disk error. A member that was
// closed or removed is live. It is ready if it knows a leader, was current
// within three times Config.Heartbeat (see Fresh), and is not shutting down.
// Health sends no message while the member is known to be that current.
// Otherwise it asks the leader, for at most a second.
//
// A member that has met a larger ensemble is not ready: ErrClusterMismatch. It
// gives no session a lease, and so grants no lock, until that ensemble is gone.
func (m *Member) Health(ctx context.Context) (h Health) {
	if ctx == nil {
		return Health{Ready: badContext("health")}
	}
	if err := m.Err(); !errors.Is(err, ErrNotMember) {
		h.Live = err
	}
	h.Ready = m.checkReady(ctx)
	return h
}

func (m *Member) checkReady(ctx context.Context) error {
	if err := m.sessions.checkOpen("health"); err != nil {
		return err
	}
	e := m.ensemble
	ctx, cancel := context.WithTimeout(ctx, healthTime)
	defer cancel()
	if !e.Reads.Current() {
		if err := m.ready(ctx, "health"); err != nil {
			return err
		}
	}
	if why := e.Roles.Leaderless(); why != "" {
		return reject("health", "", ErrUnavailable, why)
	}
	if !e.Reads.Fresh(ctx, staleBeats*m.cfg.Heartbeat) {
		return reject("health", "", ErrUnavailable, "this member is behind, or no quorum confirms its leader")
	}
	if why := e.Membership.Outnumbered(); why != "" {
		return reject("health", "", ErrClusterMismatch, why)
	}
	return nil
}

// WriteTimes returns how long writes of this member took, from the call to its return.
func (m *Member) WriteTimes() Summary[time.Duration] {
	return Summary[time.Duration](m.stats.Latency.Summary())
}

// Members lists the members that this one knows, with what each of them
// answers. A member that does not answer within a second has RoleUnknown, and
// zero Applied and LastSeen.
func (m *Member) Members(ctx context.Context) ([]MemberInfo, error) {
	if ctx == nil {
		return nil, badContext("members")
	}
	if err := m.running("members"); err != nil {
		return nil, err
	}
	known, err := m.ensemble.Membership.List(ctx)
	list := make([]MemberInfo, 0, len(known))
	for _, i := range known {
		list = append(list, MemberInfo{
			Peer: Peer(i.Peer), Role: Role(i.Role), Applied: i.Applied, LastSeen: i.LastSeen, ClientAddr: i.Client,
		})
	}
	return list, public(err)
}

// MemberInfo is what this member knows of another.
type MemberInfo struct {
	Peer
	Role     Role
	Applied  Zxid
	LastSeen time.Time // zero if it did not answer

	ClientAddr string // where it serves clients, as Member.SetClientAddr said; "" if it does not
}

// WatchInfo is one watch on this member. Watches are not replicated: each
// member knows only those of its own sessions.
type WatchInfo struct {
	Path    string
	Session SessionID
	Type    WatchType // data, children, persistent or recursive
}

// Watches lists the watches on this member by path, session and type, each
// once. ZooKeeper's own commands leave out those of type WatchTypeChildren. It
// is for operators: the list is as long as there are watches.
func (m *Member) Watches(ctx context.Context) ([]WatchInfo, error) {
	if ctx == nil {
		return nil, badContext("watches")
	}
	if err := m.running("watches"); err != nil {
		return nil, err
	}
	list := m.watches.list()
	slices.SortFunc(list, func(a, b WatchInfo) int {
		return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.Session, b.Session), cmp.Compare(a.Type, b.Type))
	})
	return slices.Compact(list), nil
}

// Listed reports whether a session without identities can find a path by
// listing what is above it, because no access control list hides its name. The
// path need not exist.
func (m *Member) Listed(path string) bool {
	listed := strings.HasPrefix(path, "/")
	m.fsm.reading(func() {
		for listed && path != "/" {
			path = state.ParentPath(path)
			n := m.fsm.st.Find(path)
			listed = n == nil || n.ACL().Allows(PermRead, nil)
		}
	})
	return listed
}

// list goes through the tables a little at a time: what is registered or
// dropped meanwhile may or may not show.
func (t *watchTable) list() (list []WatchInfo) {
	for _, l := range [...]*watchList{t.data, t.child, t.subtree} {
		t.mu.Lock()
		paths := slices.Collect(maps.Keys(l.at))
		t.mu.Unlock()
		for page := range slices.Chunk(paths, state.Chunk) {
			t.mu.Lock()
			for _, p := range page {
				if ends := l.at[p]; ends != nil {
					for w := ends.first; w != nil; w = w.next {
						if kind := w.kind(); kind != 0 {
							list = append(list, WatchInfo{p, w.to.session.id, kind})
						}
					}
				}
			}
			t.mu.Unlock()
		}
	}
	return list
}

// kind is a watch's type; 0 for the second entry of a persistent watch, which
// has one in either table.
func (w *watch) kind() WatchType {
	switch {
	case w.mode == watchRecursive:
		return WatchTypePersistentRecursive
	case w.mode == watchChildSet, w.mode == watchOnce && w.child:
		return WatchTypeChildren
	case w.mode == watchOnce:
		return WatchTypeData
	case w.child:
		return 0
	}
	return WatchTypePersistent
}

// Ephemerals lists the ephemerals of a session, on whatever member it is, by
// path. Error: ErrUnknownSession.
func (m *Member) Ephemerals(ctx context.Context, id SessionID) (paths []string, err error) {
	if ctx == nil {
		return nil, badContext("ephemerals")
	}
	if err := m.running("ephemerals"); err != nil {
		return nil, err
	}
	if err := awaitReadable(ctx, m.ensemble, "ephemerals", ""); err != nil {
		return nil, err
	}
	known := false
	m.fsm.reading(func() {
		known = m.fsm.st.Session(id) != nil
		m.fsm.st.EphemeralsOf(id, func(path string) { paths = append(paths, path) })
	})
	if !known {
		return nil, &Error{Op: "ephemerals", Code: ErrUnknownSession}
	}
	return paths, nil
}

// SessionTimeouts returns the limits for the timeouts of this member's sessions.
func (m *Member) SessionTimeouts() (least, most time.Duration) {
	return m.cfg.MinTimeout, m.cfg.MaxTimeout
}

// reporter passes the warnings of the state machine and the watch table on to
// the log and the hooks. Its methods return at once.
type reporter struct {
	log     *slog.Logger
	hooks   *Hooks
	leading func() bool

	overQuota, overflowed logging.Limit
}

// warnSoftQuota logs only on the leader, so that the ensemble warns once. It
// runs on Raft's goroutine.
func (r *reporter) warnSoftQuota(path string) {
	if !r.leading() {
		return
	}
	if quiet, ok := r.overQuota.Allow(); ok {
		r.log.Warn("soft quota exceeded", "path", path, "more", quiet)
	}
}

// warnOverflow runs under the watch table's lock.
func (r *reporter) warnOverflow(path string, id SessionID) {
	if quiet, ok := r.overflowed.Allow(); ok {
		r.log.Warn("watch overflow: its consumer is too slow", "session", id, "path", path, "more", quiet)
	}
	if hook := r.hooks.WatchOverflow; hook != nil {
		hook(path, id)
	}
}

func (r *reporter) warnSlowApply(took time.Duration, z Zxid) {
	r.log.Warn("slow apply", "took", took, "zxid", z)
	if hook := r.hooks.SlowApply; hook != nil {
		hook(took, z)
	}
}
