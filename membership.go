// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/state"
)

// The errors below spell out this limit, so a change of it must not compile.
var _ = [1]struct{}{}[maxIDBytes^128]

// AddMember adds a member that runs with [Config.Join] at p.Addr. It is an
// observer at first. If p.Voter is set, it becomes a voter once it is up to
// date. AddMember is idempotent, and works on any member. It refuses a voter
// that cannot be reached, because that would cost quorum.
//
// A member that was removed needs an empty directory to come back, until 1,024
// others have left after it.
//
// Errors: [ErrNotMember], [ErrReconfigInProgress], [ErrNoQuorumForConfig], [ErrWiped],
// [ErrClusterMismatch] if it has a log of its own, [ErrTooLarge] if the list of members
// is full, [ErrUnavailable].
func (m *Member) AddMember(ctx context.Context, p Peer) error {
	const op = "add member"
	return m.adminCall(ctx, op, unless(p.valid(), badPeer), func() error {
		return m.ensemble.Membership.Add(ctx, op, ensemble.Peer(p))
	}, slog.String("member", p.ID))
}

// ExpectMember is [Member.AddMember] for an observer that does not run yet. It takes
// part as soon as it comes. It costs no quorum, but the leader cannot check
// p.Addr. Errors: those of AddMember, and [ErrUnimplemented] from a leader of an
// earlier release.
//
// Deprecated: Use [Member.SetMember], which also adds an observer that does not run yet.
func (m *Member) ExpectMember(ctx context.Context, p Peer) error {
	const op = "expect member"
	problem := unless(p.valid() && !p.Voter,
		"an observer needs an ID of at most 128 bytes and an Addr, and cannot vote")
	return m.adminCall(ctx, op, problem, func() error {
		return m.ensemble.Membership.Expect(ctx, op, ensemble.Peer(p))
	}, slog.String("member", p.ID))
}

// SetMember makes a member what p says, as a server's line does in ZooKeeper's
// reconfig. It is [Member.AddMember], but also makes a voter an observer, and an observer
// need not run yet. Without [Config.Voters] or [Config.FollowPeers] the role lasts,
// unless the member restarts with [Config.Join] and without [Config.NonVoter].
//
// clientAddr is where a new member serves clients, as "host:port", or "". It is
// shown until the member announces its own. It is ignored for an id that the
// ensemble has had before. Errors: those of AddMember, and [ErrUnimplemented] from
// a leader of an earlier release.
func (m *Member) SetMember(ctx context.Context, p Peer, clientAddr string) error {
	problem := cmp.Or(unless(p.valid(), badPeer), unless(state.ValidClients(clientAddr), badClientAddr))
	var votes bool
	m.replica.Read(func(t *state.State) { votes, _ = t.Server(p.ID) })
	if votes && !p.Voter {
		const op = "demote member"
		return m.adminCall(ctx, op, problem, func() error {
			return m.ensemble.Membership.Demote(ctx, op, p.ID)
		}, slog.String("member", p.ID))
	}
	const op = "add member"
	return m.adminCall(ctx, op, problem, func() error {
		return m.ensemble.Membership.AddOrExpect(ctx, op, ensemble.Peer(p), clientAddr)
	}, slog.String("member", p.ID))
}

const badPeer = "a member needs an ID of at most 128 bytes and an Addr"

func (p Peer) valid() bool { return p.ID != "" && len(p.ID) <= maxIDBytes && p.Addr != "" }

// unless returns problem, or "" if ok is true.
func unless(ok bool, problem string) string {
	if ok {
		return ""
	}
	return problem
}

// RemoveMember removes a member. A leader transfers leadership first. The
// removed member learns of it and stops with [ErrNotMember]. If you ask the
// member itself, it stops a second later, so that it can still answer. Removing
// a member that does not exist is fine.
func (m *Member) RemoveMember(ctx context.Context, id string) error {
	const op = "remove member"
	return m.adminCall(ctx, op, unless(id != "", "no id"), func() error {
		return m.ensemble.Membership.Remove(ctx, op, id)
	}, slog.String("member", id))
}

// TransferLeadership makes another voter the leader. If toID is "", it takes
// the one with the longest log. It waits until that one is up to date, while
// writes continue, and returns once this ensemble has another leader. Errors:
// [ErrNoQuorumForConfig], [ErrBadArguments], [ErrClosed], and [ErrUnavailable], which
// says what it was waiting for.
func (m *Member) TransferLeadership(ctx context.Context, toID string) error {
	const op = "transfer leadership"
	return m.adminCall(ctx, op, "", func() error {
		return m.ensemble.Membership.Transfer(ctx, op, toID)
	}, slog.String("member", toID))
}

// Leave removes this member from the ensemble and shuts it down. Its sessions
// end as in Shutdown. The last voter cannot leave.
func (m *Member) Leave(ctx context.Context) error {
	err := m.adminCall(ctx, "leave", "", func() error { return m.leave(ctx) }, slog.String("member", m.cfg.ID))
	if err != nil {
		return err
	}
	return m.Close()
}

func (m *Member) leave(ctx context.Context) error {
	if m.ensemble.Membership.OnlyVoter() {
		return reject("leave", "", ErrNoQuorumForConfig, "the only voter cannot leave")
	}
	if m.ensemble.Roles.Leading() {
		if err := m.TransferLeadership(ctx, ""); err != nil {
			return err
		}
	}
	m.sessions.SetLeaving(true)
	m.sessions.CloseAll(ctx)
	err := m.ensemble.Membership.Leave(ctx)
	if err != nil {
		m.sessions.SetLeaving(false)
	}
	return err
}

const badClientAddr = "the address is not host:port"

// SetClientAddr tells the ensemble where this member serves clients through the
// ZooKeeper port, as "host:port", or "" if it no longer does. Members shows the
// address, and so does the config znode, where clients look for other members.
// It stays until you change it. Errors: [ErrBadArguments], [ErrNotMember], and
// those of every write.
func (m *Member) SetClientAddr(ctx context.Context, addr string) error {
	const op = "set client address"
	return m.adminCall(ctx, op, unless(state.ValidClients(addr), badClientAddr), func() error {
		m.clientAddr.Store(&addr)
		_, err := m.ensemble.Writes.Request(ctx, op, &state.Request{Kind: state.ReqClients, Addr: addr})
		return err
	}, slog.String("addr", addr))
}

func hostOf(addr string) string { return addr[:max(strings.LastIndexByte(addr, ':'), 0)] }

// MemberInfo is what this member knows of another.
type MemberInfo struct {
	Peer
	Role     Role
	Applied  Zxid
	LastSeen time.Time // zero if it did not answer

	ClientAddr string // where it serves clients, as Member.SetClientAddr said; "" if it does not

	// ShutDown is true of an observer that does not answer because it has called
	// Shutdown. The members forget that if all of them restart at once.
	ShutDown bool

	// The fields below are zero for a member that does not answer.

	Zone string // its Config.Zone

	// Lag is how many writes it lacks of those that the newest member has applied. A
	// difference of zxids is no such count, because they jump with each leader.
	Lag int64

	// Behind is true if its disk is stalled, or if it has not kept up with the writes
	// for some seconds. The leader notices that first.
	Behind bool
}

// Members lists the members that this one knows, with what each of them
// answers. A member that does not answer within a second has [RoleUnknown], and
// zero Applied and LastSeen. A member that lags may take another second to count the lags,
// as [Member.Lag] does.
func (m *Member) Members(ctx context.Context) ([]MemberInfo, error) {
	if err := m.checkCall(ctx, "members"); err != nil {
		return nil, err
	}
	known, err := m.ensemble.Membership.List(ctx)
	list := make([]MemberInfo, 0, len(known))
	for _, i := range known {
		list = append(list, MemberInfo{
			Peer: Peer(i.Peer), Role: Role(i.Role), Applied: i.Applied, LastSeen: i.LastSeen, ClientAddr: i.Client,
			ShutDown: i.ShutDown, Zone: i.Zone, Lag: i.Lag, Behind: i.Behind,
		})
	}
	return list, public(err)
}

// Lag returns how many writes this member knows to be committed, and has yet to apply.
// If there are any, it asks the leader to count them, for at most a second. Without an
// answer it subtracts the zxids, which gives far too much if the leader has changed
// between them. Errors: [ErrClosed], and that of a ctx that is already done.
func (m *Member) Lag(ctx context.Context) (int64, error) {
	if err := m.checkCall(ctx, "lag"); err != nil {
		return 0, err
	}
	return m.ensemble.Membership.Lag(ctx, Zxid(m.stats.Committed.Load())), nil
}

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

// UnmarshalJSON reads a role by its name, or by its number, which earlier
// releases wrote.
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

// RoleInfo describes a change of role or leader.
type RoleInfo struct {
	Role   Role
	Term   uint64
	Leader string // "" if unknown
}

func publicRole(i ensemble.RoleInfo) RoleInfo { return RoleInfo{Role(i.Role), i.Term, i.Leader} }

// Role returns this member's current role.
func (m *Member) Role() Role { return m.RoleInfo().Role }

// RoleInfo returns the role, the term and the leader that this member knows.
func (m *Member) RoleInfo() RoleInfo { return publicRole(m.ensemble.Roles.Role()) }

// Roles yields the role, and then every change of role, term or leader. A slow
// consumer gets only the newest. It ends after [RoleStopped], or with ctx's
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
				yield(info, canceled(ctx, "roles", ""))
				return
			}
		}
	}
}

// Leader returns the leader that this member knows. It is false if it knows
// none.
func (m *Member) Leader() (Peer, bool) {
	id := m.RoleInfo().Leader
	if id == "" {
		return Peer{}, false
	}
	return Peer{ID: id, Addr: m.ensemble.Membership.AddrOf(m.ensemble.Life.Context(), id), Voter: true}, true
}
