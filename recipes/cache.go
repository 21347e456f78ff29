// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/watchqueue"
	"github.com/zk/zk/recipes/internal/subtree"
)

// Cache is a copy of one znode, of a directory, or of a whole subtree, which
// follows the tree. You can read it at any time without a lock, as of one zxid,
// and it tells you what has changed.
//
// Layout: none; it works on any znodes.
//
// Cost: no message and no write. It has one local watch, which [zk.Stats] counts
// as two if Depth is 1. It takes one local read for each change; a client reads
// up to 256 changed znodes in one round trip. The copy shares its data with this
// member's tree, and takes some 250 bytes more for each znode. A consumer of
// Changes that does not keep up keeps one old version of the copy alive.
//
// It reads everything again after a change of session, and if changes come faster
// than it can follow. Its watch has room for a burst of 4,096 events by default: 32
// times [zk.Config.WatchBuffer], up to 4,096, but never less than WatchBuffer. A
// client also reads everything again when it reconnects, if it has missed a change
// or there are more than 1,024 znodes below Root. With Depth 1 those do not count.
//
// The copy is a moment behind the member, also for the caller's own writes:
// compare Zxid. Stale says when it may be further behind.
//
// While an ACL closes Root to the session, the cache keeps what it has, and Err and
// Stale say so. A closed znode below Root is left out, with everything below it, until
// it is opened. If the cache had it before it was closed, the old version may stay.
type Cache struct {
	_ noCopy

	Session zk.SessionSource
	Root    string
	Depth   int // 0: the whole subtree; 1: Root alone; 2: Root and its children, and so on

	// Filter, if not nil, says which znodes are shown. It is called on the reader's goroutine.
	Filter func(path string) bool

	now   atomic.Pointer[cacheSnapshot]
	fresh freshness

	mu     sync.Mutex // guards the fields below
	closed bool
	cancel context.CancelFunc // not nil once started
	primed chan struct{}      // closed when the first snapshot is published
	done   chan struct{}      // closed when run has returned
}

// NewCache returns a cache of root and everything below it. Call Start to fill
// it.
func NewCache(s zk.SessionSource, root string) *Cache { return &Cache{Session: s, Root: root} }

// cacheSnapshot is the copy as of one zxid. It is immutable: the cache replaces
// it as a whole.
type cacheSnapshot struct {
	tree     *subtree.Tree
	zxid     zk.Zxid
	walks    int           // how often the tree was read from scratch
	err      error         // why the cache stopped; set in the last snapshot only
	refused  error         // why the session may not read the root; tree is then the last that it could read
	replaced chan struct{} // closed when there is another
}

// ChangeKind says what kind of Change it is.
type ChangeKind uint8

const (
	// Added says that Path is new in the cache: it was created, or was there when
	// Changes began. New is the znode, and Old is zero.
	Added ChangeKind = iota + 1

	// Updated says that the data at Path was written, even if the bytes are the
	// same. Old and New are the znode before and after. If the consumer is slow,
	// several writes become one Updated.
	Updated

	// Removed says that the znode at Path was deleted, by a client or with its
	// session. Old is its last state, and New is zero. If there is another one
	// now, Added follows.
	Removed

	// Reset says that the cache has read everything again, and may have skipped
	// states between the last change and the next. It has no path and no znodes.
	// The changes that follow say what has changed, as always, so a consumer with
	// a copy of its own need not do anything.
	Reset
)

// String names the kind.
func (k ChangeKind) String() string {
	if k >= Added && k <= Reset {
		return [...]string{"added", "updated", "removed", "reset"}[k-1]
	}
	return "none"
}

// Change is one difference between two versions of a Cache. If a znode was
// deleted and created again, it is Removed and Added. A change of a znode's
// children is not a change of the znode.
type Change struct {
	Kind     ChangeKind
	Path     string
	Old, New zk.Znode // zero where there is none: see the kinds
}

// changes lists what leads from one version to another, in the order of
// Cache.Changes.
func changes(from, to *subtree.Tree) []Change {
	return subtree.Diff(from, to, func(old, now zk.Znode) Change {
		switch {
		case now.Path == "":
			return Change{Kind: Removed, Path: old.Path, Old: old}
		case old.Path == "":
			return Change{Kind: Added, Path: now.Path, New: now}
		}
		return Change{Kind: Updated, Path: now.Path, Old: old, New: now}
	})
}

// Start fills the cache, and returns when that is done. If the root does not
// exist, the cache is empty until it is created. From then on the cache follows
// the tree on a goroutine of its own, until Close. If Session is a [*zk.Session],
// it also ends with that; a [*zk.Member] opens another one. ctx bounds only
// Start. If it ends first, the cache continues, and you can call Start again.
// Errors: ctx's, [zk.ErrClosed] after Close, and the reason why the cache could
// not be filled. Once it is filled, a limit of the session only makes it stale.
// Start does not fail if an ACL closes the root: see [Cache.Err].
func (c *Cache) Start(ctx context.Context) error {
	if _, err := session(ctx, c.Session, "start cache", c.Root); err != nil {
		return err
	}
	if c.Depth < 0 {
		return badArgument("start cache", c.Root, "negative depth")
	}
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return c.closedError()
	}
	if c.cancel == nil {
		run, cancel := context.WithCancel(context.Background())
		c.cancel, c.primed, c.done = cancel, make(chan struct{}), make(chan struct{})
		go c.run(run)
	}
	primed := c.primed
	c.mu.Unlock()
	select {
	case <-primed:
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return wait.Cause(ctx)
	}
	return c.now.Load().err
}

func (c *Cache) closedError() error {
	return opError("cache", c.Root, zk.ErrClosed)
}

// Close stops the cache, and waits until it has stopped. You can still read
// what it had.
func (c *Cache) Close() {
	c.mu.Lock()
	c.closed = true
	cancel, done := c.cancel, c.done
	c.mu.Unlock()
	if cancel != nil {
		cancel()
		<-done
	}
}

// Err returns nil while the cache follows the tree. After that it says why the
// cache has stopped: [zk.ErrClosed] after Close, or the session's error. It is
// [zk.ErrNoAuth] while an ACL closes the root, which does not stop the cache.
func (c *Cache) Err() error {
	if at := c.now.Load(); at != nil {
		return cmp.Or(at.err, at.refused)
	}
	return nil
}

// Stale reports whether the copy may be out of date: the cache is not filled or
// has an Err, its session is stale ([zk.Session.Stale]), or it has been reading a
// change for more than 3 s. It takes no I/O. A stale cache can still be read, and
// catches up by itself unless it has stopped.
func (c *Cache) Stale() bool { return c.fresh.stale() }

// tree is the copy as it is now.
func (c *Cache) tree() *subtree.Tree {
	if at := c.now.Load(); at != nil {
		return at.tree
	}
	return nil
}

func (c *Cache) shows(path string) bool { return c.Filter == nil || c.Filter(path) }

// Get returns a znode of the cache. It is false if the cache does not have the
// znode, for example because of Depth or Filter.
func (c *Cache) Get(path string) (zk.Znode, bool) {
	z, ok := c.tree().Get(path)
	if !ok || !c.shows(path) {
		return zk.Znode{}, false
	}
	return z, true
}

// Children yields the names of a znode's children in byte order, as of one
// zxid. It yields nothing if the cache does not have the znode.
func (c *Cache) Children(path string) iter.Seq[string] {
	return func(yield func(string) bool) {
		tree, prefix := c.tree(), strings.TrimSuffix(path, "/")+"/"
		for at := prefix + "\x01"; ; { // this sorts before every child's path
			z, ok := tree.Ceiling(at)
			if !ok || !strings.HasPrefix(z.Path, prefix) {
				return
			}
			if c.shows(z.Path) && !yield(z.Path[len(prefix):]) {
				return
			}
			at = subtree.Beyond(z.Path)
		}
	}
}

// All yields everything in the cache as of one zxid, parents before their
// children, with the children of each directory in byte order.
func (c *Cache) All() iter.Seq2[string, zk.Znode] {
	return func(yield func(string, zk.Znode) bool) {
		c.tree().Ascend(func(z zk.Znode) bool { return !c.shows(z.Path) || yield(z.Path, z) })
	}
}

// Zxid returns the zxid whose state the cache shows. The cache has everything
// that was written up to then.
func (c *Cache) Zxid() zk.Zxid {
	if at := c.now.Load(); at != nil {
		return at.zxid
	}
	return 0
}

// Changes first yields everything in the cache as Added, and then every change.
// If the consumer is slow, or the member catches up from a snapshot, several
// changes of a znode become one. A znode that came and went may then not show.
// Of the changes of one moment, those that are Removed come first, children before
// their parents. Then come the others, parents first. It ends with ctx, when the
// cache is closed, or with the error that has stopped the cache.
func (c *Cache) Changes(ctx context.Context) iter.Seq2[Change, error] {
	return func(yield func(Change, error) bool) {
		var last *cacheSnapshot
		var yielded *subtree.Tree
		err := c.eachSnapshot(ctx, "changes", func(at *cacheSnapshot) bool {
			if last != nil && at.walks != last.walks && !yield(Change{Kind: Reset}, nil) {
				return false
			}
			for _, change := range changes(yielded, at.tree) {
				if c.shows(change.Path) && !yield(change, nil) {
					return false
				}
			}
			last, yielded = at, at.tree
			return true
		})
		if err != nil {
			yield(Change{}, err)
		}
	}
}

// Refreshes yields the cache's Zxid at once, and again whenever the cache has read
// from the tree, even if it found nothing new. Use it in place of Changes if you
// read the cache itself each time, as with All. A transaction is then one step, and
// whatever you have read, a step follows if it is outdated. A slow consumer gets
// only the newest. It ends as Changes does.
func (c *Cache) Refreshes(ctx context.Context) iter.Seq2[zk.Zxid, error] {
	return func(yield func(zk.Zxid, error) bool) {
		err := c.eachSnapshot(ctx, "refreshes", func(at *cacheSnapshot) bool { return yield(at.zxid, nil) })
		if err != nil {
			yield(0, err)
		}
	}
}

// eachSnapshot calls fn with the current snapshot, and then with the newest
// whenever there is another. It returns nil only if fn has returned false.
func (c *Cache) eachSnapshot(ctx context.Context, op string, fn func(*cacheSnapshot) bool) error {
	c.mu.Lock()
	next := c.primed
	c.mu.Unlock()
	if ctx == nil || next == nil {
		return badArgument(op, c.Root, "nil context, or a cache that was not started")
	}
	for {
		select {
		case <-next:
		case <-ctx.Done():
			return wait.Cause(ctx)
		}
		at := c.now.Load()
		if !fn(at) {
			return nil
		}
		if at.err != nil {
			return at.err
		}
		next = at.replaced
	}
}

// run follows the tree, across sessions. It waits at a limit only once the cache is
// filled, because until then Start reports the refusal.
func (c *Cache) run(ctx context.Context) {
	defer close(c.done)
	follow := func(s *zk.Session) error { return c.follow(ctx, s) }
	err := eachSession(ctx, c.Session, "cache", c.Root, follow)
	if atLimit(err) && c.now.Load() != nil {
		err = keepFollowing(ctx, c.Session, "cache", c.Root, follow)
	}
	if ctx.Err() != nil {
		err = c.closedError()
	}
	c.publish(cacheSnapshot{tree: c.tree(), zxid: c.Zxid(), err: err})
}

// publish makes next the current snapshot and wakes the consumers of Changes.
func (c *Cache) publish(next cacheSnapshot) {
	last := c.now.Load()
	next.replaced = make(chan struct{})
	if last != nil {
		next.walks += last.walks
	}
	c.now.Store(&next)
	if last == nil {
		close(c.primed)
	} else {
		close(last.replaced)
	}
}

// follow updates the snapshot after each event, until the watch ends or a read
// fails.
func (c *Cache) follow(ctx context.Context, s *zk.Session) error {
	kind := zk.WatchSubtree
	if c.Depth == 1 {
		kind = zk.WatchNode
	}
	events := watchqueue.New[zk.Event]()
	w, err := s.Watch(watchqueue.NewContext(ctx, events), c.Root, kind|zk.WatchAccess)
	if err != nil {
		return err
	}
	defer w.Close()
	defer c.fresh.stop()
	todo := &subtree.Backlog{Events: events, Whole: true}
	for attempt := 0; ; {
		todo.Drain()
		c.fresh.lacks(todo.Since)
		late := &subtree.Backlog{Events: events}
		err := s.View(ctx, func(v *zk.View) error {
			// The queue now has every event up to v. The late paths are read
			// in this round and again in the next: the watch coalesces events,
			// so a path may have changed again after v without a second event.
			late.Drain()
			// The watch may have ended before v, so events may be missing.
			if todo.Ended || late.Ended {
				return nil
			}
			return c.update(s, v, todo, late)
		})
		switch {
		case errors.Is(err, zk.ErrViewExpired):
			todo.Add(late)
			todo.Whole = true
			if err = awaitNextView(ctx, err, attempt); err != nil {
				return err
			}
			attempt++
			continue
		case err != nil:
			return err
		case late.Ended || todo.Ended:
			return w.Err()
		}
		attempt, todo = 0, late
		todo.Wait()
	}
}

// update publishes a snapshot that matches v. It keeps draining events into
// late, so that the watch does not overflow.
func (c *Cache) update(s *zk.Session, v *zk.View, todo, late *subtree.Backlog) error {
	last := c.now.Load()
	all := &subtree.Backlog{}
	if last != nil && last.refused != nil {
		all.Recheck(c.Root)
	}
	all.Add(todo)
	all.Add(late)
	r := subtree.Reader{Root: c.Root, Depth: c.Depth, View: v, Remote: s.Member() == nil, Pause: late.Drain}
	tree, err := r.Refresh(c.tree(), all)
	if noAuth(err) {
		if last != nil && last.refused == nil {
			s.Logger().Warn(refusedToFollow, "path", c.Root, "err", err)
		}
		c.fresh.stop()
		c.publish(cacheSnapshot{tree: c.tree(), zxid: c.Zxid(), refused: err})
		return nil
	}
	if err != nil {
		return err
	}
	next := cacheSnapshot{tree: tree, zxid: v.Zxid()}
	if all.ReadsAll(c.Root) {
		next.walks = 1
	}
	c.fresh.follows(s, late.Since)
	c.publish(next)
	return nil
}
