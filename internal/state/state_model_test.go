// SPDX-License-Identifier: Apache-2.0

package state

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/util/zkpath"
	"pgregory.net/rapid"
)

// naive is a slow and obvious model of the tree: whole paths in a map, scanned
// for everything. A transaction works on a copy, which is discarded when an
// operation fails.
type naive struct {
	nodes    map[string]*naiveNode
	sessions map[SessionID]*naiveSession
	zxid     Zxid
	now      int64
}

type naiveSession struct {
	IDs   []Identity
	limit int
	local bool // the state does not know it
}

type naiveNode struct {
	data                string
	null                bool
	kind                nodeKind
	owner               SessionID
	TTL                 int64
	ACL                 []ACL
	czxid, mzxid, pzxid Zxid
	ctime, mtime        int64
	version, aversion   int32
	creates             int64
}

func newNaive() *naive {
	m := &naive{nodes: map[string]*naiveNode{}, sessions: map[SessionID]*naiveSession{}}
	for _, p := range []string{"/", "/zookeeper", "/zookeeper/quota"} {
		m.nodes[p] = &naiveNode{ACL: OpenACL()}
	}
	m.nodes["/zookeeper/config"] = &naiveNode{ACL: ReadACL(), aversion: -1}
	return m
}

func (m *naive) copy() *naive {
	c := &naive{nodes: map[string]*naiveNode{}, sessions: m.sessions, zxid: m.zxid, now: m.now}
	for p, n := range m.nodes {
		d := *n
		c.nodes[p] = &d
	}
	return c
}

func up(path string) string {
	i := strings.LastIndex(path, "/")
	if i <= 0 {
		return "/"
	}
	return path[:i]
}

func (m *naive) children(path string) (names []string) {
	for p := range m.nodes {
		if p != "/" && up(p) == path {
			names = append(names, p)
		}
	}
	slices.Sort(names)
	return names
}

func (m *naive) stat(path string) Stat {
	n, children := m.nodes[path], len(m.children(path))
	return Stat{n.czxid, n.mzxid, n.pzxid, n.ctime, n.mtime, n.version, int32(2*n.creates) - int32(children), n.aversion, n.owner, len(n.data), children}
}

func (m *naive) listing() (out []string) {
	for _, p := range slices.Sorted(maps.Keys(m.nodes)) {
		n := m.nodes[p]
		out = append(out, fmt.Sprintf("%s %s creates=%d data=%s kind=%d ttl=%d acl=%v", p, printStat(m.stat(p)), n.creates, printData(n.data, n.null), n.kind, n.TTL, n.ACL))
	}
	return out
}

type told struct {
	kind ChangeKind
	path string
	ACL  string
}

func (m *naive) permits(acl []ACL, want Perm, sess *naiveSession) bool {
	for _, id := range sess.IDs {
		if id.Scheme == "super" {
			return true
		}
	}
	for _, e := range acl {
		ok := e.Scheme == "world"
		for _, id := range sess.IDs {
			ok = ok || id.Scheme == e.Scheme && id.ID == e.ID
		}
		if ok && e.Perm&want != 0 {
			return true
		}
	}
	return false
}

// quota finds the deepest path at or above path with a limits znode.
func (m *naive) quota(path string) string {
	if path == "/zookeeper/quota" || strings.HasPrefix(path, "/zookeeper/quota/") {
		return ""
	}
	for ; path != "/"; path = up(path) {
		if m.nodes["/zookeeper/quota"+path+"/zookeeper_limits"] != nil {
			return path
		}
	}
	return ""
}

// mayChangeQuota reports whether paths limit only what sess administers.
func (m *naive) mayLimit(sess *naiveSession, paths ...string) bool {
	for _, path := range paths {
		limited, ok := strings.CutPrefix(path, "/zookeeper/quota/")
		if !ok || !strings.HasSuffix(limited, "/zookeeper_limits") && !strings.HasSuffix(limited, "/zookeeper_stats") {
			continue
		}
		limited = up("/" + limited)
		for m.nodes[limited] == nil {
			limited = up(limited)
		}
		if !m.permits(m.nodes[limited].ACL, PermAdmin, sess) {
			return false
		}
	}
	return true
}

func (m *naive) usage(path string, count, bytes int) {
	q := m.quota(path)
	n := m.nodes["/zookeeper/quota"+q+"/zookeeper_stats"]
	if q == "" || n == nil || count == 0 && bytes == 0 {
		return
	}
	c, b := -1, -1
	fmt.Sscanf(n.data, "count=%d,bytes=%d", &c, &b)
	n.data, n.null = fmt.Sprintf("count=%d,bytes=%d", c+count, b+bytes), false
}

func (m *naive) over(path string, count, bytes int) bool {
	q := ""
	if path != "" {
		q = m.quota(path)
	}
	l, s := m.nodes["/zookeeper/quota"+q+"/zookeeper_limits"], m.nodes["/zookeeper/quota"+q+"/zookeeper_stats"]
	if q == "" || l == nil || s == nil {
		return false
	}
	c, b, maxCount, maxBytes := -1, -1, -1, -1
	fmt.Sscanf(s.data, "count=%d,bytes=%d", &c, &b)
	fmt.Sscanf(l.data, "byteHardLimit=%d;countHardLimit=%d", &maxBytes, &maxCount)
	return count != 0 && maxCount > -1 && c+count > maxCount || bytes != 0 && maxBytes > -1 && b+bytes > maxBytes
}

func (m *naive) create(path string, n naiveNode, events *[]told) {
	n.czxid, n.mzxid, n.pzxid, n.ctime, n.mtime = m.zxid, m.zxid, m.zxid, m.now, m.now
	m.nodes[path] = &n
	p := m.nodes[up(path)]
	p.creates++
	p.pzxid = m.zxid
	m.usage(path, 1, len(n.data))
	if root, ok := strings.CutSuffix(path, "/zookeeper_stats"); ok && strings.HasPrefix(root, "/zookeeper/quota/") {
		root = strings.TrimPrefix(root, "/zookeeper/quota")
		count, bytes := 0, 0
		for p, n := range m.nodes {
			if p == root || strings.HasPrefix(p, root+"/") {
				count++
				bytes += len(n.data)
			}
		}
		m.nodes[path].data, m.nodes[path].null = fmt.Sprintf("count=%d,bytes=%d", count, bytes), false
	}
	*events = append(*events, told{Created, path, fmt.Sprint(n.ACL)}, told{Children, up(path), fmt.Sprint(p.ACL)})
}

func (m *naive) remove(path string, events *[]told) {
	n := m.nodes[path]
	delete(m.nodes, path)
	p := m.nodes[up(path)]
	p.pzxid = m.zxid
	m.usage(path, -1, -len(n.data))
	*events = append(*events, told{Deleted, path, fmt.Sprint(n.ACL)}, told{Children, up(path), fmt.Sprint(p.ACL)})
}

// step performs one operation on m, or says why not. committed is the state
// before the transaction, which quotas use.
func (m *naive) step(committed *naive, o Op, id SessionID, st Stamp, events *[]told) (r Result) {
	sess := m.sessions[id]
	n := m.nodes[o.Path]
	fail := func(c Code) Result { return Result{Code: c} }
	r.Path = o.Path
	switch o.Kind {
	case Create:
		if sess.local && o.Mode&Ephemeral != 0 {
			return fail(ErrEphemeralOnLocalSession)
		}
		var acl []ACL
		for _, a := range append([]ACL{}, o.ACL...) {
			switch {
			case a.Scheme == "auth":
				found := false
				for _, i := range sess.IDs {
					if i.Scheme == "digest" {
						found = true
						if e := (ACL{a.Perm, "digest", i.ID}); !slices.Contains(acl, e) {
							acl = append(acl, e)
						}
					}
				}
				if !found {
					return fail(ErrInvalidACL)
				}
			case !slices.Contains(acl, a):
				acl = append(acl, a)
			}
		}
		if o.ACL == nil {
			acl = OpenACL()
		} else if len(acl) == 0 {
			return fail(ErrInvalidACL)
		}
		var missing []string
		anchor := up(o.Path)
		for m.nodes[anchor] == nil {
			if o.Mode&Parents == 0 {
				return fail(ErrNoNode)
			}
			missing = append([]string{anchor}, missing...)
			anchor = up(anchor)
		}
		if !m.permits(m.nodes[anchor].ACL, PermCreate, sess) {
			return fail(ErrNoAuth)
		}
		if o.Mode&Sequential != 0 {
			number := int64(0)
			if missing == nil {
				number = m.nodes[anchor].creates
			}
			r.Path = fmt.Sprintf("%s%010d", o.Path, number)
		}
		if m.nodes[r.Path] != nil {
			return fail(ErrNodeExists)
		}
		if m.nodes[anchor].kind == nodeEphemeral {
			return fail(ErrNoChildrenForEphemerals)
		}
		quotas := map[string]int{} // how many znodes each gets
		for _, p := range append(missing, r.Path) {
			quotas[committed.quota(p)]++
		}
		for root, count := range quotas {
			bytes := 0
			if root == committed.quota(r.Path) {
				bytes = len(o.Data)
			}
			if st.Quota && committed.over(root, count, bytes) {
				return fail(ErrQuotaExceeded)
			}
		}
		node := naiveNode{data: o.Data, null: o.Null, ACL: acl}
		switch {
		case o.HasTTL:
			node.kind, node.TTL = nodeTTL, o.N
		case o.Mode&Container != 0:
			node.kind = nodeContainer
		case o.Mode&Ephemeral != 0:
			node.kind, node.owner = nodeEphemeral, id
			have := 0
			for _, n := range m.nodes {
				if n.owner == id {
					have++
				}
			}
			if sess.limit > 0 && have >= sess.limit {
				return fail(ErrThrottled)
			}
		}
		if !m.mayLimit(sess, append(missing, r.Path)...) {
			return fail(ErrNoAuth)
		}
		for _, p := range missing {
			m.create(p, naiveNode{kind: nodeParent, ACL: acl}, events)
		}
		m.create(r.Path, node, events)
		r.Stat = m.stat(r.Path)
	case Set:
		switch {
		case n == nil:
			return fail(ErrNoNode)
		case !m.permits(n.ACL, PermWrite, sess):
			return fail(ErrNoAuth)
		case st.Quota && committed.over(o.Path, 0, len(o.Data)-len(n.data)):
			return fail(ErrQuotaExceeded)
		case o.Version != -1 && o.Version != n.version:
			return fail(ErrBadVersion)
		case !m.mayLimit(sess, o.Path):
			return fail(ErrNoAuth)
		}
		diff := len(o.Data) - len(n.data)
		n.data, n.null, n.mzxid, n.mtime = o.Data, o.Null, m.zxid, m.now
		n.version++
		n.written()
		m.usage(o.Path, 0, diff)
		*events = append(*events, told{Changed, o.Path, fmt.Sprint(n.ACL)})
		r.Stat = m.stat(o.Path)
	case SetACL:
		switch {
		case n == nil:
			return fail(ErrNoNode)
		case !m.permits(n.ACL, PermAdmin, sess):
			return fail(ErrNoAuth)
		case o.Version != -1 && o.Version != n.aversion:
			return fail(ErrBadVersion)
		case !m.mayLimit(sess, o.Path):
			return fail(ErrNoAuth)
		}
		if !slices.Equal(n.ACL, o.ACL) {
			*events = append(*events, told{ACLChanged, o.Path, fmt.Sprint(o.ACL)})
		}
		n.ACL = o.ACL
		n.aversion++
		n.written()
		r.Stat = m.stat(o.Path)
	case Delete:
		p := m.nodes[up(o.Path)]
		switch {
		case o.Path == "/" || o.Path == "/zookeeper" || o.Path == "/zookeeper/quota":
			return fail(ErrBadArguments)
		case p == nil:
			return fail(ErrNoNode)
		case !m.permits(p.ACL, PermDelete, sess):
			return fail(ErrNoAuth)
		case n == nil:
			return fail(ErrNoNode)
		case o.Version != -1 && o.Version != n.version:
			return fail(ErrBadVersion)
		case len(m.children(o.Path)) > 0:
			return fail(ErrNotEmpty)
		case !m.mayLimit(sess, o.Path):
			return fail(ErrNoAuth)
		}
		m.remove(o.Path, events)
	case DeleteTree:
		p := m.nodes[up(o.Path)]
		switch {
		case o.Path == "/" || o.Path == "/zookeeper" || o.Path == "/zookeeper/quota":
			return fail(ErrBadArguments)
		case p == nil:
			return fail(ErrNoNode)
		case !m.permits(p.ACL, PermDelete, sess):
			return fail(ErrNoAuth)
		case n == nil:
			return fail(ErrNoNode)
		}
		var gone []string
		var visit func(path string) bool
		visit = func(path string) bool {
			below := m.children(path)
			if len(below) > 0 && !m.permits(m.nodes[path].ACL, PermDelete, sess) {
				return false
			}
			for _, c := range below {
				if !visit(c) {
					return false
				}
			}
			gone = append(gone, path)
			return true
		}
		if !visit(o.Path) || !m.mayLimit(sess, gone...) {
			return fail(ErrNoAuth)
		}
		for _, p := range gone {
			m.remove(p, events)
		}
	case Check:
		switch {
		case n == nil:
			return fail(ErrNoNode)
		case !m.permits(n.ACL, PermRead, sess):
			return fail(ErrNoAuth)
		case o.Version != -1 && o.Version != n.version:
			return fail(ErrBadVersion)
		}
	case CheckCreated, CheckAbsent, CheckChildren:
		if n != nil && !m.permits(n.ACL, PermRead, sess) {
			return fail(ErrNoAuth)
		}
		count := len(m.children(o.Path))
		ok := map[OpKind]bool{
			CheckCreated:  n != nil && n.czxid == Zxid(o.Token),
			CheckAbsent:   n == nil,
			CheckChildren: o.Cmp == Less && count < int(o.N) || o.Cmp == LessEq && count <= int(o.N) || o.Cmp == Equal && count == int(o.N) || o.Cmp == GreaterEq && count >= int(o.N) || o.Cmp == Greater && count > int(o.N),
		}[o.Kind]
		if !ok {
			return fail(ErrGuard)
		}
	}
	return r
}

func (n *naiveNode) written() {
	if n.kind == nodeParent {
		n.kind = nodePersistent
	}
}

func (m *naive) txn(ops []Op, id SessionID, st Stamp) (results []Result, code Code, events []told) {
	work := m.copy()
	for i, o := range ops {
		r := work.step(m, o, id, st, &events)
		results = append(results, r)
		if r.Code != 0 {
			for j := range results[:i] {
				results[j] = Result{}
			}
			for range ops[i+1:] {
				results = append(results, Result{Code: ErrInconsistent})
			}
			return results, r.Code, nil
		}
	}
	m.nodes = work.nodes
	return results, 0, events
}

func (m *naive) end(id SessionID) (events []told) {
	delete(m.sessions, id)
	for _, p := range slices.Sorted(maps.Keys(m.nodes)) {
		if m.nodes[p].owner == id {
			m.remove(p, &events)
		}
	}
	return events
}

func (m *naive) reap(path string, token Token) (Code, []told) {
	n := m.nodes[path]
	switch {
	case n == nil || Token(n.czxid) != token:
		return ErrNoNode, nil
	case len(m.children(path)) > 0:
		return ErrNotEmpty, nil
	case (n.kind == nodeContainer || n.kind == nodeParent) && (n.creates > 0 || m.now-n.mtime > 300_000), n.kind == nodeTTL && m.now-n.mtime > n.TTL:
		var events []told
		m.remove(path, &events)
		return 0, events
	}
	return ErrBadVersion, nil
}

var (
	modelPaths = []string{
		"/a", "/b", "/a/a", "/a/b", "/a/a/a", "/b/c", "/b/c/d", "/b/c/d/e", "/a/0000000001", "/", "/zookeeper", "/zookeeper/quota",
		"/zookeeper/quota/a", "/zookeeper/quota/a/zookeeper_limits", "/zookeeper/quota/a/zookeeper_stats",
		"/zookeeper/quota/a/a", "/zookeeper/quota/a/a/zookeeper_limits", "/zookeeper/quota/a/a/zookeeper_stats",
	}
	modelACLs = [][]ACL{
		OpenACL(), ReadACL(), CreatorACL(), {{PermAll, "digest", "u:1"}, {PermRead | PermCreate, "world", "anyone"}},
		{{PermAll, "digest", "v:2"}, {PermAll, "digest", "u:1"}, {PermAll, "digest", "v:2"}}, {{PermAll &^ PermDelete, "world", "anyone"}},
	}
)

// drawOp draws an operation that is valid often enough.
func drawOp(t *rapid.T, m *naive) Op {
	path := rapid.SampledFrom(modelPaths).Draw(t, "path")
	if rapid.IntRange(0, 2).Draw(t, "there") == 0 {
		path = rapid.SampledFrom(slices.Sorted(maps.Keys(m.nodes))).Draw(t, "existing")
		if path == ConfigPath {
			path = "/a"
		}
	}
	data := []byte(strings.Repeat("x", rapid.IntRange(0, 20).Draw(t, "size")))
	if len(data) == 20 {
		data = nil
	}
	if strings.HasSuffix(path, "limits") {
		data = fmt.Appendf(nil, "byteHardLimit=%d;countHardLimit=%d", rapid.IntRange(0, 60).Draw(t, "bytes"), rapid.IntRange(1, 6).Draw(t, "count"))
	}
	if strings.HasSuffix(path, "stats") {
		data = []byte("count=1,bytes=7")
	}
	version := int32(rapid.SampledFrom([]int{-1, -1, -1, 0, 1, 2}).Draw(t, "version"))
	switch rapid.IntRange(0, 15).Draw(t, "kind") {
	case 0, 1, 2, 3, 4, 5:
		mode := rapid.SampledFrom([]CreateMode{0, 0, 0, Ephemeral, Sequential, Ephemeral | Sequential, Container, Parents, Parents | Ephemeral, Parents | Sequential}).Draw(t, "mode")
		o := OpCreate(path, data, mode)
		if mode&Sequential != 0 {
			o.Path = zkpath.Join(path, rapid.SampledFrom([]string{"", "n-", "m-"}).Draw(t, "prefix"))
		}
		if mode&(Ephemeral|Container) == 0 && rapid.IntRange(0, 9).Draw(t, "ttl") == 0 {
			o = o.WithTTL(50)
		}
		if rapid.IntRange(0, 4).Draw(t, "acl") == 0 {
			o.ACL = rapid.SampledFrom(modelACLs).Draw(t, "list")
		}
		return o
	case 6, 7, 8:
		return OpSet(path, data, version)
	case 9, 10:
		return OpDelete(path, version)
	case 11:
		return OpCheck(path, version)
	case 12:
		return Op{Kind: SetACL, Path: path, ACL: rapid.SampledFrom([][]ACL{OpenACL(), ReadACL(), modelACLs[5], modelACLs[3]}).Draw(t, "list"), Version: version}
	case 13:
		token := Token(rapid.IntRange(1, 40).Draw(t, "token"))
		if n := m.nodes[path]; n != nil && rapid.Bool().Draw(t, "own") {
			token = Token(n.czxid)
		}
		return OpCheckCreated(path, token)
	case 14:
		return OpCheckAbsent(path)
	}
	return OpCheckChildren(path, Cmp(rapid.IntRange(0, 4).Draw(t, "cmp")), rapid.IntRange(0, 3).Draw(t, "n"))
}

// TestStateMatchesTheModel runs random requests on the state and on the naive
// model: the same results, stats, events and znodes (DM-120 to DM-125),
// whatever snapshots are written, restored and looked at in between.
func TestStateMatchesTheModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w, m := newWorld(), newNaive()
		m.now = w.Now
		var ids []SessionID
		type open struct {
			v    *View
			want []string
		}
		var views []open
		look := func(o open) {
			if o.v.Expired {
				t.Fatal("a view expired")
			}
			sameListing(t, viewListing(o.v), o.want)
			for _, line := range o.want {
				path, _, _ := strings.Cut(line, " ")
				if n, c := o.v.Get(path); c == nil || printNode(n.Path(), c) != line {
					t.Fatalf("the view has not %s", line)
				}
			}
			for _, path := range modelPaths {
				if n, c := o.v.Get(path); c != nil && !slices.Contains(o.want, printNode(n.Path(), c)) {
					t.Fatalf("the view has %s, which it should not have", printNode(n.Path(), c))
				}
			}
		}
		shut := func(o open, n int) {
			for w.closeView(o.v, n) {
			}
		}
		for range rapid.IntRange(1, testsize.Scale(10, 40, 40)).Draw(t, "steps") {
			w.stamp.Now += int64(rapid.SampledFrom([]int{0, 0, 1, 60, 300_001}).Draw(t, "time"))
			var got []told
			run := func(q Request) Outcome {
				out, changes := w.do(q)
				for _, c := range changes {
					got = append(got, told{c.Kind, c.Path, fmt.Sprint(c.ACL.Entries())})
				}
				m.zxid, m.now = w.Zxid, max(m.now, w.stamp.Now)
				return out
			}
			session := func() SessionID { return rapid.SampledFrom(ids).Draw(t, "session") }
			mark := func(id SessionID) Zxid {
				if sess := w.Session(id); sess != nil {
					return sess.AttachZxid
				}
				return 0
			}
			txn := func(id SessionID, ops []Op) Request {
				if sess := m.sessions[id]; sess != nil && sess.local {
					return Request{Kind: ReqLocal, IDs: sess.IDs, Ops: ops}
				}
				return Request{Kind: ReqTxn, Session: id, AttachZxid: mark(id), Ops: ops}
			}
			var events []told
			before := w.Zxid
			requests := Zxid(1)
			kind := rapid.IntRange(0, 23).Draw(t, "request")
			if len(ids) == 0 {
				kind = 0
			}
			switch kind {
			case 0:
				sess := &naiveSession{IDs: rapid.SampledFrom([][]Identity{{}, {{"digest", "u:1"}}, {{"digest", "u:1"}, {"digest", "v:2"}}, {{"super", ""}}}).Draw(t, "ids")}
				sess.limit = rapid.SampledFrom([]int{0, 2}).Draw(t, "limit")
				sess.local = rapid.IntRange(0, 3).Draw(t, "local") == 0
				if sess.local { // the state never sees it (SS-22)
					id := LocalID | SessionID(len(ids))
					m.sessions[id] = sess
					ids = append(ids, id)
					requests = 0
					break
				}
				out := run(Request{Kind: ReqOpen, Timeout: 1, IDs: sess.IDs, Limit: int64(sess.limit)})
				m.sessions[out.ID] = sess
				ids = append(ids, out.ID)
			case 1:
				id := session()
				if sess := m.sessions[id]; sess != nil && sess.local { // SS-23
					if out := run(Request{Kind: ReqOpen, Session: id, Timeout: 1, IDs: sess.IDs, Limit: int64(sess.limit)}); out.Code != 0 || out.ID != id {
						t.Fatalf("an upgrade: %+v, want success with id %v", out, id)
					}
					sess.local = false
					break
				}
				q := Request{Kind: ReqClose, Session: id, AttachZxid: mark(id)}
				if rapid.Bool().Draw(t, "expire") {
					q.Kind, q.Term = ReqExpire, 1
				}
				out := run(q)
				if m.sessions[id] == nil {
					if out.Code != ErrSessionExpired {
						t.Fatalf("closed twice: %v, want ErrSessionExpired", out.Code)
					}
					break
				}
				events = m.end(id)
			case 2:
				path := rapid.SampledFrom(modelPaths).Draw(t, "path")
				token := Token(0)
				if n := m.nodes[path]; n != nil {
					token = Token(n.czxid)
				}
				out := run(Request{Kind: ReqReap, Term: 1, Path: path, Token: token})
				var code Code
				code, events = m.reap(path, token)
				if out.Code != code {
					t.Fatalf("reap %s: %v, want %v", path, out.Code, code)
				}
			case 3:
				old := w.State
				w.State = restored(t, old)
				views = nil
				if w.Digest() != old.Digest() {
					t.Fatal("restored to another digest")
				}
				requests = 0
			case 4, 5:
				views = append(views, open{w.OpenView(w.Zxid, w.Now, rapid.Bool().Draw(t, "pinned")), listing(w.State)})
				requests = 0
			case 6:
				if len(views) > 0 {
					i := rapid.IntRange(0, len(views)-1).Draw(t, "view")
					look(views[i])
					shut(views[i], rapid.IntRange(1, 3).Draw(t, "piece"))
					views = slices.Delete(views, i, i+1)
				}
				requests = 0
			case 7:
				w.stamp.Quota = !w.stamp.Quota
				requests = 0
			case 8:
				id, o := session(), Op{Kind: DeleteTree, Path: rapid.SampledFrom(modelPaths[:9]).Draw(t, "tree")}
				out := run(txn(id, []Op{o}))
				if m.sessions[id] == nil {
					break
				}
				_, code, want := m.txn([]Op{o}, id, w.stamp)
				events = want
				if code != out.Code {
					t.Fatalf("delete tree %s: %v, want %v", o.Path, out.Code, code)
				}
			default:
				id := session()
				work := m.copy()
				var ops []Op
				var ignored []told
				for range rapid.SampledFrom([]int{1, 1, 1, 2, 3, 4, 5, 6, 0}).Draw(t, "ops") {
					o := drawOp(t, work)
					ops = append(ops, o)
					if m.sessions[id] != nil {
						work.step(m, o, id, w.stamp, &ignored)
					}
				}
				out := run(txn(id, ops))
				if m.sessions[id] == nil {
					if out.Code != ErrSessionExpired {
						t.Fatalf("a closed session: %v, want ErrSessionExpired", out.Code)
					}
					break
				}
				results, code, want := m.txn(ops, id, w.stamp)
				events = want
				if code != out.Code || len(results) != len(out.Steps) {
					t.Fatalf("%+v: %v, want %v", ops, out.Code, code)
				}
				for i, r := range results {
					if r != out.Steps[i] {
						t.Fatalf("%+v: step %d: %+v, want %+v", ops, i, out.Steps[i], r)
					}
				}
			}
			if w.Zxid != before+requests { // DM-37
				t.Fatalf("zxid %v after %v, want %v", w.Zxid, before, before+requests)
			}
			if !slices.Equal(got, events) {
				t.Fatalf("events\n got %v\nwant %v", got, events)
			}
			sameListing(t, listing(w.State), m.listing())
			if err := invariants(w.State); err != nil {
				t.Fatal(err)
			}
			for _, o := range views {
				look(o)
			}
		}
		for _, o := range views {
			look(o)
			shut(o, 2)
		}
		nothingKept(t, w.State)

		// The log alone, on two states, one of them with views open all the
		// time.
		plain, busy := newWorld(), newWorld()
		var open1, open2 *View
		for i, e := range w.log {
			if i%3 == 0 {
				if open1 != nil {
					for busy.closeView(open1, 1) {
					}
				}
				open1, open2 = open2, busy.OpenView(busy.Zxid, busy.Now, i%2 == 0)
			}
			for _, s := range []*world{plain, busy} {
				s.Advance(e.stamp)
				s.Apply(e.raw, "m1", e.stamp)
			}
		}
		if plain.Digest() != w.Digest() || busy.Digest() != w.Digest() {
			t.Fatal("replay ends at another digest")
		}
	})
}

func viewListing(v *View) (out []string) {
	walk := NewWalker(v, "/")
	for {
		n, c := walk.Next()
		if n == nil {
			slices.Sort(out)
			return out
		}
		out = append(out, printNode(n.Path(), c))
	}
}

// nothingKept checks that no closed view has left anything behind.
func nothingKept(t tester, s *State) {
	t.Helper()
	if s.vers.bytes != 0 || len(s.vers.open) != 0 {
		t.Fatalf("%d bytes kept, %d views open; want none", s.vers.bytes, len(s.vers.open))
	}
	if s.vers.history != nil {
		t.Fatalf("%d znodes keep an older content, want none", len(s.vers.history))
	}
}

// A transaction does what its operations do one by one, except for zxids. It
// fails where they first fail.
func TestTxnEqualsItsOpsOneByOne(t *testing.T) {
	testsize.SkipByDefault(t, "it draws many transactions")
	rapid.Check(t, func(t *rapid.T) {
		whole, single := newWorld(), newWorld()
		a, b := whole.open(Identity{"digest", "u:1"}), single.open(Identity{"digest", "u:1"})
		m := newNaive()
		m.sessions[a] = &naiveSession{IDs: []Identity{{"digest", "u:1"}}}
		shape := func(s *State) (out []string) {
			for _, p := range slices.Sorted(maps.Keys(s.nodes.live())) {
				n := s.nodes.get(p)
				out = append(out, fmt.Sprint(p, n.Data(), n.Null, n.kind, n.Version, n.extra().aversion, n.extra().creates, n.NumChildren(), n.extra().owner != 0, n.extra().ttl, n.ACL().Entries()))
			}
			return out
		}
		for range rapid.IntRange(1, 15).Draw(t, "txns") {
			var ops []Op
			var ignored []told
			work := m.copy()
			for range rapid.IntRange(1, 6).Draw(t, "ops") {
				o := drawOp(t, work)
				if o.Kind != CheckCreated { // tokens are zxids
					ops = append(ops, o)
					work.step(m, o, a, whole.stamp, &ignored)
				}
			}
			before := restored(t, single.State)
			out, changes := whole.do(Request{Kind: ReqTxn, Session: a, AttachZxid: whole.Session(a).AttachZxid, Ops: ops})
			var all []Change
			var code Code
			for i, o := range ops {
				one, c := single.do(Request{Kind: ReqTxn, Session: b, AttachZxid: single.Session(b).AttachZxid, Ops: []Op{o}})
				code = one.Code
				if code != 0 {
					if out.Code != code || out.Steps[i].Code != code {
						t.Fatalf("%+v: step %d fails with %v, alone with %v", ops, i, out.Code, code)
					}
					break
				}
				if out.Code == 0 && one.Steps[0].Path != out.Steps[i].Path {
					t.Fatalf("%+v: step %d made %s, alone %s", ops, i, out.Steps[i].Path, one.Steps[0].Path)
				}
				all = append(all, c...)
			}
			if (code == 0) != (out.Code == 0) {
				t.Fatalf("%+v: %v, one by one %v; want the same", ops, out.Code, code)
			}
			if code != 0 {
				single.State = before
				continue
			}
			m.txn(ops, a, whole.stamp)
			if !slices.EqualFunc(changes, all, func(a, b Change) bool {
				return a.Kind == b.Kind && a.Path == b.Path && slices.Equal(a.ACL.Entries(), b.ACL.Entries())
			}) {
				t.Fatalf("events %v, one by one %v; want the same", changes, all)
			}
			sameListing(t, shape(single.State), shape(whole.State))
		}
	})
}

// A snapshot that is written while the tree changes has the tree of its start,
// byte for byte.
func TestSnapshotIgnoresConcurrentWrites(t *testing.T) {
	testsize.LongOnly(t, "it takes many snapshots of a large tree")
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld()
		id := w.open()
		for i := range rapid.IntRange(0, 300).Draw(t, "nodes") {
			w.txn(id, OpCreate(fmt.Sprintf("/n%03d", i%150), nil, Persistent))
			w.txn(id, OpCreate(fmt.Sprintf("/n%03d/%d", i%7, i), []byte("x"), CreateMode(i%2)))
		}
		want := written(t, w.State)
		f := w.Freeze()
		m := newNaive()
		var b bytes.Buffer
		if _, err := f.Write(&b, func(fn func()) {
			fn()
			for range 20 {
				w.txn(id, OpSet(fmt.Sprintf("/n%03d", rapid.IntRange(0, 150).Draw(t, "n")), []byte("new"), AnyVersion))
				w.txn(id, Op{Kind: DeleteTree, Path: fmt.Sprintf("/n%03d", rapid.IntRange(0, 150).Draw(t, "n"))})
				w.txn(id, drawOp(t, m))
			}
		}); err != nil {
			t.Fatal(err)
		}
		for w.closeView(f.View, 10) {
		}
		if !bytes.Equal(b.Bytes(), want) {
			t.Fatal("the snapshot shows later changes")
		}
		nothingKept(t, w.State)
		if err := invariants(w.State); err != nil {
			t.Fatal(err)
		}
	})
}
