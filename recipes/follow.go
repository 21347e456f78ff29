// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"iter"

	"github.com/zk/zk"
)

// Follow is [zk.Session.Feed] across sessions. When a session ends, it opens a
// feed on the next session of src, after the last update. So it yields each
// transaction once and in order. Between two sessions it yields an update that
// is Stale.
//
// Layout: none; it works on any znodes. Cost: that of one feed.
//
// Set opt.Snapshot to keep a copy of the subtree. Follow then yields a snapshot
// wherever changes are missing, and you need not handle [zk.ErrCompacted].
//
// It ends with ctx, with the errors of Feed, and when src has no other session:
// a [*zk.Member] or [*zk.Remote] is closed, or a [*zk.Session] is over. The error is
// the last thing that it yields. At a limit of the session it logs that and waits.
func Follow(ctx context.Context, src zk.SessionSource, path string, opt zk.FeedOptions) iter.Seq2[zk.Update, error] {
	return func(yield func(zk.Update, error) bool) {
		f := follower{path: path, opt: opt, yield: yield}
		err := keepFollowing(ctx, src, "follow", path, func(s *zk.Session) error {
			err := f.read(ctx, s)
			if sessionOver(err) && !f.deliver(zk.Update{Zxid: f.opt.After, Stale: true}) {
				return nil
			}
			return err
		})
		if err != nil {
			yield(zk.Update{}, err)
		}
	}
}

// follower is the state of Follow that outlives a session.
type follower struct {
	path  string
	opt   zk.FeedOptions // After is the cursor
	stale bool           // as the last update said
	yield func(zk.Update, error) bool
}

// read delivers the feed of one session. It returns nil only if the consumer
// has stopped.
func (f *follower) read(ctx context.Context, s *zk.Session) error {
	opt := f.opt
	// Progress updates move the cursor of a quiet path, which would otherwise
	// be too old for the next session's feed.
	opt.Progress = true
	feed, err := s.Feed(ctx, f.path, opt)
	if err != nil {
		return err
	}
	if !opt.Snapshot { // a snapshot counts only once it is delivered
		f.opt.After = feed.From()
	}
	for u, err := range feed.All() {
		if err != nil || !f.deliver(u) {
			return err
		}
	}
	return nil
}

// deliver moves the cursor, and yields u if the consumer has asked for its kind.
// It reports whether to go on.
func (f *follower) deliver(u zk.Update) bool {
	wanted := len(u.Changes) > 0 || u.Snapshot || u.Stale != f.stale || f.opt.Progress
	f.opt.After, f.stale = u.Zxid, u.Stale
	return !wanted || f.yield(u, nil)
}
