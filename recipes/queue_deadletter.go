// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// A dead letter is an ordinary entry, so that every consumer can read it. Its
// error is in a failure record, a znode of its own that the same transaction
// creates. A mark in the entry's name is the name of the record: the id
// dead-TOKEN, or the due time in layout CuratorDelay, which has no ids. The jobs of
// a batch share a token, so there the job's number follows it.
const (
	deadLetterID  = "dead-"
	maxErrorBytes = 4096 // of the error text in a failure record
	maxSwept      = 16   // orphaned failure records that one sweep deletes
)

// failureRecord says why a job is a dead letter, and how to redrive it.
type failureRecord struct {
	Error    string `json:"error"`
	Attempts int    `json:"attempts"`
	Enqueued int64  `json:"enqueued,omitempty"` // into the source, in ms of the ensemble's time

	// Source is relative to the dead-letter queue, so that it holds for
	// sessions with any prefix.
	Source   string        `json:"source"`
	Layout   Layout        `json:"layout,omitempty"`
	MaxItems int           `json:"maxItems,omitempty"`
	Priority *int          `json:"priority,omitempty"`
	ID       string        `json:"id,omitempty"` // escaped, as in a name
	Keep     time.Duration `json:"keep,omitempty"`

	// Original is the job as the source stored it, if the dead-letter queue has
	// another codec.
	Original []byte `json:"original,omitempty"`
}

// failurePath returns where the failure record of an entry would be, or "" if
// its name is not that of a dead letter.
func (q queueStore) failurePath(e entry) string {
	if mark := q.names.deadLetterMark(e); mark != "" {
		return zkpath.Join(q.sideDir(layout.QueueErrors), mark)
	}
	return ""
}

// readFailure returns the failure record of entry e, or nil if it has none that
// can be read. The error is zk.ErrNoNode if the entry has been removed since z
// was loaded.
func (q queueStore) readFailure(
	ctx context.Context, s *zk.Session, e entry, z storedEntry,
) (*failureRecord, error) {
	if q.failurePath(e) == "" {
		return nil, nil
	}
	if z.failure != "" {
		stored, err := peek(ctx, s, z.failure)
		if err != nil {
			return nil, preferContextError(ctx, err)
		}
		var r failureRecord
		if json.Unmarshal([]byte(stored.Data), &r) == nil && r.Source != "" {
			return &r, nil
		}
	}
	st, _, err := s.Exists(ctx, z.Path) // the record may have gone with its entry just now
	if err == nil && st.Czxid != z.Stat.Czxid {
		err = noJob("get", z.Path)
	}
	return nil, preferContextError(ctx, err)
}

// options returns the EnqueueOptions that the job had in its source queue.
func (r *failureRecord) options() (id, orderKey string, priority int) {
	if r.Layout != 0 && r.Layout != Kazoo {
		return "", "", 0
	}
	if r.Priority != nil {
		priority = *r.Priority - defaultPriority
	}
	orderKey, id = layout.SplitID(r.ID)
	return unescape(id), unescape(orderKey), priority
}

// findDeadLetter returns the newest dead letter whose job had an id, which is not
// escaped. The entry has no name if there is none. It reads all failure records.
func (q queueStore) findDeadLetter(ctx context.Context, s *zk.Session, id string) (entry, error) {
	var marks []string
	err := inView(ctx, s, func(v *zk.View) error {
		marks = nil
		for z, err := range v.Walk(q.sideDir(layout.QueueErrors)) {
			if err = cmp.Or(err, ctx.Err()); err != nil {
				return err
			}
			var r failureRecord
			if json.Unmarshal([]byte(z.Data), &r) != nil {
				continue
			}
			if had, _, _ := r.options(); had == id {
				marks = append(marks, zkpath.Base(z.Path))
			}
		}
		return nil
	})
	if err != nil && !noNode(err) && !noAuth(err) {
		return entry{}, preferContextError(ctx, err)
	}
	for _, mark := range slices.Backward(marks) { // a record may have outlived its dead letter
		found, err := q.names.withMark(ctx, q.dir(s), mark)
		if err != nil {
			return entry{}, preferContextError(ctx, err)
		}
		if len(found) > 0 {
			return found[0], nil
		}
	}
	return entry{}, nil
}

// sourcePath returns the path of the queue that a dead letter came from, or ""
// if that is outside the session's prefix.
func (r *failureRecord) sourcePath(deadLetters string) string {
	source := "/" + path.Join(deadLetters[1:], r.Source)
	if source == "/." {
		source = "/"
	}
	if zk.ValidPath(source) != nil {
		return ""
	}
	return source
}

// recode converts a job of from into one of to. It reports false, and returns
// the job unchanged, if both have the same codec or it cannot be decoded. So
// fields that this program does not know survive.
func recode[T any](from, to *Queue[T], item []byte) (data []byte, recoded bool, err error) {
	if c := from.codec(); reflect.ValueOf(c).Comparable() && c == to.codec() {
		return item, false, nil
	}
	// A panic of the codec may be why the job is a dead letter.
	value, err := decodeSafely(from.codec(), append([]byte{}, item...))
	if err != nil {
		return item, false, nil
	}
	data, err = to.Encode(value)
	return data, true, err
}

// errorText returns an error as it is stored.
func errorText(err error) string {
	text := err.Error()
	return strings.ToValidUTF8(text[:min(len(text), maxErrorBytes)], "\uFFFD")
}

// addDeadLetter acknowledges m and adds it to q, in one transaction.
func (q *Queue[T]) addDeadLetter(ctx context.Context, m *Message[T], cause error, attempts int) error {
	from := m.queue
	r := failureRecord{
		Error:    errorText(cause),
		Attempts: attempts,
		Enqueued: m.stored.enqueued().UnixMilli(),
		Source:   relativePath(q.Path, from.Path),
		Layout:   from.Layout,
		MaxItems: from.MaxItems,
		ID:       m.entry.id,
	}
	if m.entry.prio != noPriority {
		r.Priority = &m.entry.prio
	}
	if m.stored.record != nil {
		r.Keep = m.stored.record.Keep
	}
	end := outcome{Status: JobFailed, Attempts: attempts, Error: r.Error}
	var data []byte
	var recoded bool
	err := catchPanic(func() (err error) {
		data, recoded, err = recode(from, q, m.stored.item)
		return err
	})
	if err != nil {
		return err
	}
	if recoded {
		r.Original = m.stored.item
	}
	record, err := json.Marshal(r)
	if err != nil {
		return err
	}
	acl, err := m.readACL(ctx)
	if err != nil {
		return err
	}
	id, now := fmt.Sprintf("%s%016x", deadLetterID, int64(m.Token())), m.Session().Now()
	if m.origin == originPrefetched {
		id += fmt.Sprintf("%016x", m.entry.seq)
	}
	for due := now; ; due = due.Add(-time.Millisecond) {
		p := q.names().placeDeadLetter(id, due)
		prefix, err := q.names().prefix(p, now)
		if err != nil {
			return err
		}
		e, _ := q.names().parse(prefix + firstSequence)
		steps := acl.apply(q.store().createOps(prefix, zk.Parents, data)...)
		recording := acl.apply(zk.OpCreate(q.store().failurePath(e), record, zk.Parents))
		err = m.end(ctx, end, noRoom, append(steps, recording...)...)
		txn, ok := errors.AsType[*zk.TxnError](err)
		switch {
		case acl.fallBack(err):
			continue
		case !ok || txn.Index < len(steps):
			return err
		case noAuth(err): // the job matters more than its record
			return m.end(ctx, end, noRoom, steps...)
		case p.id != "" || !errors.Is(err, zk.ErrNodeExists):
			return err
		}
		// Another dead letter has this millisecond as its mark, so try an earlier one.
	}
}

// firstSequence completes a prefix to a name that can be parsed.
const firstSequence = "0000000000"

// sweepFailures deletes the oldest failure records if their dead letters are
// gone. Consumers that do not know the records leave them behind. It ignores
// errors, because the next dead letter sweeps again.
func (q queueStore) sweepFailures(ctx context.Context, s *zk.Session) {
	h, dir := q.dir(s), q.sideDir(layout.QueueErrors)
	var orphans []zk.Op
	for mark, err := range s.ChildrenSeq(ctx, dir, "") {
		if err != nil || len(orphans) == maxSwept || q.names.deadLetterMark(entry{id: mark}) == "" {
			break
		}
		if found, err := h.names.withMark(ctx, h, mark); err != nil || len(found) > 0 {
			break
		}
		orphans = append(orphans, zk.OpDelete(zkpath.Join(dir, mark), zk.AnyVersion))
	}
	if len(orphans) > 0 {
		s.Txn(ctx, orphans...)
	}
}
