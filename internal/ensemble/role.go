// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

const (
	// warnAfter is how long a member waits for the others before it logs that.
	warnAfter = 4 * time.Second

	// quorumLostAfter is how long a member has no leader before it suggests a recovery.
	quorumLostAfter = 20 * time.Second
)

// RoleTracker publishes this member's role and its leader, and explains why there
// is none.
//
// Invariant: hooks see the changes in order, and RoleStopped is the last.
type RoleTracker struct {
	node      *node
	peers     *peers
	health    *health
	elections *Elections

	waitingFor    atomic.Pointer[string] // why it has no ensemble yet; nil if it never waited
	outage        outage
	warnedWaiting logging.Limit
	warnedOutage  logging.Limit

	mu            sync.Mutex // guards the fields below
	role          RoleInfo
	changed       chan struct{}   // closed at the next change of role or leader
	sameLeader    context.Context // canceled at the next change of leader
	leaderChanged context.CancelFunc
}

func newRoleTracker(n *node, p *peers, h *health, e *Elections) *RoleTracker {
	t := &RoleTracker{
		node: n, peers: p, health: h, elections: e,
		changed: make(chan struct{}),
	}
	t.sameLeader, t.leaderChanged = context.WithCancel(context.Background())
	return t
}

// Role returns the role, the term and the leader as this member knows them.
func (t *RoleTracker) Role() RoleInfo {
	info, _ := t.Watch()
	return info
}

// Watch is Role, with a channel that is closed at the next change.
func (t *RoleTracker) Watch() (RoleInfo, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.role, t.changed
}

// Leading reports whether this member leads, as far as it knows.
func (t *RoleTracker) Leading() bool { return t.node.leading() }

// refresh publishes what raft says now.
func (t *RoleTracker) refresh() {
	n := t.node
	info := RoleInfo{Term: n.store.Term(), Leader: n.leader()}
	switch n.raft.State() {
	case raft.Leader:
		info.Role = RoleLeader
		if n.store.Failed() || n.hasResigned(info.Term) {
			info.Role, info.Leader = RoleFollower, ""
		}
	case raft.Candidate:
		info.Role = RoleCandidate
	case raft.Shutdown:
		info.Role = RoleStopped
	default:
		info.Role = RoleFollower
		if !t.votes() {
			info.Role = RoleNonVoter
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.setLocked(info)
}

func (t *RoleTracker) stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.setLocked(RoleInfo{Role: RoleStopped, Term: t.role.Term})
}

func (t *RoleTracker) setLocked(info RoleInfo) {
	if info == t.role || t.role.Role == RoleStopped {
		return
	}
	if info.Leader != t.role.Leader && info.Leader != "" {
		t.node.hadLeader.Store(true)
		t.node.log.Info("leader", "leader", info.Leader, "term", info.Term)
	}
	if info.Leader != t.role.Leader {
		t.leaderChanged()
		t.sameLeader, t.leaderChanged = context.WithCancel(context.Background())
	}
	t.role = info
	t.elections.follow(info)
	close(t.changed)
	t.changed = make(chan struct{})
	if hook := t.node.cfg.Hooks.RoleChanged; hook != nil {
		hook(info)
	}
}

// votes reports whether this member has a vote. One that starts after the
// bootstrap has no configuration until a leader sends it, and goes by Peers.
func (t *RoleTracker) votes() bool {
	n := t.node
	if len(n.servers()) > 0 {
		return n.isVoter(n.cfg.ID)
	}
	return len(n.cfg.Join) == 0 && n.cfg.isFirstVoter()
}

// WhileLeaderKnown returns a context that is canceled when this member has known
// no leader for the time of an election, or when the quorum has shut down. stop waits
// for the goroutines behind it.
func (t *RoleTracker) WhileLeaderKnown(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		t.awaitLeaderless(ctx)
		cancel()
	})
	watching.Go(func() {
		t.AwaitQuorumLeft(ctx)
		cancel()
	})
	return ctx, func() { cancel(); watching.Wait() }
}

func (t *RoleTracker) awaitLeaderless(ctx context.Context) {
	for ctx.Err() == nil {
		info, changed := t.Watch()
		var timeout <-chan time.Time
		if info.Leader == "" {
			timeout = time.After(t.node.load.Stretch(t.node.cfg.Election))
		}
		select {
		case <-changed:
		case <-timeout:
			return
		case <-ctx.Done():
		}
	}
}

// whileSameLeader runs a call to the leader, and cancels it when the leader
// changes. The old one may never respond.
func (t *RoleTracker) whileSameLeader(ctx context.Context, call func(context.Context) error) error {
	if t.node.life.ctx.Err() != nil {
		return state.ErrClosed
	}
	t.mu.Lock()
	same := t.sameLeader
	t.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(same, cancel)()
	err := call(ctx)
	if err != nil && same.Err() != nil {
		return errNotLeader
	}
	return err
}

// Leaderless says why no leader is known. It is "" if there is one.
func (t *RoleTracker) Leaderless() string {
	if t.Role().Leader != "" {
		return ""
	}
	why := "no leader is known"
	if text := t.waitingFor.Load(); text != nil && t.node.lastIndex() == 0 {
		why += "; " + *text
	}
	if text := t.peers.net.Unreached(); text != "" {
		why += "; " + text
	}
	if slow := t.health.slowMembers(); len(slow) > 0 {
		why += "; " + describeSlow(slow)
	}
	if text := t.outage.advice.Load(); text != nil && *text != "" {
		why += "; " + *text
	}
	return why
}

// explainWait is the error of a call whose context was canceled while it waited
// for the ensemble.
func (t *RoleTracker) explainWait(ctx context.Context) error {
	err := wait.Cause(ctx)
	if why := t.Leaderless(); why != "" {
		return fmt.Errorf("%w; %s", err, why)
	}
	if has, all := t.node.applied.Load(), t.node.leaderCommit.Load(); has+maxLag < all {
		err = fmt.Errorf("%w; this member is catching up: it has applied %d of %d entries of the log", err, has, all)
	}
	if slow := t.health.slowMembers(); len(slow) > 0 {
		err = fmt.Errorf("%w; %s", err, describeSlow(slow))
	}
	return err
}

// reportWaiting records what a member without an ensemble waits for. Callers that
// give up get it at once, and the log after warnAfter.
func (t *RoleTracker) reportWaiting(since time.Time, what string, attrs ...any) {
	text := what
	for i := 0; i < len(attrs); i += 2 {
		text += fmt.Sprintf("; %s: %v", attrs[i], attrs[i+1])
	}
	t.waitingFor.Store(&text)
	if time.Since(since) > warnAfter {
		if more, ok := t.warnedWaiting.Allow(); ok {
			t.node.log.Warn(what, append(attrs, "more", more)...)
		}
	}
}
