// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/fault"
)

// jobRecord is the data of the znode PATH/ids/id-ID, which maps a job's ID to
// its entry. The record is created with the job, and deleted by the transaction
// that ends the job. kazoo does not delete it, so a record whose entry no longer
// exists is treated as missing.
type jobRecord struct {
	Entry string        `json:"entry"` // the name of the job's entry, without its sequence number
	Keep  time.Duration `json:"keep,omitempty"`
	Error string        `json:"error,omitempty"` // the error of the last attempt

	path, outcomePath string
	stat              zk.Stat
	acl               jobACL // for the outcome; loaded with the job's entry if Keep is set
}

// outcome is the data of PATH/outcomes/id-ID, a TTL znode that records how the
// job with that ID ended.
type outcome struct {
	Status   JobStatus     `json:"status"` // must come first, because layout.IsOutcome looks for it there
	Attempts int           `json:"attempts,omitempty"`
	Error    string        `json:"error,omitempty"`
	Result   []byte        `json:"result,omitempty"`
	Keep     time.Duration `json:"keep"` // checked by readers, because the ensemble deletes expired znodes late
}

// newRecord returns an empty record for the given ID, without storing it. In
// this function and in the rest of this file, IDs are escaped as in an entry's
// name.
func (q store) newRecord(id string) *jobRecord {
	return &jobRecord{
		path:        zkpath.Join(q.sideDir(layout.QueueIDs), layout.IDPrefix+id),
		outcomePath: zkpath.Join(q.sideDir(layout.QueueOutcomes), layout.IDPrefix+id),
	}
}

// readRecord reads the record of the job with the given ID, and returns nil if
// there is none. A record that cannot be decoded is still returned, without an
// entry name, so that it is deleted together with its job.
func (q store) readRecord(
	ctx context.Context, s *zk.Session, id string, opt ...zk.ReadOption,
) (*jobRecord, error) {
	r := q.newRecord(id)
	z, err := cas.Peek(ctx, s, r.path, opt...)
	if err != nil || z.Stat.Czxid == 0 {
		return nil, fault.PreferContextError(ctx, err)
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
	return cas.DeleteOps(r.path, zk.Token(r.stat.Czxid), r.stat.Version)
}

// keeps reports whether the given outcome should be stored when the job ends. r
// may be nil, as it is for a job without an ID.
func (r *jobRecord) keeps(end outcome) bool { return r != nil && r.Keep != 0 && end.Status != "" }

// endOps returns the operations that delete the record of a job that has ended.
// If the job's outcome should be kept, they also store the outcome.
func (r *jobRecord) endOps(end outcome) []zk.Op {
	if !r.keeps(end) {
		return r.deleteOps()
	}
	end.Keep, end.Error = r.Keep, cmp.Or(end.Error, r.Error)
	data, _ := json.Marshal(end) // strings, bytes and numbers always encode
	create := zk.OpCreate(r.outcomePath, data, zk.Parents).WithTTL(r.Keep)
	if end.Error == "" && len(end.Result) == 0 { // a producer that may not read its job can still learn the status
		return append(r.deleteOps(), create)
	}
	return append(r.deleteOps(), r.acl.apply(create)...)
}

// findJob looks up a job by ID, and returns its record and its entry. If the
// queue has no such job, the entry's name is empty. The record may be non-nil
// even then, because it may have been left behind.
func (q store) findJob(
	ctx context.Context, s *zk.Session, id string, opt ...zk.ReadOption,
) (r *jobRecord, e entry, err error) {
	for ; ; opt = nil {
		if r, e, err = q.tryFindJob(ctx, s, id, opt...); !errors.Is(err, errJobMoved) {
			return r, e, err
		}
	}
}

// errJobMoved means that a job has ended, or has moved to a new entry, between
// two reads.
var errJobMoved = errors.New("the job has changed while it was read")

// tryFindJob is like findJob, but fails with errJobMoved instead of starting
// again.
func (q store) tryFindJob(
	ctx context.Context, s *zk.Session, id string, opt ...zk.ReadOption,
) (r *jobRecord, e entry, err error) {
	if r, err = q.readRecord(ctx, s, id, opt...); r == nil {
		return nil, e, err
	}
	h := q.dir(s)
	named, ok := h.names.parse(r.Entry + firstSequence)
	if !ok {
		return r, e, nil
	}
	err = h.from(ctx, r.Entry, func(next entry) bool {
		if next.id == named.id {
			e = next
		}
		return false
	})
	if err != nil || e.name != "" {
		return r, e, fault.PreferContextError(ctx, err)
	}
	switch now, err := q.readRecord(ctx, s, id); {
	case now == nil:
		return nil, e, err
	case now.stat.Mzxid != r.stat.Mzxid:
		return nil, e, errJobMoved
	}
	// The record is still the same, so it may be out of date: an earlier release
	// may have renamed the entry to retry the job, without updating the record.
	// Search the entries by ID instead.
	found, err := h.names.withID(ctx, h, named.id)
	if len(found) > 0 {
		e = found[0]
	}
	return r, e, fault.PreferContextError(ctx, err)
}

// reserveIDOps returns the operations that reserve an ID for a new job by
// creating its record. They fail with a conflict if the ID is in use.
//
// reserveIDOps reads the local copy of the tree, to detect a duplicate job and
// to add operations that delete any leftover record or outcome.
//
// Because the local copy may lag, reserveIDOps may report a duplicate wrongly.
// The caller can trust that report only after a Sync, or after an earlier write
// to reserve the ID has failed with a conflict.
func (q store) reserveIDOps(
	ctx context.Context, s *zk.Session, id, prefix string, keep time.Duration,
) (ops []zk.Op, duplicate bool, err error) {
	r := q.newRecord(id)
	r.Entry, r.Keep = prefix, keep
	orphan, e, err := q.findJob(ctx, s, id)
	if err != nil || e.name != "" {
		return nil, err == nil, err
	}
	if ops, err = r.leftoverOps(ctx, s, orphan); err != nil {
		return nil, false, err
	}
	return append(ops, r.createOps()...), false, nil
}

// leftoverOps returns the operations that delete the record and the stored
// outcome of an earlier job that had r's ID. old is that job's record, or nil
// if none is left.
func (r *jobRecord) leftoverOps(ctx context.Context, s *zk.Session, old *jobRecord) (ops []zk.Op, err error) {
	if old != nil {
		ops = old.deleteOps()
	}
	st, kept, err := s.Exists(ctx, r.outcomePath)
	if fault.NoAuth(err) { // a guard would need permission to read the outcome too
		return append(ops, zk.OpDelete(r.outcomePath, zk.AnyVersion)), nil
	}
	if kept {
		ops = append(ops, cas.DeleteOps(r.outcomePath, zk.Token(st.Czxid), zk.AnyVersion)...)
	}
	return ops, fault.PreferContextError(ctx, err)
}

// createOps returns the operations that store the record of a new job. They fail
// with a conflict if its ID has a record or an outcome.
func (r *jobRecord) createOps() (ops []zk.Op) {
	// Create an outcome znode and delete it again, as a test. If the ensemble
	// would reject the job's real outcome later, the producer gets that error
	// now.
	if r.Keep > 0 {
		ops = append(ops, zk.OpCreate(r.outcomePath, nil, zk.Parents).WithTTL(r.Keep),
			zk.OpDelete(r.outcomePath, zk.AnyVersion))
	} else {
		ops = append(ops, zk.OpCheckAbsent(r.outcomePath))
	}
	return append(ops, zk.OpCreate(r.path, r.encode(), zk.Parents))
}

// sweepSlack is how many leftover records are tolerated before deleting them is
// worth a scan. It is also the sampling rate: on average, only one in
// sweepSlack calls to sweepRecords checks the number of records.
const sweepSlack = 64

// sweepRecords occasionally deletes the records whose jobs no longer exist, but
// only once such records outnumber the records of existing jobs. It ignores
// errors, because it is called again for later jobs.
func (q store) sweepRecords(ctx context.Context, s *zk.Session) {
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
		if err := call.WriteInHalves(some, fault.TooLarge, remove); err != nil && !cas.IsConflict(err) {
			return
		}
	}
}

// orphanOps finds the records whose jobs no longer exist, and returns one list
// of operations for deleting each of them.
func (q store) orphanOps(v *zk.View) (ops [][]zk.Op, err error) {
	live := map[string]bool{}
	for name, err := range v.Children(q.entries()) {
		if err != nil && !fault.NoNode(err) {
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
			ops = append(ops, cas.DeleteOps(z.Path, zk.Token(z.Stat.Czxid), z.Stat.Version))
		}
	}
	return ops, nil
}
