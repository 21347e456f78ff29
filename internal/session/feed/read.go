// SPDX-License-Identifier: Apache-2.0

package feed

import (
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/zkpath"
)

// Now is a special value for Query.After, which starts the feed after the most
// recently applied request.
const Now state.Zxid = -1

// Query describes which page of the feed to read.
type Query struct {
	After state.Zxid // the cursor: return the changes after this zxid; may be Now

	// Children asks for an extra change after each creation or deletion of a
	// znode. The extra change has the kind state.Children, and is for the
	// znode's parent. It is reported only if the parent is in the feed's
	// subtree and the reader may read the parent. The reader does not need
	// permission to read the child.
	Children bool

	// Wait and Stale are for the session's backend, and the Ring ignores them.
	// If Wait is set, the backend blocks until it has something new to report.
	// Stale repeats the Stale flag of the previous page, so that the backend
	// can tell when that flag changes.
	Wait, Stale bool
}

// Page is the result of one read from the feed.
type Page struct {
	Changes []Change   // in order; a transaction is never split across pages
	Through state.Zxid // the cursor for the next query; never less than this query's
	More    bool       // the page ends before the most recently applied request
	Stale   bool       // the backend is not known to be up to date, so it may lack newer changes

	// Opened lists the znodes with children that a new ACL in Changes has made
	// readable. A snapshot that was taken before that change lacks those
	// children.
	Opened []string
}

// Change is one change to a znode that the reader is allowed to see. Data and
// Stat are empty if the kind is Children, or if the change is a new ACL that no
// longer lets the reader read the znode.
type Change struct {
	Zxid state.Zxid
	Kind state.ChangeKind
	Path string // absolute
	Data string
	Stat state.Stat
}

// A page ends with the first transaction that brings its size to PageBytes or
// more. Each change counts as the length of its path and its data, plus
// changeBytes.
const (
	PageBytes   = 256 << 10
	changeBytes = 128
)

// Read returns the next page of the changes at and below path, without
// blocking. It includes only the changes that the identities ids may read. It
// fails with ErrCompacted if the ring does not have the first transaction that
// the page would need.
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

// pageBuilder builds a Page from the edits that the reader may see.
type pageBuilder struct {
	root     string
	children bool
	ids      []state.Identity
	page     Page
	bytes    int
}

// endBefore ends the page because the ring lacks the transactions that would
// come next. The code argument is the error that reports this gap. If the page
// is still empty, endBefore returns that error. Otherwise it returns the
// changes that the page has so far, and the reader gets the error from its next
// call to Read.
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
		if e.Kind == state.ACLChanged && e.Stat.NumChildren > 0 && !e.Other.Allows(state.PermRead, b.ids) {
			b.page.Opened = append(b.page.Opened, e.Path)
		}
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
