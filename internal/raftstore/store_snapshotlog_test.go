// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"reflect"
	"testing"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"
)

// The log continues the newest snapshot without a gap, whichever snapshots a
// member takes or receives, and wherever it crashes. Matching entries after the
// snapshot stay. A log that conflicts with it or ends before it is gone once
// raft has been told where its log ends, or at the next start.
func TestLogContinuesNewestSnapshot(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		must := func(err error) {
			if err != nil {
				t.Fatal(err)
			}
		}
		d, files := newDisk(), NewMemory(quiet)
		var s *Store
		var snaps raft.SnapshotStore
		var log naive
		var end position             // of the newest snapshot
		terms := map[uint64]uint64{} // of all entries that ever existed
		term := uint64(1)
		restart := func() {
			var err error
			s, err = Open(Config{Log: d, Stable: d, Fail: func(err error) { t.Fatal(err) }})
			must(err)
			snaps, err = s.GuardSnapshots(files)
			must(err)
		}
		restart()
		must(s.SetUint64(keyTerm, term))
		save := func(to position) {
			_, err := save(snaps, to.index, to.term, "state")
			must(err)
			end, terms[to.index] = to, to.term
		}
		t.Repeat(map[string]func(*rapid.T){
			"append": func(t *rapid.T) {
				var logs []*raft.Log
				for range rapid.IntRange(1, 5).Draw(t, "entries") {
					l := raft.Log{Index: max(log.last(), end.index) + 1, Term: term, Type: raft.LogCommand, Data: []byte{1}}
					log = append(log, l)
					terms[l.Index] = l.Term
					logs = append(logs, &l)
				}
				must(s.StoreLogs(logs))
			},
			"term":    func(*rapid.T) { term++; must(s.SetUint64(keyTerm, term)) },
			"restart": func(*rapid.T) { restart() },
			"take": func(t *rapid.T) {
				if log.last() <= max(end.index, 1) {
					t.Skip()
				}
				at, err := log.get(rapid.Uint64Range(max(end.index+1, 2), log.last()).Draw(t, "at"))
				must(err)
				save(position{at.Index, at.Term})
				if to := at.Index - min(at.Index, rapid.Uint64Range(0, 5).Draw(t, "trailing")); to >= log.first() {
					must(s.DeleteRange(log.first(), to))
					log = log.without(0, to)
					var got raft.Log
					if err := s.GetLog(to, &got); to > 1 && (err != nil || got.Index != to || got.Term != terms[to]) {
						t.Fatalf("the entry before the log is %+v, %v; want %d of term %d", got, err, to, terms[to])
					}
				}
			},
			"install": func(t *rapid.T) {
				to := position{rapid.Uint64Range(end.index+1, max(log.last(), end.index)+4).Draw(t, "at"), term}
				to.index = max(to.index, 2)
				have, err := log.get(to.index)
				matches := err == nil && (have.Term == term || rapid.Bool().Draw(t, "matches"))
				if matches {
					to.term = have.Term
				} else if err == nil {
					term++
					must(s.SetUint64(keyTerm, term))
					to.term = term
				}
				crash := rapid.IntRange(0, 3).Draw(t, "crash")
				save(to)
				if crash == 0 {
					restart()
				} else {
					must(s.DeleteRange(log.first(), log.last()))
					if have.Index > 0 { // raft finds the end that it believes in
						var got raft.Log
						must(s.GetLog(log.last(), &got))
						if got.Term != log[len(log)-1].Term {
							t.Fatalf("entry %d is %+v, want term %d", log.last(), got, log[len(log)-1].Term)
						}
					}
					if crash == 1 {
						restart()
					}
				}
				switch {
				case matches:
					if crash > 0 {
						log = log.without(0, to.index)
					}
				case crash > 1: // raft compares the entry, and adopts it
					if log.last() >= to.index {
						must(s.DeleteRange(to.index, log.last()))
					}
					must(s.StoreLog(&raft.Log{Index: to.index, Term: to.term, Type: raft.LogNoop}))
					log = nil
				default:
					log = nil
				}
				if crash == 3 {
					restart()
				}
			},
			"": func(t *rapid.T) {
				first, _ := s.FirstIndex()
				last, _ := s.LastIndex()
				if first != log.first() || last != log.last() {
					t.Fatalf("the log is %d to %d, want %d to %d", first, last, log.first(), log.last())
				}
				for i := range max(log.last(), end.index) + 2 {
					want, wantErr := log.get(i)
					var got raft.Log
					err := s.GetLog(i, &got)
					if len(log) == 0 && i == end.index || i+1 == log.first() && i > 1 && (i == end.index || err == nil) {
						want, wantErr = raft.Log{Index: i, Term: terms[i], Type: raft.LogNoop}, nil
					}
					if i > 0 && (err != wantErr || !reflect.DeepEqual(got, want)) {
						t.Fatalf("entry %d is %+v, %v; want %+v, %v", i, got, err, want, wantErr)
					}
				}
			},
		})
	})
}

// The first entry has no stand-in. A leader could replicate that, because it
// reads no entry before it.
func TestFirstEntryHasNoStandIn(t *testing.T) {
	s, told := opened(t, newDisk())
	snaps := guarded(t, s, NewMemory(quiet))
	for end, want := range map[uint64]error{1: raft.ErrLogNotFound, 2: nil} {
		mustSave(t, snaps, end, 1, "")
		if err := s.GetLog(end, new(raft.Log)); err != want {
			t.Errorf("a snapshot of %d: %v, want %v", end, err, want)
		}
	}
	told.none(t)
}

// A canceled snapshot does not count, nor does one that completes after a newer
// one.
func TestOnlyNewestCompleteSnapshotCounts(t *testing.T) {
	s, told := opened(t, newDisk())
	snaps := guarded(t, s, NewMemory(quiet))
	begin := func(index uint64) raft.SnapshotSink {
		k, err := snaps.Create(1, index, 3, configuration, 1, nil)
		if err != nil {
			t.Fatal(err)
		}
		return k
	}
	older, dropped := begin(5), begin(20)
	mustSave(t, snaps, 10, 3, "")
	if older.Close() != nil || dropped.Cancel() != nil || dropped.Close() != nil {
		t.Error("the snapshots failed")
	}
	for index, want := range map[uint64]error{5: raft.ErrLogNotFound, 10: nil, 20: raft.ErrLogNotFound} {
		if err := s.GetLog(index, new(raft.Log)); err != want {
			t.Errorf("entry %d: %v, want %v", index, err, want)
		}
	}
	told.none(t)
}
