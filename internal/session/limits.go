// SPDX-License-Identifier: Apache-2.0

package session

import (
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// The limits on what a session holds last until it gives something up. Each
// refusal is an ErrLimitReached.

// RejectWatch returns the error of one watch too many.
func (l *Lease) RejectWatch(op, path string) error {
	return l.RejectOverLimit(op, path, zkerr.AtMost("watches of one session (SessionConfig.MaxWatches)",
		l.Limits.Watches)+"; for clients see wire.Limits.Watches, or zkctl serve --max-watches")
}

// RejectEphemeral returns the error of one ephemeral znode too many.
func (l *Lease) RejectEphemeral(op, path string) error {
	return l.RejectOverLimit(op, path, zkerr.AtMost(
		"ephemerals of one session (SessionConfig.MaxEphemerals, Config.MaxEphemerals)", l.Limits.Ephemerals))
}

// RejectOverLimit returns an ErrLimitReached. It also logs it, because a caller
// that takes it for a passing ErrThrottled tries again in silence.
func (l *Lease) RejectOverLimit(op, path, limit string) error {
	if quiet, ok := l.overLimit.Allow(); ok {
		l.Log.Warn("session is at a limit", "session", l.ID, "limit", limit, "more", quiet)
	}
	return &zkerr.Error{Op: op, Path: path, Code: state.ErrThrottled, Err: zkerr.LimitReached(limit)}
}

// AddFeed counts an open feed, unless the session has as many as it may. Call
// RemoveFeed when it has ended.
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
