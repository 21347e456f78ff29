// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"errors"
	"iter"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkpath"
	"github.com/zk/zk/internal/zkproto"
)

// The tables of watches: the three one-shot ones that setWatches names (WT-31),
// and the two persistent ones.
const (
	watchData = iota
	watchExist
	watchChild
	watchPersistent
	watchRecursive
	watchTableCount
)

// watchTypes are the protocol's names for the watches of the tables (WT-27).
var watchTypes = [watchTableCount]zk.WatchType{
	zk.WatchTypeData, zk.WatchTypeData, zk.WatchTypeChildren, zk.WatchTypePersistent, zk.WatchTypePersistentRecursive,
}

// clientWatches has a client's watchers, by table and by full path. The
// client's lock guards it.
type clientWatches struct {
	tables  [watchTableCount]map[string]map[*clientWatcher]struct{}
	pending map[string]int // by path: the requests under way that will set a watch
}

// clientWatcher is the channel of one caller that watches a path. Several may
// share one watch on the server.
type clientWatcher struct {
	c     *Client
	table int
	path  string       // with the chroot
	only  zk.EventType // the one type that a persistent watcher wants; 0 for all
	limit int          // how many events a persistent watcher buffers
	ch    chan zk.Event

	// Guarded by the client's lock.
	dropping bool // it has got EventOverflow, and no event since
	ended    bool
	err      error
	forget   func() bool // stops the callback that ends the watcher with its context
}

// events returns w's channel, or nil if the read has set no watch.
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

// end closes a watcher's channel; err is what ended it.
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

// endAll tells every watcher that the session is over.
func (t *clientWatches) endAll(s zk.State, err error) {
	for i := range t.tables {
		for _, at := range t.tables[i] {
			for w := range at {
				// The channel keeps a place free for this event.
				w.ch <- zk.Event{Type: zk.EventSession, Path: w.c.local(w.path), Zxid: -1, State: s}
				t.end(w, err)
			}
		}
	}
}

// send hands an event to a persistent watcher. Its channel has room for limit
// events, for the marker that says that there were more, and for EventSession.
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

// deliver hands an event to all watchers that it concerns (WT-16).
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
		return // recursive watchers get no EventChildren (WT-6)
	}
	for path := full; ; path = zkpath.Parent(path) {
		stay(watchRecursive, path)
		if len(path) <= 1 {
			return
		}
	}
}

// setWatchesBatch is how many bytes of paths go into one request (WT-30).
const setWatchesBatch = 128 << 10

// restore sets all watches again on a new connection. The server fires at once
// each one-shot watch whose znode has changed after the zxid since.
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

// resync sends EventOverflow to the persistent watchers, because they have
// missed what happened without a connection (WT-42).
func (t *clientWatches) resync() {
	for _, table := range [...]int{watchPersistent, watchRecursive} {
		for _, at := range t.tables[table] {
			for w := range at {
				w.send(zk.Event{Type: zk.EventOverflow, Path: w.c.local(w.path), Zxid: -1})
			}
		}
	}
}

// watchOnce makes the read q set a one-shot watch, which ends with ctx. table
// picks its table by the code of the reply. The watcher is stored in *to.
func (c *Client) watchOnce(ctx context.Context, q *clientRequest, table func(zk.Code) int, to **clientWatcher) {
	q.watch = c.full(q.path)
	exists := q.op == zkproto.OpExists
	q.register = func(code zk.Code) {
		if code == 0 || exists && code == zk.ErrNoNode {
			*to = c.watcher(ctx, table(code), q.watch, 0)
		}
	}
}

// watcher adds a watcher, which ctx ends. c.mu is held.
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

// unwatch ends a watcher. It also removes the watch on the server, unless
// another watcher needs it.
func (c *Client) unwatch(w *clientWatcher, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if w.ended {
		return
	}
	c.watches.end(w, err)
	if c.conn == nil || c.closing || c.watches.pending[w.path] > 0 || !c.supportsOpcode(zkproto.OpRemoveWatches) {
		return // the server's watch ends with its first event, or with the connection
	}
	// The request names one type only if other watches on the path must stay.
	t := zk.WatchTypeAny // servers before 3.9 know this type, but not those of persistent watches
	for i := range c.watches.tables {
		if len(c.watches.tables[i][w.path]) == 0 {
			continue
		}
		if i == w.table || w.table < watchPersistent {
			// Another watcher needs the watch, or it is a one-shot watch, whose event
			// the client will drop. ZooKeeper 3.8.0 would remove a persistent watch
			// together with a one-shot one.
			return
		}
		t = watchTypes[w.table]
	}
	call := &clientCall{op: zkproto.OpRemoveWatches}
	c.conn.add(call, c.nextXid(call.op), watchTypeBody(w.path, t))
}

// watchTypeBody returns the body of checkWatches and removeWatches.
func watchTypeBody(full string, t zk.WatchType) func([]byte) []byte {
	return func(b []byte) []byte { return zkproto.AppendInt(zkproto.AppendString(b, full), int32(t)) }
}

// CheckWatches returns nil if the server has such a watch of this client on
// path, and ErrNoWatch if not.
func (c *Client) CheckWatches(ctx context.Context, path string, t zk.WatchType) error {
	return c.do(ctx, clientRequest{
		op: zkproto.OpCheckWatches, name: "check watches", path: path, size: len(path), read: true,
		body: watchTypeBody(c.full(path), t),
	})
}

// RemoveWatches removes all watches of a type that this client has on path,
// including those of other goroutines. Their channels are closed without an
// event. The error is ErrNoWatch if there were none.
func (c *Client) RemoveWatches(ctx context.Context, path string, t zk.WatchType) error {
	full := c.full(path)
	q := clientRequest{
		op: zkproto.OpRemoveWatches, name: "remove watches", path: path, size: len(path), body: watchTypeBody(full, t),
	}
	q.accepted = func() { c.forgetWatches(full, t) }
	return c.do(ctx, q)
}

// ForgetWatches is RemoveWatches for when no server can be reached: it sends no
// request. A server that still has the watches may send events, which the
// client drops.
func (c *Client) ForgetWatches(path string, t zk.WatchType) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.forgetWatches(c.full(path), t) {
		return &zk.Error{Op: "forget watches", Path: path, Code: zk.ErrNoWatch}
	}
	return nil
}

// forgetWatches ends the watchers of a type on a path, and reports whether
// there were any. c.mu is held.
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

// Watch is a persistent watch of a Client. It remains after an event and after
// a change of servers. It ends with its context, with Close, or with the
// session. It is safe for concurrent use.
type Watch struct{ w *clientWatcher }

// Watch reports what happens to path, which need not exist. It ends with ctx,
// with Close, or with the session. At most ClientConfig.WatchBuffer events wait
// for a slow consumer. EventOverflow says that events were lost, because the
// consumer was too slow, or because the client had no connection: read again,
// then go on.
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

// Events returns the channel of events, in the order of zxids. It is closed
// after an EventSession if the session is over, and without one if the caller
// has ended the watch.
func (w *Watch) Events() <-chan zk.Event { return w.w.ch }

// Err returns why Events was closed: ctx's error, ErrSessionExpired, or
// ErrClosed after Close. Before that it is nil.
func (w *Watch) Err() error {
	w.w.c.mu.Lock()
	defer w.w.c.mu.Unlock()
	return w.w.err
}

// Close ends the watch. You may close twice.
func (w *Watch) Close() { w.w.c.unwatch(w.w, zk.ErrClosed) }

// All yields the events, and at the end the error that ended the watch. If you
// leave the loop, the watch is closed.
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
