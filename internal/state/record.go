// SPDX-License-Identifier: Apache-2.0

package state

import "fmt"

// Record is what a copy keeps of a znode: no zxids, versions or times.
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

// FromRecords builds a state of the first format, which every ensemble can
// restore. Its znodes were all created at zxid and now. Parents come before
// their children in the list, and a quota after the znodes that it counts.
func FromRecords(list []Record, zxid Zxid, now int64) (*State, error) {
	s := New()
	s.Zxid, s.Now, s.Feature = zxid, now, 1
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
		s.tree.create(n, s.nodes.get(ParentPath(n.Path())), zxid, now)
	}
	for _, r := range list {
		s.advance(s.nodes.get(r.Path), r.Creates)
	}
	return s, nil
}
