// SPDX-License-Identifier: Apache-2.0

package state

import (
	"hash/maphash"

	"github.com/zk/zk/internal/zkpath"
)

func lessNode(a, b *Znode) bool { return a.Path() < b.Path() }

// sequential is a znode with the number at the end of its name, which would take
// too long to parse in every comparison.
type sequential struct {
	seq  int64
	node *Znode
}

// sequentialOf reports false if n's name has no number.
func sequentialOf(n *Znode) (sequential, bool) {
	seq, ok := zkpath.Sequence(n.Path())
	return sequential{seq, n}, ok
}

// lessSequence orders contenders whose names start with something random.
func lessSequence(a, b sequential) bool {
	return a.seq < b.seq || a.seq == b.seq && a.node != b.node && lessNode(a.node, b.node)
}

// tree holds the znodes. It is changed in place, by one writer.
type tree struct {
	root  *Znode
	nodes index

	// These are shared by all directories.
	free           *freeList[*Znode]
	freeSequential *freeList[sequential]

	OverSoft string // the last quota whose soft limit was exceeded; the caller resets it

	owned    map[SessionID]*sorted[*Znode] // the ephemerals of each session, by path
	expiring [ExpiringClasses]deadlines    // childless containers and TTL znodes
	quotas   map[string]bool               // paths with a limits znode (DM-72)
	lengths  Lengths                       // of quotas
	covered  Trail                         // of quotas
	acls     map[string]*AccessList        // equal lists are shared

	queues      map[string]*queueIndex // by path
	freeEntries *freeList[freeEntry]   // shared by all queues

	bytes      int64 // of paths and data (DM-123)
	aclBytes   int64 // of the ACLs of all znodes, each counted by itself
	memory     int64 // see State.Memory
	ephemerals int
	timed      int    // znodes with a TTL
	sum        uint64 // of all znodes' hashes: the digest, whatever the order of changes

	// droppedACLs is the memory of the lists that lost their last znode since
	// the last edit. Edits may still refer to them.
	droppedACLs int64

	vers versions
}

const (
	// ViewBytesMax bounds the memory kept for open views. Beyond it, the oldest
	// view expires.
	ViewBytesMax = 256 << 20
)

const (
	zookeeperPath = "/zookeeper"
	QuotaPath     = "/zookeeper/quota"
	ConfigPath    = "/zookeeper/config"
	LimitsName    = "zookeeper_limits"
	statsName     = "zookeeper_stats"
)

func emptyTree() *tree {
	free, seed := newFreeList[*Znode](1024), maphash.MakeSeed()
	return &tree{
		nodes:          index{seed: seed},
		free:           free,
		freeSequential: newFreeList[sequential](smallFreeList),
		owned:          map[SessionID]*sorted[*Znode]{},
		expiring:       [...]deadlines{{seed: seed}, {seed: seed}},
		quotas:         map[string]bool{},
		acls:           map[string]*AccessList{},
		queues:         map[string]*queueIndex{},
		freeEntries:    newFreeList[freeEntry](smallFreeList),
		vers:           versions{epoch: 1, limit: ViewBytesMax},
	}
}

// newTree returns the tree every ensemble starts with (DM-12 to DM-14).
func newTree() *tree {
	t := emptyTree()
	for _, p := range [...]string{"/", zookeeperPath, QuotaPath, ConfigPath} {
		n := Named(p)
		if p == ConfigPath {
			n.more = &extras{acl: t.shareACL([]ACL{{PermRead, SchemeWorld, "anyone"}}), aversion: -1}
		}
		t.link(n, t.nodes.get(zkpath.Parent(p)))
	}
	t.sum = sumOf(t.root)
	return t
}

// link inserts n below its parent p, and into the indexes. It leaves the digest
// to the caller.
func (t *tree) link(n, p *Znode) {
	t.vers.lastCzxid = max(t.vers.lastCzxid, n.Czxid)
	t.nodes.put(n)
	t.bytes += n.bytes()
	t.memory += n.linkedMemory()
	t.aclBytes += n.ACL().size()
	if n.Path() == "/" {
		t.root = n
	} else {
		dir := p.ownExtra()
		if dir.children == nil {
			t.suspendDeadline(p)
			dir.children = newSorted(lessNode, t.free)
			t.memory += directoryMemory
		}
		btreeOf(dir.children).ReplaceOrInsert(n)
		if numbered, ok := sequentialOf(n); ok {
			if dir.sequence == nil {
				dir.sequence = newSorted(lessSequence, t.freeSequential)
			}
			btreeOf(dir.sequence).ReplaceOrInsert(numbered)
			t.indexJob(n, 1)
		}
	}
	switch n.kind {
	case nodeEphemeral:
		set := t.owned[n.extra().owner]
		if set == nil {
			set = newSorted(lessNode, t.free)
			t.owned[n.extra().owner] = set
		}
		btreeOf(set).ReplaceOrInsert(n)
		t.ephemerals++
	case nodeTTL:
		t.timed++
		t.addDeadline(n)
	case nodeContainer, nodeParent:
		t.addDeadline(n)
	}
	if root, ok := quotaRoot(n.Path(), LimitsName); ok {
		t.setQuota(root, true)
	}
}

// update runs change, which changes n's content. It keeps the old content for
// open views, and the digest, the deadlines and the memory up to date.
func (t *tree) update(n *Znode, change func()) {
	t.vers.keep(n)
	t.sum -= n.hash()
	t.removeDeadline(n)
	t.memory -= n.memory()
	change()
	t.memory += n.memory()
	t.addDeadline(n)
	t.sum += n.hash()
}

// sumOf adds up the hashes of n and its descendants.
func sumOf(n *Znode) uint64 {
	sum := n.hash()
	Descendants(n, func(below *Znode) bool {
		sum += below.hash()
		return true
	})
	return sum
}

func isOpenACL(list []ACL) bool {
	return len(list) == 1 && list[0] == ACL{PermAll, SchemeWorld, "anyone"}
}

// shareACL stores a list. The open ACL is nil, in both forms.
func (t *tree) shareACL(list []ACL) *AccessList {
	if list == nil || isOpenACL(list) {
		return nil
	}
	key := string(AppendACL(nil, list))
	l := t.acls[key]
	if l == nil {
		l = newACLList(list)
		l.key, l.sum, l.alone.acl = key, checksum(key), l
		t.acls[key] = l
		t.memory += l.memory()
	}
	l.refs++
	return l
}

func (t *tree) dropACL(l *AccessList) {
	if l == nil {
		return
	}
	l.refs--
	if l.refs == 0 {
		delete(t.acls, l.key)
		t.memory -= l.memory()
		t.droppedACLs += l.memory()
	}
}

// nextVersion skips -1, which means any version (DM-31).
func nextVersion(v int32) int32 {
	v++
	if v == -1 {
		return 0
	}
	return v
}

// create adds n below its parent p, which has no child of that name. It sets
// n's zxids and times.
func (t *tree) create(n, p *Znode, zxid Zxid, now int64) {
	n.Czxid, n.Mzxid = zxid, zxid
	n.ctime, n.mtime = now, now
	t.sum += n.hash()
	t.update(p, func() {
		p.ownExtra().creates++
		p.childrenChanged(zxid)
		t.link(n, p)
	})
	t.account(n.Path(), 1, int64(len(n.Data())))
	if root, ok := quotaRoot(n.Path(), statsName); ok {
		t.recount(n, root)
	}
}

// set replaces data; unchanged bytes are a change too (DM-34).
func (t *tree) set(n *Znode, data string, null bool, zxid Zxid, now int64) {
	diff := int64(len(data) - len(n.Data()))
	t.bytes += diff
	t.update(n, func() {
		n.makePersistent()
		n.write(data, null)
		n.Version = nextVersion(n.Version)
		n.Mzxid, n.mtime = zxid, now
	})
	t.account(n.Path(), 0, diff)
}

// makePersistent turns an implicit parent that is written to into a persistent
// znode, because a client now relies on it (DM-88).
func (n *Znode) makePersistent() {
	if n.kind == nodeParent {
		n.kind = nodePersistent
	}
}

// markImplicitParents upgrades the tree to formatParents. Earlier formats do
// not record how a container was created. One that may have been an implicit
// parent becomes one, and becomes persistent if it was written to.
func (t *tree) markImplicitParents() {
	var parents []*Znode
	Descendants(t.root, func(n *Znode) bool {
		if n.kind == nodeContainer && (n.written() || n.Data() == "" && !n.Null) {
			parents = append(parents, n)
		}
		return true
	})
	for _, n := range parents {
		t.update(n, func() {
			n.kind = nodeParent
			if n.written() {
				n.makePersistent()
			}
		})
	}
}

// setACL changes the list and its version, nothing else (DM-32).
func (t *tree) setACL(n *Znode, acl []ACL) {
	t.update(n, func() {
		n.makePersistent()
		x := n.ownExtra()
		t.aclBytes -= x.acl.size()
		t.dropACL(x.acl)
		x.acl = t.shareACL(acl)
		t.aclBytes += x.acl.size()
		x.aversion = nextVersion(x.aversion)
	})
}

// remove takes n away from its parent p. What was below it is unlinked already.
func (t *tree) remove(n, p *Znode, zxid Zxid) {
	t.update(p, func() {
		dir := p.ownExtra()
		if _, ok := btreeOf(dir.children).Delete(n); !ok {
			panic("zk: " + n.Path() + " is not among its parent's children")
		}
		if btreeOf(dir.children).Len() == 0 {
			dir.children, dir.sequence = nil, nil
			t.memory -= directoryMemory
		} else if numbered, ok := sequentialOf(n); ok {
			btreeOf(dir.sequence).Delete(numbered)
		}
		p.childrenChanged(zxid)
	})
	t.dropQuota(n)
	t.unlink(n)
	t.account(n.Path(), -1, -int64(len(n.Data())))
}

// unlink takes a znode out of everything but its parent's children and what quotas know of it.
func (t *tree) unlink(n *Znode) {
	t.nodes.remove(n)
	t.indexJob(n, -1)
	t.bytes -= n.bytes()
	t.memory -= n.linkedMemory()
	t.aclBytes -= n.ACL().size()
	t.sum -= n.hash()
	switch n.kind {
	case nodeEphemeral:
		set := t.owned[n.extra().owner]
		btreeOf(set).Delete(n)
		if btreeOf(set).Len() == 0 {
			delete(t.owned, n.extra().owner)
		}
		t.ephemerals--
	case nodeTTL:
		t.timed--
		t.removeDeadline(n)
	case nodeContainer, nodeParent:
		t.removeDeadline(n)
	}
	t.dropACL(n.ACL())
	t.vers.deleted(n)
}

// ChildrenAfter calls fn for the children of c in order, those after name only,
// until fn returns false.
func ChildrenAfter(c *Content, dir, name string, fn func(*Znode) bool) {
	if c.children() == nil {
		return
	}
	if name == "" {
		btreeOf(c.children()).Ascend(fn)
		return
	}
	// No path lies between a path and the same with a zero byte added.
	btreeOf(c.children()).AscendGreaterOrEqual(Named(zkpath.Join(dir, name+"\x00")), fn)
}

// ChildBefore returns the child of c that precedes name.
func ChildBefore(c *Content, dir, name string) (found *Znode) {
	if c.children() == nil {
		return nil
	}
	pivot := Named(zkpath.Join(dir, name))
	btreeOf(c.children()).DescendLessOrEqual(pivot, func(n *Znode) bool {
		if n.Path() == pivot.Path() {
			return true
		}
		found = n
		return false
	})
	return found
}

// Precedes returns the nearest sibling before n in sequence order whose name matches.
func (t *tree) Precedes(n *Znode, match func(name string) bool) (found *Znode) {
	p := t.nodes.get(zkpath.Parent(n.Path()))
	if p.extra().sequence == nil {
		return nil
	}
	from, _ := sequentialOf(n)
	btreeOf(p.extra().sequence).DescendLessOrEqual(from, func(o sequential) bool {
		if o.node != n && match(zkpath.Base(o.node.Path())) {
			found = o.node
		}
		return found == nil
	})
	return found
}

// Descendants calls fn for every znode below n, children before their parents,
// each directory in order, until fn returns false.
func Descendants(n *Znode, fn func(*Znode) bool) (ok bool) {
	ok = true
	if n.children() != nil {
		btreeOf(n.children()).Ascend(func(c *Znode) bool {
			ok = Descendants(c, fn) && fn(c)
			return ok
		})
	}
	return ok
}
