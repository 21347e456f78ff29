// SPDX-License-Identifier: Apache-2.0

package feed

import (
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkpath"
)

// Now, as Query.After, starts behind the last request.
const Now state.Zxid = -1

// Query asks for a page of the feed.
type Query struct {
	After state.Zxid // the cursor, or Now

	// Children adds a change of that kind for the parent after each creation
	// and deletion, if the parent is in the subtree and readable. The child
	// need not be readable.
	Children bool

	// Wait asks a backend to wait while the page would tell nothing new. Stale
	// is what the last page said. The ring ignores both.
	Wait, Stale bool
}

// Page is a part of the feed.
type Page struct {
	Changes []Change   // of whole transactions, in order
	Through state.Zxid // the next cursor; never less than the query's
	More    bool       // the page ends before the last request
	Stale   bool       // the backend is not known to be current, so it may lack newer changes
}

// Change is a change that the reader may see. It has only a path if its kind
// is Children, or if it is the change of an ACL that has locked the reader out.
type Change struct {
	Zxid state.Zxid
	Kind state.ChangeKind
	Path string // absolute
	Data string
	Stat state.Stat
}

// A page ends with the transaction that takes it to PageBytes. Each change
// counts its path, its data and changeBytes.
const (
	PageBytes   = 256 << 10
	changeBytes = 128
)

// Read returns the next page of the changes at and below path that ids may
// read. It does not wait. It fails with ErrCompacted if the ring lacks the
// transaction that would come first.
func (r *Ring) Read(path string, q Query, ids []state.Identity) (Page, state.Code) {
	if q.After == Now {
		return Page{Through: r.Head()}, 0
	}
	b := pageBuilder{root: path, children: q.Children, ids: ids, page: Page{Through: q.After}}
	p, add := &b.page, b.add
	for {
		edits, head, code := r.following(p.Through)
		if code != 0 {
			return b.endBefore(code)
		}
		for i := range edits {
			e := &edits[i]
			switch {
			case e.Zxid > p.Through && b.bytes >= PageBytes:
				p.More = true
				return *p, 0
			case e.Kind != lost:
				e.Each(path, add)
			case zkpath.Within(e.Path, path) || zkpath.Within(path, e.Path):
				return b.endBefore(state.ErrCompacted)
			}
			p.Through = e.Zxid
		}
		if len(edits) == 0 || p.Through == head {
			p.Through = max(p.Through, head)
			return *p, 0
		}
	}
}

// pageBuilder filters edits into a page.
type pageBuilder struct {
	root     string
	children bool
	ids      []state.Identity
	page     Page
	bytes    int
}

// endBefore ends the page at a gap. The reader gets what came before the gap,
// and the error with its next call.
func (b *pageBuilder) endBefore(code state.Code) (Page, state.Code) {
	if len(b.page.Changes) == 0 {
		return Page{}, code
	}
	b.page.More = true
	return b.page, 0
}

func (b *pageBuilder) add(e *state.Edit) {
	switch {
	case e.ACL.Allows(state.PermRead, b.ids):
		b.append(Change{e.Zxid, e.Kind, e.Path, e.Data, e.Stat})
	case e.Kind == state.ACLChanged && e.Other.Allows(state.PermRead, b.ids):
		b.append(Change{Zxid: e.Zxid, Kind: e.Kind, Path: e.Path})
	}
	if b.children && (e.Kind == state.Created || e.Kind == state.Deleted) && e.Path != b.root &&
		e.Other.Allows(state.PermRead, b.ids) {
		b.append(Change{Zxid: e.Zxid, Kind: state.Children, Path: zkpath.Parent(e.Path)})
	}
}

func (b *pageBuilder) append(c Change) {
	b.page.Changes = append(b.page.Changes, c)
	b.bytes += len(c.Path) + len(c.Data) + changeBytes
}
