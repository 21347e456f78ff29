// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"encoding/json"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// jobRecord is PATH/ids/id-ID, which exists as long as the job with that id. The
// job's last transaction deletes it. kazoo and earlier releases leave it behind,
// so a record without an entry counts as none.
type jobRecord struct {
	Entry string        `json:"entry"` // the name of the job's entry, without its number
	Keep  time.Duration `json:"keep,omitempty"`
	Error string        `json:"error,omitempty"` // of the last attempt

	path, outcomePath string
	stat              zk.Stat
}

// outcome is PATH/outcomes/id-ID, a TTL znode that says how a job has ended.
type outcome struct {
	Status   JobStatus     `json:"status"` // must come first, because layout.IsOutcome looks for it there
	Attempts int           `json:"attempts,omitempty"`
	Error    string        `json:"error,omitempty"`
	Result   []byte        `json:"result,omitempty"`
	Keep     time.Duration `json:"keep"` // readers check it, because the ensemble reaps expired znodes late
}

// newRecord returns a record that is not stored yet. Here and below, id is escaped
// as in a name.
func (q queueStore) newRecord(id string) *jobRecord {
	return &jobRecord{
		path:        zkpath.Join(q.sideDir(layout.QueueIDs), layout.IDPrefix+id),
		outcomePath: zkpath.Join(q.sideDir(layout.QueueOutcomes), layout.IDPrefix+id),
	}
}

// readRecord returns nil if there is no record. One that cannot be decoded names
// no entry, and still goes with its job.
func (q queueStore) readRecord(
	ctx context.Context, s *zk.Session, id string, opt ...zk.ReadOption,
) (*jobRecord, error) {
	r := q.newRecord(id)
	z, err := peek(ctx, s, r.path, opt...)
	if err != nil || z.Stat.Czxid == 0 {
		return nil, preferContextError(ctx, err)
	}
	r.stat = z.Stat
	if json.Unmarshal([]byte(z.Data), r) != nil || r.Keep < time.Millisecond || r.Keep > maxKeyWindow {
		r.Keep = 0
	}
	return r, nil
}

func (r *jobRecord) encode() []byte {
	data, _ := json.Marshal(r) // strings and numbers always encode
	return data
}

func (r *jobRecord) deleteOps() []zk.Op {
	return deleteOps(r.path, zk.Token(r.stat.Czxid), r.stat.Version)
}

// keeps reports whether end is to be stored. r is nil for a job without an id.
func (r *jobRecord) keeps(end outcome) bool { return r != nil && r.Keep != 0 && end.Status != "" }

// endOps returns the operations that replace the record by the job's outcome, if
// that is to be kept.
func (r *jobRecord) endOps(end outcome) []zk.Op {
	if !r.keeps(end) {
		return r.deleteOps()
	}
	end.Keep, end.Error = r.Keep, cmp.Or(end.Error, r.Error)
	data, _ := json.Marshal(end) // strings, bytes and numbers always encode
	return append(r.deleteOps(), zk.OpCreate(r.outcomePath, data, zk.Parents).WithTTL(r.Keep))
}

// findJob returns the record of an id, and the entry of its job. The entry has no
// name if there is no such job, whether or not there is a record.
func (q queueStore) findJob(
	ctx context.Context, s *zk.Session, id string, opt ...zk.ReadOption,
) (r *jobRecord, e entry, err error) {
	h := q.dir(s)
	for last := zk.Zxid(0); ; opt = nil {
		if r, err = q.readRecord(ctx, s, id, opt...); r == nil {
			return nil, e, err
		}
		named, ok := h.names.parse(r.Entry + firstSequence)
		if !ok {
			return r, e, nil
		}
		// The record is unchanged, but the entry that it names is missing. An
		// earlier release may have retried the job without updating the record,
		// so search by id.
		if r.stat.Mzxid == last {
			found, err := h.names.withID(ctx, h, named.id)
			if len(found) > 0 {
				e = found[0]
			}
			return r, e, preferContextError(ctx, err)
		}
		err = h.from(ctx, r.Entry, func(next entry) bool {
			if next.id == named.id {
				e = next
			}
			return false
		})
		if err != nil || e.name != "" {
			return r, e, preferContextError(ctx, err)
		}
		last = r.stat.Mzxid
	}
}

// reserveIDOps returns the operations that store the record of a new job, and
// that conflict if the id is in use. The first try reads nothing. Later ones read
// locally, so a duplicate is certain only after such a conflict or a sync.
func (q queueStore) reserveIDOps(
	ctx context.Context, s *zk.Session, id, prefix string, keep time.Duration, first bool,
) (ops []zk.Op, duplicate bool, err error) {
	r := q.newRecord(id)
	r.Entry, r.Keep = prefix, keep
	if !first {
		orphan, e, err := q.findJob(ctx, s, id)
		if err != nil || e.name != "" {
			return nil, err == nil, err
		}
		if orphan != nil {
			ops = orphan.deleteOps()
		}
		st, kept, err := s.Exists(ctx, r.outcomePath)
		if err != nil {
			return nil, false, preferContextError(ctx, err)
		}
		if kept {
			ops = append(ops, deleteOps(r.outcomePath, zk.Token(st.Czxid), zk.AnyVersion)...)
		}
	}
	// This creates and deletes a trial outcome, so that the producer gets the
	// error if the real one would be refused.
	if keep > 0 {
		ops = append(ops, zk.OpCreate(r.outcomePath, nil, zk.Parents).WithTTL(keep),
			zk.OpDelete(r.outcomePath, zk.AnyVersion))
	} else {
		ops = append(ops, zk.OpCheckAbsent(r.outcomePath))
	}
	return append(ops, zk.OpCreate(r.path, r.encode(), zk.Parents)), false, nil
}

// sweepSlack is how many records may lack a job before a sweep is worth its
// scan. One call in sweepSlack checks that, at random.
const sweepSlack = 64

// sweepRecords deletes the records that have no job, once they outnumber the
// others. It ignores errors, because a later job sweeps again.
func (q queueStore) sweepRecords(ctx context.Context, s *zk.Session) {
	if rand.N(sweepSlack) != 0 {
		return
	}
	records, _, _ := s.Exists(ctx, q.sideDir(layout.QueueIDs))
	entries, _, err := s.Exists(ctx, q.entries())
	if err != nil || records.NumChildren < 2*entries.NumChildren+sweepSlack {
		return
	}
	var orphans [][]zk.Op
	s.View(ctx, func(v *zk.View) (err error) {
		orphans, err = q.orphanOps(v)
		return err
	})
	remove := func(some [][]zk.Op) error {
		_, err := s.Txn(ctx, slices.Concat(some...)...)
		return err
	}
	for some := range slices.Chunk(orphans, sweepSlack) {
		if err := writeInHalves(some, tooLarge, remove); err != nil && !isConflict(err) {
			return
		}
	}
}

// orphanOps returns, for each record without a job, the operations that delete it.
func (q queueStore) orphanOps(v *zk.View) (ops [][]zk.Op, err error) {
	live := map[string]bool{}
	for name, err := range v.Children(q.entries()) {
		if err != nil && !noNode(err) {
			return nil, err
		}
		e, _ := q.names.parse(name)
		_, id := e.keyAndID()
		live[id] = true
	}
	for z, err := range v.Walk(q.sideDir(layout.QueueIDs)) {
		if err != nil {
			return nil, err
		}
		if id, ok := strings.CutPrefix(zkpath.Base(z.Path), layout.IDPrefix); ok && !live[id] {
			ops = append(ops, deleteOps(z.Path, zk.Token(z.Stat.Czxid), z.Stat.Version))
		}
	}
	return ops, nil
}
