// SPDX-License-Identifier: Apache-2.0

package state

import (
	"reflect"
	"testing"
)

// A recovery ends all sessions, holds new ones back for one more lease, and leaves
// the next zxids to the lost voters, even if the clocks are behind (SS-42).
func TestRecoveryTrustsNoSessionAndNoLaterZxid(t *testing.T) {
	for _, ahead := range []int64{5000, 0, -500} {
		w := newWorld()
		id := w.open()
		w.must(t, id, Op{Kind: Create, Path: "/e", Mode: Ephemeral, ACL: OpenACL()})
		kept := w.Zxid
		sent := Epoch{Members: []Member{}, Recovery: &Recovery{Clock: w.Now + ahead, Lease: 7000, Lost: []string{"m1"}}}
		e, err := ReadEpoch(AppendEpoch(nil, &sent))
		if err != nil || !reflect.DeepEqual(e, sent) {
			t.Fatalf("got %+v, %v, want %v", e, err, sent)
		}
		w.stamp.Term = 1 << 32
		w.OpenEpoch(e, w.stamp)
		w.Configure([]Server{{"m2", true}})
		w.State = restored(t, w.State)

		if w.Session(id) != nil || w.nodes.get("/e") != nil || w.Member("m1").Removed {
			t.Errorf("clocks %d ms ahead: the session or its ephemeral is left, or m1 counts as removed", ahead)
		}
		if !w.used(kept) || w.used(kept+1) || w.used(kept+1_000_000) {
			t.Errorf("clocks %d ms ahead: zxid %v follows %v, want a gap of more than a million after it", ahead, w.Zxid, kept)
		}
		var leases []*Session
		w.EachLease(func(s *Session) bool { leases = append(leases, s); return true })
		if len(leases) != 2 || leases[0].ID != id || leases[1].Timeout != 7000 {
			t.Fatalf("the leases are %+v; want two: that of %v, and one of 7000 ms", leases, id)
		}
		for _, s := range leases {
			if w.open() != 0 {
				t.Errorf("a session opens before the lease %v is over", s.ID)
			}
			w.do(Request{Kind: ReqExpire, Session: s.ID, AttachZxid: s.AttachZxid, Term: w.Term})
		}
		if w.open() == 0 {
			t.Error("no session opens after the leases")
		}
	}
}
