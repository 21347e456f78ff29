// SPDX-License-Identifier: Apache-2.0

package shard

import (
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk"
)

// Instances of different releases read each other's znodes.
func TestStoredForms(t *testing.T) {
	list, err := NewList("/p", []string{"b", "a", "b"})
	if err != nil {
		t.Fatal(err)
	}
	got := []string{
		encodeEntry([]string{"a", "b"}), encodeEntry(nil), string(keyRecord{list: list.digest}.encode()),
		string(list.parts()[0]), string(seat{List: "l", Ack: "a"}.encode()),
	}
	want := []string{"d0137a57d0ef408f/a/b", "25fc6dd36ce04b20", "ab40d7820d408076 0000000000000000", "a/b/", "{\"leaving\":0,\"list\":\"l\",\"ack\":\"a\"}"}
	if !slices.Equal(got, want) {
		t.Errorf("got %#v, want %q", got, want)
	}
}

// No znode can crash an instance, and what an instance stores is read back.
func FuzzState(f *testing.F) {
	f.Add("0000000000000001-0", "a/b/")
	f.Add(strings.Repeat("0", 32)+"__lock__0000000001", `{"id":"a","run":"r"}`)
	f.Add(followerMark+strings.Repeat("0", runDigits)+"-a", "a items:1")
	f.Fuzz(func(t *testing.T, name, data string) {
		l := NewLayout("/p", func(name, _ string) (string, bool) { return "a", len(name) > 32 })
		s := newState(l)
		var znodes []zk.Znode
		for _, path := range []string{l.party, l.Lock("x"), l.hosts, l.shards, l.lists, l.failed} {
			znodes = append(znodes, zk.Znode{Path: path + "/" + name})
		}
		for _, z := range append(znodes, zk.Znode{Path: l.keys}) {
			z.Data, z.Stat = data, zk.Stat{Czxid: 1, EphemeralOwner: 1}
			s.apply(zk.Znode{}, z)
		}
		s.derive(nil)
		s.fleet(s.members)
		s.nextKeys(true)
		for _, z := range znodes {
			s.apply(z, zk.Znode{})
		}
		if n := len(s.entries) + len(s.queues) + len(s.locksOf) + len(s.byName) + len(s.seats) + len(s.parts) + len(s.failures); n != 0 {
			t.Errorf("%d records are left of deleted znodes, want none", n)
		}

		list, err := NewList("/p", []string{name})
		if err != nil {
			return
		}
		parts := map[int]string{}
		for i, part := range list.parts() {
			parts[i] = string(part)
		}
		if !joinParts(list.digest, parts).has(name) || first(parseEntry(encodeEntry([]string{name})).ids) != name {
			t.Errorf("%q is not read back", name)
		}
	})
}
