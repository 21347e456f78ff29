// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"strings"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/zkpath"
)

// A page of znodes is complete once it has MaxPage znodes or at least
// MaxPageBytes bytes. These limits ensure that a request holds the state's lock
// only briefly, and that its reply stays small.
const (
	MaxPage      = 4 * state.Chunk
	MaxPageBytes = 256 << 10
)

// Size estimates the encoded size of the node, in bytes.
func (n *Node) Size() int { return len(n.Path) + len(n.Data) + 100 }

// Pager fills in the Reply to a Request for one page of znodes. The caller must
// keep the state from changing while one of its methods runs.
type Pager struct {
	Request *Request
	Reply   *Reply
	Reader  []state.Identity // the identities whose permissions apply

	bytes int
}

func (g *Pager) readable(c *state.Content) bool { return c.ACL().Allows(state.PermRead, g.Reader) }

// add appends a znode to the page. It appends only the path if c is nil or the
// session may not read the znode. If the page is already full, add sets the
// reply's More flag instead, and returns false.
func (g *Pager) add(path string, c *state.Content) bool {
	p := g.Reply
	p.More = int64(len(p.Nodes)) >= min(max(g.Request.N, 1), MaxPage) || g.bytes >= MaxPageBytes
	if p.More {
		return false
	}
	n := Node{Path: path, PathOnly: c == nil || !g.readable(c)}
	if !n.PathOnly {
		n.Data, n.Stat = c.Data(), c.Stat()
	}
	p.Nodes, g.bytes = append(p.Nodes, n), g.bytes+n.Size()
	return true
}

// addReadable is like add, but skips a znode that the session may not read.
func (g *Pager) addReadable(n *state.Znode) bool {
	return !g.readable(&n.Content) || g.add(n.Path(), &n.Content)
}

// List answers KindNames, KindNumbered, KindTenant and KindPreceding.
func (g *Pager) List(t *state.State) state.Code {
	q := g.Request
	n, code := t.Get(q.Path, g.Reader)
	switch {
	case code != 0:
		return code
	case q.Kind == KindNames:
		state.ChildrenAfter(&n.Content, q.Path, q.After, func(c *state.Znode) bool { return g.add(c.Path(), nil) })
		return 0
	case q.Kind == KindNumbered:
		var from *state.Znode
		if q.After != "" {
			from = state.Named(zkpath.Join(q.Path, q.After))
		}
		n.Numbered(from, g.addReadable)
		return 0
	case q.Kind == KindTenant:
		tenant, after, _ := strings.Cut(q.After, "/")
		t.TenantJobs(q.Path, tenant, after, g.addReadable)
		return 0
	case q.Path == "/":
		return state.ErrNoNode
	case strings.Contains(q.After, "/"):
		return state.ErrBadArguments
	}
	dir := zkpath.Parent(q.Path)
	if _, code := t.Get(dir, g.Reader); code != 0 {
		return code
	}
	if q.After != "" {
		n = state.Named(zkpath.Join(dir, q.After))
	}
	t.Precedes(n, func(name string) (stop bool) {
		sibling := t.Find(zkpath.Join(dir, name))
		return sibling.Path() != n.Path() && !g.add(sibling.Path(), &sibling.Content)
	})
	return 0
}

// ReadView answers KindViewGet, KindViewNames and KindViewWalk. c is the
// content of the znode at the request's path in the view v. The caller has
// already checked that the session may read that znode.
func (g *Pager) ReadView(v *state.View, c *state.Content) state.Code {
	q := g.Request
	switch {
	case q.Kind == KindViewGet:
		g.add(q.Path, c)
	case q.Kind == KindViewNames:
		state.ChildrenAfter(c, q.Path, q.After, func(child *state.Znode) bool {
			if c := v.ContentOf(child); len(c.Data()) < MaxPageBytes/state.Chunk {
				return g.add(child.Path(), c)
			}
			return g.add(child.Path(), nil) // leave out large data, because the client may want only the names
		})
	case q.After == "":
		g.add(q.Path, c)
		g.walkBelow(v, q.Path, c, "")
	default:
		_, last := v.Get(q.After)
		if last == nil || state.Wide.BadPath(q.After) != "" || !zkpath.Within(q.After, q.Path) {
			return state.ErrBadArguments
		}
		g.Reply.Nodes = make([]Node, 0, MaxPage) // the page before this one was full
		room := g.walkBelow(v, q.After, last, "")
		for path := q.After; room && path != q.Path; path = zkpath.Parent(path) {
			dir, c := v.Get(zkpath.Parent(path))
			room = g.walkBelow(v, dir.Path(), c, zkpath.Base(path))
		}
	}
	return 0
}

// walkBelow adds children of dir to the page, each together with its
// descendants. It starts with the first child whose name is greater than the
// after parameter. It returns false if the page filled up before all of those
// znodes were added.
func (g *Pager) walkBelow(v *state.View, dir string, c *state.Content, after string) bool {
	if g.readable(c) {
		state.ChildrenAfter(c, dir, after, func(child *state.Znode) bool {
			c := v.ContentOf(child)
			return g.add(child.Path(), c) && g.walkBelow(v, child.Path(), c, "")
		})
	}
	return !g.Reply.More
}
