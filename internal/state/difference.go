// SPDX-License-Identifier: Apache-2.0

package state

// Differences lets a member notify watchers after a snapshot or a backup has
// replaced its state. The receiver is the new state, and the first argument is
// the previous state. Differences compares the znode at path in the two states,
// and calls emit with the changes that turn the previous znode into the new
// one. If the below argument is true, it also compares all descendants.
//
// The changes come in an order in which they could have happened: children are
// created after their parent, and deleted before it. Several changes of a znode
// are collapsed into one, but no change is lost (WT-34).
//
// Suppose that children of a znode were created and deleted, but the znode has
// the same child names in both states. Comparing the children might then find
// no difference. To report that something has happened, Differences emits an
// additional Children change, for which it sets emit's silent argument to true.
func (s *State) Differences(old *State, path string, below bool, emit func(c Change, silent bool)) {
	(&comparison{below, emit}).znode(path, old.nodes.get(path), s.nodes.get(path))
}

type comparison struct {
	below bool
	emit  func(c Change, silent bool)
}

func (d *comparison) znode(path string, a, b *Znode) {
	fire := func(kind ChangeKind, n *Znode) { d.emit(Change{Kind: kind, Path: path, ACL: n.ACL()}, false) }
	if a != nil && (b == nil || a.Czxid != b.Czxid) {
		if d.below {
			d.children(a, nil)
		}
		if a.NumChildren() > 0 {
			fire(Children, a)
		}
		fire(Deleted, a)
		a = nil
	}
	if b == nil {
		return
	}
	if a != nil && !sameList(a.ACL(), b.ACL()) {
		d.emit(Change{Kind: ACLChanged, Path: path, ACL: b.ACL(), Former: a.ACL()}, false)
	}
	switch {
	case a == nil:
		fire(Created, b)
	case a.Mzxid != b.Mzxid || a.Version != b.Version || a.Data() != b.Data() && !isUsage(path):
		// The data is compared too, because it can differ although the zxids
		// are equal. This has two causes: the config znode can be rewritten
		// several times at one zxid, and the zxids in a backup may come from
		// another ensemble.
		fire(Changed, b)
	}
	if d.below {
		d.children(a, b)
	}
	creates := b.extra().creates
	if a == nil && creates > 0 ||
		a != nil && (a.Pzxid() != b.Pzxid() || a.extra().creates != creates || !sameNames(a, b)) {
		fire(Children, b)
		if a != nil && sameNames(a, b) {
			d.emit(Change{Kind: Children, Path: path, ACL: b.ACL()}, true)
		}
	}
}

func sameNames(a, b *Znode) bool {
	if a.children() == nil || b.children() == nil {
		return a.children() == b.children()
	}
	same := btreeOf(a.children()).Len() == btreeOf(b.children()).Len()
	if same {
		btreeOf(a.children()).Ascend(func(c *Znode) bool {
			same = btreeOf(b.children()).Has(c)
			return same
		})
	}
	return same
}

// children compares the children of a, the old version of a znode, with those
// of b, the new version. Either version may be nil.
func (d *comparison) children(a, b *Znode) {
	if a != nil && a.children() != nil {
		btreeOf(a.children()).Ascend(func(c *Znode) bool {
			var other *Znode
			if b != nil && b.children() != nil {
				other, _ = btreeOf(b.children()).Get(c)
			}
			d.znode(c.Path(), c, other)
			return true
		})
	}
	if b != nil && b.children() != nil {
		btreeOf(b.children()).Ascend(func(c *Znode) bool {
			if a == nil || a.children() == nil || !btreeOf(a.children()).Has(c) {
				d.znode(c.Path(), nil, c)
			}
			return true
		})
	}
}
