// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/hosted"
	"github.com/zk/zk/internal/hostmemory"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
)

// Config describes a member. The zero value works: it is an ensemble of one, in
// memory and without a socket. Open reads a Config and never changes it.
type Config struct {
	// ID is this member's name, which never changes. If you give none, it is
	// generated once, and kept in Dir. With Peers every member needs one, because
	// the list names them. With Join or Discover a generated one will do, unless
	// certificates of your own name the members. It has at most 128 bytes, and no
	// spaces, control characters or =.
	//
	// A member that has a generated name, and is the only one of its ensemble,
	// takes the first ID that you give it together with Peers. So it can grow.
	ID string

	// Dir is the directory where the member keeps its state. With "" it keeps it
	// in memory, and after a restart gets it from the others again. Then
	// everything is lost if all members stop at once.
	Dir string

	// EphemeralDir says that Dir outlives the process but not the instance, as an
	// emptyDir in Kubernetes or the disk of a spot instance does. The member then
	// hands over its vote at Shutdown, as one without a Dir does. It stays listed as
	// an observer for an hour, because its process may only be restarted. EphemeralDir
	// needs Voters or Discover.
	EphemeralDir bool

	// Addr is where this member listens for the others, as "host:port". Without a
	// host it is loopback, and port 0 means any free port. "" means the address
	// that Peers has for this member. With neither that nor a Transport, there is
	// no network, but an ensemble of one.
	Addr string

	// Secret admits only the members that have the same one. They speak TLS 1.3 on
	// Addr, or inside the connections of Transport, and authenticate each other without
	// certificates. Without a Secret, any process that reaches Addr can join and read
	// everything. Give each ensemble its own, because their instances may reuse
	// each other's addresses.
	//
	// It is a transport.Secret, such as transport.Secret(os.Getenv("ZK_SECRET")).
	// Make one with zkctl secret or openssl rand -hex 32; one that could be
	// guessed is refused. See transport.Secret for how to rotate it.
	//
	// An httpport.Port carries the members over the HTTP server at Addr instead, and
	// a zkgrpc.Port over the gRPC server.
	Secret Secret

	// Transport carries the connections between members. If it is nil, they use Addr,
	// with TLS if there is a Secret, and plain TCP otherwise. For certificates of your
	// own use transport.TLS. The member closes it, and so may an Open that fails: give
	// each Open a new one.
	Transport Transport

	// Advertise is the address under which other members reach this one; "" means
	// Transport.Addr. If it has no port, that is the port of Transport.Addr. If it
	// has no host, or means all interfaces, the host is found: its IPv4 address,
	// or that of IPv6 if it has none. An instance with Discover neither bootstraps
	// nor joins while the others cannot reach it there, and the log says so.
	// An address of another form, such as a URL or a path, stays as it is.
	Advertise string

	// Peers are the first members of a new ensemble, including this one. Give all
	// of them the same list. They bootstrap the ensemble once all its voters have
	// answered, or a majority has waited 10 s for the others. Later the list only
	// helps to find them, unless FollowPeers is set.
	//
	// If some of them already belong to an ensemble, and have the same Peers, they
	// add this member. So an ensemble can grow from one to three. The one that has
	// the data must start within 10 s of the others: otherwise two new ones
	// bootstrap an ensemble without it, and it does not start alongside them. With
	// Discover there is no such limit, nor once they have reached it. If they have
	// other Peers, this member waits until AddMember adds it.
	Peers []Peer

	// FollowPeers lets you change the members as in ZooKeeper: edit Peers, and
	// restart the members in turn. A list counts once every running member on it
	// has it, and those are a majority of its voters and of the present ones. The
	// leader then gives and takes votes as it says. To drop half of the voters or
	// more, first list them as observers, in their own Peers too.
	//
	// A member that you take off the list observes while it runs, and is removed
	// 10 s after it has stopped. It may return with its Dir. One that was never on
	// the list stays as it is. Set FollowPeers on all members. It excludes Voters.
	FollowPeers bool

	// Join are addresses of members of a running ensemble. A new member asks them
	// to add it. Later they only help to find the others. The member gets a vote
	// when it is up to date. From then on it counts for the quorum until it is
	// removed, even while it is gone. So call Leave on an instance that will not
	// come back.
	Join []string

	// Voters is how many members should have a vote, the same on all of them; 0
	// leaves that to you. A member that joins when there are enough is an
	// observer. A voter that has been unreachable for a minute loses its vote to
	// an observer that is up to date, and is an observer when it comes back. An
	// observer that has been unreachable for an hour is removed until it comes
	// back. AddMember and RemoveMember still work. Use an odd number, at most 15.
	// In a large fleet use 5, because instances often crash together.
	//
	// With Voters all instances can have the same Config but for ID: one that
	// Peers does not list joins through those that it does.
	Voters int

	// Zone names this instance's failure domain, such as its availability zone,
	// rack or Kubernetes node. The leader gives the votes to members in different
	// zones, if there are Voters and the members name their zones.
	Zone string

	// Discover finds the other instances, so that all can have the same Config,
	// without names and without a list: give it discover.Names("app:7000"), where
	// app is a name in the DNS that has all their addresses. Voters is 3 then if
	// it is 0. Once as many instances are there, and every discovered address has
	// answered, they bootstrap the ensemble, and all others join it. It excludes
	// Peers and Join. If it returns only a few instances, those need a Dir that lasts.
	Discover Discovery

	// Standalone runs this member alone, so that a program that is configured for
	// several instances also runs on a laptop or in a test. The member is an
	// ensemble of one and opens no socket: Addr, Secret, Advertise, Peers, Join,
	// Discover, FollowPeers, Voters, NonVoter and EphemeralDir are ignored. A
	// Transport that relies on Secret admits nobody. Its state is still kept in Dir.
	// Open refuses a Dir that belongs to a larger ensemble.
	//
	// Never set it on an instance of a service that has several: each would grant
	// the same locks.
	Standalone bool

	// NonVoter makes a joining member a permanent observer: it has all data and
	// all functions, and no vote.
	NonVoter bool

	SessionTimeout time.Duration // default 10 s
	MinTimeout     time.Duration // of a session, default 1 s
	MaxTimeout     time.Duration // of a session, default 2 min

	// LeaseMargin is how long before the ensemble may expire a session the
	// session's own lease ends. It must be longer than the clocks of two members
	// can drift apart in one timeout. Default: a tenth of the timeout, but at
	// least 100 ms and at most half.
	LeaseMargin time.Duration

	Heartbeat time.Duration // raft's heartbeat timeout; default 1 s, at least 500 ms
	Election  time.Duration // raft's election timeout; default 1 s or Heartbeat, and at least Heartbeat

	// DiskTimeout is how long one call of the disk may hang before the member
	// stops; default 2 min, at least 1 s. From 5 s on the member is stalled: it is
	// not ready, and leads only if no other voter can. That ends with the next
	// quicker write. While it is 5 s behind the others, it renews no session. An
	// error of the disk stops the member at once.
	DiskTimeout time.Duration

	// MaxValueSize is in bytes; default 1 MiB, at most 32 MiB. Until all members are
	// upgraded, a write of 2 MiB or more fails with ErrTooLarge.
	MaxValueSize int

	MaxTxnOps       int // operations of a transaction, except on the ZooKeeper port; default 1024, at most 65,536
	MaxQueuedWrites int // requests that wait on this member; default 65,536
	MaxQueuedBytes  int // bytes of these requests; default 64 MiB, at least twice MaxValueSize
	WatchBuffer     int // unread events that a watch has room for, 40 bytes each; default 128, at most 2^20

	// MaxEphemerals is how many ephemerals a session may have, unless its
	// SessionConfig says otherwise. It also limits the shared session, which
	// recipes use. Default 10,000.
	MaxEphemerals int

	// SnapshotBytes is how much log is written between snapshots. The default is
	// 64 MiB, or as much as a snapshot takes if that is more. After a snapshot the
	// newest entries stay in the log, for members that restart or are a little
	// behind: a quarter of the snapshot's size, and at least 128 entries. The
	// leader keeps more for a member that is catching up. Where the disk is short
	// of space, snapshots come sooner and fewer entries stay. A member also takes
	// one when the tree has shrunk to half, and by 16 MiB or more.
	//
	// Without Dir and Storage a snapshot shares the tree's memory and costs
	// little. Then this is the memory that the log takes between snapshots, 4 MiB
	// by default. The leader keeps more while a member is behind.
	SnapshotBytes int64

	// MaxDataBytes limits the size of the tree: its paths, data and ACLs, with 64
	// bytes for each znode and 256 for each session. Writes that would exceed it
	// fail with ErrNoSpace. Reads, deletes, sessions, locks and writes that do not
	// grow the tree continue. The smallest limit among the voters counts.
	//
	// A disk sets a limit too, because it has to hold two snapshots and some log:
	// about 400 MiB on a volume of 1 GiB.
	//
	// With the default, 0, so does the member's memory: its cgroup's limit, or else
	// GOMEMLIMIT. Of what exceeds 100 MiB, the tree may take half, or a third without
	// Dir and Storage, and always 32 MiB. That leaves nothing for the program's own
	// heap, so set MaxDataBytes if that is large. With neither, a member on Linux goes by
	// the machine's memory and swap. The tree may then take half of what exceeds 70 MiB,
	// even without Dir, and more if GOGC is below 100.
	MaxDataBytes int64

	// FeedBytes is how much memory the member keeps recent changes in, for
	// Session.Feed. A change takes its path, its data and about 150 bytes. A
	// transaction that takes more than half of it, such as the deletion of a
	// large tree, ends the feeds of that subtree with ErrCompacted. Default
	// 16 MiB, or four times MaxValueSize if that is more. At least 64 KiB; -1
	// turns the feed off.
	FeedBytes int64

	// ReapInterval is how often the leader deletes empty containers; default 1 min.
	// One that never had a child stays for 5 min. TTL znodes do not wait for it.
	// A new leader counts it from the creation or last set of the oldest empty one.
	ReapInterval time.Duration

	// EnforceQuota makes hard quotas refuse writes. The leader's setting counts.
	// Once all members are upgraded, consumers can drain a queue that is at its quota.
	// Their claims count as usage, which may so exceed the limit.
	EnforceQuota bool

	// RefuseTTL makes creates with a time to live fail with ErrUnimplemented. The
	// leader's setting counts.
	RefuseTTL bool

	// ZooKeeperLimits lets the clients of this member's ZooKeeper port do what
	// ZooKeeper allows by default, once all members are upgraded. A path may then have
	// 1 MiB and 4,096 levels, an ACL 1 MiB, and a session 4,096 identities. A Session
	// keeps its limits, so it cannot name such a path.
	ZooKeeperLimits bool

	// Auth has the identities of the shared session, as in SessionConfig, so that
	// recipes can use znodes that an ACL closes. Other sessions do not get them. If
	// one is invalid, Member.Session fails with ErrAuthFailed.
	Auth []Auth

	// SuperDigest makes a session with this digest identity a super user. It is
	// "user:base64hash", as DigestID returns it. With anything else, such as the
	// password itself, there is no super user, and Open warns of it.
	SuperDigest string

	// DisableCommitNotice lets followers learn of a commit only from raft, up to
	// 80 ms later. For tests.
	DisableCommitNotice bool

	// Storage replaces the files under Dir. Fields that are nil get a default.
	Storage Storage

	// Resolve finds a member's address. If it is nil or fails, the address is the
	// one that the member announced last, or that of Peers.
	Resolve func(ctx context.Context, id string) (string, error)

	// Now is this member's wall clock; default time.Now. Znodes' times follow the
	// median of the voters' clocks. If it runs ahead of the monotonic clock, the
	// member asks the leader whether its sessions are alive.
	Now func() time.Time

	// Logger gets the log. If it is nil, warnings and errors go to slog.Default,
	// and the rest is dropped. A handler that blocks does not stop the member. It
	// holds up only the workers of recipes that log a failure.
	Logger *slog.Logger

	// Audit gets a record for each change that a caller asks this member for, even
	// if it is refused. It says who wanted what, the path and the outcome, but has
	// neither data nor passwords. Digests are in it with their hashes, as in ACLs,
	// since their names prove nothing. Set it on all members, because only one of
	// them records that an ephemeral ended with its session. Its handler should be
	// quick, because writes wait for it. Nil means no records.
	//
	// Backup and Compact have records too. The attribute "caller" has the user of
	// package admin, or the name from SessionConfig.Caller or WithCaller.
	Audit *slog.Logger

	Hooks Hooks
}

// LogValue gives log/slog the fields that are set. It hides Secret, Auth and
// SuperDigest, and shows only the type of an interface, a pointer or a function.
func (c Config) LogValue() slog.Value { return logging.Config(c, "Secret", "Auth", "SuperDigest") }

// Peer is a member's name and address.
type Peer struct {
	ID    string
	Addr  string
	Voter bool // false makes it an observer; in Config.Peers, if all are false, all have a vote
}

// Discovery finds the addresses of the other members. Do not implement it: use
// discover.Names, or discover.Func for a function of yours.
type Discovery interface {
	Gathering() (ensemble.Gathering, error)
}

const (
	defaultEphemerals = 10_000
	maxIDBytes        = state.MaxMemberID
)

func orDefault[T comparable](v *T, d T) {
	var zero T
	if *v == zero {
		*v = d
	}
}

// withDefaults fills in a copy and checks it.
func (c Config) withDefaults() (Config, error) {
	orDefault(&c.SessionTimeout, 10*time.Second)
	orDefault(&c.MinTimeout, min(time.Second, c.SessionTimeout))
	orDefault(&c.MaxTimeout, max(2*time.Minute, c.SessionTimeout))
	orDefault(&c.Heartbeat, time.Second)
	orDefault(&c.Election, max(time.Second, c.Heartbeat))
	orDefault(&c.DiskTimeout, raftstore.DefaultTimeout)
	orDefault(&c.MaxValueSize, 1<<20)
	orDefault(&c.MaxTxnOps, 1024)
	orDefault(&c.MaxQueuedWrites, 1<<16)
	orDefault(&c.MaxQueuedBytes, 64<<20)
	orDefault(&c.WatchBuffer, 128)
	orDefault(&c.MaxEphemerals, defaultEphemerals)
	orDefault(&c.FeedBytes, max(16<<20, 4*int64(c.MaxValueSize)))
	orDefault(&c.ReapInterval, time.Minute)
	c.Auth = cloneAuth(c.Auth)
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Standalone {
		if c.Secret != nil && c.Transport != nil { // without it the Transport would admit anyone
			c.Transport = refusingTransport{c.Transport}
		}
		c.Addr, c.Secret, c.Advertise, c.FollowPeers, c.EphemeralDir = "", nil, "", false, false
		c.Peers, c.Join, c.Discover, c.Voters, c.NonVoter = nil, nil, nil, 0, false
	}
	if c.Discover != nil {
		orDefault(&c.Voters, 3)
	}
	if !slices.ContainsFunc(c.Peers, func(p Peer) bool { return p.Voter }) { // an ensemble needs a voter
		c.Peers = slices.Clone(c.Peers)
		for i := range c.Peers {
			c.Peers[i].Voter = true
		}
	}
	if c.Voters > 0 && c.ID != "" && !slices.ContainsFunc(c.Peers, func(p Peer) bool { return p.ID == c.ID }) {
		for _, p := range c.Peers {
			c.Join = append(c.Join[:len(c.Join):len(c.Join)], cmp.Or(p.Addr, p.ID))
		}
		c.Peers = nil
	}
	for _, p := range c.Peers {
		if c.Addr == "" && c.Transport == nil && len(c.Peers) > 1 && p.ID == c.ID {
			c.Addr = p.Addr
		}
	}
	if err := c.validate(); err != nil {
		return c, &Error{Op: "open", Code: ErrBadArguments, Err: err}
	}
	return c, nil
}

// validate checks a configuration that has its defaults.
func (c *Config) validate() error {
	// These messages begin with the name of a field, and so in upper case.
	bad := func(format string, args ...any) error { return fmt.Errorf(format, args...) }
	if len(c.ID) > maxIDBytes {
		return bad("ID is longer than %d bytes", maxIDBytes)
	}
	for _, r := range c.ID {
		if r <= ' ' || r == 0x7f || r == '=' {
			return bad("ID %q has a space, a control character or =", c.ID)
		}
	}
	for _, v := range [...]struct {
		name                string
		value, lower, upper int64
	}{
		{"MaxValueSize", int64(c.MaxValueSize), 1, state.MaxValue},
		{"MaxTxnOps", int64(c.MaxTxnOps), 1, 1 << 16},
		{"MaxQueuedWrites", int64(c.MaxQueuedWrites), 1, math.MaxInt64},
		{"MaxQueuedBytes", int64(c.MaxQueuedBytes), 2 * int64(c.MaxValueSize), math.MaxInt64},
		{"WatchBuffer", int64(c.WatchBuffer), 1, 1 << 20},
		{"SnapshotBytes", c.SnapshotBytes, 0, math.MaxInt64},
		{"MaxDataBytes", c.MaxDataBytes, 0, math.MaxInt64},
		{"Voters", int64(c.Voters), 0, 15},
		{"ReapInterval", int64(c.ReapInterval), 1, math.MaxInt64},
	} {
		if v.value < v.lower || v.value > v.upper {
			return bad("%s %d is not between %d and %d", v.name, v.value, v.lower, v.upper)
		}
	}
	_, wraps := c.Secret.(wrappingSecret)
	switch {
	case c.MinTimeout < 10*time.Millisecond || c.MinTimeout > c.MaxTimeout:
		return bad("MinTimeout %v and MaxTimeout %v are not a valid range", c.MinTimeout, c.MaxTimeout)
	case c.SessionTimeout < c.MinTimeout || c.SessionTimeout > c.MaxTimeout:
		return bad("SessionTimeout %v is not between MinTimeout %v and MaxTimeout %v",
			c.SessionTimeout, c.MinTimeout, c.MaxTimeout)
	case c.LeaseMargin < 0 || c.LeaseMargin >= c.MinTimeout:
		return bad("LeaseMargin %v is not below MinTimeout %v", c.LeaseMargin, c.MinTimeout)
	case c.FeedBytes < 64<<10 && c.FeedBytes != -1:
		return bad("FeedBytes %d is neither -1 nor at least 65536", c.FeedBytes)
	case c.Heartbeat < 500*time.Millisecond || c.Election < c.Heartbeat:
		return bad("Heartbeat %v must be at least 500ms and Election %v at least as long", c.Heartbeat, c.Election)
	case c.DiskTimeout < time.Second:
		return bad("DiskTimeout %v must be at least 1s", c.DiskTimeout)
	case c.Secret != nil && c.Transport == nil && c.Addr == "":
		return bad("Config.Secret needs Config.Addr or Config.Transport")
	case c.Secret != nil && c.Transport != nil && !wraps:
		return bad("a Secret of type %T cannot be set together with Config.Transport", c.Secret)
	case len(c.Peers) > 0 && c.ID == "":
		return bad("Peers needs an ID")
	case c.FollowPeers && (len(c.Peers) == 0 || c.Voters > 0):
		return bad("FollowPeers needs Peers, and cannot be set together with Voters")
	case c.EphemeralDir && c.Voters == 0:
		return bad("EphemeralDir needs Voters or Discover, or no other member would take the vote")
	case len(c.Join) > 0 && len(c.Peers) > 0 || c.Discover != nil && len(c.Join)+len(c.Peers) > 0:
		return bad("only one of Peers, Join and Discover can be set")
	case (len(c.Join) > 0 || len(c.Peers) > 1 || c.Discover != nil) && c.Addr == "" && c.Transport == nil:
		return bad("an ensemble of several members needs an Addr or a Transport")
	}
	if c.Secret != nil { // refused here, before anything is opened
		if err := c.Secret.Check(); err != nil {
			return bad("Secret: %w", err)
		}
	}
	if c.Discover != nil {
		if _, err := c.Discover.Gathering(); err != nil {
			return bad("Discover: %w", err)
		}
	}
	self := len(c.Peers) == 0
	seen := map[string]bool{}
	for _, p := range c.Peers {
		if p.ID == "" || seen[p.ID] {
			return bad("Peers has an empty or duplicate ID %q", p.ID)
		}
		seen[p.ID] = true
		self = self || p.ID == c.ID
	}
	if !self {
		return bad("Peers does not list this member, %q", c.ID)
	}
	return nil
}

// marginOf is by how much a lease ends before the timeout, so that its owner
// stops before the leader can expire the session (D28).
func (c *Config) marginOf(timeout time.Duration) time.Duration {
	if c.LeaseMargin > 0 {
		return c.LeaseMargin
	}
	return min(max(timeout/10, 100*time.Millisecond), timeout/2)
}

// forSessions returns the part of the configuration that sessions need.
func (c *Config) forSessions() hosted.Config {
	publicInfo := func(i session.Info) SessionInfo { return SessionInfo(i) }
	return hosted.Config{
		ID: c.ID, SessionTimeout: c.SessionTimeout, MinTimeout: c.MinTimeout, MaxTimeout: c.MaxTimeout,
		Heartbeat: c.Heartbeat, SuperDigest: c.SuperDigest, Now: c.Now, Margin: c.marginOf,
		ZooKeeperLimits: c.ZooKeeperLimits,
		Limits: session.Limits{
			Ephemerals: c.MaxEphemerals, Watches: session.DefaultWatches,
			TxnOps: c.MaxTxnOps, ValueSize: c.MaxValueSize, WatchBuffer: c.WatchBuffer,
		},
		Opened: adapt(c.Hooks.SessionOpened, publicInfo), Ended: adapt(c.Hooks.SessionEnded, publicInfo),
	}
}

// forEnsemble returns the ensemble's part of the configuration.
func (c *Config) forEnsemble(log *slog.Logger) ensemble.Config {
	a := ensemble.Config{
		ID: c.ID, Dir: c.Dir, EphemeralDir: c.EphemeralDir, Advertise: c.Advertise, Join: c.Join, Resolve: c.Resolve,
		NonVoter: c.NonVoter, Standalone: c.Standalone, FollowPeers: c.FollowPeers, Voters: c.Voters, Zone: c.Zone,
		Heartbeat: c.Heartbeat, Election: c.Election, DisableCommitNotice: c.DisableCommitNotice,
		MaxValueSize: c.MaxValueSize, MaxQueuedWrites: c.MaxQueuedWrites, MaxQueuedBytes: c.MaxQueuedBytes,
		SnapshotBytes: c.SnapshotBytes, MaxDataBytes: c.MaxDataBytes, Memory: hostmemory.Read,
		ReapInterval: c.ReapInterval, EnforceQuota: c.EnforceQuota, RefuseTTL: c.RefuseTTL,
		MaxTimeout: c.MaxTimeout, Now: c.Now, Margin: c.marginOf, Log: log, Hooks: c.Hooks.forEnsemble(),
	}
	if c.Transport != nil {
		a.Transport = c.Transport
	}
	if c.Discover != nil {
		a.Discover, _ = c.Discover.Gathering() // its error was returned already
	}
	if names, ok := c.Discover.(discover.Names); ok {
		a.DiscoverNames = strings.Fields(string(names))
	}
	for _, p := range c.Peers {
		a.Peers = append(a.Peers, ensemble.Peer(p))
	}
	return a
}
