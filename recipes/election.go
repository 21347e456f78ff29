// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkpath"
)

// Election provides leader election: the earliest candidate leads until it
// resigns or loses its session.
//
// Layout: PATH/_c_UUID-latch-SEQ, ephemeral, with the candidate's value as its
// data. PATH is a container, created with the first candidate and reaped after
// the last. Programs that use Curator's LeaderLatch on the same path take part.
// With Selector the names are those of Curator's LeaderSelector, and with Kazoo
// those of kazoo's Election. We always understand all three. But those programs
// do not understand each other, so they must not share a path.
//
// Cost: one write to become a candidate, and one to resign or to proclaim. All
// reads are local on a member. A candidate has two local watches and is woken
// once. An observer has one watch.
//
// If a leader is paused for longer than its lease, it keeps working until it
// checks. So write to the tree through Leadership.Fenced, and send
// Leadership.Token with everything else. A failover of the ensemble's Raft
// leader does not change who leads, and neither does an outage shorter than the
// lease.
type Election struct {
	_ noCopy

	Session zk.SessionSource
	Path    string
	Layout  Layout // Curator, Selector or Kazoo; any other counts as Curator

	// Rest is how long Run waits, after lead has returned by itself, before it
	// becomes a candidate again. So a process that cannot do the job leaves it to
	// others for a while. It waits for up to half as long again. With 0 it does
	// not wait, but still calls lead at most ten times a second.
	Rest time.Duration

	once  sync.Once
	mixed layoutMix
}

// NewElection returns an election at path.
func NewElection(s zk.SessionSource, path string) *Election {
	return &Election{Session: s, Path: path}
}

// prefix returns the name of a new candidate. Curator's LeaderSelector uses the
// names of a lock.
func (e *Election) prefix() string {
	if e.Layout == Selector {
		return contenderPrefix(layout.Lock, Curator)
	}
	return contenderPrefix(layout.Latch, e.Layout)
}

func isCandidate(name string) bool {
	_, ok := candidateLayout(name)
	return ok
}

// candidateLayout reports whether a name is a candidate's, and in which layout.
func candidateLayout(name string) (Layout, bool) {
	if l, ok := contenderLayout(layout.Latch, name); ok {
		return l, true
	}
	return Selector, layout.Lock.Contends(name)
}

// waitQueue makes a candidate wait for all earlier candidates, of any layout.
func (e *Election) waitQueue() waitQueue {
	e.once.Do(func() { e.mixed.what, e.mixed.path = "Election", e.Path })
	return waitQueue{afterScan: e.mixed.warnIfMixed, blocks: func(name string) bool {
		layout, ok := candidateLayout(name)
		if ok && layout != cmp.Or(e.Layout, Curator) {
			e.mixed.found.Store(true)
		}
		return ok
	}}
}

// Leadership is the Held of an elected leader. Lost is closed before another
// candidate leads.
type Leadership struct{ *Held }

// Campaign becomes a candidate, and waits to lead. Observers see value. Errors:
// ctx's; [zk.ErrSessionExpired], at once, if the session ends; [ErrBroken] if
// another client deletes the candidate's znode; [zk.ErrBadArguments] for a value
// that looks like the mark of Revoke; and those of every write. On any error,
// no candidate is left behind.
func (e *Election) Campaign(ctx context.Context, value []byte) (*Leadership, error) {
	s, err := session(ctx, e.Session, "campaign", e.Path)
	if err != nil {
		return nil, err
	}
	if revokes(value) {
		return nil, badArgument("campaign", e.Path, "the value is reserved as the revocation marker")
	}
	prefix := e.prefix()
	own := newCandidacy(s, prefix)
	c, err := createContender(ctx, s,
		zk.OpCreate(zkpath.Join(e.Path, prefix), value, zk.Ephemeral|zk.Sequential|zk.Parents))
	if err != nil {
		own.end(sessionOver(err))
		return nil, err
	}
	r, err := c.acquire(ctx, e.waitQueue())
	if err != nil {
		own.end(sessionOver(err))
		c.removeAsync()
		return nil, err
	}
	own.elected(r)
	return &Leadership{&Held{grant: r}}, nil
}

func revokes(value []byte) bool { return string(value) == revokeData || string(value) == unlockData }

// Proclaim replaces the leader's value. It never takes effect once another
// candidate leads: the error is then [ErrLost] or [ErrReleased]. Other errors are
// those of Campaign's value and of every write.
func (l *Leadership) Proclaim(ctx context.Context, value []byte) error {
	if err := l.Err(); err != nil {
		return err
	}
	if revokes(value) {
		return badArgument("proclaim", l.Path(), "the value is reserved as the revocation marker")
	}
	_, err := l.Session().Txn(ctx, l.Guard(), zk.OpSet(l.Path(), value, zk.AnyVersion))
	if lost := l.Err(); lost != nil && errors.Is(err, zk.ErrGuard) {
		return lost // the deletion that failed the guard has also ended the leadership, so Err says why
	}
	return err
}

// Resign gives up the leadership, as Release does. In Run you need not call it:
// just return from lead.
func (l *Leadership) Resign(ctx context.Context) error { return l.Release(ctx) }

// Run campaigns, and calls lead when elected. When the leadership is lost, or
// lead returns nil, it campaigns again, in the second case after Rest. lead's
// context is canceled when the leadership is lost, or when ctx is done. lead
// never runs twice at the same time. When it returns, with whatever result, or
// panics, Run gives up the leadership. Use Run with a *zk.Member: it then
// campaigns again on the next session after an expiry. It also does so if an
// operator has deleted its znode. If a full tree, a quota or a session's limit
// refuses the campaign, Run logs that, waits and tries again.
//
// It returns ctx's error when ctx is done. It returns an error of lead, unless
// the leadership was lost: then it only logs the error. And it returns an
// error of Campaign, unless that is such a refusal, the end of a session or
// [ErrBroken]. No candidate is left behind.
func (e *Election) Run(ctx context.Context, value []byte, lead func(ctx context.Context, l *Leadership) error) error {
	if lead == nil {
		return badArgument("run", e.Path, "nil function")
	}
	if e.Rest < 0 {
		return badArgument("run", e.Path, "Rest is negative")
	}
	for broken := 0; ; {
		var l *Leadership
		err := outlastLimits(ctx, e.Session, "no room to campaign", e.Path, func() (err error) {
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
		case errors.Is(err, ErrBroken):
			err = Backoff{}.Wait(ctx, broken)
			broken++
		case sessionReplaced(ctx, e.Session, err):
			err = nil
		}
		if err != nil {
			return err
		}
	}
}

// minTerm is the least time for a leadership and the pause after it, so that
// Run does not spin.
const minTerm = 100 * time.Millisecond

// runTerm runs lead for one leadership, and then pauses. If it returns an
// error, Run ends with that.
func (e *Election) runTerm(
	ctx context.Context, l *Leadership, lead func(ctx context.Context, l *Leadership) error,
) error {
	rest := minTerm
	began := time.Now()
	lost, err := l.serve(ctx, func(under context.Context) error { return lead(under, l) })
	rest -= time.Since(began)
	if e.Rest > 0 {
		rest = e.Rest + jitter(e.Rest/2+1)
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

// Leader is the leader as an observer sees it.
type Leader struct {
	Value   []byte   // of Campaign, or of the last Proclaim
	Token   zk.Token // of the leadership; 0: there is no leader
	Session zk.SessionID
}

func leaderOf(z zk.Znode) Leader {
	if z.Stat.EphemeralOwner == 0 { // there is no candidate, or the first is a stray znode that blocks all
		return Leader{}
	}
	l := Leader{Token: zk.Token(z.Stat.Czxid), Session: z.Stat.EphemeralOwner}
	if z.Data != "" {
		l.Value = []byte(z.Data)
	}
	return l
}

// Leader returns the leader that this member knows. It takes two local reads, however
// many candidates there are, and lists their names only if the leader leaves in between.
// The error is [ErrNoLeader] if there is no leader or an ACL hides it,
// with [ErrMismatch] if there can be none, because the first candidate is a znode
// that no session owns; or that of a read. The leader may have lost its place
// already. What it does with its token or guard then fails. But a Leadership of this
// instance that is lost counts as no leader, even in a partition.
func (e *Election) Leader(ctx context.Context) (Leader, error) {
	s, err := session(ctx, e.Session, "leader", e.Path)
	if err != nil {
		return Leader{}, err
	}
	z, _, err := e.first(ctx, s)
	if err != nil {
		return Leader{}, preferContextError(ctx, err)
	}
	switch l := leaderOf(z); {
	case candidacyOf(s, z).over():
	case l.Token != 0:
		return l, nil
	case z.Stat.Czxid != 0:
		return l, fmt.Errorf("%w: %w", ErrNoLeader, strayError(z.Path))
	}
	return Leader{}, ErrNoLeader
}

// Candidates lists the candidates that no ACL hides, the leader first. Data is the
// value with which they campaigned, or which they have proclaimed. It shows what this
// member knows, and may or may not reflect concurrent changes. It costs no
// message, but time and memory grow with the number of candidates. If you only
// need the leader, call Leader. Errors: those of every read.
func (e *Election) Candidates(ctx context.Context) ([]Contender, error) {
	s, err := session(ctx, e.Session, "candidates", e.Path)
	if err != nil {
		return nil, err
	}
	return contenders(ctx, s, e.Path, isCandidate)
}

// Observe yields the leader, and then every change of the leader or its value.
// Token is 0 if there is no leader. A slow consumer skips leaders, and never
// falls behind. Tokens never go back. It stops when ctx is done, or on a read
// error. It stops with the session only if the election was made with a
// [*zk.Session]; a [*zk.Member] opens another one.
//
// When a Leadership of this instance is lost, it yields no leader, even in a
// partition. Of other leaders it then knows only the last.
//
// If an ACL refuses any read but the first, it yields [zk.ErrNoAuth] and continues.
func (e *Election) Observe(ctx context.Context) iter.Seq2[Leader, error] {
	return func(yield func(Leader, error) bool) {
		o := observer{election: e, yield: yield, seen: seenNothing}
		err := checkContext(ctx, "observe", e.Path)
		for err == nil && !o.stopped {
			err = o.follow(ctx)
		}
		if !o.stopped {
			yield(Leader{}, err)
		}
	}
}

// observer is one iteration of Observe.
type observer struct {
	election *Election
	yield    func(Leader, error) bool
	stopped  bool
	seen     zk.Zxid    // the mzxid of the last leader yielded; 0: no leader
	own      *candidacy // of that leader, or nil
}

// These values of observer.seen are no mzxid.
const (
	seenNothing zk.Zxid = -1
	seenRefusal zk.Zxid = -2
)

// follow yields leaders until one of this process is lost. That interrupts it, because
// a client may be waiting for a member or a session.
func (o *observer) follow(ctx context.Context) error {
	e := o.election
	following, interrupt := context.WithCancel(ctx)
	defer interrupt()
	disarm := o.own.afterLoss(interrupt)
	defer func() { disarm() }()
	err := keepFollowing(following, e.Session, "observe", e.Path, func(s *zk.Session) error {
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
			case <-changed.events: // the channel is closed when following ends, so this cannot hang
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

// read is firstW. After the first result it yields the refusal of an ACL, and waits for its end.
func (o *observer) read(ctx context.Context, s *zk.Session) (z zk.Znode, changed leaderWatch, err error) {
	read := func() (err error) {
		z, changed, err = o.election.firstW(ctx, s)
		return err
	}
	if err = read(); noAuth(err) && o.seen != seenNothing {
		o.seen, o.stopped = seenRefusal, !o.yield(Leader{}, err)
		if !o.stopped {
			err = outlastRefusal(ctx, s, read)
		}
	}
	return z, changed, err
}

// show yields the first candidate if that is news.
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

// first reads the first candidate. Czxid is 0 if there is none, or if an ACL hides it.
func (e *Election) first(ctx context.Context, s *zk.Session) (z zk.Znode, hidden bool, err error) {
	if z, err = e.firstVisible(ctx, s); err != nil || z.Path == "" {
		return z, false, err
	}
	if hidden, err = e.preceded(ctx, s, z.Path); hidden {
		return zk.Znode{}, true, nil
	}
	return z, false, err
}

// firstVisible reads the first candidate that s may read.
func (e *Election) firstVisible(ctx context.Context, s *zk.Session) (first zk.Znode, err error) {
	err = forEachSequential(ctx, s, e.Path, func(z zk.Znode) bool {
		ok := isCandidate(zkpath.Base(z.Path))
		if ok {
			first = z
		}
		return !ok
	})
	return first, err
}

// preceded reports whether a candidate is ahead of the one at path, even if that has left.
// A distant client that started over instead would never catch up with short leaderships.
func (e *Election) preceded(ctx context.Context, s *zk.Session, path string) (bool, error) {
	if _, found, err := s.Preceding(ctx, path, isCandidate); !noNode(err) {
		return found, err
	}
	place, _ := zkpath.Sequence(path)
	for name, err := range s.ChildrenSeq(ctx, e.Path, "") {
		if err != nil && !noNode(err) {
			return false, err
		}
		if n, _ := zkpath.Sequence(name); n < place && isCandidate(name) {
			return true, nil
		}
	}
	return false, nil
}

// leaderWatch fires when the first candidate may have changed.
type leaderWatch struct {
	events <-chan zk.Event
	stop   func()
	poll   <-chan time.Time // nil, unless an ACL hides the first candidate, and so its deletion
}

// firstW is first, with a watch. No candidate can get ahead of the first, so it
// watches only that znode, or the directory if there is none or an ACL hides it.
func (e *Election) firstW(ctx context.Context, s *zk.Session) (zk.Znode, leaderWatch, error) {
	for {
		z, err := e.firstVisible(ctx, s)
		if err != nil {
			return z, leaderWatch{}, err
		}
		if z.Stat.Czxid != 0 {
			// The watch is set before the check, during which the candidate may leave.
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
			if noNode(err) {
				continue // it left in between
			}
			if err != nil {
				return z, leaderWatch{}, err
			}
		}
		w, err := s.Watch(ctx, e.Path, zk.WatchSubtree|zk.WatchAccess) // an ACL may also open a candidate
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
