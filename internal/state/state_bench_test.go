// SPDX-License-Identifier: Apache-2.0

package state

import (
	"fmt"
	"strings"
	"testing"

	"github.com/zk/zk/internal/util/zkpath"
)

// replayed applies a log that record has written, so that only Apply is timed.
// record gets a function that applies a transaction, and one to call when the
// timed part begins. The log does that many units of work.
func replayed(b *testing.B, units int, record func(txn func(...Op) []Result, begin func())) {
	stamp := Stamp{Now: 1_700_000_000_000, Format: NewestFormat, Term: 1}
	var log [][]byte
	var s *State
	apply := func(raw []byte) Outcome {
		out := s.Apply(raw, "m1", stamp)
		if out.Code != 0 {
			b.Fatalf("got %v, want success", out.Code)
		}
		s.Changes = s.Changes[:0]
		return out
	}
	reset := func() {
		s = New()
		s.Advance(stamp)
	}
	reset()
	log = append(log, AppendRequest(nil, &Request{Kind: ReqOpen, Timeout: 10_000}))
	opened, first := apply(log[0]), 0
	record(func(ops ...Op) []Result {
		log = append(log, AppendRequest(nil, &Request{Kind: ReqTxn, Session: opened.ID, AttachZxid: opened.Zxid, Ops: ops}))
		return apply(log[len(log)-1]).Steps
	}, func() { first = len(log) })
	b.ReportAllocs()
	for b.Loop() {
		b.StopTimer()
		reset()
		for _, raw := range log[:first] {
			apply(raw)
		}
		b.StartTimer()
		for _, raw := range log[first:] {
			apply(raw)
		}
	}
	b.ReportMetric(float64(b.Elapsed())/float64(b.N*units), "ns/unit")
}

// Workers take turns. Each acknowledges its jobs and claims as many in one
// transaction. The unit is a job.
func BenchmarkDrainQueue(b *testing.B) {
	const backlog = 25_000
	for _, size := range []struct{ workers, batch int }{{3, 100}, {64, 1}} {
		b.Run(fmt.Sprintf("workers=%d/batch=%d", size.workers, size.batch), func(b *testing.B) {
			replayed(b, backlog, func(txn func(...Op) []Result, begin func()) {
				for range backlog {
					txn(OpCreate("/jobs/entries/entry-100-", make([]byte, 100), Sequential|Parents))
				}
				begin()
				acks := make([][]Op, size.workers)
				for i := range backlog/size.batch + size.workers {
					ops := acks[i%size.workers]
					done := len(ops)
					for range min(size.batch, backlog-i*size.batch) {
						ops = append(ops, OpClaim("/jobs"))
					}
					var next []Op
					for _, claim := range txn(ops...)[done:] {
						entry := "/jobs/entries/" + zkpath.Base(claim.Path)
						next = append(next, OpCheckCreated(claim.Path, Token(claim.Stat.Czxid)), OpCheck(entry, AnyVersion),
							OpDelete(entry, AnyVersion), OpDelete(claim.Path, AnyVersion))
					}
					acks[i%size.workers] = next
				}
			})
		})
	}
}

// The unit is a znode that is created, set and deleted, by a request each.
func BenchmarkCreateSetDelete(b *testing.B) {
	const znodes = 25_000
	data := []byte(strings.Repeat("x", 100))
	for name, mode := range map[string]CreateMode{"plain": Parents, "sequential": Parents | Sequential} {
		b.Run(name, func(b *testing.B) {
			replayed(b, znodes, func(txn func(...Op) []Result, begin func()) {
				begin()
				var paths []string
				for i := range znodes {
					paths = append(paths, txn(OpCreate(fmt.Sprintf("/app/n%d-", i), data, mode))[0].Path)
				}
				for _, path := range paths {
					txn(OpSet(path, data, AnyVersion))
				}
				for _, path := range paths {
					txn(OpDelete(path, AnyVersion))
				}
			})
		})
	}
}
