// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// An observer gets new entries and commits at once, and an empty request four
// times a second. A voter gets every request.
func TestIdleObserversGetFewerRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, _ := member(t, h, "a", nil)
		b, _ := member(t, h, "b", nil)
		told := 0
		consume(t, b, func(rpc raft.RPC) {
			told++
			rpc.Respond(&raft.AppendEntriesResponse{Term: rpc.Command.(*raft.AppendEntriesRequest).Term, Success: true}, nil)
		})
		is := func(what string, want int, args *raft.AppendEntriesRequest) {
			t.Helper()
			args.RPCHeader = header("a")
			var resp raft.AppendEntriesResponse
			if err := a.Raft().AppendEntries("b", "b", args, &resp); err != nil || !resp.Success || resp.Term != args.Term {
				t.Errorf("%s: got %+v, %v, want success in term %v", what, resp, err, args.Term)
			}
			if told != want {
				t.Errorf("%s: sent %d, want %d", what, told, want)
			}
			told = 0
		}
		entry := []*raft.Log{{Index: 1, Term: 5}}
		idle := func() *raft.AppendEntriesRequest {
			return &raft.AppendEntriesRequest{Term: 5, PrevLogEntry: 1, PrevLogTerm: 5, LeaderCommitIndex: 1}
		}
		beat := func() *raft.AppendEntriesRequest { return &raft.AppendEntriesRequest{Term: 5} }
		is("an entry", 1, &raft.AppendEntriesRequest{Term: 5, Entries: entry})
		is("a voter is told what is committed", 1, idle())
		is("a voter has just been told it", 0, idle())
		time.Sleep(voterInterval)
		is("a voter is told it again", 1, idle())
		is("a voter gets a heartbeat", 1, beat())

		a.Observes("b", true)
		is("an observer knows it", 0, idle())
		is("an observer has heard from the leader", 0, beat())
		is("an observer is sent an entry", 1, &raft.AppendEntriesRequest{Term: 5, PrevLogEntry: 1, PrevLogTerm: 5, Entries: []*raft.Log{{Index: 2, Term: 5}}})
		next := idle()
		next.PrevLogEntry, next.LeaderCommitIndex = 2, 2
		is("an observer is told what is committed", 1, next)
		is("a newer term", 1, &raft.AppendEntriesRequest{Term: 6})
		is("an entry that it may lack", 1, &raft.AppendEntriesRequest{Term: 6, PrevLogEntry: 2, PrevLogTerm: 5})
		time.Sleep(observerInterval)
		is("after a while", 1, &raft.AppendEntriesRequest{Term: 6})

		a.Observes("b", false)
		is("it has a vote again", 1, &raft.AppendEntriesRequest{Term: 6})
	})
}
