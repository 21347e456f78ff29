// SPDX-License-Identifier: Apache-2.0

package state

import (
	"hash/crc32"
	"math/bits"
	"unsafe"

	"github.com/google/btree"
)

type nodeKind uint8

const (
	nodePersistent nodeKind = iota
	nodeEphemeral
	nodeContainer
	nodeTTL
	// nodeParent is an implicit parent, from format 2 on. It behaves like a
	// container until it is written to.
	nodeParent
)

// Znode is one node of the tree. Its path never changes; everything else is content.
type Znode struct {
	Path string
	Content
}

// Content is what a znode holds. A change under an open view keeps the old
// content in older. The fields that a tree deletion reads come first, so that
// they share cache lines.
type Content struct {
	Data                string
	ACL                 *AccessList           // nil: the open ACL
	children            *btree.BTreeG[*Znode] // by name; nil: none
	sum                 uint64                // its part in the tree's digest
	kind                nodeKind
	deleted             bool // and perhaps still in the index
	Null                bool
	dataSum             uint32                // of Data; cached, so a child's change need not rehash it
	sequence            *btree.BTreeG[*Znode] // sequential children by number; not for views
	older               *Content              // the previous content, for views
	since               uint64                // the epoch in which this content was begun
	Czxid, Mzxid, Pzxid Zxid
	ctime, mtime        int64
	creates             int64     // of children, ever: sequence numbers come from it (DM-25)
	owner               SessionID // of an ephemeral
	ttl                 int64     // milliseconds
	Version, aversion   int32
}

// write replaces the data.
func (c *Content) write(data string, null bool) {
	c.Data, c.Null, c.dataSum = data, null, checksum(data)
}

// NumChildren counts them.
func (c *Content) NumChildren() int {
	if c.children == nil {
		return 0
	}
	return c.children.Len()
}

// Stat shows a content as clients see it. cversion counts creates plus deletes
// (DM-30); the owner of a container or TTL znode is not shown (DM-18).
func (c *Content) Stat() Stat {
	n := c.NumChildren()
	return Stat{
		Czxid: c.Czxid, Mzxid: c.Mzxid, Pzxid: c.Pzxid, Ctime: c.ctime, Mtime: c.mtime,
		Version: c.Version, Cversion: int32(2*c.creates - int64(n)), Aversion: c.aversion,
		Owner: c.owner, DataLength: len(c.Data), NumChildren: n,
	}
}

func lessNode(a, b *Znode) bool { return a.Path < b.Path }

// lessSequence orders contenders whose names start with something random.
func lessSequence(a, b *Znode) bool {
	i, _ := Sequence(a.Path)
	j, _ := Sequence(b.Path)
	return i < j || i == j && a.Path < b.Path
}

// tree holds the znodes. It is changed in place, by one writer.
type tree struct {
	root  *Znode
	nodes index
	free  *btree.FreeListG[*Znode] // shared by all directories

	OverSoft string // the last quota whose soft limit was exceeded; the caller resets it

	owned    map[SessionID]*btree.BTreeG[*Znode] // the ephemerals of each session, by path
	reapable *btree.BTreeG[*Znode]               // what may be reaped, by path
	quotas   map[string]bool                     // paths with a limits znode (DM-72)
	covered  Trail                               // of quotas
	acls     map[string]*AccessList              // equal lists are shared

	bytes      int64 // of paths and data (DM-123)
	aclBytes   int64 // of the ACLs of all znodes, each counted by itself
	ephemerals int
	sum        uint64 // of all znodes' sums: the digest, whatever the order of changes

	// droppedACLs is the memory of the lists that lost their last znode since
	// the last edit. Edits may still refer to them.
	droppedACLs int64

	vers versions
}

const (
	btreeDegree = 16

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

func emptyTree(size int) *tree {
	free := btree.NewFreeListG[*Znode](1024)
	return &tree{
		nodes:    index{all: make(map[string]*Znode, size)},
		free:     free,
		owned:    map[SessionID]*btree.BTreeG[*Znode]{},
		reapable: btree.NewWithFreeListG(btreeDegree, lessNode, free),
		quotas:   map[string]bool{},
		acls:     map[string]*AccessList{},
		vers:     versions{epoch: 1, limit: ViewBytesMax},
	}
}

// makeRoom makes the map large enough for that many znodes.
func (t *tree) makeRoom(size int) {
	t.nodes = index{all: make(map[string]*Znode, size)}
	t.nodes.put(t.root)
	Descendants(t.root, func(n *Znode) bool {
		t.nodes.put(n)
		return true
	})
}

// newTree returns the tree every ensemble starts with (DM-12 to DM-14).
func newTree() *tree {
	t := emptyTree(0)
	for _, p := range [...]string{"/", zookeeperPath, QuotaPath, ConfigPath} {
		n := &Znode{Path: p}
		if p == ConfigPath {
			n.ACL = t.shareACL([]ACL{{PermRead, SchemeWorld, "anyone"}})
			n.aversion = -1
		}
		t.link(n, t.nodes.get(ParentPath(p)))
		t.updateSum(n)
	}
	t.updateSums()
	return t
}

// link inserts n below its parent p, and into the indexes. The caller must call
// updateSum.
func (t *tree) link(n, p *Znode) {
	n.since, n.dataSum = t.vers.epoch, checksum(n.Data)
	t.nodes.put(n)
	t.bytes += int64(len(n.Path) + len(n.Data))
	t.aclBytes += n.ACL.size()
	if n.Path == "/" {
		t.root = n
	} else {
		if p.children == nil {
			p.children = btree.NewWithFreeListG(btreeDegree, lessNode, t.free)
		}
		p.children.ReplaceOrInsert(n)
		if _, ok := Sequence(n.Path); ok {
			if p.sequence == nil {
				p.sequence = btree.NewWithFreeListG(btreeDegree, lessSequence, t.free)
			}
			p.sequence.ReplaceOrInsert(n)
		}
	}
	switch n.kind {
	case nodeEphemeral:
		set := t.owned[n.owner]
		if set == nil {
			set = btree.NewWithFreeListG(btreeDegree, lessNode, t.free)
			t.owned[n.owner] = set
		}
		set.ReplaceOrInsert(n)
		t.ephemerals++
	case nodeContainer, nodeTTL, nodeParent:
		t.reapable.ReplaceOrInsert(n)
	}
	if root, ok := quotaRoot(n.Path, LimitsName); ok {
		t.setQuota(root, true)
	}
}

// updateSum brings n's part of the digest up to date after a change.
func (t *tree) updateSum(n *Znode) {
	t.sum -= n.sum
	n.sum = n.Content.hash(n.Path)
	t.sum += n.sum
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// hash covers everything that is replicated. Children are covered by their own
// hashes and the count.
func (c *Content) hash(path string) uint64 {
	h := uint64(checksum(path))<<32 | uint64(c.dataSum)
	var acl uint64
	if c.ACL != nil {
		acl = uint64(c.ACL.sum) + 1
	}
	flags := uint64(c.kind) << 1
	if c.Null {
		flags |= 1
	}
	for _, v := range [...]uint64{
		uint64(len(path)), uint64(len(c.Data)), uint64(c.Czxid), uint64(c.Mzxid), uint64(c.Pzxid),
		uint64(c.ctime), uint64(c.mtime), uint64(c.creates), uint64(c.NumChildren()), uint64(c.owner), uint64(c.ttl),
		uint64(uint32(c.Version)), uint64(uint32(c.aversion)), flags, acl,
	} {
		h = mix(h ^ v)
	}
	return h
}

// checksum reads s where it lies: values can be large.
func checksum(s string) uint32 {
	return crc32.Checksum(unsafe.Slice(unsafe.StringData(s), len(s)), castagnoli)
}

// mix spreads x over all 64 bits (the finisher of splitmix64).
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return bits.RotateLeft64(x^x>>31, 17)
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
		l.key, l.sum = key, checksum(key)
		t.acls[key] = l
	}
	l.refs++
	return l
}

func (t *tree) dropACL(l *AccessList) {
	if l == nil {
		return
	}
	if l.refs--; l.refs == 0 {
		delete(t.acls, l.key)
		t.droppedACLs += l.memory()
	}
}

// nextVersion skips -1, which means any version (DM-31).
func nextVersion(v int32) int32 {
	if v++; v == -1 {
		return 0
	}
	return v
}

// create adds n below its parent p, which has no child of that name. It sets
// n's zxids and times, but not its sum: that is computed once a child has
// followed, or by the caller.
func (t *tree) create(n, p *Znode, zxid Zxid, now int64) {
	n.Czxid, n.Mzxid, n.Pzxid = zxid, zxid, zxid
	n.ctime, n.mtime = now, now
	t.beforeChange(p)
	p.creates++
	p.Pzxid = max(p.Pzxid, zxid)
	t.link(n, p)
	t.updateSum(p)
	t.account(n.Path, 1, int64(len(n.Data)))
	if root, ok := quotaRoot(n.Path, statsName); ok {
		t.recount(n, root)
	}
}

// set replaces data; unchanged bytes are a change too (DM-34).
func (t *tree) set(n *Znode, data string, null bool, zxid Zxid, now int64) {
	diff := int64(len(data) - len(n.Data))
	t.beforeChange(n)
	t.makePersistent(n)
	t.bytes += diff
	n.write(data, null)
	n.Version = nextVersion(n.Version)
	n.Mzxid, n.mtime = zxid, now
	t.updateSum(n)
	t.account(n.Path, 0, diff)
}

// makePersistent turns an implicit parent that is written to into a persistent
// znode, because a client now relies on it (DM-88).
func (t *tree) makePersistent(n *Znode) {
	if n.kind == nodeParent {
		n.kind = nodePersistent
		t.reapable.Delete(n)
	}
}

// written reports whether the znode was written to after its creation.
func (c *Content) written() bool { return c.Version != 0 || c.aversion != 0 }

// markImplicitParents upgrades the tree to formatParents. Earlier formats do
// not record how a container was created. One that may have been an implicit
// parent becomes one, and becomes persistent if it was written to.
func (t *tree) markImplicitParents() {
	var parents []*Znode
	t.reapable.Ascend(func(n *Znode) bool {
		if n.kind == nodeContainer && (n.written() || n.Data == "" && !n.Null) {
			parents = append(parents, n)
		}
		return true
	})
	for _, n := range parents {
		t.beforeChange(n)
		n.kind = nodeParent
		if n.written() {
			t.makePersistent(n)
		}
		t.updateSum(n)
	}
}

// setACL changes the list and its version, nothing else (DM-32).
func (t *tree) setACL(n *Znode, acl []ACL) {
	t.beforeChange(n)
	t.makePersistent(n)
	t.aclBytes -= n.ACL.size()
	t.dropACL(n.ACL)
	n.ACL = t.shareACL(acl)
	t.aclBytes += n.ACL.size()
	n.aversion = nextVersion(n.aversion)
	t.updateSum(n)
}

// remove takes a znode away. What was below it is unlinked already.
func (t *tree) remove(n *Znode, zxid Zxid) {
	p := t.nodes.get(ParentPath(n.Path))
	t.beforeChange(p)
	if _, ok := p.children.Delete(n); !ok {
		panic("zk: " + n.Path + " is not among its parent's children")
	}
	if p.children.Len() == 0 {
		p.children, p.sequence = nil, nil
	} else if p.sequence != nil {
		p.sequence.Delete(n)
	}
	p.Pzxid = max(p.Pzxid, zxid)
	t.updateSum(p)
	t.dropQuota(n)
	t.unlink(n)
	t.nodes.sweep(1)
	t.account(n.Path, -1, -int64(len(n.Data)))
}

// unlink takes a znode out of everything but its parent's children and what quotas know of it.
func (t *tree) unlink(n *Znode) {
	t.nodes.mark(n)
	t.bytes -= int64(len(n.Path) + len(n.Data))
	t.aclBytes -= n.ACL.size()
	t.sum -= n.sum
	switch n.kind {
	case nodeEphemeral:
		set := t.owned[n.owner]
		set.Delete(n)
		if set.Len() == 0 {
			delete(t.owned, n.owner)
		}
		t.ephemerals--
	case nodeContainer, nodeTTL, nodeParent:
		t.reapable.Delete(n)
	}
	t.dropACL(n.ACL)
	t.vers.deleted(n)
}

// ChildrenAfter calls fn for the children of c in order, those after name only,
// until fn returns false.
func ChildrenAfter(c *Content, dir, name string, fn func(*Znode) bool) {
	if c.children == nil {
		return
	}
	if name == "" {
		c.children.Ascend(fn)
		return
	}
	pivot := &Znode{Path: joinPath(dir, name)}
	c.children.AscendGreaterOrEqual(pivot, func(n *Znode) bool { return n.Path == pivot.Path || fn(n) })
}

// Detached returns a copy of c's current children that can be listed without
// the tree's lock. Calls for the same znode must not run concurrently.
func (c *Content) Detached() *Content { return &Content{children: c.children.Clone()} }

// ChildBefore returns the child of c that precedes name.
func ChildBefore(c *Content, dir, name string) (found *Znode) {
	if c.children == nil {
		return nil
	}
	pivot := &Znode{Path: joinPath(dir, name)}
	c.children.DescendLessOrEqual(pivot, func(n *Znode) bool {
		if n.Path == pivot.Path {
			return true
		}
		found = n
		return false
	})
	return found
}

// Precedes returns the nearest sibling before n in sequence order whose name matches.
func (t *tree) Precedes(n *Znode, match func(name string) bool) (found *Znode) {
	p := t.nodes.get(ParentPath(n.Path))
	if p.sequence == nil {
		return nil
	}
	p.sequence.DescendLessOrEqual(n, func(o *Znode) bool {
		if o != n && match(BaseName(o.Path)) {
			found = o
		}
		return found == nil
	})
	return found
}

// Descendants calls fn for every znode below n, children before their parents,
// each directory in order, until fn returns false.
func Descendants(n *Znode, fn func(*Znode) bool) (ok bool) {
	ok = true
	if n.children != nil {
		n.children.Ascend(func(c *Znode) bool {
			ok = Descendants(c, fn) && fn(c)
			return ok
		})
	}
	return ok
}
