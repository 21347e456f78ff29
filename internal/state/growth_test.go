// SPDX-License-Identifier: Apache-2.0

package state

import (
	"strings"
	"testing"
)

// The estimate of a transaction is what applying it adds, and the footprint is
// no less than a snapshot takes.
func TestGrowthEstimateIsExact(t *testing.T) {
	data := strings.Repeat("x", 1000)
	long := []ACL{{PermAll, SchemeWorld, "anyone"}, {PermRead, SchemeX509, data[:100]}}
	create := func(path, data string, mode CreateMode) Op {
		return Op{Kind: Create, Path: path, Data: data, Mode: mode}
	}
	set := func(path, data string) Op { return Op{Kind: Set, Path: path, Data: data, Version: AnyVersion} }
	remove := func(path string) Op { return Op{Kind: Delete, Path: path, Version: AnyVersion} }
	s := newWorld()
	id := s.open()
	for _, test := range []struct {
		name            string
		ops             []Op
		stores, lasting bool
	}{
		{"create", []Op{create("/a", data, 0)}, true, true},
		{"create again", []Op{create("/a", data, 0)}, true, false},
		{"overwrite", []Op{set("/a", data)}, true, false},
		{"shrink twice", []Op{set("/a", ""), set("/a", ""), create("/b", data+data, 0)}, true, true},
		{"move", []Op{remove("/b"), create("/c", data+data, 0)}, true, false},
		{"sequences", []Op{create("/s-", data, Sequential), create("/s-", data, Sequential)}, true, true},
		{"parents", []Op{{Kind: Create, Path: "/p/q/r", Mode: Parents, ACL: long}, create("/p/q/s", "", Parents)},
			true, true},
		{"set ACL", []Op{{Kind: SetACL, Path: "/c", Version: AnyVersion, ACL: long}}, true, true},
		{"lock", []Op{create("/locks/job/x-", "me", Ephemeral|Sequential|Parents)}, true, false},
		{"ephemeral", []Op{create("/e", data, Ephemeral)}, true, false},
		{"delete", []Op{remove("/c")}, false, false},
	} {
		q := Request{Kind: ReqTxn, Session: id, Ops: test.ops}
		before, got := s.Footprint(), s.GrowthOf(&q)
		s.txn(id, test.ops...)
		if want := (Growth{max(s.Footprint()-before, 0), test.stores, test.lasting}); got != want {
			t.Errorf("%s: %+v, want %+v", test.name, got, want)
		}
		if n := int64(len(written(t, s.State))); n > s.Footprint() || restored(t, s.State).Footprint() != s.Footprint() {
			t.Errorf("%s: a snapshot of %d bytes for a footprint of %d; want it to fit, and the footprint to survive a restore", test.name, n, s.Footprint())
		}
	}
}
