// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/subtree"
)

// Atomically runs fn as an optimistic read-modify-write transaction. fn reads
// from a snapshot of the tree through tx, and its writes are buffered. If
// nothing that fn has read has changed by the time it returns, Atomically
// applies all the writes together. Otherwise the transaction has a conflict,
// and Atomically runs fn again on a newer snapshot. Committed transactions are
// strictly serializable.
//
//	err := recipes.Atomically(ctx, m, func(tx *recipes.Tx) error {
//		next, _, err := tx.Get("/app/next")
//		if err != nil {
//			return err
//		}
//		return tx.Set("/app/current", next)
//	})
//
// fn runs on the caller's goroutine. It should have no side effects, because it
// runs again after each conflict, and also if a client reconnects to another
// member. If fn returns an error or panics, Atomically stops and applies
// nothing.
//
// Atomically can fail in these ways:
//
//   - Atomically returns the error that fn returned, or the context's error.
//   - It returns [ErrLost] or [ErrReleased] if a Held that was passed to
//     [Tx.Guard] has ended.
//   - It returns [zk.ErrViewExpired] if fn took so long that the snapshot could
//     not be kept.
//   - It can return the usual write errors. If [zk.MaybeApplied] is true for
//     such an error, the transaction may have been committed.
//
// # Stale snapshots
//
// The first run of fn reads from the member that serves the session, and that
// member may lag behind the ensemble. If fn writes, a stale snapshot can cause
// a conflict, after which fn runs again. If fn only reads, or returns an error,
// its result may be based on the stale data. Pass [zk.Linearizable] to make the
// first snapshot current.
//
// # Cost
//
// If src is a member, fn reads from that member's own copy of the tree. The
// commit costs one write, and is skipped if fn wrote nothing.
//
// The commit may have at most [zk.Config.MaxTxnOps] operations. This limit
// covers fn's own writes, and also the operations that Atomically adds to
// detect conflicts. It adds one or two for each znode that fn read, and one for
// each child that fn listed.
//
// Each attempt that ends in a conflict costs a write too. To limit conflicts,
// transactions that compete for a znode wait in a queue and run in turn. A
// transaction joins the queue after two conflicts, or if transactions of other
// members are already waiting in it. Joining costs one write. Several
// transactions of the same member share one place in the queue.
//
// A transaction that does not get its turn within a second may go ahead without
// it. It then pauses after repeated conflicts, for a time that grows with their
// number and with how long an attempt takes. If many transactions compete for a
// znode of 1 KiB or more, the pause also grows with the length of the queue, and
// with the size of the transaction's writes or of the contended znodes, whichever
// is smaller. The pause ends early if the transaction's turn comes.
//
// # Znodes
//
// Atomically works on any znodes. Its wait queues, one for each contended
// znode, are children of /atomically-lock. That znode is deleted automatically
// when it is empty.
func Atomically(ctx context.Context, src zk.SessionSource, fn func(tx *Tx) error, opt ...zk.ReadOption) error {
	if fn == nil {
		return fault.BadArgument("atomically", "", "nil function")
	}
	return call.OnSession(ctx, src, "atomically", "/", func(s *zk.Session) error { return atomically(ctx, s, fn, opt) })
}

func atomically(ctx context.Context, s *zk.Session, fn func(tx *Tx) error, opt []zk.ReadOption) error {
	var t cas.Ticket
	defer t.End()
	var previous *Tx
	for conflicts := 0; ; {
		t.ReadAt = time.Now()
		tx := &Tx{session: s, read: map[string]*txNode{}}
		err := s.View(ctx, func(v *zk.View) error {
			tx.view = v
			defer func() { tx.view = nil }()
			return fn(tx)
		}, opt...)
		// The snapshot ended because the client reconnected to another member,
		// not because fn was slow, so run fn again.
		if errors.Is(tx.failed, zk.ErrUnavailable) {
			continue
		}
		if tx.failed != nil {
			err = tx.failed
		}
		if err != nil {
			return err
		}
		waited, err := tx.awaitWriters(ctx, &t)
		if err != nil {
			return err
		}
		if !waited {
			again, err := tx.commit(ctx, &t)
			if !again {
				return err
			}
			conflicts++
			t.ContendedBytes = min(tx.writtenBytes(), tx.changedBytes(previous))
			if _, err := t.Await(ctx, s, conflictQueuePath(tx.conflictPath), conflicts); err != nil {
				return err
			}
		}
		// The next snapshot need not be linearizable, because this member has
		// already applied the conflicting write.
		opt, previous = nil, tx
	}
}

// writtenBytes returns the total size of the data that the transaction writes.
func (tx *Tx) writtenBytes() (n int) {
	for _, op := range tx.writes {
		n += len(op.Data())
	}
	return n
}

// changedBytes returns the total size of the znodes that two runs of the
// transaction have both read, and that other writers have changed in between.
// previous is the earlier run, or nil if there was none.
func (tx *Tx) changedBytes(previous *Tx) (n int) {
	if previous == nil {
		return 0
	}
	for _, now := range tx.order {
		if was := previous.read[now.path]; was != nil && was.stat.Mzxid != now.stat.Mzxid {
			n += now.stat.DataLength
		}
	}
	return n
}

// atomicallyLockDir holds the wait queues of conflicting transactions.
const atomicallyLockDir = "/atomically-lock"

func conflictQueuePath(path string) string {
	return zkpath.Join(atomicallyLockDir, strings.ReplaceAll(path, "/", ":"))
}

// awaitWriters lets other writers go first if they are queued for a znode that
// the transaction has read. If it reports that it waited, those writers may
// have changed the data, so the transaction must run again.
func (tx *Tx) awaitWriters(ctx context.Context, t *cas.Ticket) (waited bool, err error) {
	if len(tx.writes) == 0 {
		return false, nil
	}
	conflicts := 0
	if !cas.HasWaiters(ctx, tx.session, atomicallyLockDir) {
		// A negative count tells await that every wait queue is empty, which
		// saves a read for each znode.
		conflicts = -1
		if !cas.AnyWriterGroup() {
			return false, nil
		}
	}
	for i := 0; i < len(tx.order) && !t.Joined() && !waited && err == nil; i++ {
		waited, err = t.Await(ctx, tx.session, conflictQueuePath(tx.order[i].path), conflicts)
	}
	return waited, err
}

// Tx reads and writes the tree during one run of the function passed to
// [Atomically]. Paths are interpreted as they are by the session that
// Atomically uses.
//
// Use a Tx only on the goroutine that runs that function. After the function
// has returned, the methods of the Tx fail with [zk.ErrClosed].
type Tx struct {
	_ noCopy

	session *zk.Session
	view    *zk.View
	failed  error // set if the snapshot has expired, so that the reads cannot be trusted

	read         map[string]*txNode
	order        []*txNode // the values of read, in the order in which they were first read
	held         []*Held
	writes       []zk.Op
	conflictPath string // the znode whose change made the commit fail
}

// txNode is what a transaction knows of a znode: its state in the snapshot, and
// the effect of the transaction's own writes.
type txNode struct {
	path    string
	existed bool // the znode exists in the snapshot
	stat    zk.Stat
	names   []string // the names of its children in the snapshot, if they were listed

	listed    bool // the transaction depends on the set of children
	versioned bool // the transaction depends on the data

	exists  bool
	created bool // the transaction has created the znode
	written bool // the transaction has created, set or deleted the znode
	data    string
	owner   zk.SessionID
	added   map[string]bool // children that the transaction has created
	deleted map[string]bool // children that the transaction has deleted
	unnamed int             // number of new sequential children, whose names are not known yet
}

// lookupNode returns the znode at path as the transaction sees it. It adds the
// znode's existence or absence to the read set, which is what the commit checks
// for changes.
func (tx *Tx) lookupNode(op, path string) (*txNode, error) {
	if tx.view == nil {
		return nil, fault.OpError(op, path, zk.ErrClosed)
	}
	if n := tx.read[path]; n != nil {
		return n, nil
	}
	z, err := tx.view.Get(path)
	if err != nil && !fault.NoNode(err) {
		return nil, tx.noteViewError(err)
	}
	n := &txNode{
		path:    path,
		existed: err == nil,
		stat:    z.Stat,
		exists:  err == nil,
		data:    z.Data,
		owner:   z.Stat.EphemeralOwner,
	}
	tx.read[path] = n
	tx.order = append(tx.order, n)
	return n, nil
}

// lookupExisting is lookupNode for a znode that must exist.
func (tx *Tx) lookupExisting(op, path string) (*txNode, error) {
	n, err := tx.lookupNode(op, path)
	if err == nil && !n.exists {
		return nil, fault.OpError(op, path, zk.ErrNoNode)
	}
	return n, err
}

// noteViewError returns err. If err says that the snapshot has expired, it also
// records err, so that the transaction fails even if the user's function
// ignores the error.
func (tx *Tx) noteViewError(err error) error {
	if errors.Is(err, zk.ErrViewExpired) {
		tx.failed = err
	}
	return err
}

// listChildren loads the names of n's children from the snapshot. It adds each
// child to the read set, so that the commit fails if a child has been deleted.
func (tx *Tx) listChildren(op string, n *txNode) error {
	if n.listed || !n.existed {
		return nil
	}
	n.names = nil
	err := subtree.EachChild(tx.view, n.path, func(name string) error {
		n.names = append(n.names, name)
		_, err := tx.lookupNode(op, zkpath.Join(n.path, name))
		return err
	})
	n.listed = err == nil
	return tx.noteViewError(err)
}

// Get returns the data and the Stat of a znode. The data includes the
// transaction's own writes, and Stat.DataLength is the length of that data. The
// other fields of the Stat describe the znode as it was in the snapshot, before
// those writes. If the transaction itself has created the znode, only
// DataLength and EphemeralOwner are set, because the other fields are not known
// before the commit.
//
// Get returns [zk.ErrNoNode] if the znode does not exist. That result counts as
// a read too, so the transaction commits only if the znode is still absent. Get
// returns [zk.ErrNoAuth] if an ACL forbids the read.
func (tx *Tx) Get(path string) ([]byte, zk.Stat, error) {
	n, err := tx.lookupExisting("get", path)
	if err != nil {
		return nil, zk.Stat{}, err
	}
	st := n.stat
	if n.created {
		st = zk.Stat{EphemeralOwner: n.owner}
	}
	st.DataLength = len(n.data)
	n.versioned = n.versioned || !n.written
	return []byte(n.data), st, nil
}

// Children returns the names of a znode's children in byte order. It omits
// children that the transaction creates with zk.Sequential, because they get
// their names only in the commit.
//
// The transaction commits only if the znode still has the same children. A
// child that another caller has deleted and created again counts as a change.
//
// Children returns [zk.ErrNoNode] if the znode does not exist, and
// [zk.ErrNoAuth] if the session may not read the znode or one of its children.
func (tx *Tx) Children(path string) ([]string, error) {
	n, err := tx.lookupExisting("children", path)
	if err == nil {
		err = tx.listChildren("children", n)
	}
	if err != nil {
		return nil, err
	}
	return n.children(), nil
}

func (n *txNode) children() []string {
	names := slices.DeleteFunc(slices.Clone(n.names), func(name string) bool { return n.deleted[name] })
	for name := range n.added {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// Create creates a znode when the transaction commits. It can fail in these
// ways:
//
//   - Create returns [zk.ErrNodeExists] if the znode exists.
//   - It returns [zk.ErrNoNode] if the parent is missing and mode does not
//     include [zk.Parents].
//   - It returns [zk.ErrNoChildrenForEphemerals] if the parent is ephemeral.
//   - It returns [zk.ErrBadArguments] if the path is invalid.
//   - It returns [zk.ErrNoAuth] if the session is not allowed to read the znode
//     or its parent.
//
// Errors that only the commit can detect are returned by [Atomically].
func (tx *Tx) Create(path string, data []byte, mode zk.CreateMode) error {
	at := path
	if mode&zk.Sequential != 0 {
		at += "0000000000" // the zeros stand in for the sequence number
	}
	if err := zk.ValidPath(at); err != nil {
		return err
	}
	dir, name := zkpath.Split(at)
	if name == "" {
		return fault.OpError("create", path, zk.ErrNodeExists)
	}
	p, err := tx.parent(dir, mode&zk.Parents != 0)
	if err != nil {
		return err
	}
	if mode&zk.Sequential != 0 {
		p.unnamed++
	} else {
		n, err := tx.lookupNode("create", path)
		if err != nil {
			return err
		}
		if n.exists {
			return fault.OpError("create", path, zk.ErrNodeExists)
		}
		n.exists, n.created, n.written, n.data = true, true, true, string(data)
		if mode&zk.Ephemeral != 0 {
			n.owner = tx.session.ID()
		}
		p.addChild(name)
	}
	tx.writes = append(tx.writes, zk.OpCreate(path, data, mode))
	return nil
}

// parent returns the znode at dir, in which the transaction is about to create
// a child. The argument named missing says whether dir and its ancestors are
// allowed to be absent. If it is true, each absent znode is marked as created
// by the transaction.
func (tx *Tx) parent(dir string, missing bool) (*txNode, error) {
	p, err := tx.lookupNode("create", dir)
	switch {
	case err != nil:
		return nil, err
	case p.exists && p.owner != 0:
		return nil, fault.OpError("create", dir, zk.ErrNoChildrenForEphemerals)
	case p.exists:
		return p, nil
	case !missing:
		return nil, fault.OpError("create", dir, zk.ErrNoNode)
	}
	if up, name := zkpath.Split(dir); name != "" {
		above, err := tx.parent(up, true)
		if err != nil {
			return nil, err
		}
		above.addChild(name)
	}
	p.exists, p.created, p.written = true, true, true
	return p, nil
}

func (n *txNode) addChild(name string) {
	if n.added == nil {
		n.added = map[string]bool{}
	}
	n.added[name] = true
}

// Set replaces a znode's data when the transaction commits. Set does not count
// as reading the data, so by itself it does not conflict with another caller's
// change of that data.
//
// It returns [zk.ErrNoNode] if the znode does not exist, and [zk.ErrNoAuth] if
// an ACL forbids access.
func (tx *Tx) Set(path string, data []byte) error {
	n, err := tx.lookupExisting("set", path)
	if err != nil {
		return err
	}
	n.written, n.data = true, string(data)
	tx.writes = append(tx.writes, zk.OpSet(path, data, zk.AnyVersion))
	return nil
}

// Delete deletes a znode when the transaction commits. It returns
// [zk.ErrNoNode] if the znode does not exist, [zk.ErrNotEmpty] if it has
// children, and [zk.ErrNoAuth] if an ACL forbids access.
func (tx *Tx) Delete(path string) error {
	n, err := tx.lookupExisting("delete", path)
	if err == nil {
		err = tx.listChildren("delete", n)
	}
	if err != nil {
		return err
	}
	if len(n.children()) > 0 || n.unnamed > 0 {
		return fault.OpError("delete", path, zk.ErrNotEmpty)
	}
	dir, name := zkpath.Split(path)
	if name == "" {
		return fault.OpError("delete", path, zk.ErrBadArguments) // the root cannot be deleted
	}
	p, err := tx.lookupExisting("delete", dir)
	if err != nil {
		return err
	}
	delete(p.added, name)
	if p.deleted == nil {
		p.deleted = map[string]bool{}
	}
	p.deleted[name] = true
	n.exists, n.created, n.written, n.data, n.owner = false, false, true, "", 0
	tx.writes = append(tx.writes, zk.OpDelete(path, zk.AnyVersion))
	return nil
}

// Guard makes the transaction conditional on the lock or lease h. The
// transaction is applied only while h is held. Otherwise [Atomically] returns
// [ErrLost] or [ErrReleased]. Because h is checked in the commit, a guarded
// transaction costs one write even if it changes nothing.
//
// h must have been acquired on the transaction's session, or on a session that
// has the same path prefix (see [zk.Session.Sub]).
func (tx *Tx) Guard(h *Held) { tx.held = append(tx.held, h) }

// guards returns operations that make the commit fail if anything that the
// transaction has read has changed.
func (tx *Tx) guards() []zk.Op {
	var ops []zk.Op
	for _, n := range tx.order {
		if !n.existed {
			ops = append(ops, zk.OpCheckAbsent(n.path))
			continue
		}
		if n.stat.Czxid != 0 { // Czxid is 0 for the znodes that every tree has, such as the root
			ops = append(ops, zk.OpCheckCreated(n.path, zk.Token(n.stat.Czxid)))
		}
		if n.versioned {
			ops = append(ops, zk.OpCheck(n.path, n.stat.Version))
		}
		// If the transaction has listed n's children, the commit must fail if a
		// child was added since. Comparing the number of children is enough for
		// that. A deletion cannot hide the addition, because each listed child
		// has its own guard, which fails if that child was deleted.
		if n.listed {
			ops = append(ops, zk.OpCheckChildren(n.path, zk.Equal, len(n.names)))
		}
	}
	return ops
}

// commit applies the transaction's writes if nothing that it has read has
// changed. Otherwise it returns again as true, and the user's function must run
// again.
func (tx *Tx) commit(ctx context.Context, t *cas.Ticket) (again bool, err error) {
	for _, h := range tx.held {
		if err := h.Err(); err != nil {
			return false, err
		}
	}
	if len(tx.writes) == 0 && len(tx.held) == 0 {
		return false, nil
	}
	var ops []zk.Op
	var of []*Held // of[i] is the Held that ops[i] checks
	for _, h := range tx.held {
		for _, step := range h.Guards() {
			ops, of = append(ops, step), append(of, h)
		}
	}
	ops = append(ops, tx.guards()...)
	guards := len(ops)
	ops = append(ops, tx.writes...)
	writes := len(ops)
	_, err = tx.session.Txn(ctx, append(ops, t.DequeueOps()...)...)
	txn, ok := errors.AsType[*zk.TxnError](err)
	switch {
	case err == nil:
		t.RecordWrite()
		return false, nil
	case ok && txn.Index >= writes: // another client deleted our wait queue znode
		t.RecordWrite()
		return true, nil
	case !ok || txn.Index >= guards:
		return false, err
	case txn.Index < len(of):
		if lost := of[txn.Index].Err(); lost != nil {
			return false, lost // the deletion that failed the guard has also ended the Held, and Err has the reason
		}
		return false, err
	}
	tx.conflictPath = ops[txn.Index].Path()
	return errors.Is(err, zk.ErrGuard) || errors.Is(err, zk.ErrBadVersion) || fault.NoNode(err), err
}
