// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/state"
)

// Config is what a member's configuration says about its ensemble, with all defaults filled in. Fields of the same name as in
// zk.Config mean the same.
type Config struct {
	ID, Dir, Advertise      string
	Zone                    string
	Peers                   []Peer
	Join                    []string
	NonVoter                bool
	Voters                  int
	Discover                Gathering         // nil: Peers and Join say who the others are
	Transport               raftnet.Transport // nil for none
	Resolve                 func(ctx context.Context, id string) (string, error)
	Heartbeat, Election     time.Duration
	MaxQueuedWrites         int
	MaxQueuedBytes          int
	SnapshotBytes           int64 // 0 is for logBound to choose
	MaxDataBytes            int64 // 0 for no limit but the disk
	ReapInterval            time.Duration
	EnforceQuota, RefuseTTL bool
	DisableCommitNotice     bool
	Now                     func() time.Time
	Yield                   func()                                    // waits for a turn on a processor; nil is runtime.Gosched
	Margin                  func(timeout time.Duration) time.Duration // by how much a lease ends before the session's timeout
	Log                     *slog.Logger
	Hooks                   Hooks
}

// Hooks are how an ensemble tells its member. They return at once. Those from RoleChanged on may be nil.
type Hooks struct {
	Stop  func()                                                   // the member has to: Failure says why
	Led   func()                                                   // somebody else may lead now
	Swept func(q *state.Request, gone []string, out state.Outcome) // the leader has taken something away because its time was over

	RoleChanged    func(RoleInfo)
	MembersChanged func([]Peer)
	SnapshotDone   func(SnapshotInfo)
	OpDone         func(OpInfo)
}

// Store is what a member keeps on disk, or in whatever it was given instead, and who it is by that.
type Store struct {
	*raftstore.Store
	Snapshots   raft.SnapshotStore
	Room        func(bytes int64) error // is there room for another snapshot?
	ID          string                  // of the member
	StorageID   string                  // of the directory
	Incarnation uint64                  // the number of this run
}

// Fresh reports whether the store has nothing of raft's: no term, no log, no snapshot.
func (s *Store) Fresh() (fresh bool, err error) {
	err = s.Guard(func() error {
		has, err := raft.HasExistingState(s.Store, s.Store, s.Snapshots)
		fresh = !has
		return err
	})
	return fresh && err == nil, err
}

// Ensemble is how a member agrees with the others: raft with its log and its network, who leads, who belongs to the
// ensemble, and the way of a write. It knows the state, and nothing of watches and of the member's own sessions.
type Ensemble struct {
	cfg       Config
	log       *slog.Logger
	store     *Store
	net       *raftnet.Net
	raft      *raft.Raft
	machine   Machine
	writes    *proposer
	stats     *Counters
	lead      atomic.Pointer[leadership] // nil while another member leads
	rounds    confirmer
	booted    chan struct{} // closed when raft runs
	reshaped  chan struct{} // a configuration was committed, for follow
	noRoom    logging.Limit // what was warned of
	unsettled logging.Limit
	noLeader  logging.Limit
	lacks     atomic.Pointer[string]  // what it waits for to belong to an ensemble; nil if it has not waited
	away      atomic.Pointer[absence] // as the last leader has told, or as this one has seen as the leader; nil for nothing
	current   atomic.Bool             // it has been up to date since it was opened
	led       atomic.Bool             // it has known a leader since it was opened
	noted     atomic.Bool             // the ensemble's id is kept beside the log, or about to be
	stopping  atomic.Bool             // it shuts down
	rival     atomic.Pointer[string]  // see Outnumbered
	diagnosis atomic.Pointer[string]  // of an outage; nil while there is a leader
	load      hostLoad
	clock     clock
	pace      pace
	slow      slowness
	space     *space
	peers     addressBook

	logged    memory                       // what the log said while it was opened
	old       uint64                       // index of the newest entry that was in the log at the start
	restored  bool                         // its snapshot had all of that log
	applied   atomic.Uint64                // index of the newest entry applied
	told      atomic.Uint64                // index up to which a leader has said that the log is committed
	shape     atomic.Pointer[reshaped]     // nil before the first configuration
	persisted atomic.Pointer[SnapshotInfo] // the last snapshot written, or begun

	life context.Context // ends when the member stops
	stop <-chan struct{} // life.Done()
	kill context.CancelFunc
	work sync.WaitGroup // every goroutine of the member; see Spawn

	mu        sync.Mutex // guards the fields below
	cause     error      // why the member stopped by itself
	closing   bool
	parting   int  // callers that have this member removed; they are answered before it stops
	dismissed bool // it was removed while there were any, and stops soon
	role      RoleInfo
	changed   chan struct{} // closed at the next change of role or leader
}

// New returns an ensemble that has not begun. Its store may be opened with StoreFailed, Wrote and Recall, and then it starts.
func New(stats *Counters) *Ensemble {
	e := &Ensemble{stats: stats, booted: make(chan struct{}), reshaped: make(chan struct{}, 1), changed: make(chan struct{})}
	e.life, e.kill = context.WithCancel(context.Background())
	e.stop = e.life.Done()
	e.space = newSpace()
	stats.Elections.start()
	return e
}

// Recall is told of each entry of the log, in order, while that is opened.
func (e *Ensemble) Recall(l *raft.Log) { e.logged.read(l) }

// Start begins to talk to the others, and to apply what is agreed on; beside runs as long as the member does. From here on the ensemble
// owns the transport.
func (e *Ensemble) Start(ctx context.Context, cfg Config, store *Store, machine Machine, beside func()) error {
	e.work.Add(1) // a store that fails from now on stops the member, which waits for what is started here
	defer e.work.Done()
	e.cfg, e.log, e.store, e.machine = cfg, cfg.Log, store, machine
	e.clock.began = time.Now()
	e.peers.start(&e.cfg, e.logged)
	e.writes = newProposer(e)
	e.net = raftnet.New(raftnet.Config{
		Transport: cfg.Transport,
		Local:     e.identity, Resolve: e.resolve, Admit: e.admit, Meant: e.meant, Causes: []error{state.ErrNotMember, state.ErrWiped, state.ErrClusterMismatch}, AdmitRaft: e.admitRaft, Handle: e.handle, StreamLost: e.streamLost, Leads: e.leads, Regressed: e.regressed, Refused: e.refused, Logger: e.log, Stalled: e.store.Stalled, Stored: e.store.Stored,
		Applied: func() uint64 { return e.raft.AppliedIndex() }, // asked for raft, which is there then: see admitRaft
		Flushed: e.store.Flushed,
	})
	if err := e.boot(ctx); err != nil {
		return err
	}
	e.noteRole()     // so that nobody sees it without one; from now on follow does
	e.measureSpace() // before the first write
	e.work.Go(e.monitorSpace)
	e.work.Go(e.writes.run)
	e.work.Go(e.follow)
	e.work.Go(e.compact)
	e.work.Go(beside)
	if cfg.Transport != nil {
		e.work.Go(e.watchLoad)
	}
	return nil
}

// booting reports whether raft is not there yet.
func (e *Ensemble) booting() bool {
	select {
	case <-e.booted:
		return false
	default:
		return true
	}
}

// Wrote is told what each write to the log took.
func (e *Ensemble) Wrote(took time.Duration) {
	e.stats.Written.Add(took)
	e.pace.add(took)
}

// StoreFailed is told the store's first error.
func (e *Ensemble) StoreFailed(err error) {
	code := state.ErrSystem
	if _, newer := errors.AsType[*raftstore.NewerError](err); newer {
		code = state.ErrUnimplemented
	} else if _, corrupt := errors.AsType[*raftstore.CorruptError](err); corrupt {
		code = state.ErrDataInconsistency
	}
	e.fail(&Error{Op: "store", Code: code, Err: err})
}

// Spawn runs fn on a goroutine that Halt waits for. It is false, and fn is not run, once the member stops.
func (e *Ensemble) Spawn(fn func()) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closing {
		return false
	}
	e.work.Go(fn)
	return true
}

// Life ends when the member stops.
func (e *Ensemble) Life() context.Context { return e.life }

// Running returns the error of a call on a member that has stopped.
func (e *Ensemble) Running(op string) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closing {
		return &Error{Op: op, Code: state.ErrClosed, Err: e.cause}
	}
	return nil
}

// Role returns the role, the term and the leader as this member knows them.
func (e *Ensemble) Role() RoleInfo {
	info, _ := e.RoleNow()
	return info
}

// RoleNow is Role, with a channel that is closed when it changes.
func (e *Ensemble) RoleNow() (RoleInfo, <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.role, e.changed
}

// Leading reports whether this member leads, as far as it knows.
func (e *Ensemble) Leading() bool { return e.lead.Load() != nil }

// Heard returns for how long no leader was heard from.
func (e *Ensemble) Heard() time.Duration {
	if e.Leading() {
		return 0
	}
	last := e.raft.LastContact()
	if last.IsZero() {
		return 1 << 62
	}
	return time.Since(last)
}

// WhileLeaderKnown returns a context that ends when this member has known no
// leader for the time of an election. stop waits for the goroutine behind it.
func (e *Ensemble) WhileLeaderKnown(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		e.awaitLeaderless(ctx)
		cancel()
	})
	return ctx, func() { cancel(); watching.Wait() }
}

func (e *Ensemble) awaitLeaderless(ctx context.Context) {
	for ctx.Err() == nil {
		info, changed := e.RoleNow()
		var late <-chan time.Time
		if info.Leader == "" {
			late = time.After(e.cfg.Election)
		}
		select {
		case <-changed:
		case <-late:
			return
		case <-ctx.Done():
		}
	}
}

// Refusals counts the streams between members that an end refused because of a certificate, or of none.
func (e *Ensemble) Refusals() int64 { return e.net.Refusals() }

// Current reports whether this member has been up to date since it was opened.
func (e *Ensemble) Current() bool { return e.current.Load() }

// Applied returns the zxid of the last request applied here.
func (e *Ensemble) Applied() (z state.Zxid) {
	e.machine.Read(func(st *state.State) { z = st.Zxid })
	return z
}

// waitZxid returns once everything up to zxid is applied here.
func (e *Ensemble) waitZxid(ctx context.Context, stop <-chan struct{}, zxid state.Zxid) error {
	return e.machine.Wait(ctx, stop, func(st *state.State) bool { return st.Zxid >= zxid })
}
