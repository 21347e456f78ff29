// SPDX-License-Identifier: Apache-2.0

package session

import (
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// This file has the errors for the limits on how many watches, ephemeral znodes
// and feeds a session may have. All of them match ErrLimitReached. Such an
// error is not temporary: it recurs until the session gives up some of what it
// has.

// RejectWatch returns the error for a watch that would exceed the session's
// limit.
func (l *Lease) RejectWatch(op, path string) error {
	return l.RejectOverLimit(op, path, zkerr.AtMost("watches of one session (SessionConfig.MaxWatches)",
		l.Limits.Watches)+"; for clients see wire.Limits.Watches, or zkctl serve --max-watches")
}

// RejectEphemeral returns the error for an ephemeral znode that would exceed
// the session's limit.
func (l *Lease) RejectEphemeral(op, path string) error {
	return l.RejectOverLimit(op, path, zkerr.AtMost(
		"ephemerals of one session (SessionConfig.MaxEphemerals, Config.MaxEphemerals)", l.Limits.Ephemerals))
}

// RejectOverLimit returns an error that matches both ErrLimitReached and
// ErrThrottled. It also logs a warning, because a caller that mistakes the
// error for temporary throttling would keep retrying without anyone noticing.
func (l *Lease) RejectOverLimit(op, path, limit string) error {
	if quiet, ok := l.overLimit.Allow(); ok {
		l.Log.Warn("session is at a limit", "session", l.ID, "limit", limit, "more", quiet)
	}
	return &zkerr.Error{Op: op, Path: path, Code: state.ErrThrottled, Err: zkerr.LimitReached(limit)}
}

// AddFeed counts a newly opened feed, or returns an error if the session
// already has MaxFeeds open feeds. Call RemoveFeed when the feed ends.
func (l *Lease) AddFeed(op, path string) error {
	if n := l.feeds.Add(1); l.MaxFeeds > 0 && int(n) > l.MaxFeeds {
		l.RemoveFeed()
		return l.RejectOverLimit(op, path, zkerr.AtMost("feeds of one session of a client", l.MaxFeeds)+
			"; follow a common parent, or open another session")
	}
	return nil
}

// RemoveFeed undoes AddFeed.
func (l *Lease) RemoveFeed() { l.feeds.Add(-1) }
