// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/zkpath"
)

// key identifies one entry among the entries of a receiver.
type key struct {
	path  string
	kind  Kind
	child bool // the entry is in Table.child, the list for changes of children
}

// keys returns the keys under which a watch of this kind is stored, and their
// number n. A Node watch is stored twice: once for changes of the znode itself,
// and once for changes of its children. Every other kind of watch is stored
// once.
func (k Kind) keys(path string) (keys [2]key, n int) {
	if k == Node { // the first entry is the same as for a Data watch
		return [2]key{{path, Data, false}, {path, Data, true}}, 2
	}
	return [2]key{{path, k, k == ChildSet || k == OnceChildren}}, 1
}

// entry subscribes one receiver to one path in one of the Table's lists.
type entry struct {
	key
	to         *Receiver
	list       *list // nil for a path that no znode can have
	prev, next *entry
}

// list maps each watched path to its entries, oldest first.
type list struct {
	at      map[string]*chain
	lengths state.Lengths // the lengths of the paths in at
	above   state.Trail   // caches the watched ancestors of the last path; see trail
	dirs    *watchedDirs
}

// chain is the linked list of the entries for one path.
type chain struct {
	first, last *entry
	missed      uint64 // all these entries drop the remaining events of this Table.batch
}

func (l *list) add(e *entry) {
	c := l.at[e.path]
	if c == nil {
		c = &chain{}
		l.at[e.path] = c
		l.above = state.Trail{}
		l.lengths.Add(e.path, 1)
		l.dirs.changed(e.path, 1)
	}
	e.list, e.prev = l, c.last
	if c.last == nil {
		c.first = e
	} else {
		c.last.next = e
	}
	c.last = e
}

func (l *list) remove(e *entry) {
	c := l.at[e.path]
	if e.prev == nil {
		c.first = e.next
	} else {
		e.prev.next = e.next
	}
	if e.next == nil {
		c.last = e.prev
	} else {
		e.next.prev = e.prev
	}
	if c.first == nil {
		delete(l.at, e.path)
		l.above = state.Trail{}
		l.lengths.Add(e.path, -1)
		l.dirs.changed(e.path, -1)
	}
	e.list, e.prev, e.next = nil, nil, nil
}

// trail finds the watched paths among path and its ancestors. It returns their
// lengths, so that path[:n] is watched for each n in the result.
func (l *list) trail(path string) []int {
	if len(l.at) == 0 {
		return nil
	}
	return l.above.Follow(path, func(path string) bool { return l.lengths.MayHave(path) && l.at[path] != nil })
}

// watchedDirs tracks which directories contain a watched path. This speeds up
// the deletion of a large tree: most of its directories contain no watched
// path, and a single lookup then rules out all znodes in the directory.
type watchedDirs struct {
	paths  map[string]int // number of watched paths in each directory, over all lists
	last   string         // the directory that was looked up last
	empty  bool           // last contains no watched path
	unread bool           // last has no watch on its children
	missed uint64         // all subtree watches above last drop the remaining events of this Table.batch
}

// changed records that a list has gained a path, if by is 1, or lost a path, if
// by is -1.
func (d *watchedDirs) changed(path string, by int) {
	d.last = ""
	dir := zkpath.Parent(path)
	d.paths[dir] += by
	if d.paths[dir] == 0 {
		delete(d.paths, dir)
	}
}
