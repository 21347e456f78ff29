// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"slices"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
)

// OpenView implements session.Backend.
func (s *Session) OpenView(ctx context.Context) (session.View, error) {
	pinned, err := s.link.OpenView(ctx, s.Timeout)
	if err != nil {
		return nil, s.wrap(session.Target{Op: "view"}, err)
	}
	v := &sessionView{ctx: ctx, session: s, pinned: pinned, ahead: s.batchOf(ctx)}
	v.ahead.use(v)
	return v, nil
}

// sessionView implements session.View on a client. The snapshot itself is
// pinned on a member.
type sessionView struct {
	ctx     context.Context // the context of OpenView, because a View's methods take none
	session *Session
	pinned  *View
	ahead   *batch // the batch of ctx, or nil

	// listed caches the children that ScanNames has returned, with their data.
	// Recipes often list a directory and then get each child, so the member
	// includes the data in a listing, which saves a round trip per child.
	listed      map[string]session.Node
	listedBytes int
}

// maxListed limits how many bytes of znodes a sessionView caches.
const maxListed = 16 * MaxPageBytes

func (v *sessionView) Zxid() state.Zxid { return v.pinned.Zxid }
func (v *sessionView) Release()         { v.pinned.Release() }

func (v *sessionView) call(at session.Target, q Request) (*Reply, error) {
	if why := state.BadPath(at.Path); why != "" { // check the caller's path, which a prefix could make valid
		return nil, at.Reject(state.ErrBadArguments, why)
	}
	q.Path, q.View = at.Full, v.pinned.id
	if c := v.ahead.await(v.ctx, &q); c != nil {
		return c.reply, v.session.wrap(at, c.err)
	}
	p, err := v.pinned.Call(v.ctx, &q)
	return p, v.session.wrap(at, err)
}

func (v *sessionView) hasListed(path string) bool {
	_, ok := v.listed[path]
	return ok
}

func (v *sessionView) Get(at session.Target) (session.Node, error) {
	if n, ok := v.listed[at.Full]; ok && state.BadPath(at.Path) == "" {
		return n, nil
	}
	p, err := v.call(at, Request{Kind: KindViewGet})
	if err != nil {
		return session.Node{}, err
	}
	if len(p.Nodes) != 1 {
		return session.Node{}, badReply(at)
	}
	return nodeOf(&p.Nodes[0]), nil
}

func (v *sessionView) ScanNames(at session.Target, after string) (names [state.Chunk]string, n int, err error) {
	if v.listed == nil || v.listedBytes > maxListed {
		v.listed, v.listedBytes = map[string]session.Node{}, 0
	}
	err = scan(at, Request{Kind: KindViewNames, After: after},
		func(q Request) (*Reply, error) { return v.call(at, q) },
		func() int { return len(names) - n },
		func(child *Node) bool {
			if !child.PathOnly {
				v.listed[child.Path] = nodeOf(child)
				v.listedBytes += child.Size()
			}
			names[n] = nameOf(child)
			n++
			return n < len(names)
		})
	return names, n, err
}

func (v *sessionView) Prev(at session.Target, name string) (string, bool, error) {
	p, err := v.call(at, Request{Kind: KindViewPrev, After: name})
	if err != nil || len(p.Names) == 0 {
		return "", false, err
	}
	return p.Names[0], true, nil
}

func (v *sessionView) Walk(at session.Target) session.Walker { return &walker{view: v, root: at} }

// walker iterates over a subtree of a sessionView. Each request says where to
// continue, so the member keeps no state for the walk.
type walker struct {
	view  *sessionView
	root  session.Target
	after string // the last path that the member has returned
	page  []session.Node
}

func (w *walker) Next() (nodes []session.Node, more bool, err error) {
	p, err := w.view.call(w.root, Request{Kind: KindViewWalk, After: w.after, N: MaxPage})
	if err != nil {
		return nil, false, err
	}
	w.page = slices.Grow(w.page[:0], len(p.Nodes))
	for i := range p.Nodes {
		if n := &p.Nodes[i]; !n.PathOnly {
			w.page = append(w.page, nodeOf(n))
		}
		w.after = p.Nodes[i].Path
	}
	return w.page, p.More && len(p.Nodes) > 0, nil
}
