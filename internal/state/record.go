// SPDX-License-Identifier: Apache-2.0

package state

import (
	"fmt"

	"github.com/zk/zk/internal/zkpath"
)

// Record is what a copy keeps of a znode.
type Record struct {
	Path      string
	Data      []byte // nil is null
	ACL       []ACL  // nil is the open one
	Container bool
	TTL       int64 // milliseconds
	Creates   int64 // the number that the next sequential child gets

	// Version is for FromRecords, and only of a znode that every tree has. Without
	// it that znode has the version 1.
	Version int32

	// Past is for FromRecords too. If it is nil, the znode starts anew.
	Past *Past
}

// Past has the zxids, times and versions of a znode. Its cversion follows from
// Creates.
type Past struct {
	Czxid, Mzxid, Pzxid Zxid
	Ctime, Mtime        int64 // milliseconds
	Version, Aversion   int32
}

// Records returns the znodes at root and below, parents first, without the
// ephemeral ones.
func (s *State) Records(root string) (list []Record) {
	var visit func(n *Znode) bool
	visit = func(n *Znode) bool {
		if n.kind == nodeEphemeral {
			return true
		}
		r := Record{Path: n.Path(), ACL: n.ACL().Entries(), TTL: n.extra().ttl, Creates: n.extra().creates}
		r.Container = n.kind == nodeContainer || n.kind == nodeParent
		if !n.Null {
			r.Data = append([]byte{}, n.Data()...)
		}
		list = append(list, r)
		ChildrenAfter(&n.Content, n.Path(), "", visit)
		return true
	}
	if n := s.nodes.get(root); n != nil {
		visit(n)
	}
	return list
}

// FromRecords builds a state of the earliest format that can hold the records.
// Znodes without a Past were created at zxid and now. Parents come before their
// children in the list, and a quota after the znodes that it counts.
func FromRecords(list []Record, zxid Zxid, now int64) (*State, error) {
	s := New()
	s.Zxid, s.Now, s.Format = zxid, now, 1
	for _, r := range list {
		if isReserved(r.Path) {
			n := s.nodes.get(r.Path)
			s.set(n, string(r.Data), r.Data == nil, zxid, now)
			s.setACL(n, r.ACL)
			s.update(n, func() { n.Version = max(n.Version, r.Version) })
			continue
		}
		n := newZnode(r.Path, string(r.Data), r.Data == nil, nodePersistent, s.shareACL(r.ACL))
		if r.TTL != 0 {
			n.ownExtra().ttl = r.TTL
		}
		if r.Container {
			n.kind = nodeContainer
		} else if r.TTL > 0 {
			n.kind = nodeTTL
		}
		if why := s.canLink(n); why != "" {
			return nil, &Fault{ErrBadArguments, fmt.Errorf("znode %q: %s", r.Path, why)}
		}
		s.tree.create(n, s.nodes.get(zkpath.Parent(n.Path())), zxid, now)
	}
	for _, r := range list {
		n := s.nodes.get(r.Path)
		s.advance(n, r.Creates)
		if r.Past != nil {
			s.setPast(n, r.Past)
			// An upgrade from the first format makes a container with a version persistent.
			s.Format = formatParents
		}
	}
	return s, nil
}

func (t *tree) setPast(n *Znode, p *Past) {
	t.update(n, func() {
		n.Czxid, n.Mzxid = p.Czxid, p.Mzxid
		n.ctime, n.mtime = p.Ctime, p.Mtime
		n.Version = p.Version
		if n.Pzxid() != p.Pzxid || n.extra().aversion != p.Aversion { // most leaves need no extras
			x := n.ownExtra()
			x.pzxid, x.aversion = p.Pzxid-p.Czxid, p.Aversion
		}
	})
}
