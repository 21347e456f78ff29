// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/logging"
	"github.com/zk/zk/internal/util/wait"
)

const (
	// warnAfter is how long a member waits for an ensemble or a leader before
	// it logs a warning.
	warnAfter = 4 * time.Second

	// quorumLostAfter is how long a member must be without a leader before it
	// suggests recovering the quorum.
	quorumLostAfter = 20 * time.Second
)

// RoleTracker publishes this member's role and its current leader. When there
// is no leader, it finds out why, for use in errors and log messages.
//
// Invariant: hooks see the changes in order, and RoleStopped is the last
// change.
type RoleTracker struct {
	node      *node
	peers     *peers
	health    *health
	elections *Elections

	waitingFor    atomic.Pointer[string] // why the member has no ensemble yet; nil if it never waited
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

// Watch is like Role, but also returns a channel that is closed at the next
// change.
func (t *RoleTracker) Watch() (RoleInfo, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.role, t.changed
}

// Leading reports whether this member leads, as far as it knows.
func (t *RoleTracker) Leading() bool { return t.node.leading() }

// refresh reads the current role and leader from raft, and publishes them if
// they have changed.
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

// votes reports whether this member is a voter. A member that starts after the
// ensemble was bootstrapped has no configuration until a leader sends it one,
// so until then the answer comes from Config.Peers.
func (t *RoleTracker) votes() bool {
	n := t.node
	if len(n.servers()) > 0 {
		return n.isVoter(n.cfg.ID)
	}
	return len(n.cfg.Join) == 0 && n.cfg.isFirstVoter()
}

// WhileLeaderKnown returns a context that is canceled when this member has been
// without a leader for an election timeout, or when the quorum has shut down.
// Calling stop cancels the context, and waits for the goroutines that watch for
// these conditions.
func (t *RoleTracker) WhileLeaderKnown(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		t.awaitLeaderless(ctx)
		cancel()
	})
	watching.Go(func() {
		t.AwaitNoQuorum(ctx)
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

// whileSameLeader runs a call to the leader, and cancels the call if the leader
// changes, because the old leader may never respond.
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

// Leaderless returns a text that explains why this member knows no leader. It
// returns "" if there is a leader.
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

// explainWait returns the error for a call whose context was canceled while it
// waited for the ensemble. The error wraps the context's cause, and adds the
// known reasons for the delay.
func (t *RoleTracker) explainWait(ctx context.Context) error {
	err := wait.Cause(ctx)
	if why := t.Leaderless(); why != "" {
		return fmt.Errorf("%w; %s", err, why)
	}
	if t.node.founding.pending() {
		return fmt.Errorf("%w; %s", err, awaitsOldEnsemble)
	}
	if has, all := t.node.applied.Load(), t.node.leaderCommit.Load(); has+maxLag < all {
		err = fmt.Errorf("%w; this member is catching up: it has applied %d of %d entries of the log", err, has, all)
	}
	if slow := t.health.slowMembers(); len(slow) > 0 {
		err = fmt.Errorf("%w; %s", err, describeSlow(slow))
	}
	return err
}

// reportWaiting records what a member that has no ensemble yet is waiting for.
// The text is immediately included in the errors of callers that give up. It is
// also logged once the member has waited for warnAfter.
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
