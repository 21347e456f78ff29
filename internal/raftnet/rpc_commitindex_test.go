// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// follower is a member of a cluster of a, b and c, with a real raft. All
// entries of its log have the given text and term. It shuts down with the test.
func follower(t *testing.T, h *hub, id string, entries ...raft.Log) *journal {
	t.Helper()
	n, _ := member(t, h, id, nil)
	logs, fsm := raft.NewInmemStore(), &journal{}
	if err := logs.StoreLog(&raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(configuration("a", "b", "c"))}); err != nil {
		t.Fatal(err)
	}
	for i, l := range entries {
		l.Index = uint64(i + 2)
		if err := logs.StoreLog(&l); err != nil {
			t.Fatal(err)
		}
		logs.SetUint64([]byte("CurrentTerm"), l.Term)
	}
	conf := raft.DefaultConfig()
	conf.LocalID, conf.Logger = raft.ServerID(id), hclog.NewNullLogger()
	r, err := raft.NewRaft(conf, fsm, logs, logs, raft.NewInmemSnapshotStore(), n.Raft())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := r.Shutdown().Error(); err != nil {
			t.Error(err)
		}
	})
	return fsm
}

// A deposed leader has an entry that no other member has. The new leader has
// committed another one at that index, and its first request carries no
// entries. The old entry must not count as committed.
func TestStaleEntryIsNotCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		fsm := follower(t, h, "b", raft.Log{Term: 2, Data: []byte("everybody's")}, raft.Log{Term: 3, Data: []byte("lost")})
		a, _ := member(t, h, "a", nil)
		lead := func(entries ...*raft.Log) {
			t.Helper()
			args := &raft.AppendEntriesRequest{RPCHeader: header("a"), Term: 4, PrevLogEntry: 2, PrevLogTerm: 2, Entries: entries, LeaderCommitIndex: 3}
			var resp raft.AppendEntriesResponse
			if err := a.Raft().AppendEntries("b", "b", args, &resp); err != nil || !resp.Success {
				t.Fatalf("got %v, %v, want success", resp, err)
			}
			synctest.Wait()
		}
		lead()
		if got := fsm.all(); !slices.Equal(got, []string{"everybody's"}) {
			t.Errorf("applied %q, want %q", got, []string{"everybody's"})
		}
		lead(&raft.Log{Index: 3, Term: 4, Data: []byte("committed")})
		if got := fsm.all(); !slices.Equal(got, []string{"everybody's", "committed"}) {
			t.Errorf("applied %q, want %q", got, []string{"everybody's", "committed"})
		}
	})
}

// The receiver caps the commit index too, whatever the sender does.
func TestReceiverCapsCommitIndex(t *testing.T) {
	for _, entries := range [][]*raft.Log{nil, {{Index: 4, Term: 4}, {Index: 5, Term: 4}}} {
		end := uint64(3 + len(entries))
		req := &raft.AppendEntriesRequest{RPCHeader: header("a"), Term: 4, PrevLogEntry: 3, PrevLogTerm: 2, Entries: entries, LeaderCommitIndex: end}
		b, _, err := appendAppendEntries(nil, req, AppendTarget)
		if err != nil {
			t.Fatal(err)
		}
		const at = 4 // of the commit index; the numbers before it take one byte each
		for _, c := range []struct{ sent, want uint64 }{{2, 2}, {end, end}, {end + 1, end}, {100, end}} {
			b[at] = byte(c.sent)
			if c.sent > 127 {
				t.Fatal("the value is above 127, want one that fits in a byte")
			}
			got, err := decodeRequest(kindAppendEntries, b, "a")
			if err != nil || got.(*raft.AppendEntriesRequest).LeaderCommitIndex != c.want {
				t.Errorf("%d sent with entries up to %d: %+v, %v; want commit index %d", c.sent, end, got, err, c.want)
			}
		}
	}
}
