// SPDX-License-Identifier: Apache-2.0

package state

// index finds znodes by path. Removing a key from a large map is the main cost
// of a deletion. So a large deletion only marks its znodes, and later requests
// sweep them out in small batches.
type index struct {
	all    map[string]*Znode
	marked []*Znode // deleted, and perhaps still in all
	count  int      // of those that are not deleted
}

// sweepBatch is how many marked znodes each request removes.
const sweepBatch = 256

func (x *index) get(path string) *Znode {
	if n := x.all[path]; n != nil && !n.deleted {
		return n
	}
	return nil
}

func (x *index) put(n *Znode) {
	x.all[n.Path] = n
	x.count++
}

// mark deletes a znode, and leaves it to sweep to take it out.
func (x *index) mark(n *Znode) {
	n.deleted = true
	x.marked = append(x.marked, n)
	x.count--
}

// sweep removes up to limit marked znodes from the map.
func (x *index) sweep(limit int) {
	for ; limit > 0 && len(x.marked) > 0; limit-- {
		last := len(x.marked) - 1
		if n := x.marked[last]; x.all[n.Path] == n { // otherwise the path was created again
			delete(x.all, n.Path)
		}
		x.marked[last] = nil
		if x.marked = x.marked[:last]; last == 0 {
			x.marked = nil
		}
	}
}
