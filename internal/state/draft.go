// SPDX-License-Identifier: Apache-2.0

package state

import (
	"math"

	"github.com/zk/zk/internal/zkpath"
)

// draft is the tree as the earlier operations of a transaction would leave it
// (DM-56). All operations are checked against it before the tree changes, so
// nothing is ever rolled back (DM-57).
type draft struct {
	tree         *tree
	bounds       Bounds
	tenDigits    bool                 // as in Request
	overlay      map[string]draftNode // changes of earlier operations; nil for a single one
	parentWeight int                  // total Weight of the implicit parents
	searches     map[string]*search   // of the claims so far, by queue
}

// MaxMade bounds the implicit parents of one transaction, from formatLimits on,
// because an operation of a few bytes may create hundreds. A single create
// always fits.
const MaxMade = 20_000

type draftNode struct {
	node     *Znode // nil if the transaction creates it
	czxid    Zxid
	creates  int64
	children int64
	version  int32
	aversion int32
	kind     nodeKind
	exists   bool
	acl      *AccessList
	data     int64 // bytes
	owner    SessionID
}

func (d *draft) get(path string) (draftNode, bool) {
	if n, ok := d.overlay[path]; ok {
		return n, n.exists
	}
	n := d.tree.nodes.get(path)
	if n == nil {
		return draftNode{}, false
	}
	x := n.extra()
	return draftNode{
		node: n, exists: true, czxid: n.Czxid, creates: x.creates, children: int64(n.NumChildren()),
		version: n.Version, aversion: x.aversion, kind: n.kind, acl: x.acl, data: int64(len(n.Data())), owner: x.owner,
	}, true
}

func (d *draft) put(path string, n draftNode) {
	if d.overlay != nil {
		d.overlay[path] = n
	}
}

// step is a checked operation, ready to be performed.
type step struct {
	op          *Op
	path        string   // with the sequence suffix
	node, dir   *Znode   // at path and above it, if the check has found them in the tree
	parents     []string // to be created first, outermost first
	acl         []ACL    // fixed up; nil is the open one
	kind        nodeKind
	mark        string // of a Claim, the child of its entry that comes and goes
	deleteCount int    // how many znodes DeleteTree takes
}

// check runs ZooKeeper's checks in ZooKeeper's order; the first that fails
// decides. owned is by how much the transaction changes the number of the
// session's ephemerals.
func (s *State) check(d *draft, o *Op, sess *Session, st Stamp, zxid Zxid, owned *int64) (step, Code) {
	switch o.Kind {
	case Create:
		out, code := s.checkCreate(d, o, sess, st, zxid, owned)
		out.op = o
		return out, code
	case Delete:
		return s.checkDelete(d, o, sess, owned)
	case Set:
		return s.checkSet(d, o, sess, st)
	case SetACL:
		return s.checkSetACL(d, o, sess)
	case Check: // existence, permission, then version (DM-44)
		if d.bounds.BadPath(o.Path) != "" {
			return step{}, ErrBadArguments
		}
		n, ok := d.get(o.Path)
		switch {
		case !ok:
			return step{}, ErrNoNode
		case !n.acl.Allows(PermRead, sess.IDs):
			return step{}, ErrNoAuth
		case o.Version != AnyVersion && o.Version != n.version:
			return step{}, ErrBadVersion
		}
		return step{op: o, path: o.Path, node: n.node}, 0
	case CheckCreated, CheckAbsent, CheckChildren:
		return s.checkGuard(d, o, sess)
	case DeleteTree:
		return s.checkDeleteTree(d, o, sess)
	case Claim, ClaimRun:
		return s.checkClaim(d, o, sess, st, zxid, owned)
	case Advance:
		return s.checkAdvance(d, o, sess)
	}
	return step{}, ErrMarshalling
}

// checkCreate checks a create, in ZooKeeper's order of errors (DM-40). The
// caller sets the step's op, so that o can stay on its stack.
func (s *State) checkCreate(d *draft, o *Op, sess *Session, st Stamp, zxid Zxid, owned *int64) (step, Code) {
	if o.Mode&^(Ephemeral|Sequential|Container|Parents) != 0 {
		return step{}, ErrBadArguments
	}
	if o.HasTTL {
		if st.NoTTL {
			return step{}, ErrUnimplemented
		}
		if o.N < 1 || o.N > maxTTL || o.Mode&(Ephemeral|Container) != 0 {
			return step{}, ErrBadArguments
		}
	}
	if o.Mode&Container != 0 && o.Mode&(Ephemeral|Sequential) != 0 { // ZooKeeper has no such modes (DM-22)
		return step{}, ErrBadArguments
	}
	if o.Mode&Ephemeral != 0 && sess.ID == 0 { // ID 0 is a local session
		return step{}, ErrEphemeralOnLocalSession
	}
	if !d.bounds.plausiblePath(o.Path) {
		return step{}, ErrBadArguments
	}
	var out step
	if o.ACL != nil {
		fixed, code := FixACL(o.ACL, sess.IDs, s.Format)
		if code != 0 {
			return step{}, code
		}
		out.acl = fixed
	}
	switch {
	case o.HasTTL:
		out.kind = nodeTTL
	case o.Mode&Container != 0:
		out.kind = nodeContainer
	case o.Mode&Ephemeral != 0:
		out.kind = nodeEphemeral
	}

	dir := zkpath.Parent(o.Path)
	parent, ok := d.get(dir)
	for anchor := dir; !ok; { // find the nearest ancestor there is
		if o.Mode&Parents == 0 {
			return step{}, ErrNoNode
		}
		// Its ancestors are prefixes, so one check is enough. The usual bounds keep
		// this loop short.
		if out.parents == nil && BadPath(anchor) != "" {
			return step{}, ErrBadArguments
		}
		out.parents = append(out.parents, anchor)
		d.parentWeight += Weight(anchor)
		anchor = zkpath.Parent(anchor)
		parent, ok = d.get(anchor)
	}
	if d.parentWeight > MaxMade && s.Format >= formatLimits {
		return step{}, ErrTooLarge
	}
	if !parent.acl.Allows(PermCreate, sess.IDs) {
		return step{}, ErrNoAuth
	}
	if parent.creates == math.MaxInt64 { // DM-29
		return step{}, ErrBadArguments
	}
	creates := parent.creates
	if out.parents != nil {
		creates = 0
	}
	out.path, out.dir = o.Path, parent.node
	if o.Mode&Sequential != 0 {
		if d.tenDigits && creates >= fewNumbersLeft {
			s.RunsOut = dir
		}
		if d.tenDigits && creates >= ElevenDigits {
			return step{}, ErrBadArguments
		}
		out.path = sequenceName(o.Path, creates)
	}
	if d.bounds.BadPath(out.path) != "" {
		return step{}, ErrBadArguments
	}
	if _, exists := d.get(out.path); exists {
		return step{}, ErrNodeExists
	}
	if parent.kind == nodeEphemeral { // DM-23
		return step{}, ErrNoChildrenForEphemerals
	}
	if st.Quota && s.createExceeds(out.path, out.parents, int64(len(o.Data))) {
		return step{}, ErrQuotaExceeded
	}
	if out.kind == nodeEphemeral {
		if have := s.OwnedBy(sess.ID) + *owned; sess.limit > 0 && have >= sess.limit {
			return step{}, ErrThrottled
		}
		*owned++
	}
	for i, j := 0, len(out.parents)-1; i < j; i, j = i+1, j-1 {
		out.parents[i], out.parents[j] = out.parents[j], out.parents[i]
	}
	if d.overlay != nil {
		var acl *AccessList
		if out.acl != nil {
			acl = newACLList(out.acl)
		}
		if out.parents != nil {
			dir = zkpath.Parent(out.parents[0])
		}
		parent.creates++
		parent.children++
		d.put(dir, parent)
		made := draftNode{exists: true, czxid: zxid, kind: nodeContainer, acl: acl, creates: 1, children: 1}
		for _, p := range out.parents {
			d.put(p, made)
		}
		n := draftNode{exists: true, czxid: zxid, kind: out.kind, acl: acl, data: int64(len(o.Data))}
		if out.kind == nodeEphemeral {
			n.owner = sess.ID
		}
		d.put(out.path, n)
	}
	return out, 0
}

// isReserved reports whether every tree has path, so that it cannot be deleted
// (DM-7).
func isReserved(path string) bool {
	return path == "/" || path == zookeeperPath || path == QuotaPath || path == ConfigPath
}

// checkDelete checks a delete, in ZooKeeper's order of errors (DM-41).
func (s *State) checkDelete(d *draft, o *Op, sess *Session, owned *int64) (step, Code) {
	if !d.bounds.plausiblePath(o.Path) || isReserved(o.Path) {
		return step{}, ErrBadArguments
	}
	dir := zkpath.Parent(o.Path)
	parent, ok := d.get(dir)
	if !ok {
		return step{}, ErrNoNode
	}
	if !parent.acl.Allows(PermDelete, sess.IDs) {
		return step{}, ErrNoAuth
	}
	n, ok := d.get(o.Path)
	switch {
	case !ok:
		return step{}, ErrNoNode
	case o.Version != AnyVersion && o.Version != n.version:
		return step{}, ErrBadVersion
	case n.children > 0:
		return step{}, ErrNotEmpty
	}
	if d.overlay != nil {
		d.rewindSearch(o.Path)
		parent.children--
		d.put(dir, parent)
		d.put(o.Path, draftNode{})
	}
	if n.owner == sess.ID {
		*owned--
	}
	return step{op: o, path: o.Path, node: n.node, dir: parent.node}, 0
}

// checkSet checks a set. As in ZooKeeper, the quota comes before the version
// (DM-42).
func (s *State) checkSet(d *draft, o *Op, sess *Session, st Stamp) (step, Code) {
	if d.bounds.BadPath(o.Path) != "" {
		return step{}, ErrBadArguments
	}
	n, ok := d.get(o.Path)
	switch {
	case !ok:
		return step{}, ErrNoNode
	case !n.acl.Allows(PermWrite, sess.IDs):
		return step{}, ErrNoAuth
	case st.Quota && s.exceeds(o.Path, 0, int64(len(o.Data))-n.data):
		return step{}, ErrQuotaExceeded
	case o.Version != AnyVersion && o.Version != n.version:
		return step{}, ErrBadVersion
	}
	if d.overlay != nil {
		n.version, n.data = nextVersion(n.version), int64(len(o.Data))
		d.put(o.Path, n)
	}
	return step{op: o, path: o.Path, node: n.node}, 0
}

// checkSetACL checks a setACL, in ZooKeeper's order of errors (DM-43).
func (s *State) checkSetACL(d *draft, o *Op, sess *Session) (step, Code) {
	if d.bounds.BadPath(o.Path) != "" {
		return step{}, ErrBadArguments
	}
	fixed, code := FixACL(o.ACL, sess.IDs, s.Format)
	if code != 0 {
		return step{}, code
	}
	n, ok := d.get(o.Path)
	switch {
	case !ok:
		return step{}, ErrNoNode
	case !n.acl.Allows(PermAdmin, sess.IDs):
		return step{}, ErrNoAuth
	case o.Version != AnyVersion && o.Version != n.aversion:
		return step{}, ErrBadVersion
	}
	if d.overlay != nil {
		n.aversion, n.acl = nextVersion(n.aversion), newACLList(fixed)
		d.put(o.Path, n)
	}
	return step{op: o, path: o.Path, acl: fixed}, 0
}

// checkGuard evaluates the guards that extend ZooKeeper's check. They need read
// permission, because they reveal something about the znode.
func (s *State) checkGuard(d *draft, o *Op, sess *Session) (step, Code) {
	if d.bounds.BadPath(o.Path) != "" {
		return step{}, ErrBadArguments
	}
	n, ok := d.get(o.Path)
	if ok && !n.acl.Allows(PermRead, sess.IDs) {
		return step{}, ErrNoAuth
	}
	holds := false
	switch o.Kind {
	case CheckCreated:
		holds = ok && Token(n.czxid) == o.Token
	case CheckAbsent:
		holds = !ok
	case CheckChildren:
		holds = o.Cmp.holds(n.children, o.N)
	}
	if !holds {
		return step{}, ErrGuard
	}
	return step{op: o, path: o.Path, node: n.node}, 0
}

// MaxDeleteTree bounds how many znodes one atomic deletion may take: it holds the tree's lock.
const MaxDeleteTree = 100_000

// checkDeleteTree requires DELETE on the parent of every deleted znode. The
// operation is always alone in its transaction, so it reads the tree itself.
func (s *State) checkDeleteTree(d *draft, o *Op, sess *Session) (step, Code) {
	if !d.bounds.plausiblePath(o.Path) || isReserved(o.Path) {
		return step{}, ErrBadArguments
	}
	parent := s.nodes.get(zkpath.Parent(o.Path))
	if parent == nil {
		return step{}, ErrNoNode
	}
	if !parent.ACL().Allows(PermDelete, sess.IDs) {
		return step{}, ErrNoAuth
	}
	top := s.nodes.get(o.Path)
	if top == nil {
		return step{}, ErrNoNode
	}
	var last *AccessList // the last list that passed; most znodes share one
	may := func(n *Znode) bool {
		if n.children() != nil && n.ACL() != last {
			if !n.ACL().Allows(PermDelete, sess.IDs) {
				return false
			}
			last = n.ACL()
		}
		return true
	}
	count, code := 1, Code(0)
	visit := func(n *Znode) bool {
		count++
		if !may(n) {
			code = ErrNoAuth
		} else if count > MaxDeleteTree {
			code = ErrTooLarge
		}
		return code == 0
	}
	if !may(top) {
		return step{}, ErrNoAuth
	}
	Descendants(top, visit)
	return step{op: o, path: o.Path, deleteCount: count}, code
}
