// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/zk/zk"
)

// keepAliveInterval is how often an idle stream sends a comment, because
// proxies close silent connections.
const keepAliveInterval = 15 * time.Second

// eventNames are what changes are called in streams. What is not here ends one,
// or makes readers begin anew.
var eventNames = map[zk.EventType]string{
	zk.EventCreated: "created", zk.EventDeleted: "deleted", zk.EventChanged: "changed", zk.EventChildren: "children",
	zk.EventOverflow: "resync",
}

type eventJSON struct {
	Type string `json:"type"`
	Path string `json:"path"`
	Zxid string `json:"zxid"`
}

func showEvent(ev zk.Event) eventJSON {
	return eventJSON{eventNames[ev.Type], ev.Path, ev.Zxid.String()}
}

// serveWatch sends changes as server-sent events until the caller disconnects.
// With ?wait= it sends only the next one, as JSON.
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
	s, err := c.session()
	if err != nil {
		return err
	}
	c.clearWriteDeadline()
	ctx, cancel := c.untilShutdown()
	defer cancel()
	defer c.interruptWrites(ctx)()
	return withHeartbeats(ctx, s, func(ctx context.Context) error {
		w, err := s.Watch(ctx, path, map[string]zk.WatchKind{
			"subtree": zk.WatchSubtree, "node": zk.WatchNode, "children": zk.WatchChildSet,
		}[mode])
		if err != nil {
			return err
		}
		defer w.Close()
		if c.query.Has("wait") {
			return writeNextEvent(c, w, wait)
		}
		return streamEvents(c, w)
	})
}

func writeNextEvent(c *call, w *zk.Watch, wait time.Duration) error {
	t := time.NewTimer(wait)
	defer t.Stop()
	select {
	case ev, ok := <-w.Events():
		if !ok && c.serving.Err() != nil {
			return errShutdown
		}
		if !ok || eventNames[ev.Type] == "" {
			return &zk.Error{Op: "watch", Code: zk.ErrClosed}
		}
		return c.writeJSON(http.StatusOK, showEvent(ev))
	case <-t.C:
		return c.writeNoContent(nil)
	}
}

var errNoStream = reject(http.StatusNotImplemented, "NoStream",
	"what is around this handler does not let answers be written bit by bit")

// streamEvents writes until the caller has gone, or the session has. The first
// event, sync, says that from its zxid on nothing is missed. The event resync
// says that the caller has to read everything again, as after a reconnect.
func streamEvents(c *call, w *zk.Watch) error {
	head, out := c.w.Header(), http.NewResponseController(c.w)
	head.Set("Content-Type", "text/event-stream")
	head.Set("X-Accel-Buffering", "no") // nginx
	if c.r.Method == http.MethodHead {
		return nil
	}
	write := func(name string, ev eventJSON) {
		b, _ := json.Marshal(ev)
		fmt.Fprintf(c.w, "event: %s\nid: %s\ndata: %s\n\n", name, ev.Zxid, b)
	}
	first := "sync"
	if c.r.Header.Get("Last-Event-ID") != "" {
		first = "resync"
	}
	write(first, eventJSON{first, "", w.From().String()})
	if errors.Is(out.Flush(), http.ErrNotSupported) {
		return errNoStream
	}
	silent := time.NewTicker(keepAliveInterval)
	defer silent.Stop()
	for {
		select {
		case ev, ok := <-w.Events():
			if !ok || eventNames[ev.Type] == "" {
				return nil
			}
			write(eventNames[ev.Type], showEvent(ev))
			if len(w.Events()) > 0 {
				continue // they go together
			}
			if out.Flush() != nil {
				return nil
			}
		case <-silent.C:
			fmt.Fprint(c.w, ": still here\n\n")
			if out.Flush() != nil {
				return nil
			}
		}
	}
}
