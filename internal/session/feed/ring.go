// SPDX-License-Identifier: Apache-2.0

package feed

import (
	"sort"
	"sync"
	"unsafe"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/zkpath"
)

const (
	// The ring stores edits in segments, and drops old edits a whole segment at
	// a time. A segment has room for at most segmentEdits edits, and is closed
	// once it uses 1/minSegments of the ring's size limit. A transaction that
	// is larger than that gets a segment of its own.
	segmentEdits = 128
	minSegments  = 16

	editBytes = int64(unsafe.Sizeof(state.Edit{}))
)

// lost is the ChangeKind that marks an edit as a placeholder. If a transaction
// is too large to keep, the ring stores such a placeholder instead of the
// transaction's edits. All changes of that transaction were at or below the
// placeholder's path.
const lost state.ChangeKind = 0

// Ring is a size-limited buffer of recent changes. It holds every transaction
// that has changed a znode and whose zxid is in the range (floor, head]. One
// goroutine writes to it, and any number of goroutines may read.
type Ring struct {
	limit int64

	mu       sync.Mutex // guards the fields below
	floor    state.Zxid
	head     state.Zxid
	segments []segment // oldest first
	bytes    int64     // total size of all segments
	waiting  map[string]*Waiter
	lengths  state.Lengths // lengths of the paths in waiting
}

// segment holds the edits of one or more whole transactions. Edits are only
// ever appended, so a reader may use a copy of the slice without holding the
// lock.
type segment struct {
	edits []state.Edit // never empty
	bytes int64
}

func (s *segment) last() state.Zxid { return s.edits[len(s.edits)-1].Zxid }

// NewRing returns an empty Ring that retains at most limit bytes of memory.
func NewRing(limit int64) *Ring { return &Ring{limit: limit, waiting: map[string]*Waiter{}} }

// Append records the request that was applied at zxid. It copies the request's
// edits from j.
func (r *Ring) Append(zxid state.Zxid, j *state.Journal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if edits, bytes := j.Edits, j.Bytes; len(edits) > 0 {
		if bytes+editBytes*int64(len(edits)) > r.limit/2 {
			// Keeping such a large transaction would evict changes that readers
			// of other paths still need, so store only a placeholder.
			root := commonRoot(edits)
			edits, bytes = []state.Edit{{Zxid: zxid, Kind: lost, Path: root}}, int64(len(edits[0].Path))
		}
		r.storeLocked(edits, bytes)
		for i := 0; i < len(edits) && len(r.waiting) > 0; i++ {
			r.wakeLocked(&edits[i])
		}
	}
	r.head = zxid
}

// commonRoot returns the deepest path that has all edits at or below it.
func commonRoot(edits []state.Edit) string {
	root := edits[0].Path
	for i := range edits {
		for !zkpath.Within(edits[i].Path, root) {
			root = zkpath.Parent(root)
		}
	}
	return root
}

func (r *Ring) storeLocked(edits []state.Edit, bytes int64) {
	share := r.limit / minSegments
	var s *segment
	if n := len(r.segments); n > 0 {
		s = &r.segments[n-1]
	}
	if s == nil || len(s.edits)+len(edits) > cap(s.edits) || s.bytes+bytes > share {
		room := max(int64(len(edits)), min(segmentEdits, share/2/editBytes))
		r.segments = append(r.segments, segment{edits: make([]state.Edit, 0, room)})
		s = &r.segments[len(r.segments)-1]
		bytes += room * editBytes
	}
	s.edits = append(s.edits, edits...)
	s.bytes += bytes
	r.bytes += bytes
	for r.bytes > r.limit {
		r.floor = r.segments[0].last()
		r.bytes -= r.segments[0].bytes
		r.segments[0] = segment{}
		r.segments = r.segments[1:]
	}
}

// Reset empties the ring and restarts it at zxid. Call it when the state has
// been replaced, for example by a snapshot, so that it no longer results from
// the transactions in the ring.
func (r *Ring) Reset(zxid state.Zxid) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range r.waiting {
		r.releaseLocked(w)
	}
	r.floor, r.head, r.segments, r.bytes = zxid, zxid, nil, 0
}

// Head returns the zxid of the most recently applied request.
func (r *Ring) Head() state.Zxid {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.head
}

// following returns the edits that come after the given zxid, up to the end of
// the segment that holds the first of them. It also returns the ring's head. It
// fails with ErrCompacted if the ring has already dropped edits after that
// zxid.
func (r *Ring) following(after state.Zxid) (edits []state.Edit, head state.Zxid, code state.Code) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if after < r.floor {
		return nil, 0, state.ErrCompacted
	}
	i := sort.Search(len(r.segments), func(i int) bool { return r.segments[i].last() > after })
	if i < len(r.segments) {
		all := r.segments[i].edits
		edits = all[sort.Search(len(all), func(k int) bool { return all[k].Zxid > after }):]
	}
	return edits, r.head, 0
}
