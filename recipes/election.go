// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/contend"
	"github.com/zk/zk/recipes/internal/fault"
)

// Election elects one leader among the candidates on a path. The candidate that
// joined first is the leader until it resigns or loses its session.
//
// Most callers should use [Election.Run], which calls a function whenever this
// candidate is elected, and campaigns again if the leadership is lost:
//
//	election := recipes.NewElection(m, "/app/scheduler")
//	err := election.Run(ctx, []byte(addr), func(ctx context.Context, l *recipes.Leadership) error {
//		return schedule(ctx) // ctx is canceled if the leadership is lost
//	})
//
// Each candidate supplies a value, such as its address. Any instance can read
// the current leader's value with [Election.Leader], or follow changes with
// [Election.Observe].
//
// A [Lock] or an [RWLock] on the same path shares the election's wait queue.
// Its contenders count as candidates, and their Data as their value.
//
// # Losing the leadership
//
// A leader whose process is paused for longer than its session's lease keeps
// working until it next checks, although another candidate may have been
// elected by then. To guard against such a leader, write to the tree through
// Leadership.Fenced, and send the fencing token Leadership.Token with every
// request to another system.
//
// The leader of an Election is unrelated to the ensemble's Raft leader. A Raft
// failover does not change who leads the Election, and neither does an outage
// that is shorter than the session's lease.
//
// # Cost
//
// Becoming a candidate, resigning and [Leadership.Proclaim] cost one write
// each. On a member, all reads are local. A candidate sets two local watches.
// While it waits, it is woken when the candidate directly ahead of it leaves,
// rather than at every change of leader, so it is normally woken only once. A
// call to Observe sets one watch.
//
// # Sharing an election with Curator or kazoo
//
// Each candidate has an ephemeral znode PATH/_c_UUID-latch-SEQ, whose data is
// the candidate's value. PATH is a container, which is created with the first
// candidate and deleted after the last one has gone.
//
// With the default Layout, programs that use Curator's LeaderLatch on the same
// path take part in the election. Set Layout to [Selector] for Curator's
// LeaderSelector, or to [Kazoo] for kazoo's Election. Whatever its Layout, an
// Election of this package recognizes the candidates of all three
// implementations. However, LeaderLatch, LeaderSelector and kazoo do not
// recognize each other's candidates, so use at most one of them on a path.
type Election struct {
	_ noCopy

	Session zk.SessionSource
	Path    string

	// Layout selects whose naming scheme the candidates' znodes follow: Curator
	// (the default), Selector or Kazoo. Any other value is treated as Curator.
	Layout Layout

	// Rest is how long Run waits before it campaigns again after its lead
	// function has returned voluntarily. If a process cannot do the leader's
	// job, this pause leaves the job to other candidates for a while. Run adds
	// a random delay of up to half of Rest.
	//
	// If Rest is zero, Run does not wait, except that it calls lead at most ten
	// times a second.
	Rest time.Duration

	mixed layoutMix
}

// NewElection returns an Election on the given path. It does not start a
// campaign.
func NewElection(src zk.SessionSource, path string) *Election {
	return &Election{Session: src, Path: path}
}

// prefix returns the name of a new candidate's znode, without the sequence
// number. The Selector layout uses a lock's names, because Curator's
// LeaderSelector does.
func (e *Election) prefix() string {
	if e.Layout == Selector {
		return contend.Prefix(layout.Lock, contend.Curator)
	}
	return contend.Prefix(layout.Latch, e.Layout.core())
}

// candidateLayout reports whether name is the name of a candidate's znode, and
// if so, which layout it follows.
func candidateLayout(name string) (Layout, bool) {
	if l, ok := contenderLayout(layout.Latch, name); ok {
		return l, true
	}
	return Selector, layout.Lock.Contends(name)
}

// waitQueue returns the election's waiting rule: a candidate waits for all
// earlier candidates, whatever their layout, and for the contenders of a lock.
func (e *Election) waitQueue() contend.WaitQueue {
	e.mixed.describe("Election", e.Path, e.Layout)
	return contend.WaitQueue{AfterScan: e.mixed.warnIfMixed, Blocks: func(name string) bool {
		layout, ok := candidateLayout(name)
		switch {
		case ok:
			e.mixed.saw(layout)
		case contendsForLock(name):
			e.mixed.election.Store(true)
		default:
			return false
		}
		return true
	}}
}

// Leadership is what an elected candidate holds. It embeds a [Held], whose Lost
// channel is closed before another candidate becomes the leader.
type Leadership struct{ *Held }

// Campaign joins the election as a candidate, and blocks until the caller is
// the leader or ctx is done. While the caller leads, [Election.Leader] and
// [Election.Observe] report the given value as the leader's value. If Campaign
// fails, the candidate's znode is removed in the background.
//
// Besides the context's error and the usual write errors, Campaign can fail in
// these ways:
//
//   - Campaign returns [zk.ErrSessionExpired] as soon as the session ends.
//   - It returns [ErrBroken] if another client deletes the candidate's znode.
//   - It returns [ErrMismatch] if the candidate directly ahead of the caller is
//     a znode that no session owns.
//   - It returns [zk.ErrBadArguments] if the value argument is "__REVOKE__" or
//     "unlock". These values are reserved as the markers for [Revoke].
func (e *Election) Campaign(ctx context.Context, value []byte) (*Leadership, error) {
	s, err := call.Session(ctx, e.Session, "campaign", e.Path)
	if err != nil {
		return nil, err
	}
	if revokes(value) {
		return nil, fault.BadArgument("campaign", e.Path, "the value is reserved as the revocation marker")
	}
	prefix := e.prefix()
	own := newCandidacy(s, prefix)
	c, err := contend.Create(ctx, s,
		zk.OpCreate(zkpath.Join(e.Path, prefix), value, zk.Ephemeral|zk.Sequential|zk.Parents))
	if err != nil {
		own.end(fault.SessionOver(err))
		return nil, err
	}
	r, err := newAdmission(c, e.waitQueue(), e.Path).await(ctx)
	if err != nil {
		own.end(fault.SessionOver(err))
		c.RemoveAsync()
		return nil, err
	}
	own.elected(r)
	return &Leadership{newHeld(r)}, nil
}

func revokes(value []byte) bool {
	return contend.IsRevocation(value)
}

// Proclaim replaces the value that others see for this leader. It never takes
// effect once another candidate has become the leader, and returns [ErrLost] or
// [ErrReleased] in that case.
//
// It can also return the usual write errors, and [zk.ErrBadArguments] if value
// is one of the markers that are reserved for [Revoke].
func (l *Leadership) Proclaim(ctx context.Context, value []byte) error {
	if err := l.Err(); err != nil {
		return err
	}
	if revokes(value) {
		return fault.BadArgument("proclaim", l.Path(), "the value is reserved as the revocation marker")
	}
	_, err := l.Session().Txn(ctx, l.Guard(), zk.OpSet(l.Path(), value, zk.AnyVersion))
	if lost := l.Err(); lost != nil && errors.Is(err, zk.ErrGuard) {
		// The guard failed because the znode was deleted. That deletion has
		// also ended the leadership, so return the reason that Err gives.
		return lost
	}
	return err
}

// Resign gives up the leadership. It is the same as [Held.Release]. With
// [Election.Run] you do not need to call Resign, because Run resigns when the
// lead function returns.
func (l *Leadership) Resign(ctx context.Context) error { return l.Release(ctx) }

// Run campaigns in a loop, and calls lead each time the caller is elected. The
// context passed to lead is canceled when the leadership is lost or ctx is
// done. Run gives up the leadership whenever lead returns or panics, and it
// never runs two calls to lead at the same time.
//
// Run keeps going after each of these events:
//
//   - If the leadership is lost, Run campaigns again. If the lead function
//     returns an error after the loss, Run only logs that error.
//   - If lead returns nil, Run waits for [Election.Rest] and then campaigns
//     again.
//   - If the session expires, Run campaigns again on the member's next session.
//     For this to work, create the Election with a [*zk.Member].
//   - If an operator deletes the candidate's znode ([ErrBroken]), Run campaigns
//     again.
//   - If a campaign is rejected because the tree is full, or because a quota or
//     a session's limit has been reached, Run logs this, and waits before it
//     tries again.
//
// Run returns the context's error when ctx is done. If lead returns an error
// while the caller is still the leader, Run stops and returns that error. Run
// also stops if [Election.Campaign] fails with an error that Run does not
// retry. In all cases, Run withdraws the caller from the election.
func (e *Election) Run(ctx context.Context, value []byte, lead func(ctx context.Context, l *Leadership) error) error {
	if lead == nil {
		return fault.BadArgument("run", e.Path, "nil function")
	}
	if e.Rest < 0 {
		return fault.BadArgument("run", e.Path, "Rest is negative")
	}
	for broken := 0; ; {
		var l *Leadership
		err := call.RetryAtLimit(ctx, e.Session, "no room to campaign", e.Path, func() (err error) {
			l, err = e.Campaign(ctx, value)
			return err
		})
		switch {
		case err == nil:
			broken = 0
			if err = e.runTerm(ctx, l, lead); err != nil {
				return err
			}
		case ctx != nil && ctx.Err() != nil:
			return wait.Cause(ctx)
		case errors.Is(err, ErrBroken), errors.Is(err, zk.ErrSuspended):
			err = call.Backoff{}.Wait(ctx, broken)
			broken++
		case call.SessionReplaced(ctx, e.Session, err):
			err = nil
		}
		if err != nil {
			return err
		}
	}
}

// minTerm is the minimum duration of one call to lead plus the pause after it.
// It keeps Run from spinning if lead returns immediately.
const minTerm = 100 * time.Millisecond

// runTerm calls lead for one leadership, gives up the leadership, and then
// pauses if a pause is due before the next campaign. If runTerm returns an
// error, Run returns that error.
func (e *Election) runTerm(
	ctx context.Context, l *Leadership, lead func(ctx context.Context, l *Leadership) error,
) error {
	rest := minTerm
	began := time.Now()
	lost, err := l.serve(ctx, func(under context.Context) error { return lead(under, l) })
	rest -= time.Since(began)
	if e.Rest > 0 {
		rest = e.Rest + call.Jitter(e.Rest/2+1)
	}
	switch {
	case err != nil:
		return err
	case ctx.Err() != nil:
		return wait.Cause(ctx)
	case lost || rest <= 0:
		return nil
	}
	pause := time.NewTimer(rest)
	defer pause.Stop()
	select {
	case <-pause.C:
		return nil
	case <-ctx.Done():
		return wait.Cause(ctx)
	}
}

// Leader describes the leader of an election, as reported by [Election.Leader]
// and [Election.Observe].
type Leader struct {
	Value   []byte   // the value passed to Campaign, or to the latest Proclaim
	Token   zk.Token // the leader's fencing token, or 0 if there is no leader
	Session zk.SessionID
}

func leaderOf(z zk.Znode) Leader {
	// There is no leader if there is no candidate, or if the first candidate is
	// a znode that no session owns, which blocks all the others.
	if z.Stat.EphemeralOwner == 0 {
		return Leader{}
	}
	l := Leader{Token: zk.Token(z.Stat.Czxid), Session: z.Stat.EphemeralOwner}
	if z.Data != "" {
		l.Value = []byte(z.Data)
	}
	return l
}

// Leader returns the election's current leader, as far as this member knows.
//
// The result can be out of date, so the reported leader may already have lost
// its leadership. Anything that such a former leader does with its fencing
// token or guard fails. An instance does know about its own loss, however. Once
// this instance has lost a [Leadership], Leader never reports that Leadership
// as current, even during a network partition.
//
// Besides the usual read errors, Leader returns [ErrNoLeader] if there is no
// leader, or if an ACL hides the leader from the caller. The error also matches
// [ErrMismatch] if the first candidate is a znode that no session owns, because
// nobody can be elected while that znode exists.
//
// Leader takes two local reads, however many candidates there are. It lists the
// candidates' names only if the leader's znode is deleted between those two
// reads.
func (e *Election) Leader(ctx context.Context) (Leader, error) {
	s, err := call.Session(ctx, e.Session, "leader", e.Path)
	if err != nil {
		return Leader{}, err
	}
	z, _, err := e.first(ctx, s)
	if err != nil {
		return Leader{}, fault.PreferContextError(ctx, err)
	}
	switch l := leaderOf(z); {
	case candidacyOf(s, z).over():
	case l.Token != 0:
		return l, nil
	case z.Stat.Czxid != 0:
		return l, fmt.Errorf("%w: %w", ErrNoLeader, contend.StrayError(z.Path))
	}
	return Leader{}, ErrNoLeader
}

// Candidates lists the election's candidates in order, starting with the
// leader. It leaves out candidates that an ACL hides from the caller.
// [Contender.Data] is the value that each candidate passed to Campaign or
// Proclaim. If you only need the leader, call [Election.Leader] instead.
//
// Candidates returns only what this member knows, and the result may or may not
// reflect concurrent changes. On a member, Candidates needs no network message,
// but its time and memory grow with the number of candidates. It can return the
// usual read errors.
func (e *Election) Candidates(ctx context.Context) ([]Contender, error) {
	s, err := call.Session(ctx, e.Session, "candidates", e.Path)
	if err != nil {
		return nil, err
	}
	return contenders(ctx, s, e.Path, contendsForLock)
}

// Observe returns an iterator that yields the current leader, and yields again
// whenever the leader or its value changes. While there is no leader, it yields
// a Leader whose Token is 0. A slow consumer skips intermediate leaders instead
// of falling behind, and the tokens of the yielded leaders never decrease.
//
// The iteration ends when ctx is done or a read fails. If the Election was
// created with a [*zk.Session], the iteration also ends with that session. With
// a [*zk.Member], it continues on a new session.
//
// If an ACL denies Observe's first read, the iteration ends with
// [zk.ErrNoAuth]. If an ACL denies a later read, Observe yields that error and
// continues.
//
// If this instance is the leader and loses its [Leadership], Observe reports
// that there is no leader. This works even if a network partition has cut the
// instance off from the ensemble. If another instance is the leader, a caller
// that is cut off learns of no change, and knows only the last leader that it
// saw.
func (e *Election) Observe(ctx context.Context) iter.Seq2[Leader, error] {
	return func(yield func(Leader, error) bool) {
		o := observer{election: e, yield: yield, seen: seenNothing}
		err := fault.CheckContext(ctx, "observe", e.Path)
		for err == nil && !o.stopped {
			err = o.follow(ctx)
		}
		if !o.stopped {
			yield(Leader{}, err)
		}
	}
}

// observer is the state of one range loop over Election.Observe.
type observer struct {
	election *Election
	yield    func(Leader, error) bool
	stopped  bool
	seen     zk.Zxid    // the Mzxid of the last leader yielded, or 0 if "no leader" was yielded
	own      *candidacy // that leader's candidacy if it belongs to this process, and otherwise nil
}

// These are special values of observer.seen, which no real Mzxid can have.
// seenNothing means that nothing has been yielded yet, and seenRefusal that the
// last thing yielded was zk.ErrNoAuth.
const (
	seenNothing zk.Zxid = -1
	seenRefusal zk.Zxid = -2
)

// follow yields each change of leader until the iteration ends.
//
// It returns early if the leader that it yielded last belongs to this process,
// and loses its leadership. In that case follow yields "no leader" and returns
// nil, so that Observe calls it again. The loss cancels whatever follow is
// waiting for, because on a client, follow may be blocked waiting for a member
// or a session.
func (o *observer) follow(ctx context.Context) error {
	e := o.election
	following, interrupt := context.WithCancel(ctx)
	defer interrupt()
	disarm := o.own.afterLoss(interrupt)
	defer func() { disarm() }()
	err := call.KeepFollowing(following, e.Session, "observe", e.Path, func(s *zk.Session) error {
		for {
			z, changed, err := o.read(following, s)
			if err != nil {
				return err
			}
			disarm()
			o.show(z, candidacyOf(s, z))
			if o.stopped {
				return nil
			}
			disarm = o.own.afterLoss(interrupt)
			select {
			case <-changed.events: // the channel is closed when following is done, so this cannot hang
			case <-changed.poll:
			}
			changed.stop()
		}
	})
	if o.stopped || ctx.Err() != nil || following.Err() == nil {
		return err
	}
	if o.own.over() {
		o.show(zk.Znode{}, nil)
	}
	return nil
}

// read calls firstW to read and watch the first candidate. If an ACL denies the
// read after something has already been yielded, read yields that error, and
// then retries until the ACL allows the read again.
func (o *observer) read(ctx context.Context, s *zk.Session) (z zk.Znode, changed leaderWatch, err error) {
	read := func() (err error) {
		z, changed, err = o.election.firstW(ctx, s)
		return err
	}
	if err = read(); fault.NoAuth(err) && o.seen != seenNothing {
		o.seen, o.stopped = seenRefusal, !o.yield(Leader{}, err)
		if !o.stopped {
			err = call.RetryWhileDenied(ctx, s, read)
		}
	}
	return z, changed, err
}

// show yields the first candidate z as the leader, unless z is unchanged since
// the last yield. If z is a candidate of this process that has lost its
// leadership, show treats that as "no leader".
func (o *observer) show(z zk.Znode, own *candidacy) {
	if own.over() {
		z, own = zk.Znode{}, nil
	}
	o.own = own
	if z.Stat.Mzxid != o.seen {
		o.seen = z.Stat.Mzxid
		o.stopped = !o.yield(leaderOf(z), nil)
	}
}

// first reads the znode of the first candidate. The result's Czxid is 0 if
// there is no candidate, or if an ACL hides the first one.
func (e *Election) first(ctx context.Context, s *zk.Session) (z zk.Znode, hidden bool, err error) {
	if z, err = e.firstVisible(ctx, s); err != nil || z.Path == "" {
		return z, false, err
	}
	if hidden, err = e.preceded(ctx, s, z.Path); hidden {
		return zk.Znode{}, true, nil
	}
	return z, false, err
}

// firstVisible reads the first candidate that session s is allowed to read.
func (e *Election) firstVisible(ctx context.Context, s *zk.Session) (first zk.Znode, err error) {
	err = call.ForEachSequential(ctx, s, e.Path, func(z zk.Znode) bool {
		ok := contendsForLock(zkpath.Base(z.Path))
		if ok {
			first = z
		}
		return !ok
	})
	return first, err
}

// preceded reports whether any candidate is ahead of the candidate at path.
//
// The check also works if the znode at path has been deleted in the meantime,
// so the caller does not have to restart its search for the leader. That
// matters when leaders change quickly: a client with high latency that
// restarted the search each time would never finish it.
func (e *Election) preceded(ctx context.Context, s *zk.Session, path string) (bool, error) {
	if _, found, err := s.Preceding(ctx, path, contendsForLock); !fault.NoNode(err) {
		return found, err
	}
	place, _ := zkpath.Sequence(path)
	for name, err := range s.ChildrenSeq(ctx, e.Path, "") {
		if err != nil && !fault.NoNode(err) {
			return false, err
		}
		if n, _ := zkpath.Sequence(name); n < place && contendsForLock(name) {
			return true, nil
		}
	}
	return false, nil
}

// leaderWatch fires when the first candidate may have changed.
type leaderWatch struct {
	events <-chan zk.Event
	stop   func()

	// poll is nil unless an ACL hides the first candidate. No event reports the
	// deletion of a hidden znode, so the observer then has to poll.
	poll <-chan time.Time
}

// firstW is like first, but also returns a watch for changes. No candidate can
// get ahead of the first one, so it is enough to watch the first candidate's
// znode. If there is no candidate, or an ACL hides the first one, firstW
// watches the election's directory instead.
func (e *Election) firstW(ctx context.Context, s *zk.Session) (zk.Znode, leaderWatch, error) {
	for {
		z, err := e.firstVisible(ctx, s)
		if err != nil {
			return z, leaderWatch{}, err
		}
		if z.Stat.Czxid != 0 {
			// Set the watch before checking for hidden predecessors, because
			// the candidate's znode may be deleted during that check.
			watching, stop := context.WithCancel(ctx)
			data, st, events, err := s.GetW(watching, z.Path)
			hidden := false
			if err == nil {
				hidden, err = e.preceded(ctx, s, z.Path)
			}
			if err == nil && !hidden {
				return zk.Znode{Path: z.Path, Data: string(data), Stat: st}, leaderWatch{events, stop, nil}, nil
			}
			stop()
			if fault.NoNode(err) {
				continue // the candidate was deleted between the two reads
			}
			if err != nil {
				return z, leaderWatch{}, err
			}
		}
		// Also watch for changes of access, because a new ACL may make a hidden
		// candidate visible.
		w, err := s.Watch(ctx, e.Path, zk.WatchSubtree|zk.WatchAccess)
		if err != nil {
			return z, leaderWatch{}, err
		}
		z, hidden, err := e.first(ctx, s)
		if hidden {
			return z, leaderWatch{w.Events(), w.Close, time.After(time.Second)}, nil
		}
		if err == nil && z.Stat.Czxid == 0 {
			return z, leaderWatch{w.Events(), w.Close, nil}, nil
		}
		w.Close() // a candidate has just arrived
		if err != nil {
			return z, leaderWatch{}, err
		}
	}
}
