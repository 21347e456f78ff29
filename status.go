// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/ensemble"
)

// Role is what a member is in its ensemble.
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

// Stats has a member's counters, for any metrics system. Counts and summaries begin when the member is opened. Unless they say
// otherwise, they are about this member only.
type Stats struct {
	Role                                 Role
	Term                                 uint64
	Committed, Applied                   Zxid  // the newest that this member knows to be committed, and has applied
	Znodes, Ephemerals, Sessions         int   // of the ensemble
	LocalSessions                        int   // that this member alone knows, read-only ones among them (SS-25)
	Watches, WatchOverflows              int64 // a watch of kind WatchNode is two, of data and of children (WT-39)
	DataBytes                            int64 // of paths and data
	KeptBytes                            int64 // of old versions for open Views
	Reads, LinearReads, Writes, Failures int64
	Scanned                              int64         // znodes that lists, walks and steps to a sibling went over; Reads has the calls
	Frames, FramedWrites                 int64         // log entries this member made, and the writes they carried
	Forwards, Redrives                   int64         // frames sent to another member, as the leader; frames sent more than once
	WriteP50, WriteP99                   time.Duration // of this member's writes, from the call to the answer
	CommitP50, CommitP99                 time.Duration // of frames that this member proposed as the leader, until it had applied them
	ApplyP50, ApplyP99                   time.Duration // of frames, of whatever member, in the state machine
	LogBytes                             int64

	Commits       Summary[time.Duration] // as CommitP50
	Applies       Summary[time.Duration] // as ApplyP50
	Propagation   Summary[time.Duration] // from the leader's stamp on an entry to its application here, by the two members' wall clocks
	Proposals     Summary[int64]         // bytes of the frames that this member handed to raft as the leader
	LastProposal  int64                  // bytes of the newest of them; -1 before the first
	LogWrites     Summary[time.Duration] // of log entries and votes, until they are on disk
	Snapshots     Summary[time.Duration] // to write a snapshot
	SnapshotsSent int64                  // to members that lagged too far behind for the log, as the leader
	Waiting       int64                  // now: linearizable reads, and calls of Sync and Ready

	// How Open went: for how long it read log and snapshot, and how many entries the log had beyond the snapshot.
	Loading time.Duration
	Loaded  int64

	LeaderSince       time.Time              // since when this member leads; zero while it does not
	LeaderLosses      int64                  // how often it had no leader to follow any more, Open included
	Elections         Summary[time.Duration] // how long it then knew no leader
	CatchUps          Summary[time.Duration] // as a follower, from there until it had applied the beginning of that leadership
	Outages           Summary[time.Duration] // from the loss until it had
	LeaderOutages     Summary[time.Duration] // of those, the ones that ended with this member as the leader
	Expired           int64                  // sessions that this member let expire, as the leader
	TTLCreated        int64                  // TTL znodes created, by whatever member
	TTLReaped         int64                  // TTL znodes deleted because their time was over, as the leader
	DigestMismatches  int64                  // 1 if the member stopped because its state differs from the leader's
	Faults            int64                  // 1 if it stopped by itself, other than by its removal
	Refusals          int64                  // streams between members that an end refused because of a certificate, or of none
	Created, Deleted  Summary[int64]         // watchers told of a creation, of a deletion; changes without a watcher do not count
	Changed, Children Summary[int64]         // and of a change of data, of children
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
		Role: role.Role, Term: role.Term, Reads: c.reads.Load(), Scanned: c.scanned.Load(), LinearReads: c.Linear.Load(), Writes: c.Writes.Load(),
		Failures: c.Failures.Load(), Frames: c.Frames.Load(), FramedWrites: c.Packed.Load(), Redrives: c.Redrives.Load(), Forwards: c.Forwards.Load(),
		LogBytes: m.store.LogBytes(), Refusals: m.ensemble.Refusals(), TTLCreated: m.fsm.ttls.Load(),
	}
	m.fsm.reading(func() {
		size := m.fsm.st.Size()
		st.Applied, st.Znodes, st.Ephemerals, st.Sessions = m.fsm.st.Zxid, size.Znodes, size.Ephemerals, size.Sessions
		st.DataBytes, st.KeptBytes = size.Bytes, size.Kept
		for _, l := range m.fsm.handles {
			if l.readOnly || l.scope.Load() != scopeEnsemble {
				st.LocalSessions++
			}
		}
	})
	st.Committed = max(st.Applied, Zxid(m.stats.Committed.Load()))
	n, overflows := m.watches.counts()
	st.Watches, st.WatchOverflows = int64(n), overflows
	c.summarize(&st)
	for kind, to := range map[EventType]*Summary[int64]{EventCreated: &st.Created, EventDeleted: &st.Deleted, EventChanged: &st.Changed, EventChildren: &st.Children} {
		*to = Summary[int64](m.watches.told[kind].Summary())
	}
	return st
}

// Role returns what this member is now.
func (m *Member) Role() Role { return m.RoleInfo().Role }

// RoleInfo returns the role, the term and the leader that this member knows.
func (m *Member) RoleInfo() RoleInfo { return publicRole(m.ensemble.Role()) }

// Leader returns the leader that this member knows. It is false if it knows none.
func (m *Member) Leader() (Peer, bool) {
	info := m.RoleInfo()
	if info.Leader == "" {
		return Peer{}, false
	}
	return Peer{ID: info.Leader, Addr: m.ensemble.AddrOf(m.ensemble.Life(), info.Leader), Voter: true}, true
}

// Roles yields the role, and then every change of role, term or leader. A slow consumer gets only the newest. It ends after
// RoleStopped, or with ctx's error.
func (m *Member) Roles(ctx context.Context) iter.Seq2[RoleInfo, error] {
	if ctx == nil {
		return func(yield func(RoleInfo, error) bool) { yield(RoleInfo{}, badContext("roles")) }
	}
	return func(yield func(RoleInfo, error) bool) {
		for {
			now, changed := m.ensemble.RoleNow()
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

// Ready returns once a leader is known, and this member has applied everything that was committed when it asked. An error says
// why it stopped waiting: ctx has ended, or the member has.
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
	if err := public(m.ensemble.Ready(ctx)); err != nil {
		return &Error{Op: op, Code: CodeOf(err), Err: err}
	}
	return nil
}

// barrier returns once this member has applied everything that was answered anywhere before the call.
func (m *Member) barrier(ctx context.Context) error { return public(m.ensemble.Barrier(ctx)) }
