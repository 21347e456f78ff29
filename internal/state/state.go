// SPDX-License-Identifier: Apache-2.0

package state

import (
	"slices"

	"github.com/zk/zk/internal/zkpath"
)

// Session is the replicated part of a session. A record never changes, it is
// replaced: snapshots share them.
type Session struct {
	ID       SessionID
	Timeout  int64 // milliseconds
	password string
	Name     string
	IDs      []Identity
	// AttachZxid is the zxid of the open or the last attach, or 0 for a session
	// that began as a local one. Requests with an older one come from a former
	// owner, and are rejected (SS-18).
	AttachZxid Zxid
	Member     string // that hosts it
	Created    int64
	limit      int64 // of ephemerals
	Killed     bool  // the leader renews it no more
	Writes     WriteHistory
	Holder     Holder
	Former     Zxid // the AttachZxid of a former owner that may still rely on its lease; 0 if there is none
}

// State is everything that is replicated. Its transitions depend on the state
// and the command alone.
type State struct {
	*tree
	sessions   *sorted[*Session]
	lapsing    *sorted[*Session] // those that a restore or a recovery has ended, until their leases are over
	origins    []origin          // by member
	members    []Member          // by id
	departed   []string          // the ids in origins and members that are not in Servers, the oldest first
	Servers    []Server          // the ensemble's configuration, by id
	Cluster    string
	Zxid       Zxid
	history    history
	Now        int64 // of the last command, never decreasing
	ClockSteps ClockSteps
	Term       uint64 // of the last epoch
	lastID     SessionID
	Format     uint64   // the format it is at: it never goes back
	staged     *staging // a backup on its way; nil otherwise, and whenever a snapshot is taken
	oversize   bool     // it was read from a snapshot that earlier releases refuse
	longPath   string   // one beyond the usual bounds, in the snapshot or records that it was read from
	sought     Session  // Apply's key in sessions; Session allocates one for each call
	ops        []Op     // room for Apply to decode a request in
	steps      []step   // room for the checked operations

	overlay map[string]draftNode // room for the draft of a large transaction

	// Effects of the request being applied, for the caller of apply to carry out and clear.
	Changes  []Change    // in order
	Ended    []SessionID // sessions closed or expired, and those attached elsewhere
	Replaced *State      // what a backup took the place of
	Taken    int64       // when that backup was made
	TTLs     int64       // TTL znodes created
	RunsOut  string      // a parent with few numbers left for a request with TenDigits
	Journal  Journal     // for the change feed
}

// ChangeKind says what happened to a znode, with the numbers of ZooKeeper's events (WT-17).
type ChangeKind uint8

const (
	Created ChangeKind = iota + 1
	Deleted
	Changed  // data
	Children // a child was created or deleted

	ACLChanged // for the change feed, and for the watches of WT-54
)

// Change is what watchers are told. One that deletes a tree stands for all that
// was in it: see Each.
type Change struct {
	Kind   ChangeKind
	Path   string
	ACL    *AccessList // the znode's list at the time of the event (WT-24)
	Former *AccessList // the list before an ACLChanged
	// Dir is the parent's path if a tree was deleted. Siblings share the
	// string, so it compares quickly.
	Dir  string
	tree *Znode // what was deleted with all below it
}

// DeletedPaths returns the paths of the deletions among Changes.
func (s *State) DeletedPaths() (paths []string) {
	for i := range s.Changes {
		if c := &s.Changes[i]; c.Kind == Deleted {
			paths = append(paths, c.Path)
		}
	}
	return paths
}

// DeletesTree reports whether the change stands for those of descendants too.
func (c *Change) DeletesTree() bool { return c.tree != nil }

// Each calls fn for every single change, in the order in which they could have happened.
func (c *Change) Each(fn func(Change)) {
	if c.tree != nil {
		eachBelow(c.tree, fn)
	}
	fn(Change{Kind: c.Kind, Path: c.Path, ACL: c.ACL, Former: c.Former, Dir: c.Dir})
}

func eachBelow(p *Znode, fn func(Change)) {
	if p.children() == nil {
		return
	}
	btreeOf(p.children()).Ascend(func(n *Znode) bool {
		eachBelow(n, fn)
		fn(Change{Kind: Deleted, Path: n.Path(), ACL: n.ACL(), Dir: p.Path()})
		fn(Change{Kind: Children, Path: p.Path(), ACL: p.ACL()})
		return true
	})
}

// New returns what every ensemble begins with.
func New() *State {
	s := &State{tree: newTree()}
	s.sessions, s.lapsing = newSessionSet(), newSessionSet()
	return s
}

// Checkpoint is a digest of the state as it is.
func (s *State) Checkpoint() Checkpoint {
	return Checkpoint{s.Zxid, s.sum ^ mix(uint64(s.lastID))}
}

// Session finds a session, nil if there is none. The caller must not change it.
func (s *State) Session(id SessionID) *Session {
	sess, _ := btreeOf(s.sessions).Get(&Session{ID: id})
	return sess
}

// OwnedBy counts the ephemerals of a session.
func (s *State) OwnedBy(id SessionID) int64 {
	if set := s.owned[id]; set != nil {
		return int64(btreeOf(set).Len())
	}
	return 0
}

// EphemeralsOf calls fn for the ephemerals of a session, in the order of their paths.
func (s *State) EphemeralsOf(id SessionID, fn func(path string)) {
	if set := s.owned[id]; set != nil {
		btreeOf(set).Ascend(func(n *Znode) bool {
			fn(n.Path())
			return true
		})
	}
}

// Advance takes over the leader's stamp. Time never goes back.
func (s *State) Advance(st Stamp) {
	last := s.Now
	s.Now = max(s.Now, st.Now)
	s.raiseFormat(st.Format)
	if st.Format >= FormatClockSteps {
		s.ClockSteps.note(last, st)
	}
	if s.staged != nil && s.Now-s.staged.at > restoreTimeout {
		s.staged = nil // its sender has given up
	}
}

// raiseFormat takes the state to a newer format, now that all members know it.
func (s *State) raiseFormat(format uint64) {
	if s.Format < formatParents && format >= formatParents {
		s.markImplicitParents()
	}
	if s.Format < formatClockZxids && format >= formatClockZxids {
		s.Zxid = max(s.Zxid, zxidAt(s.Now))
	}
	if s.Format < formatForgetting && format >= formatForgetting {
		s.forgetBacklog()
	}
	if s.Format < FormatClockSteps && format >= FormatClockSteps {
		s.ClockSteps = ClockSteps{Since: s.Now}
	}
	s.Format = max(s.Format, format)
}

// zxidAt turns a stamp into a zxid: microseconds since 1970. No ensemble writes
// that fast, so its zxids stay behind the clock. They also stay below 2^53, and
// so survive a float64 in JavaScript or Lua.
func zxidAt(millis int64) Zxid { return Zxid(min(max(millis, 0), 1<<52) * 1000) }

// OpenEpoch begins a leadership.
func (s *State) OpenEpoch(e Epoch, st Stamp) {
	s.Advance(st)
	s.Term = max(s.Term, st.Term)
	if s.Cluster == "" {
		s.Cluster = e.Cluster
		s.beginHistory()
	}
	for _, m := range e.Members {
		if s.Member(m.ID) == nil {
			s.recordMember(m)
		}
	}
	if e.Recovery != nil {
		s.resume(e.Recovery)
	}
}

// Apply changes the state by one request and appends to s.Changes the events
// for watchers. Every request takes a zxid, a refused one too (DM-37).
func (s *State) Apply(raw []byte, from string, st Stamp) Outcome {
	s.takeZxid()
	q, ok := readRequest(raw, s.ops)
	if q.Ops != nil {
		defer func() { s.ops = recycled(q.Ops) }()
	}
	if !ok || q.Kind == ReqNumbered && s.Format < FormatClients ||
		s.Format < FormatClaims && HasClaim(q.Ops) ||
		s.Format < formatSweeps && q.Kind == ReqSweep ||
		s.Format < FormatCounters && q.TenDigits ||
		s.Format < FormatRuns && HasRun(q.Ops) ||
		s.Format < FormatLarge && q.Bounds == Wide ||
		s.Format < FormatAdvance && HasAdvance(q.Ops) { // earlier releases refuse these too, and all members must agree
		return Outcome{Zxid: s.Zxid, Code: ErrMarshalling}
	}
	out := Outcome{Zxid: s.Zxid}
	switch q.Kind {
	case ReqOpen:
		out.Code, out.ID = s.open(&q, from)
	case ReqLocal:
		out.Code = ErrTooLarge
		if q.Bounds.Fit(q.IDs) {
			out.Steps, out.Code = s.txn(&q, &Session{IDs: q.IDs}, st)
		}
	case ReqMember:
		out.Code = s.recordMember(q.Member)
		if out.Code == 0 {
			s.writeConfigNode()
		}
	case ReqClients:
		out.Code = s.recordClients(from, q.Addr)
	case ReqRelease:
		out.Code = ErrMarshalling
		if s.WaitsOutLeases() { // in an older format, the request fails as it does in earlier releases
			out.Code = s.release(&q, from)
		}
	case ReqReap:
		out.Code = s.reap(&q)
	case ReqSweep:
		out.Code = s.sweep(&q)
	case ReqPart:
		out.Code = s.stage(&q, from)
	case ReqRestore:
		out.Code = s.restore(&q)
		out.Zxid = s.Zxid
	case ReqAbandon:
		if s.staged != nil && s.staged.id == q.Restore {
			s.staged = nil
		}
	default:
		s.sought.ID = q.Session
		sess, _ := btreeOf(s.sessions).Get(&s.sought)
		if sess == nil {
			out.Code = s.applyToEnded(&q, from)
			break
		}
		if !sess.acceptsRequest(&q, from) {
			out.Code = ErrSessionMoved
			break
		}
		switch q.Kind {
		case ReqTxn:
			out.Steps, out.Code = s.txn(&q, sess, st)
		case ReqNumbered:
			out.Steps, out.Code = sess.numberedTxn(s, &q, st)
		case ReqClose:
			if sess.Former != 0 { // it ends with its former owner's lease
				s.release(&q, from)
				out.Code = ErrUnavailable
				break
			}
			s.close(sess)
		case ReqExpire:
			if q.Term != s.Term { // the leader that saw it expire has been replaced
				out.Code = ErrUnavailable
				break
			}
			s.close(sess)
		case ReqKill:
			changed := *sess
			changed.Killed = true
			btreeOf(s.sessions).ReplaceOrInsert(&changed)
		case ReqAttach:
			if !q.Bounds.Fit(q.IDs) {
				out.Code = ErrTooLarge
				break
			}
			if q.Password != sess.password {
				out.Code = ErrAuthFailed
				break
			}
			if sess.Killed { // attaching must not keep a killed session alive (D28)
				out.Code = ErrSessionExpired
				break
			}
			if q.Timeout < sess.Timeout {
				out.Shortened = sess.Timeout
			}
			changed := *sess
			changed.AttachZxid, changed.Member, changed.IDs, changed.Timeout = s.Zxid, from, q.IDs, q.Timeout
			if s.WaitsOutLeases() {
				changed.inheritLease(sess, q.Holder)
			}
			btreeOf(s.sessions).ReplaceOrInsert(&changed)
			s.Ended = append(s.Ended, sess.ID)
			out.ID = sess.ID
		case ReqAuth:
			changed := *sess
			changed.IDs = q.Bounds.Joined(sess.IDs, q.IDs)
			if !q.Bounds.Fit(changed.IDs) {
				out.Code = ErrTooLarge
				break
			}
			btreeOf(s.sessions).ReplaceOrInsert(&changed)
		}
	}
	return out
}

// acceptsRequest reports whether a request comes from the session's current
// owner (SS-18). A session that began as a local one has no AttachZxid, so
// only its member may use it.
func (sess *Session) acceptsRequest(q *Request, from string) bool {
	switch q.Kind {
	case ReqAttach, ReqKill:
		return true
	case ReqExpire:
		return q.AttachZxid == sess.AttachZxid
	}
	return q.AttachZxid == sess.AttachZxid && (q.AttachZxid != 0 || from == sess.Member)
}

// The usual limits on a session's identities, so that its record stays small.
const (
	MaxIdentities    = 256
	MaxIdentityBytes = 64 << 10 // of all of them
)

// IdentityBytes is what identities count towards their limit.
func IdentityBytes(ids []Identity) (size int) {
	for _, id := range ids {
		size += len(id.Scheme) + len(id.ID)
	}
	return size
}

// Joined returns have with the new identities of more added. It stops once
// there are too many to fit, and changes neither list.
func (b Bounds) Joined(have, more []Identity) []Identity {
	most, _ := b.Identities()
	have = slices.Clip(have)
	for _, id := range more {
		if len(have) > most {
			break
		}
		if !slices.Contains(have, id) {
			have = append(have, id)
		}
	}
	return have
}

// LocalID is the first byte of the ids of sessions that began on a member
// alone; other ids have 1 there.
const LocalID SessionID = 2 << 56

// open starts a session. A new id is derived from the state: unique,
// increasing, and shaped like ZooKeeper's (SS-1). A local session keeps its id
// and its AttachZxid of 0, so the requests that its member has already sent stay
// valid (SS-23, SS-24).
func (s *State) open(q *Request, from string) (Code, SessionID) {
	if !q.Bounds.Fit(q.IDs) {
		return ErrTooLarge, 0
	}
	if s.Lapsing() > 0 {
		return ErrUnavailable, 0
	}
	if !s.WaitsOutLeases() {
		q.Holder = holderUnknown
	}
	id, attachZxid := q.Session, Zxid(0)
	switch {
	case id == 0:
		id, attachZxid = s.nextSessionID(), s.Zxid
	case id>>56 != LocalID>>56 || s.Session(id) != nil:
		return ErrBadArguments, 0
	}
	btreeOf(s.sessions).ReplaceOrInsert(&Session{
		ID: id, Timeout: q.Timeout, password: q.Password, Name: q.Name, IDs: q.IDs,
		AttachZxid: attachZxid, Member: from, Created: s.Now, limit: q.Limit, Holder: q.Holder,
	})
	return 0, id
}

// lastIDClock bounds the clock's part of a session id, whose 40 bits wrap in 2039.
// It leaves 2^48 ids before the first local one.
const lastIDClock = 1<<40 - 1<<32

func (s *State) nextSessionID() SessionID {
	clock := s.Now & (1<<40 - 1)
	if s.Format >= FormatCounters {
		clock = min(clock, lastIDClock)
	}
	s.lastID = max(s.lastID+1, SessionID(1<<56|clock<<16))
	return s.lastID
}

// close ends a session and deletes its ephemerals, in the order of their paths,
// under one zxid (DM-33, P12).
func (s *State) close(sess *Session) {
	btreeOf(s.sessions).Delete(sess)
	s.Ended = append(s.Ended, sess.ID)
	if set := s.owned[sess.ID]; set != nil {
		gone := make([]*Znode, 0, btreeOf(set).Len())
		btreeOf(set).Ascend(func(n *Znode) bool {
			gone = append(gone, n)
			return true
		})
		for _, n := range gone {
			s.delete(n)
		}
	}
}

func (s *State) delete(n *Znode) { s.deleteFrom(nil, n) }

// deleteFrom is delete for a caller that may know n's parent.
func (s *State) deleteFrom(dir, n *Znode) {
	if n.NumChildren() > 0 {
		panic("zk: " + n.Path() + " deleted with children")
	}
	s.cut(n, s.known(dir, zkpath.Parent(n.Path())))
}

// known returns n, or looks up its path if n is nil.
func (t *tree) known(n *Znode, path string) *Znode {
	if n == nil {
		return t.nodes.get(path)
	}
	return n
}

// deleteTree deletes n and its descendants. The descendants stay linked to n,
// so that watchers can be notified of them and views can read them.
func (s *State) deleteTree(n *Znode, size int) {
	before := s.bytes
	s.unlinkBelow(n)
	if s.Journal.On && !Reserved(n.Path()) { // its edit keeps the whole tree alive
		s.Journal.Bytes += before - s.bytes + int64(size)*znodeMemory
	}
	s.cut(n, s.nodes.get(zkpath.Parent(n.Path())))
}

func (s *State) cut(n, dir *Znode) {
	s.remove(n, dir, s.Zxid)
	deleted := Change{Kind: Deleted, Path: n.Path(), ACL: n.ACL()}
	if n.children() != nil {
		deleted.tree = n
	}
	s.Changes = append(s.Changes, deleted, Change{Kind: Children, Path: dir.Path(), ACL: dir.ACL()})
	s.record(Deleted, n, dir.ACL())
}

// unlinkBelow unlinks p's descendants. It updates a quota's usage once for each
// run of znodes that it covers.
func (s *State) unlinkBelow(p *Znode) {
	if p.children() == nil {
		return
	}
	above, _ := s.quotaOf(p.Path())
	quota, gone, limits := "", usage{}, zkpath.Within(p.Path(), QuotaPath)
	btreeOf(p.children()).Ascend(func(n *Znode) bool {
		s.unlinkBelow(n)
		if limits {
			s.dropQuota(n)
		}
		s.unlink(n)
		root := above
		if s.quotas[n.Path()] && !zkpath.Within(n.Path(), QuotaPath) {
			root = n.Path()
		}
		if root != quota {
			s.charge(quota, gone.count, gone.bytes)
			quota, gone = root, usage{}
		}
		gone.count--
		gone.bytes -= int64(len(n.Data()))
		return true
	})
	s.charge(quota, gone.count, gone.bytes)
}

// txn performs all steps or none.
func (s *State) txn(q *Request, sess *Session, st Stamp) ([]Result, Code) {
	ops := q.Ops
	steps := slices.Grow(s.steps[:0], len(ops))[:len(ops)]
	defer func() { s.steps = recycled(steps) }()
	d := draft{tree: s.tree, bounds: q.Bounds, tenDigits: q.TenDigits}
	switch {
	case len(ops) > Chunk && len(ops) <= maxRecycled: // For a small one, a new map is cheaper than clearing this.
		if s.overlay == nil {
			s.overlay = make(map[string]draftNode, len(ops))
		}
		d.overlay, d.searches = s.overlay, map[string]*search{}
		defer s.recycleOverlay()
	case len(ops) > 1 || HasClaim(ops):
		d.overlay, d.searches = make(map[string]draftNode, len(ops)), map[string]*search{}
	}
	failed, code := s.checkAll(&d, ops, steps, sess, st)
	if code == ErrQuotaExceeded && s.Format >= formatDraining && slices.ContainsFunc(ops, s.consumes) {
		d.overlay, d.searches, d.parentWeight = map[string]draftNode{}, map[string]*search{}, 0
		st.Quota = false
		if at, other := s.checkAll(&d, ops, steps, sess, st); other != 0 || d.fitsAsAWhole(steps) {
			failed, code = at, other
		}
	}
	results := make([]Result, len(ops))
	if code != 0 {
		for i := failed + 1; i < len(ops); i++ {
			results[i].Code = ErrInconsistent
		}
		results[failed].Code = code
		return results, code
	}
	s.Changes = slices.Grow(s.Changes, 2*(d.parentWeight+len(ops)))
	for i := range steps {
		s.perform(&steps[i], sess, &results[i])
	}
	return results, 0
}

// maxRecycled bounds the operations for which the state keeps room.
const maxRecycled = 1024

// recycled empties a buffer for the next request, so that it keeps no log entry
// alive.
func recycled[T any](used []T) []T {
	if cap(used) > maxRecycled {
		return nil
	}
	clear(used)
	return used[:0]
}

// recycleOverlay is recycled for the overlay.
func (s *State) recycleOverlay() {
	if len(s.overlay) > maxRecycled {
		s.overlay = nil
	}
	clear(s.overlay)
}

// checkAll turns ops into steps, or returns the index and code of the first that
// fails.
func (s *State) checkAll(d *draft, ops []Op, steps []step, sess *Session, st Stamp) (failed int, code Code) {
	var owned int64
	for i := range ops {
		if ops[i].Kind == DeleteTree && len(ops) > 1 || ops[i].Kind == ClaimRun && i < len(ops)-1 {
			return i, ErrBadArguments
		}
		steps[i], code = s.check(d, &ops[i], sess, st, s.Zxid, &owned)
		if code != 0 {
			return i, code
		}
		if s.Format >= formatQuotas && !s.mayChangeQuota(d, &steps[i], sess.IDs) {
			return i, ErrNoAuth
		}
	}
	return 0, 0
}

// perform carries out a step, and fills in its result.
func (s *State) perform(p *step, sess *Session, r *Result) {
	if p.mark != "" {
		s.countDelivery(p.mark)
	}
	if p.op.Kind.namesZnode() {
		p.node = s.known(p.node, p.path)
		p.path = p.node.Path() // the operation's would keep the whole log entry alive
	}
	r.Path = p.path
	switch p.op.Kind {
	case Create, Claim:
		kind := nodeContainer
		if s.Format >= formatParents {
			kind = nodeParent
		}
		acl := s.shareACL(p.acl)
		if acl != nil {
			acl.refs += len(p.parents)
		}
		first := p.path
		if p.parents != nil {
			first = p.parents[0]
		}
		dir := s.known(p.dir, zkpath.Parent(first))
		for _, path := range p.parents {
			dir = s.add(newZnode(path, "", false, kind, acl), dir)
		}
		n := newZnode(p.path, p.op.Data, p.op.Null, p.kind, acl)
		switch p.kind {
		case nodeEphemeral:
			n.ownExtra().owner = sess.ID
		case nodeTTL:
			n.ownExtra().ttl = p.op.N
			s.TTLs++
		}
		s.add(n, dir)
		r.Stat = n.Stat()
	case Set:
		n := p.node
		s.set(n, p.op.Data, p.op.Null, s.Zxid, s.Now)
		r.Path, r.Stat = n.Path(), n.Stat() // the former path would keep the former data alive
		s.Changes = append(s.Changes, Change{Kind: Changed, Path: r.Path, ACL: n.ACL()})
		s.record(Changed, n, nil)
	case SetACL:
		n := s.nodes.get(p.path)
		former := n.ACL()
		s.setACL(n, p.acl)
		if !sameList(former, n.ACL()) {
			s.Changes = append(s.Changes, Change{Kind: ACLChanged, Path: n.Path(), ACL: n.ACL(), Former: former})
		}
		s.record(ACLChanged, n, former)
		r.Stat = n.Stat()
	case Delete:
		s.deleteFrom(p.dir, p.node)
	case DeleteTree:
		s.deleteTree(s.nodes.get(p.path), p.deleteCount)
	case ClaimRun:
		r.Path, r.Stat.Czxid = s.performRun(p, sess), s.Zxid
	case Advance:
		s.advance(s.nodes.get(p.path), p.op.N)
	}
}

func (s *State) add(n, dir *Znode) *Znode {
	s.create(n, dir, s.Zxid, s.Now)
	s.Changes = append(s.Changes, Change{Kind: Created, Path: n.Path(), ACL: n.ACL()},
		Change{Kind: Children, Path: dir.Path(), ACL: dir.ACL()})
	s.record(Created, n, dir.ACL())
	return n
}
