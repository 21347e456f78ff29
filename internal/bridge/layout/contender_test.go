// SPDX-License-Identifier: Apache-2.0

package layout

import (
	"slices"
	"testing"
)

func TestContenderNamesArePinned(t *testing.T) {
	const curator, kazoo = "_c_00000000-0000-4000-8000-000000000000", "00000000000040008000000000000000"
	uuid := UUID([16]byte{})
	for _, c := range []struct {
		prefix, want string
		kinds        []Kind
	}{
		{Lock.CuratorPrefix(uuid), curator + "-lock-", []Kind{Lock}},
		{Latch.CuratorPrefix(uuid), curator + "-latch-", []Kind{Latch}},
		{Read.CuratorPrefix(uuid), curator + "-__READ__", []Kind{Read}},
		{Write.CuratorPrefix(uuid), curator + "-__WRIT__", []Kind{Write}},
		{Lease.CuratorPrefix(uuid), curator + "-lease-", []Kind{Lease}},
		{Lock.KazooPrefix(uuid), kazoo + "__lock__", []Kind{Lock, Latch, Write}},
		{Read.KazooPrefix(uuid), kazoo + "__rlock__", []Kind{Read}},
		{Lock.CuratorPrefix(kazoo), "_c_" + kazoo + "-lock-", []Kind{Lock}}, // go-zookeeper's
		{Lock.CuratorPrefix("x"), "_c_x-lock-", nil},
	} {
		if c.prefix != c.want {
			t.Errorf("got the prefix %q, want %q", c.prefix, c.want)
		}
		for k := range Kind(len(marks)) {
			if got, want := k.Contends(c.prefix+"0000000007"), slices.Contains(c.kinds, k); got != want {
				t.Errorf("%s contends as kind %d: %v, want %v", c.prefix, k, got, want)
			}
		}
	}
}

func TestHoldersAreTheFirstContenderOrTheFirstReaders(t *testing.T) {
	kinds := map[rune]Kind{'l': Lock, 'r': Read, 'w': Write}
	name := func(r rune) string { return kinds[r].CuratorPrefix(UUID([16]byte{})) + "0000000007" }
	for queue, want := range map[string]int{"": 0, "l": 1, "ll": 1, "wr": 1, "r": 1, "rr": 2, "rrwr": 2, "rlr": 1} {
		if got := Holders([]rune(queue), name); got != want {
			t.Errorf("the queue %q has %d holders, want %d", queue, got, want)
		}
	}
}
