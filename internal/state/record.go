// SPDX-License-Identifier: Apache-2.0

package state

import (
	"fmt"

	"github.com/zk/zk/internal/util/zkpath"
)

// Record describes one znode in a form that can be copied to another tree.
type Record struct {
	Path      string
	Data      []byte // nil means null data
	ACL       []ACL  // nil means the open ACL
	Container bool
	TTL       int64 // milliseconds
	Creates   int64 // the number that the next sequential child gets

	// Version is the data version for a built-in znode that every tree has,
	// such as the root. If the field is 0, the znode gets version 1. Only
	// FromRecords uses the field, and ignores it for all other znodes.
	Version int32

	// Past is read only by FromRecords. It holds the metadata that the znode
	// should keep. If Past is nil, the znode gets the metadata of a newly
	// created znode.
	Past *Past
}

// Past holds the zxids, times and versions that a znode had in the tree from
// which it was copied. It has no cversion, because that is computed from
// Record.Creates.
type Past struct {
	Czxid, Mzxid, Pzxid Zxid
	Ctime, Mtime        int64 // milliseconds
	Version, Aversion   int32
}

// Records returns the znode at root and all its descendants, except for
// ephemeral znodes. Parents come before their children.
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

// FromRecords builds a state that contains the given znodes, in the earliest
// format that can represent them. If a record's Past field is nil, the znode
// gets its zxids and its timestamps from the last two arguments.
//
// In list, parents must come before their children, and the znodes of a quota
// must come after the znodes that the quota counts.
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
			// Format 1 cannot be used here, because upgrading from it would
			// turn a container with a nonzero version into a persistent znode.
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
		if n.Pzxid() != p.Pzxid || n.extra().aversion != p.Aversion { // most leaves need no extras allocated
			x := n.ownExtra()
			x.pzxid, x.aversion = p.Pzxid-p.Czxid, p.Aversion
		}
	})
}
