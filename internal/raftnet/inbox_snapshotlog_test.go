// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/raftstore"
)

// storedMember is a member with a real raft and a real store, whose log the
// test can inspect.
type storedMember struct {
	*Net
	disk  *raft.InmemStore
	files *raftstore.Files
	store *raftstore.Store
	fsm   *journal
	raft  *raft.Raft
}

// entriesOf returns a log that begins with the configuration of a, b and c.
// Each term adds one entry, which names its index and its term.
func entriesOf(terms ...uint64) []*raft.Log {
	list := []*raft.Log{{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(configuration("a", "b", "c"))}}
	for _, term := range terms {
		index := uint64(len(list) + 1)
		list = append(list, &raft.Log{Index: index, Term: term, Data: fmt.Append(nil, index, " of ", term)})
	}
	return list
}

func newStoredMember(t *testing.T, h *hub, log []*raft.Log) *storedMember {
	t.Helper()
	quiet := slog.New(slog.DiscardHandler)
	k := &storedMember{disk: raft.NewInmemStore(), files: raftstore.NewMemory(quiet)}
	k.open(t)
	if err := k.store.SetUint64([]byte("CurrentTerm"), 5); err != nil {
		t.Fatal(err)
	}
	if err := k.store.StoreLogs(log); err != nil {
		t.Fatal(err)
	}
	k.start(t, h)
	t.Cleanup(func() { k.stop(t) })
	return k
}

func (k *storedMember) open(t *testing.T) {
	t.Helper()
	var err error
	if k.store, err = raftstore.Open(raftstore.Config{Log: k.disk, Stable: k.disk, Fail: func(err error) { t.Error(err) }}); err != nil {
		t.Fatal(err)
	}
}

func (k *storedMember) start(t *testing.T, h *hub) {
	t.Helper()
	k.Net, _ = member(t, h, "b", func(c *Config) {
		c.Applied, c.Oldest = func() uint64 { return k.raft.AppliedIndex() }, k.store.Oldest
	})
	snaps, err := k.store.GuardSnapshots(k.files)
	if err != nil {
		t.Fatal(err)
	}
	conf := raft.DefaultConfig()
	conf.LocalID, conf.Logger = "b", hclog.NewNullLogger()
	k.fsm = &journal{applied: func(l *raft.Log) { k.store.Applied(l.Index) }}
	if k.raft, err = raft.NewRaft(conf, k.fsm, k.store, k.store, snaps, k.Net.Raft()); err != nil {
		t.Fatal(err)
	}
}

func (k *storedMember) stop(t *testing.T) {
	k.Net.Close()
	if err := k.raft.Shutdown().Error(); err != nil {
		t.Error(err)
	}
	k.store.Close()
}

// last returns where the log ends.
func (k *storedMember) last(t *testing.T) (index, term uint64) {
	t.Helper()
	index, _ = k.store.LastIndex()
	var l raft.Log
	if err := k.store.GetLog(index, &l); index > 0 && err != nil {
		t.Error(err)
	}
	return index, l.Term
}

// Whatever a member's log holds when it is sent a snapshot, it then votes by
// what it has. It accepts and applies the entries after the snapshot, however
// often they are sent. Entries that it has acknowledged after the snapshot
// stay. A restart in between changes nothing.
func TestLogContinuesAfterInstalledSnapshot(t *testing.T) {
	leads := entriesOf(2, 2, 4, 4, 5, 5, 5) // the leader's log; its snapshot ends at 5, of term 4
	const end, endTerm = 5, 4
	for name, log := range map[string][]*raft.Log{
		"nothing":                            nil,
		"less":                               leads[:3],
		"all but one":                        leads[:4],
		"the same":                           leads[:5],
		"more":                               leads[:7],
		"less of another leader":             entriesOf(2, 3),
		"as much of another leader":          entriesOf(2, 2, 3, 3),
		"more of another leader":             entriesOf(2, 2, 3, 3, 3, 3, 3, 3, 3),
		"more of another leader, from there": entriesOf(2, 2, 2, 2, 2, 2, 2),
		"more of another leader, after it":   append(slices.Clone(leads[:5]), entriesOf(2, 2, 4, 4, 4, 4, 4, 4)[5:]...),
	} {
		for _, restarts := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, restarts %v", name, restarts), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					h := newHub()
					a, _ := member(t, h, "a", nil)
					c, _ := member(t, h, "c", nil)
					b := newStoredMember(t, h, log)
					has := len(log) >= end && log[end-1].Term == endTerm
					state := strings.Join([]string{"2 of 2", "3 of 2", "4 of 4", "5 of 4"}, "\n")
					for range 3 { // the response is lost
						data := strings.NewReader(state)
						var resp raft.InstallSnapshotResponse
						if err := a.Raft().InstallSnapshot("b", "b", snapshotOf(end, endTerm, int64(len(state))), &resp, data); err != nil || !resp.Success {
							t.Fatalf("got %v, %v, want success", resp, err)
						}
						if sent := data.Len() == 0; sent == has {
							t.Errorf("the snapshot was sent %v, although the member had it %v", sent, has)
						}
						has = true
					}
					if restarts {
						b.stop(t)
						b.open(t)
						b.start(t, h)
					}

					// It votes by its new last entry.
					index, term := b.last(t)
					if index < end {
						index, term = end, endTerm
					}
					term6 := uint64(6)
					grants := func(index, term uint64) bool {
						t.Helper()
						args := &raft.RequestVoteRequest{RPCHeader: header("c"), Term: term6, LastLogIndex: index, LastLogTerm: term, LeadershipTransfer: true}
						term6++
						var resp raft.RequestVoteResponse
						if err := c.Raft().RequestVote("b", "b", args, &resp); err != nil {
							t.Fatal(err)
						}
						return resp.Granted
					}
					if grants(index-1, term) || grants(index+9, term-1) || !grants(index, term) {
						t.Errorf("it does not vote as if its log ended at %d, of term %d", index, term)
					}

					for range 3 {
						args := &raft.AppendEntriesRequest{
							RPCHeader: header("a"), Term: term6, PrevLogEntry: end, PrevLogTerm: endTerm, LeaderCommitIndex: end + 2, Entries: leads[end : end+2],
						}
						var resp raft.AppendEntriesResponse
						if err := a.Raft().AppendEntries("b", "b", args, &resp); err != nil || !resp.Success {
							t.Fatalf("got %v, %v, want success", resp, err)
						}
					}
					synctest.Wait()
					if got, want := strings.Join(b.fsm.all(), "\n"), state+"\n6 of 5\n7 of 5"; got != want {
						t.Errorf("applied %q, want %q", got, want)
					}
				})
			})
		}
	}
}

// The leader has missed the responses to its entries, and repeats some that the member has compacted.
func TestCompactedEntriesAreAcknowledgedAgain(t *testing.T) {
	leads, other := entriesOf(2, 2, 4, 4, 4, 4, 5, 5), entriesOf(2, 2, 5, 5, 5, 5, 5, 5)
	for _, kept := range []uint64{0, 2} { // of the member's 7 entries
		for name, c := range map[string]struct {
			log      []*raft.Log
			from, to uint64
			accepted bool
			last     uint64
		}{
			"from the first entry":      {leads, 0, 3, true, 7},
			"no entries":                {leads, 3, 3, true, 7},
			"up to the snapshot's end":  {leads, 2, 7, true, 7},
			"with new entries":          {leads, 2, 9, true, 9},
			"of another log":            {other, 2, 4, false, 7},
			"of another log, with more": {other, 2, 9, false, 7},
		} {
			t.Run(fmt.Sprintf("%s, %d kept", name, kept), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					a, b := compactedMember(t, leads[:7], kept)
					args := &raft.AppendEntriesRequest{
						RPCHeader: header("a"), Term: 5, PrevLogEntry: c.from, Entries: c.log[c.from:c.to], LeaderCommitIndex: c.to,
					}
					if c.from > 0 {
						args.PrevLogTerm = c.log[c.from-1].Term
					}
					var resp raft.AppendEntriesResponse
					if err := a.Raft().AppendEntries("b", "b", args, &resp); err != nil || resp.Success != c.accepted {
						t.Errorf("got %v, %v, want success %v", resp, err, c.accepted)
					}
					synctest.Wait()
					if got := b.fsm.all(); uint64(len(got)) != c.last-1 || got[len(got)-1] != string(leads[c.last-1].Data) {
						t.Errorf("applied %q, want each entry up to %d once", got, c.last)
					}
				})
			})
		}
	}
}

// That leader may have compacted those entries too, and then sends an older snapshot than the member has.
func TestSnapshotOfCompactedEntriesIsAcknowledged(t *testing.T) {
	for term, accepted := range map[uint64]bool{4: true, 5: false} {
		synctest.Test(t, func(t *testing.T) {
			a, _ := compactedMember(t, entriesOf(2, 2, 4, 4, 4, 4), 2)
			var resp raft.InstallSnapshotResponse
			data := strings.NewReader("older")
			err := a.Raft().InstallSnapshot("b", "b", snapshotOf(4, term, data.Size()), &resp, data)
			if resp.Success != accepted || data.Len() == 0 {
				t.Errorf("a snapshot of term %d: got %v, %v, want success %v, and nothing sent", term, resp, err, accepted)
			}
		})
	}
}

// compactedMember returns a leader, and a member that has applied a log and kept only its last entries.
func compactedMember(t *testing.T, log []*raft.Log, kept uint64) (*Net, *storedMember) {
	t.Helper()
	h, end := newHub(), log[len(log)-1]
	a, _ := member(t, h, "a", nil)
	b := newStoredMember(t, h, log)
	commit := &raft.AppendEntriesRequest{
		RPCHeader: header("a"), Term: 5, PrevLogEntry: end.Index, PrevLogTerm: end.Term, LeaderCommitIndex: end.Index,
	}
	if err := a.Raft().AppendEntries("b", "b", commit, new(raft.AppendEntriesResponse)); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
	if err := errors.Join(b.raft.Snapshot().Error(), b.store.DeleteRange(0, end.Index-kept)); err != nil {
		t.Fatal(err)
	}
	return a, b
}
