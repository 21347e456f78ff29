// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/hostmemory"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/state"
)

// Config is a member's configuration, with all defaults filled in. A field means
// the same as the one of that name in zk.Config. The parts share it, and never
// change it.
type Config struct {
	ID, Dir, Advertise      string
	Zone                    string
	Peers                   []Peer
	Join                    []string
	NonVoter, Standalone    bool
	FollowPeers             bool
	EphemeralDir            bool
	Voters                  int
	Discover                Gathering         // nil if Peers and Join name the others
	DiscoverNames           []string          // what the user has written into discover.Names
	Transport               raftnet.Transport // nil for none
	Resolve                 func(ctx context.Context, id string) (string, error)
	Heartbeat, Election     time.Duration
	MaxTimeout              time.Duration
	MaxValueSize            int
	MaxQueuedWrites         int
	MaxQueuedBytes          int
	SnapshotBytes           int64 // 0 lets the snapshotter choose
	MaxDataBytes            int64 // 0 for no limit but the disk and the memory
	ReapInterval            time.Duration
	EnforceQuota, RefuseTTL bool
	DisableCommitNotice     bool
	Now                     func() time.Time
	Log                     *slog.Logger
	Hooks                   Hooks

	// Margin returns how long before a session's timeout its lease ends.
	Margin func(timeout time.Duration) time.Duration

	// Memory returns how much memory the process may use now.
	Memory func() hostmemory.Limit

	// Yield waits until a processor is free. Nil is runtime.Gosched.
	Yield func()
}

// Gathering looks up the addresses of the instances. Users see it as an opaque
// value, which package discover makes.
type Gathering func(context.Context) ([]string, error)

// Hooks are how an ensemble notifies its member. They must return at once.
type Hooks struct {
	Stop func() // the member has to stop, and Lifecycle.Failure says why
	Led  func() // the leader, or the result of Leases.Withheld, may have changed

	// Swept reports that the leader has expired a session or reaped a znode.
	Swept func(q *state.Request, gone []string, out state.Outcome)

	// These may be nil.
	RoleChanged    func(RoleInfo)
	MembersChanged func([]Peer)
	SnapshotDone   func(SnapshotInfo)
	OpDone         func(OpInfo)
}

// Store is a member's log, votes and snapshots, and the identity that they give it.
type Store struct {
	*raftstore.Store
	Snapshots raft.SnapshotStore
	Room      func(bytes int64) error // fails if another snapshot does not fit
	InMemory  bool                    // the log and the snapshots end with the process

	ID          string // of the member
	StorageID   string // of the directory
	Incarnation uint64 // grows with each start
}

// Fresh reports whether the store has no term, no log and no snapshot.
func (s *Store) Fresh() (fresh bool, err error) {
	err = s.Guard(func() error {
		has, err := raft.HasExistingState(s.Store, s.Store, s.Snapshots)
		fresh = !has
		return err
	})
	return fresh && err == nil, err
}

// Machine owns the state and its lock, applies what is committed, and notifies
// watchers. One goroutine calls Freeze and the methods that change the state, in
// the order of the log.
type Machine interface {
	// Read calls fn under the read lock.
	Read(fn func(*state.State))

	// Wait returns once reached is true. It calls reached under the read lock
	// after every change. Closing stop ends it with ErrClosed.
	Wait(ctx context.Context, stop <-chan struct{}, reached func(*state.State) bool) error

	// Wake makes every Wait check its condition again.
	Wake()

	// Lead applies the first entry of a leadership.
	Lead(state.Epoch, state.Stamp)

	// Configure applies a configuration. sharesZxid reports that the config
	// znode has already had another one under the same zxid.
	Configure([]state.Server) (sharesZxid bool)

	// Apply applies the next part of a batch. After an error the state cannot be
	// trusted.
	Apply(*Work) error

	// Replace installs the state of a snapshot.
	Replace(*state.State)

	// Freeze begins a snapshot, and Release releases the old content kept for it.
	Freeze() *state.Frozen
	Release(*state.View)

	// Checkpoint returns the newest digest of the state.
	Checkpoint() state.Checkpoint

	// Now returns the newest stamp, advanced by the local clock.
	Now() int64

	// HeardTime takes the leader's present time, or 0 if the leader does not tell it.
	HeardTime(now int64)
}

// Work is a batch that is being applied. The Machine applies a part at a time,
// so that readers never wait long for the lock.
type Work struct {
	Batch *state.Batch
	Stamp state.Stamp
	Own   bool // callers on this member wait for it; Apply clears it for a repeat

	Outcomes []state.Outcome  // of the requests applied so far
	Gone     map[int][]string // what sweeps have deleted; for the audit log, the ephemerals of ended sessions too
	Over     bool             // nothing is left to apply
}

// tick is the time between two heartbeats of the leader to a member.
func (c *Config) tick() time.Duration { return c.Heartbeat / 4 }

// givenAddrs returns the addresses in Join and Peers.
func (c *Config) givenAddrs() []string {
	addrs := slices.Clone(c.Join)
	for _, p := range c.Peers {
		addrs = append(addrs, p.Addr)
	}
	return addrs
}

func (c *Config) inPeers(id string) bool {
	return slices.ContainsFunc(c.Peers, func(p Peer) bool { return p.ID == id })
}

// wantsVote reports whether this member asks for a vote when it joins.
func (c *Config) wantsVote() bool { return c.isFirstVoter() || len(c.Peers) == 0 && !c.NonVoter }

// expectsVote reports whether it then gets one, however many voters there are.
func (c *Config) expectsVote() bool { return c.wantsVote() && c.Voters == 0 }

// isFirstVoter reports whether Peers gives this member a vote.
func (c *Config) isFirstVoter() bool {
	return slices.ContainsFunc(c.Peers, func(p Peer) bool { return p.ID == c.ID && p.Voter })
}
