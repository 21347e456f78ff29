// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
)

// keepAliveInterval is how often an event stream sends a comment line, so that
// proxies do not close the connection as idle.
const keepAliveInterval = 15 * time.Second

var watchKinds = map[string]zk.WatchKind{"subtree": zk.WatchSubtree, "node": zk.WatchNode, "children": zk.WatchChildSet}

// serveWatch streams changes as server-sent events until the caller
// disconnects. With ?wait=, the request is a long poll instead, whose response
// has only the events of the next transaction, as JSON.
func serveWatch(c *call) error {
	path, err := c.path()
	if err != nil {
		return err
	}
	mode, err := c.choice("mode", "subtree", "node", "children")
	if err != nil {
		return err
	}
	wait, err := c.duration("wait", 0)
	if err != nil {
		return err
	}
	after, err := readCursor(c)
	if err != nil {
		return err
	}
	s, err := c.session()
	if err != nil {
		return err
	}
	c.clearWriteDeadline()
	ctx, cancel := c.untilShutdown()
	defer cancel()
	follow := func(ctx context.Context) error {
		defer c.interruptWrites(ctx)()
		f := &follower{s: s, path: path, kind: watchKinds[mode], withData: c.has("data")}
		defer f.close()
		missed, err := f.open(ctx, after)
		switch {
		case err != nil:
		case c.query.Has("wait"):
			err = answerPoll(ctx, c, f, missed, wait)
		default:
			return streamEvents(ctx, c, f, missed)
		}
		if err != nil && c.serving.Err() != nil {
			return errShutdown
		}
		return err
	}
	return withHeartbeats(ctx, s, func(ctx context.Context) error {
		if c.query.Has("wait") && wait <= maxRefusals*keepAliveInterval { // too short to be worth checking again
			return follow(ctx)
		}
		return c.whileAuthorized(ctx, follow)
	})
}

// lostCursor is a cursor that is older than any change that a member keeps. It
// replaces a cursor that cannot be used, so that the caller gets a resync
// event.
const lostCursor zk.Zxid = 1

// readCursor returns the zxid after which the caller wants to receive changes,
// or 0 if the request gives none. The Last-Event-ID header takes precedence
// over ?after=, because a browser reconnects with the original URL, whose
// cursor is outdated by then.
func readCursor(c *call) (after zk.Zxid, err error) {
	parse := func(text string) (zk.Zxid, bool) {
		z, err := strconv.ParseUint(strings.TrimPrefix(text, "0x"), 16, 63)
		return max(zk.Zxid(z), lostCursor), err == nil
	}
	var ok bool
	if c.query.Has("after") {
		if after, ok = parse(c.query.Get("after")); !ok {
			return 0, badRequest("after is a zxid such as 0x1f")
		}
	}
	if text := c.r.Header.Get("Last-Event-ID"); text != "" {
		if after, ok = parse(text); !ok {
			return lostCursor, nil // no error, because a browser's EventSource would stop reconnecting
		}
	}
	return after, nil
}

// answerPoll serves a long poll. It responds with the events of the next
// transaction that matches the request, or with status 204 if there is none
// within wait. The Zk-Zxid header has the cursor for the next poll. The
// Zk-Stale header is set if this member is not known to be up to date.
func answerPoll(ctx context.Context, c *call, f *follower, missed bool, wait time.Duration) (err error) {
	t := time.NewTimer(wait)
	defer t.Stop()
	var events []eventJSON
	if missed {
		events = append(events, f.notice("resync"))
	}
	for len(events) == 0 && err == nil {
		timer := t.C
		if !f.caughtUp { // ignore the timer until all past changes have been read, however short the wait
			timer = nil
		}
		events, err = f.next(ctx, timer)
	}
	c.w.Header().Set("Zk-Zxid", f.cursor.String())
	if f.stale {
		c.w.Header().Set("Zk-Stale", "true")
	}
	switch {
	case err == nil:
		return c.writeJSON(http.StatusOK, struct {
			eventJSON
			Rest []eventJSON `json:"rest,omitempty"`
		}{events[0], events[1:]})
	case err != errTimerFired:
		return err
	}
	return c.writeNoContent(nil)
}

var errNoStream = reject(http.StatusNotImplemented, "NoStream",
	"what is around this handler does not let answers be written bit by bit")

// streamEvents writes server-sent events until ctx is done or the session ends.
// Besides changes to znodes, it sends these events:
//
//   - A "sync" event starts the stream, and promises that no change after its
//     zxid will be missed.
//   - A "resync" event says that changes were missed, so the caller must read
//     everything again. It may start the stream in place of "sync".
//   - A "stale" event says that the member has lost contact with the leader,
//     and a "current" event says that the contact is restored.
func streamEvents(ctx context.Context, c *call, f *follower, missed bool) error {
	head, out := c.w.Header(), http.NewResponseController(c.w)
	head.Set("Content-Type", "text/event-stream")
	head.Set("X-Accel-Buffering", "no") // tells nginx not to buffer the stream
	if c.r.Method == http.MethodHead {
		return nil
	}
	write := func(ev eventJSON) {
		id := "id: " + f.cursor.String() + "\n"
		if ev.More { // omit the ID, so that a caller that reconnects here gets the whole transaction again
			id = ""
		}
		b, _ := json.Marshal(ev)
		fmt.Fprintf(c.w, "event: %s\n%sdata: %s\n\n", ev.Type, id, b)
	}
	first := "sync"
	if missed {
		first = "resync"
	}
	write(f.notice(first))
	if errors.Is(out.Flush(), http.ErrNotSupported) {
		return errNoStream
	}
	silent := time.NewTicker(keepAliveInterval)
	defer silent.Stop()
	for {
		wasStale := f.stale
		events, err := f.next(ctx, silent.C)
		switch {
		case err == errTimerFired: // send the ID too, so that the cursor for a quiet path does not get too old
			fmt.Fprintf(c.w, ": still here\nid: %v\n\n", f.cursor)
		case err != nil:
			return nil
		case f.stale && !wasStale:
			events = append(events, f.notice("stale"))
		case wasStale && !f.stale:
			events = append(events, f.notice("current"))
		}
		for _, ev := range events {
			write(ev)
		}
		if out.Flush() != nil {
			return nil
		}
	}
}
