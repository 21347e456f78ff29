// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"errors"
	"iter"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/internal/zkproto"
)

// These constants index clientWatches.tables, which has one table for each kind
// of watch. The first three kinds are the one-shot watches that the protocol's
// setWatches request distinguishes (WT-31). The last two are persistent
// watches.
const (
	watchData = iota
	watchExist
	watchChild
	watchPersistent
	watchRecursive
	watchTableCount
)

// watchTypes maps each watch table to the type by which the protocol identifies
// its watches, for example in a removeWatches request (WT-27).
var watchTypes = [watchTableCount]zk.WatchType{
	zk.WatchTypeData, zk.WatchTypeData, zk.WatchTypeChildren, zk.WatchTypePersistent, zk.WatchTypePersistentRecursive,
}

// clientWatches holds all watchers of a Client, indexed by the kind of watch
// and then by path, including the chroot. It is guarded by Client.mu.
type clientWatches struct {
	tables  [watchTableCount]map[string]map[*clientWatcher]struct{}
	pending map[string]int // for each path, the number of requests in flight that will set a watch
}

// clientWatcher delivers the events for a path to one caller. Several watchers
// on the same path may share a single watch on the server.
type clientWatcher struct {
	c     *Client
	table int
	path  string       // including the chroot
	only  zk.EventType // the only event type that a persistent watcher wants; 0 for all
	limit int          // how many events a persistent watcher buffers
	ch    chan zk.Event

	// The fields below are guarded by Client.mu.
	dropping bool // EventOverflow was sent because ch was full, and no event has fit since
	ended    bool
	err      error
	forget   func() bool // cancels the callback that ends the watcher when its context is done
}

// events returns the watcher's channel. It returns nil if w is nil, which is
// the case after a read that has set no watch.
func (w *clientWatcher) events() <-chan zk.Event {
	if w == nil {
		return nil
	}
	return w.ch
}

func (t *clientWatches) init() {
	for i := range t.tables {
		t.tables[i] = map[string]map[*clientWatcher]struct{}{}
	}
	t.pending = map[string]int{}
}

func (t *clientWatches) add(w *clientWatcher) {
	at := t.tables[w.table][w.path]
	if at == nil {
		at = map[*clientWatcher]struct{}{}
		t.tables[w.table][w.path] = at
	}
	at[w] = struct{}{}
}

func (t *clientWatches) remove(w *clientWatcher) {
	at := t.tables[w.table][w.path]
	delete(at, w)
	if len(at) == 0 {
		delete(t.tables[w.table], w.path)
	}
}

// end removes a watcher and closes its channel. err is the reason, which
// Watch.Err will return.
func (t *clientWatches) end(w *clientWatcher, err error) {
	if w.ended {
		return
	}
	w.ended, w.err = true, err
	t.remove(w)
	close(w.ch)
	if w.forget != nil {
		w.forget()
	}
}

// endAll is called when the session has ended. It sends EventSession to every
// watcher, and then closes the watcher's channel.
func (t *clientWatches) endAll(s zk.State, err error) {
	for i := range t.tables {
		for _, at := range t.tables[i] {
			for w := range at {
				// This send never blocks, because the channel always has a free
				// slot for EventSession.
				w.ch <- zk.Event{Type: zk.EventSession, Path: w.c.local(w.path), Zxid: -1, State: s}
				t.end(w, err)
			}
		}
	}
}

// send delivers an event to a persistent watcher without blocking. If the
// watcher already has w.limit unread events, send drops the event and delivers
// a single EventOverflow instead. The channel has two slots beyond w.limit: one
// for that EventOverflow, and one for the final EventSession.
func (w *clientWatcher) send(ev zk.Event) {
	switch {
	case w.only != 0 && ev.Type != w.only && ev.Type != zk.EventOverflow:
	case len(w.ch) < w.limit:
		w.dropping = false
		w.ch <- ev
	case !w.dropping:
		w.dropping = true
		w.ch <- zk.Event{Type: zk.EventOverflow, Path: w.c.local(w.path), Zxid: ev.Zxid}
	}
}

// deliver passes an event from the server to every watcher whose path and kind
// match the event (WT-16).
func (t *clientWatches) deliver(c *Client, ev zk.Event) {
	full := ev.Path
	ev.Path = c.local(full)
	once := func(table int) {
		for w := range t.tables[table][full] {
			w.ch <- ev
			t.end(w, nil)
		}
	}
	stay := func(table int, path string) {
		for w := range t.tables[table][path] {
			w.send(ev)
		}
	}
	if ev.Type != zk.EventChildren {
		once(watchData)
		once(watchExist)
	}
	if ev.Type == zk.EventChildren || ev.Type == zk.EventDeleted {
		once(watchChild)
	}
	stay(watchPersistent, full)
	if ev.Type == zk.EventChildren || len(t.tables[watchRecursive]) == 0 {
		return // Recursive watchers do not receive EventChildren (WT-6).
	}
	for path := full; ; path = zkpath.Parent(path) {
		stay(watchRecursive, path)
		if len(path) <= 1 {
			return
		}
	}
}

// setWatchesBatch limits the total size, in bytes, of the paths in one
// setWatches request (WT-30).
const setWatchesBatch = 128 << 10

// restore queues the requests that set all of the client's watches again on the
// new connection cn. since is the last zxid that the client has seen in a
// reply. If the znode of a one-shot watch has changed after that zxid, the
// server fires the watch immediately.
func (t *clientWatches) restore(cn *clientConn, since zk.Zxid) {
	var batch [watchTableCount][]string
	size := 0
	flush := func() {
		op := zkproto.OpSetWatches
		if len(batch[watchPersistent])+len(batch[watchRecursive]) > 0 {
			op = zkproto.OpSetWatches2
		}
		cn.add(&clientCall{op: op}, zkproto.XidSetWatches, func(b []byte) []byte {
			b = zkproto.AppendLong(b, int64(since))
			for i, paths := range batch {
				if i < watchPersistent || op == zkproto.OpSetWatches2 {
					b = zkproto.AppendStrings(b, paths)
				}
			}
			return b
		})
		batch, size = [watchTableCount][]string{}, 0
	}
	for i := range t.tables {
		for path := range t.tables[i] {
			if size > 0 && size+len(path) > setWatchesBatch {
				flush()
			}
			batch[i] = append(batch[i], path)
			size += len(path) + 4
		}
	}
	if size > 0 {
		flush()
	}
}

// resync is called after a reconnection. It sends EventOverflow to all
// persistent watchers, because they have missed any changes that happened while
// the client was disconnected (WT-42).
func (t *clientWatches) resync() {
	for _, table := range [...]int{watchPersistent, watchRecursive} {
		for _, at := range t.tables[table] {
			for w := range at {
				w.send(zk.Event{Type: zk.EventOverflow, Path: w.c.local(w.path), Zxid: -1})
			}
		}
	}
}

// watchOnce arranges for a one-shot watcher to be registered when the reply to
// the read request q arrives. The kind of watch can depend on the reply, so the
// table argument is a function that maps the reply's error code to the kind.
// The new watcher is stored in *to, and is removed when ctx is done.
func (c *Client) watchOnce(ctx context.Context, q *clientRequest, table func(zk.Code) int, to **clientWatcher) {
	q.watch = c.full(q.path)
	exists := q.op == zkproto.OpExists
	q.register = func(code zk.Code) {
		if code == 0 || exists && code == zk.ErrNoNode {
			*to = c.watcher(ctx, table(code), q.watch, 0)
		}
	}
}

// watcher creates and registers a watcher for the server path full. The watcher
// is removed when ctx is done. c.mu must be held.
func (c *Client) watcher(ctx context.Context, table int, full string, only zk.EventType) *clientWatcher {
	w := &clientWatcher{c: c, table: table, path: full, only: only}
	if table >= watchPersistent {
		w.limit = c.cfg.WatchBuffer
		w.ch = make(chan zk.Event, w.limit+2)
	} else {
		w.ch = make(chan zk.Event, 1)
	}
	if c.err != nil {
		w.ch <- zk.Event{Type: zk.EventSession, Path: c.local(full), Zxid: -1, State: c.state}
		w.ended, w.err = true, c.err
		close(w.ch)
		return w
	}
	c.watches.add(w)
	if ctx.Done() != nil {
		w.forget = context.AfterFunc(ctx, func() {
			c.unwatch(w, &zk.Error{Op: "watch", Path: c.local(full), Code: zk.ErrUnavailable, Err: wait.Cause(ctx)})
		})
	}
	return w
}

// unwatch removes a watcher and closes its channel. Where possible, it also
// asks the server to remove the corresponding watch, unless another watcher
// still needs that watch.
func (c *Client) unwatch(w *clientWatcher, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if w.ended {
		return
	}
	c.watches.end(w, err)
	if c.conn == nil || c.closing || c.watches.pending[w.path] > 0 || !c.supportsOpcode(zkproto.OpRemoveWatches) {
		return // The server drops the watch when it fires (if one-shot) or when the connection ends.
	}
	// Choose the watch type for the removal request. If the client has no other
	// watches on the path, use WatchTypeAny, which removes them all. If it has
	// other watches there, they must remain, so name only the type of the watch
	// that has ended.
	t := zk.WatchTypeAny // Servers before 3.9 know this type, but not the types of persistent watches.
	for i := range c.watches.tables {
		if len(c.watches.tables[i][w.path]) == 0 {
			continue
		}
		if i == w.table || w.table < watchPersistent {
			// Do not remove the watch from the server if another watcher shares
			// it. Do not remove a one-shot watch from a path that has other
			// watches either, because ZooKeeper 3.8.0 would remove a persistent
			// watch along with it. The client just ignores the one-shot watch's
			// event when it arrives.
			return
		}
		t = watchTypes[w.table]
	}
	call := &clientCall{op: zkproto.OpRemoveWatches}
	c.conn.add(call, c.nextXid(call.op), watchTypeBody(w.path, t))
}

// watchTypeBody returns the encoder for the body of a checkWatches or
// removeWatches request.
func watchTypeBody(full string, t zk.WatchType) func([]byte) []byte {
	return func(b []byte) []byte { return zkproto.AppendInt(zkproto.AppendString(b, full), int32(t)) }
}

// CheckWatches asks the server whether this client has a watch of type t on
// path. It returns nil if so, and [zk.ErrNoWatch] if not.
func (c *Client) CheckWatches(ctx context.Context, path string, t zk.WatchType) error {
	return c.do(ctx, clientRequest{
		op: zkproto.OpCheckWatches, name: "check watches", path: path, size: len(path), read: true,
		body: watchTypeBody(c.full(path), t),
	})
}

// RemoveWatches removes all watches of type t that this client has on path,
// including watches that other goroutines have set. The channels of those
// watches are closed without an event. RemoveWatches fails with [zk.ErrNoWatch]
// if there is no such watch.
func (c *Client) RemoveWatches(ctx context.Context, path string, t zk.WatchType) error {
	full := c.full(path)
	q := clientRequest{
		op: zkproto.OpRemoveWatches, name: "remove watches", path: path, size: len(path), body: watchTypeBody(full, t),
	}
	q.accepted = func() { c.forgetWatches(full, t) }
	return c.do(ctx, q)
}

// ForgetWatches is like [Client.RemoveWatches], but removes the watches only in
// the client and sends no request. Use it when no server is reachable. If a
// server still has the watches and sends events for them, the client drops
// those events.
func (c *Client) ForgetWatches(path string, t zk.WatchType) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.forgetWatches(c.full(path), t) {
		return &zk.Error{Op: "forget watches", Path: path, Code: zk.ErrNoWatch}
	}
	return nil
}

// forgetWatches removes the watchers of type t on the server path full, and
// reports whether there were any. c.mu must be held.
func (c *Client) forgetWatches(full string, t zk.WatchType) (some bool) {
	for i := range c.watches.tables {
		if t == zk.WatchTypeAny || t == watchTypes[i] {
			for w := range c.watches.tables[i][full] {
				c.watches.end(w, zk.ErrClosed)
				some = true
			}
		}
	}
	return some
}

// Watch is a persistent watch, created by [Client.Watch]. Unlike a one-shot
// watch, it keeps delivering events, and it stays active when the client
// reconnects to another server. It ends when its context is done, when Close is
// called, or when the session ends. A Watch is safe for concurrent use.
type Watch struct{ w *clientWatcher }

// Watch sets a persistent watch on path, which need not exist. The watch
// reports changes until ctx is done, [Watch.Close] is called or the session
// ends.
//
// The watch buffers at most ClientConfig.WatchBuffer unread events. If events
// are lost, because that buffer was full or because the client was
// disconnected, the watch delivers EventOverflow. When you receive
// EventOverflow, read the watched znodes again to catch up, and then continue
// to receive events.
func (c *Client) Watch(ctx context.Context, path string, kind zk.WatchKind) (*Watch, error) {
	mode, table, only := int32(0), watchPersistent, zk.EventType(0)
	switch kind {
	case zk.WatchNode:
	case zk.WatchSubtree:
		mode, table = 1, watchRecursive
	case zk.WatchChildSet:
		only = zk.EventChildren
	default:
		return nil, &zk.Error{
			Op: "watch", Path: path, Code: zk.ErrBadArguments, Err: errors.New("unknown kind of watch"),
		}
	}
	q, err := c.newPathRequest(zkproto.OpAddWatch, "watch", path)
	if err != nil {
		return nil, err
	}
	full := c.full(path)
	var w *clientWatcher
	q.read, q.watch = true, full
	q.body = func(b []byte) []byte { return zkproto.AppendInt(zkproto.AppendString(b, full), mode) }
	q.register = func(code zk.Code) {
		if code == 0 {
			w = c.watcher(ctx, table, full, only)
		}
	}
	if err := c.do(ctx, q); err != nil {
		return nil, err
	}
	return &Watch{w}, nil
}

// Events returns the channel that delivers the watch's events, in zxid order.
// If the session ends, the channel delivers EventSession and is then closed. If
// the caller ends the watch, the channel is closed without a final event.
func (w *Watch) Events() <-chan zk.Event { return w.w.ch }

// Err returns nil while the watch is active. After the Events channel has been
// closed, Err returns the reason: the context's error, [zk.ErrSessionExpired],
// or [zk.ErrClosed] after a call to Close.
func (w *Watch) Err() error {
	w.w.c.mu.Lock()
	defer w.w.c.mu.Unlock()
	return w.w.err
}

// Close ends the watch. It is safe to call Close more than once.
func (w *Watch) Close() { w.w.c.unwatch(w.w, zk.ErrClosed) }

// All returns an iterator over the watch's events. When the watch ends, the
// iterator yields a final pair with a zero Event and the error from
// [Watch.Err]. Breaking out of the loop closes the watch.
func (w *Watch) All() iter.Seq2[zk.Event, error] {
	return func(yield func(zk.Event, error) bool) {
		defer w.Close()
		for ev := range w.Events() {
			if !yield(ev, nil) {
				return
			}
		}
		yield(zk.Event{}, w.Err())
	}
}
