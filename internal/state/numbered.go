// SPDX-License-Identifier: Apache-2.0

package state

import (
	"cmp"
	"slices"

	"github.com/zk/zk/internal/util/codec"
)

// A client that is not a member can lose its connection while a write is in
// flight. To find out later what happened to the write, the client numbers its
// writes, and the session's record keeps the outcome of each write until the
// client acknowledges it. After a reconnect, any member can then tell the
// client which writes were applied, and with what result.

// These constants limit the unacknowledged outcomes that one session keeps.
// Once a limit is reached, a further write fails with ErrThrottled and is not
// recorded, so no outcome ever has to be discarded to make room.
const (
	MaxKeptWrites = 1024
	MaxKeptBytes  = 2 << 20

	// resultBytes is the approximate size in bytes of a Result, excluding its
	// path.
	resultBytes = 96
)

// WriteHistory holds the outcomes of a session's numbered writes until the
// client acknowledges them. It is part of the Session record, so it too must be
// copied rather than modified.
type WriteHistory struct {
	Last  uint64 // the highest number that was applied
	kept  []keptWrite
	bytes int // the total size of the outcomes in kept
}

type keptWrite struct {
	number  uint64
	outcome Outcome
}

func (k *keptWrite) size() int {
	n := resultBytes * len(k.outcome.Steps)
	for i := range k.outcome.Steps {
		n += len(k.outcome.Steps[i].Path)
	}
	return n
}

// Outcome returns the outcome of the write with the given number, which the
// client must not have acknowledged yet. It reports false if no write with that
// number was applied.
func (h *WriteHistory) Outcome(number uint64) (Outcome, bool) {
	i, ok := slices.BinarySearchFunc(h.kept, number, func(k keptWrite, n uint64) int {
		return cmp.Compare(k.number, n)
	})
	if !ok {
		return Outcome{}, false
	}
	return h.kept[i].outcome, true
}

// acknowledge drops the outcomes of all writes with numbers up to and including
// upTo.
func (h *WriteHistory) acknowledge(upTo uint64) {
	for len(h.kept) > 0 && h.kept[0].number <= upTo {
		h.bytes -= h.kept[0].size()
		h.kept = h.kept[1:]
	}
	if len(h.kept) == 0 {
		h.kept = nil // the backing array would keep the dropped outcomes alive
	}
}

// add appends the outcome of a write. The slice may share its backing array
// with earlier versions of the session's record, which snapshots may still be
// reading. The append is safe because only the newest version is ever appended
// to.
func (h *WriteHistory) add(k keptWrite) {
	h.kept = append(h.kept, k)
	h.bytes += k.size()
}

// numberedTxn applies a client's numbered transaction, and stores the outcome
// in the session's record. It rejects the transaction if the session has
// already applied a transaction with the same number or a higher one.
func (sess *Session) numberedTxn(s *State, q *Request, st Stamp) ([]Result, Code) {
	changed := *sess
	h := &changed.Writes
	h.acknowledge(q.Acked)
	switch {
	case q.Number <= h.Last:
		return nil, ErrBadArguments
	case len(h.kept) >= MaxKeptWrites || h.bytes > MaxKeptBytes:
		return nil, ErrThrottled
	}
	steps, code := s.txn(q, sess, st)
	h.Last = q.Number
	h.add(keptWrite{q.Number, Outcome{Zxid: s.Zxid, Code: code, Steps: steps}})
	btreeOf(s.sessions).ReplaceOrInsert(&changed)
	return steps, code
}

func appendHistory(b []byte, h *WriteHistory) []byte {
	b = codec.AppendUvarint(b, h.Last)
	b = codec.AppendUvarint(b, uint64(len(h.kept)))
	for i := range h.kept {
		b = AppendOutcome(codec.AppendUvarint(b, h.kept[i].number), &h.kept[i].outcome)
	}
	return b
}

func readHistory(r *codec.Reader) (h WriteHistory) {
	h.Last = r.Uvarint()
	for range r.Count(5) {
		h.add(keptWrite{r.Uvarint(), ReadOutcome(r)})
	}
	return h
}
