// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
)

// eventJSON is an event in an event stream or in the response to a long poll.
type eventJSON struct {
	Type     string    `json:"type"`
	Path     string    `json:"path"`
	Zxid     string    `json:"zxid"`
	More     bool      `json:"more,omitempty"` // another event of the same transaction follows
	Data     *string   `json:"data,omitempty"`
	Encoding string    `json:"encoding,omitempty"`
	Stat     *statJSON `json:"stat,omitempty"`
}

// reservedPath is the root of ZooKeeper's system znodes, which the change feed
// does not cover.
const reservedPath = "/zookeeper"

// follower produces the events for one event stream or long poll. It normally
// reads the change feed of the requested path. It uses a watch where no feed is
// available, which is the case for /zookeeper and on a member that keeps no
// feed.
type follower struct {
	s        *zk.Session
	path     string
	kind     zk.WatchKind
	withData bool

	feed  *zk.Feed  // nil if only a watch is used
	watch *zk.Watch // nil if only a feed is used

	cursor   zk.Zxid // next has returned all events up to this zxid
	caughtUp bool    // the feed has delivered all changes that the member had when the feed was opened
	stale    bool
}

// open starts following the changes that come after the given zxid. A zxid of 0
// means to start with the next change. If open cannot resume at the given zxid,
// it also starts with the next change, and returns true to say that changes may
// have been missed.
func (f *follower) open(ctx context.Context, after zk.Zxid) (missed bool, err error) {
	if !zkpath.Within(f.path, reservedPath) {
		missed, err = f.openFeed(ctx, after)
		if err == nil && f.path == "/" && f.kind == zk.WatchSubtree {
			f.watch, err = f.s.Watch(ctx, reservedPath, f.kind)
		}
		if !errors.Is(err, zk.ErrUnimplemented) {
			return missed, err
		}
	}
	if f.watch, err = f.s.Watch(ctx, f.path, f.kind); err != nil {
		return false, err
	}
	f.cursor, f.caughtUp = f.watch.From(), true
	return after != 0 && after != f.cursor, nil
}

func (f *follower) openFeed(ctx context.Context, after zk.Zxid) (missed bool, err error) {
	opt := zk.FeedOptions{After: after, Children: f.kind != zk.WatchSubtree, Progress: true}
	f.feed, err = f.s.Feed(ctx, f.path, opt)
	missed = errors.Is(err, zk.ErrCompacted)
	if missed {
		opt.After = 0
		f.feed, err = f.s.Feed(ctx, f.path, opt)
	}
	if err == nil {
		f.cursor = f.feed.From()
	}
	return missed, err
}

func (f *follower) close() {
	if f.feed != nil {
		f.feed.Close()
	}
	if f.watch != nil {
		f.watch.Close()
	}
}

// notice returns an event that describes the stream itself, such as "resync",
// instead of a change to a znode.
func (f *follower) notice(name string) eventJSON {
	return eventJSON{Type: name, Zxid: f.cursor.String()}
}

// errTimerFired is returned by next if the timer fires before a change arrives.
var errTimerFired = errors.New("the timer has fired")

// next waits for the next update, and returns the events of at most one
// transaction. It returns no events if the update affected only the follower's
// own state, such as its cursor.
func (f *follower) next(ctx context.Context, timer <-chan time.Time) ([]eventJSON, error) {
	var updates <-chan zk.Update
	var events <-chan zk.Event
	if f.feed != nil {
		updates = f.feed.Updates()
	}
	if f.watch != nil {
		events = f.watch.Events()
	}
	select {
	case <-timer:
		return nil, errTimerFired
	case u, ok := <-updates:
		if ok {
			f.cursor, f.stale, f.caughtUp = u.Zxid, u.Stale, f.caughtUp || len(u.Changes) == 0
			return f.eventsOf(u), nil
		}
		if err := f.feed.Err(); !errors.Is(err, zk.ErrCompacted) {
			return nil, err
		}
		_, err := f.openFeed(ctx, 0)
		return []eventJSON{f.notice("resync")}, err
	case ev, ok := <-events:
		if !ok || ev.Type == zk.EventSession {
			return nil, &zk.Error{Op: "watch", Code: zk.ErrClosed}
		}
		if f.feed == nil {
			f.cursor = ev.Zxid
		}
		if ev.Type == zk.EventOverflow {
			return []eventJSON{f.notice("resync")}, nil
		}
		return []eventJSON{{Type: ev.Type.String(), Path: ev.Path, Zxid: ev.Zxid.String()}}, nil
	}
}

// eventsOf converts the changes in u to events, and leaves out the changes that
// the request did not ask for.
func (f *follower) eventsOf(u zk.Update) (events []eventJSON) {
	for _, c := range u.Changes {
		ev := eventJSON{Type: c.Type.String(), Path: c.Path, Zxid: u.Zxid.String(), More: true}
		switch {
		case f.kind != zk.WatchSubtree && c.Path != f.path,
			f.kind == zk.WatchChildSet && c.Type != zk.EventChildren,
			c.Type == zk.EventACL && !f.withData,
			c.Type == zk.EventChildren && len(events) > 0 && events[len(events)-1] == ev:
			continue
		}
		if f.withData && c.Stat != (zk.Stat{}) {
			ev.Data, ev.Encoding = showData(c.Data, "")
			ev.Stat = showStat(c.Stat)
		}
		events = append(events, ev)
	}
	if len(events) > 0 {
		events[len(events)-1].More = false
	}
	return events
}
