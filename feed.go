// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/session/feed"
	"github.com/zk/zk/internal/state"
)

// FeedOptions configures where a [Feed] starts and what it delivers. With the
// zero value, the feed delivers the transactions that happen after it is
// opened.
type FeedOptions struct {
	// After is the cursor to resume from: the feed starts with the first
	// transaction after this zxid. Use the zxid of an Update or of a View,
	// which may come from any member or client of the ensemble. Zero means that
	// the feed starts now.
	After Zxid

	// Snapshot makes the feed deliver the current contents of the whole
	// subtree, as one Update, in these situations:
	//
	//   - When the feed starts, if After is 0.
	//   - Whenever the member no longer has the changes that the feed needs
	//     next. Without Snapshot, the feed would then fail with ErrCompacted.
	//
	// A snapshot leaves out everything below a znode that the session may not
	// read. If a new ACL makes such a znode readable, the Update of that
	// transaction therefore ends with an EventACL for each readable znode below
	// it. A znode whose data has changed since that transaction may be left
	// out, because a later Update delivers it.
	Snapshot bool

	// Children makes the feed report an EventChildren for the parent after each
	// creation or deletion of a znode. The event is reported even if the
	// session may read only the parent and not the child.
	Children bool

	// Progress makes the feed also deliver Updates that have no changes, to
	// signal that it has caught up with the member that serves it. The first
	// such Update arrives after the initial backlog.
	//
	// Suppose that the feed's subtree is idle while other parts of the tree are
	// being written. With Progress, the feed then delivers an empty Update
	// every few seconds. Each of these Updates has a newer Zxid, so that the
	// consumer's cursor does not become too old to resume from.
	Progress bool
}

// Update is one item that a [Feed] delivers. It usually describes one whole
// transaction.
type Update struct {
	// Zxid is the zxid of the transaction. To resume after this Update, pass it
	// as FeedOptions.After.
	Zxid Zxid

	// Changes lists the changes in the order of the transaction's operations.
	// It includes indirect changes: parents that were created implicitly, each
	// znode of a deleted subtree, and the ephemeral znodes of a session that
	// has ended.
	Changes []Change

	// Snapshot reports that Changes contains the whole subtree as of Zxid, so
	// the consumer should discard what it has built from earlier Updates.
	// Changes then has an EventCreated for each znode that Session.Walk would
	// yield.
	Snapshot bool

	// Stale reports that the ensemble may have newer changes than the feed has
	// delivered. The member that serves the feed confirms that it is up to date
	// in the same way as for a Fresh read. Stale is true if the member has no
	// such confirmation from the last three Config.Heartbeat intervals. On a
	// Remote that hears nothing from its member, Stale becomes true when the
	// session's lease runs out.
	//
	// A stale feed keeps running. Whenever the value of Stale changes, the feed
	// delivers an Update, even if there are no changes to report.
	Stale bool
}

// Change describes what one operation did to one znode.
type Change struct {
	// Type is EventCreated, EventChanged, EventDeleted or EventACL. If
	// FeedOptions.Children is set, it can also be EventChildren.
	Type EventType

	// Znode is the state of the znode after the operation or, for a deletion,
	// its last state before it was deleted. In two cases, only its Path is set:
	// for an EventChildren, and for an EventACL that takes away the session's
	// permission to read the znode.
	Znode
}

// Gone reports whether a consumer that mirrors the tree must remove the znode
// from its copy, because the znode was deleted or the session may no longer
// read it.
//
// While a znode's ACL does not let the session read it, the feed reports no
// changes to that znode, not even its deletion. If a later change of the ACL
// makes the znode readable again, the feed delivers an [EventACL], and reports
// the znode's changes from then on. With [FeedOptions.Snapshot], it delivers
// the znodes below it too.
func (c Change) Gone() bool {
	return c.Type == EventDeleted || c.Type == EventACL && c.Stat == Stat{}
}

// Feed is a stream of the changes in a subtree. Open one with [Session.Feed]. A
// Feed delivers each transaction exactly once and in order, and ends with an
// error if it cannot do so. It is safe for concurrent use.
type Feed struct {
	_       noCopy
	from    Zxid
	updates chan Update
	stop    context.CancelCauseFunc
	done    chan struct{} // closed after err is set, and before updates is closed
	err     error
}

// Feed opens a stream of the changes at and below path, which need not exist.
// Unlike a [Watch], a feed includes the data of the znodes, and can resume from
// a cursor on any member or client. A member that has not yet reached the
// cursor catches up first.
//
// The feed ends when ctx is done, when it is closed, or when the session ends.
// To keep following changes after a session expires, use recipes.Follow.
//
// The feed reports a change only if the znode's ACL at the time of the change
// lets the session read the znode. It never reports changes at or below
// /zookeeper.
//
// A slow consumer does not delay writes. However, the member keeps only
// [Config.FeedBytes] of recent changes, so a consumer can fall too far behind
// to continue.
//
// Feed can fail with:
//
//   - [ErrCompacted] if the cursor in [FeedOptions.After] is too old. The error
//     also matches [ErrOtherHistory] if the cursor comes from another ensemble,
//     or from writes that this ensemble has lost.
//   - [ErrBadArguments] if path is at or below /zookeeper.
//   - [ErrNoAuth] if the feed has to deliver a snapshot of the subtree, and the
//     session may not read path.
//   - [ErrUnimplemented] if the member keeps no changes for feeds (see
//     [Config.FeedBytes]).
//   - [ErrLimitReached] if a client's session already has 1,024 feeds.
func (s *Session) Feed(ctx context.Context, path string, opt FeedOptions) (*Feed, error) {
	r := &feedReader{s: s, at: s.target("feed", path), opt: opt, cursor: opt.After}
	if err := s.beginRead(ctx, &r.at, nil); err != nil {
		return nil, err
	}
	switch {
	case opt.After < 0:
		return nil, reject("feed", path, ErrBadArguments, "the cursor is negative")
	case state.Reserved(r.at.Full):
		return nil, reject("feed", path, ErrBadArguments, "/zookeeper has no feed: use a watch")
	}
	if err := s.lease.AddFeed("feed", path); err != nil {
		return nil, public(err)
	}
	from, first, err := r.start(ctx)
	if err != nil {
		s.lease.RemoveFeed()
		return nil, err
	}
	ctx, stop := context.WithCancelCause(ctx)
	f := &Feed{from: from, updates: make(chan Update), stop: stop, done: make(chan struct{})}
	go func() {
		defer close(f.updates)
		defer close(f.done)
		defer s.lease.RemoveFeed()
		defer stop(nil)
		f.err = r.run(ctx, first, f.updates)
		if context.Cause(ctx) == errFeedClosed {
			f.err = &Error{Op: "feed", Path: path, Code: ErrClosed}
		}
	}()
	return f, nil
}

var errFeedClosed = errors.New("the feed was closed")

// Updates returns the channel on which the feed delivers its updates. The
// channel is closed when the feed ends, and [Feed.Err] then returns the reason.
func (f *Feed) Updates() <-chan Update { return f.updates }

// From returns the zxid at which the feed starts: every change after this zxid
// is delivered. If the feed starts with a snapshot, From is the snapshot's
// zxid. Otherwise it is [FeedOptions.After] or, if that was 0, the zxid at
// which the feed was opened.
func (f *Feed) From() Zxid { return f.from }

// Err returns nil while the feed is running, and afterwards the reason why it
// ended. The reason is [ErrCompacted] if the consumer fell too far behind, the
// context's error if the context is done, the session's error if the session
// has ended, or [ErrClosed] after Close.
func (f *Feed) Err() error {
	select {
	case <-f.done:
		return f.err
	default:
		return nil
	}
}

// All returns an iterator over the feed's updates. When the feed ends, the
// iterator yields the error that ended it. Breaking out of the loop closes the
// feed.
func (f *Feed) All() iter.Seq2[Update, error] {
	return func(yield func(Update, error) bool) {
		defer f.Close()
		for u := range f.updates {
			if !yield(u, nil) {
				return
			}
		}
		yield(Update{}, f.err)
	}
}

// Close ends the feed and waits for its goroutine to exit. It is safe to call
// Close more than once.
func (f *Feed) Close() {
	f.stop(errFeedClosed)
	<-f.done
}

// feedReader reads changes from the session's backend, one page at a time, and
// groups them into one Update per transaction.
type feedReader struct {
	s   *Session
	at  session.Target
	opt FeedOptions

	cursor   Zxid
	stale    bool // the value of Stale in the last Update
	caughtUp bool // the last page included everything that the member had applied
}

// start reads the first page, or the initial snapshot, without waiting for new
// changes. It returns the zxid at which the feed begins, and the first updates.
func (r *feedReader) start(ctx context.Context) (from Zxid, first []Update, err error) {
	from = r.cursor
	if from == 0 {
		r.cursor = feed.Now
	}
	if first, err = r.next(ctx); err != nil {
		return 0, nil, err
	}
	if from == 0 && r.opt.Snapshot {
		if first, err = r.snapshot(ctx); err != nil {
			return 0, nil, err
		}
	}
	if from == 0 || len(first) > 0 && first[0].Snapshot {
		from = r.cursor
	}
	return from, first, nil
}

// run sends the given updates to out, and then keeps reading and sending
// further updates until an error occurs.
func (r *feedReader) run(ctx context.Context, updates []Update, out chan<- Update) (err error) {
	for ; err == nil; updates, err = r.next(ctx) {
		for i := range updates {
			select {
			case out <- updates[i]:
				// Drop the reference, so that a large snapshot does not stay in
				// memory while r.next waits for more changes.
				updates[i] = Update{}
			case <-ctx.Done():
				return canceled(ctx, r.at.Op, r.at.Path)
			case <-r.s.Done():
				return public(r.s.lease.Check(ctx, r.at.Op, r.at.Path))
			}
		}
	}
	return err
}

// next reads one page of changes and returns it as a list of updates, which may
// be empty. If the reader has caught up, the call waits until the member has
// something new.
func (r *feedReader) next(ctx context.Context) ([]Update, error) {
	if err := r.s.lease.Check(ctx, r.at.Op, r.at.Path); err != nil {
		return nil, public(err)
	}
	q := feed.Query{After: r.cursor, Children: r.opt.Children, Wait: r.caughtUp, Stale: r.stale}
	p, err := r.s.lease.Backend.Changes(ctx, r.at, q)
	if r.opt.Snapshot && errors.Is(err, ErrCompacted) {
		return r.snapshot(ctx)
	}
	if err != nil {
		return nil, public(err)
	}
	var updates []Update
	var revealed []Change
	changes, first := make([]Change, len(p.Changes)), 0
	for i := range p.Changes {
		c := &p.Changes[i]
		changes[i] = r.change(c)
		if r.opt.Snapshot && c.Kind == state.ACLChanged && !changes[i].Gone() && slices.Contains(p.Opened, c.Path) {
			below, err := r.reveal(ctx, c)
			if err != nil {
				return nil, err
			}
			revealed = append(revealed, below...)
		}
		if end := i + 1; end == len(changes) || p.Changes[end].Zxid != c.Zxid {
			all := append(changes[first:end:end], revealed...)
			updates = append(updates, Update{Zxid: c.Zxid, Changes: all, Stale: p.Stale})
			r.cursor, r.stale, first, revealed = c.Zxid, p.Stale, end, nil
		}
	}
	if p.Stale != r.stale || r.opt.Progress && !p.More && (p.Through > r.cursor || !r.caughtUp) {
		updates = append(updates, Update{Zxid: p.Through, Stale: p.Stale})
	}
	r.cursor, r.stale, r.caughtUp = p.Through, p.Stale, !p.More
	return updates, nil
}

// reveal returns an EventACL for each znode below the directory that opening
// has made readable, because snapshots have left those znodes out. The events
// belong in the Update of opening, so that no cursor can separate them from it.
//
// The member keeps no old versions of the tree, so reveal reads the current
// one. It skips the znodes that have changed since opening, because the feed is
// yet to deliver those changes.
func (r *feedReader) reveal(ctx context.Context, opening *feed.Change) ([]Change, error) {
	dir := r.s.local(opening.Path)
	_, changes, err := r.readTree(ctx, dir, EventACL)
	if errors.Is(err, ErrNoAuth) { // closed again; its next opening reveals the znodes
		return nil, nil
	}
	return slices.DeleteFunc(changes, func(c Change) bool { return c.Path == dir || c.Stat.Mzxid > opening.Zxid }), err
}

func (r *feedReader) change(c *feed.Change) Change {
	out := Change{EventType(c.Kind), Znode{Path: r.s.local(c.Path), Data: c.Data}}
	if c.Kind == state.ACLChanged {
		out.Type = EventACL
	}
	if c.Stat != (state.Stat{}) {
		out.Stat = publicStat(&c.Stat)
	}
	return out
}

// snapshot reads the whole subtree, and moves the cursor to its zxid.
func (r *feedReader) snapshot(ctx context.Context) ([]Update, error) {
	at, changes, err := r.readTree(ctx, r.at.Path, EventCreated)
	if err != nil {
		return nil, err
	}
	r.cursor, r.caughtUp = at, false
	return []Update{{Zxid: at, Changes: changes, Snapshot: true, Stale: r.stale}}, nil
}

// readTree returns a change of the given type for root and for each znode below
// it, all as of the zxid at. It returns no changes if root does not exist.
func (r *feedReader) readTree(ctx context.Context, root string, typ EventType) (at Zxid, changes []Change, err error) {
	for {
		err := r.s.View(ctx, func(v *View) error {
			at, changes = v.Zxid(), nil
			for z, err := range v.Walk(root) {
				switch {
				case err != nil:
					return err
				case ctx.Err() != nil:
					return canceled(ctx, r.at.Op, r.at.Path)
				case r.at.Full != "/" || !state.Reserved(z.Path):
					changes = append(changes, Change{typ, z})
				}
			}
			return nil
		})
		switch {
		case err == nil || errors.Is(err, ErrNoNode):
			return at, changes, nil
		case !errors.Is(err, ErrViewExpired):
			return 0, nil, err
		}
	}
}
