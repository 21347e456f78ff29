// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"slices"

	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/zkpath"
)

func asksForDefaultACL(o state.Op) bool {
	return o.Kind == state.Create && len(o.ACL) == 1 && o.ACL[0].Scheme == layout.ACLByDefault
}

// fillInDefaultACLs replaces the placeholder layout.ACLByDefault in steps. A
// znode inherits from the tree as the earlier steps will have left it, because
// a transaction may protect a znode and then create its children.
func (s *Session) fillInDefaultACLs(steps []state.Op) {
	if !slices.ContainsFunc(steps, asksForDefaultACL) {
		return
	}
	s.m.Replica.ReadAny(func(t *state.State) {
		acls := pendingACLs{t, map[string][]state.ACL{}}
		for i := range steps {
			o := &steps[i]
			if asksForDefaultACL(*o) {
				o.ACL = orOpen(layout.DefaultACL(acls.above(o.Path)))
			}
			acls.note(o)
		}
	})
}

func orOpen(acl []state.ACL) []state.ACL {
	if len(acl) == 0 {
		return state.OpenACL()
	}
	return acl
}

// pendingACLs gives the ACLs that a tree will have after some steps of a
// transaction.
type pendingACLs struct {
	tree    *state.State
	changed map[string][]state.ACL // by path; nil for a deleted znode
}

// of returns the ACL of the znode at path, or nil if there is no such znode.
func (p pendingACLs) of(path string) []state.ACL {
	if acl, ok := p.changed[path]; ok {
		return acl
	}
	if n := p.tree.Find(path); n != nil {
		return n.ACL().Entries()
	}
	return nil
}

// above returns the ACL of the nearest existing ancestor of path.
func (p pendingACLs) above(path string) (acl []state.ACL) {
	for {
		path = zkpath.Parent(path)
		if acl = p.of(path); acl != nil || path == "/" {
			return acl
		}
	}
}

// note records the effect of the step o.
func (p pendingACLs) note(o *state.Op) {
	switch o.Kind {
	case state.Delete:
		p.changed[o.Path] = nil
	case state.SetACL:
		p.changed[o.Path] = o.ACL
	case state.Create:
		if o.Mode&state.Sequential == 0 {
			p.changed[o.Path] = orOpen(o.ACL)
		}
		if o.Mode&state.Parents != 0 {
			for dir := zkpath.Parent(o.Path); p.of(dir) == nil; dir = zkpath.Parent(dir) {
				p.changed[dir] = orOpen(o.ACL)
			}
		}
	}
}
