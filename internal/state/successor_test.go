// SPDX-License-Identifier: Apache-2.0

package state

import (
	"fmt"
	"testing"
)

// From format 3 on, a new storage can take the place of a member that has left.
// It numbers its batches anew, and has none of the old one's sessions (D27). In
// earlier formats the id cannot be reused.
func TestNewStorageReplacesADepartedMember(t *testing.T) {
	for _, format := range []uint64{2, 3} {
		w := newWorldOf(format)
		with, without := []Server{{"m1", true}, {"m2", true}}, []Server{{"m1", true}}
		w.Configure(with)
		w.settle()
		record := func(storage, addr string) Code {
			out, _ := w.do(Request{Kind: ReqMember, Member: Member{ID: "m2", Storage: storage, Addr: addr}})
			return out.Code
		}
		if code := record("old", "a"); code != 0 {
			t.Fatal(code)
		}
		if !w.Begin(&Batch{Origin: "m2", Incarnation: 7 << 32, Number: 1}) {
			t.Fatal("its batch is refused")
		}
		w.sessions.ReplaceOrInsert(&Session{ID: 5, Timeout: 1000, Member: "m2"})
		if code := record("new", "a"); code != ErrWiped {
			t.Errorf("format %d: it is in the configuration, and another one gets its place: %v", format, code)
		}
		w.Configure(without)
		w.settle()
		if code := record("old", "a"); code != ErrNotMember {
			t.Errorf("format %d: it was removed and is back: %v", format, code)
		}
		want := map[uint64]Code{2: ErrNotMember}[format]
		if code := record("new", "b"); code != want {
			t.Fatalf("format %d: %v, want %v", format, code, want)
		}
		if want != 0 {
			continue
		}
		w.Configure(with)
		w.settle()
		if w.Session(5).Member != "" {
			t.Errorf("it has a session of the old one")
		}
		if !w.Begin(&Batch{Origin: "m2", Incarnation: 1 << 32, Number: 1}) {
			t.Error("its first batch is taken for an old one")
		}

		// A member whose address was removed first is forgotten, and may come
		// back as itself.
		record("new", "")
		w.Configure(without)
		w.settle()
		if code := record("new", "c"); code != 0 {
			t.Errorf("it was forgotten, and is refused: %v", code)
		}
		check(t, w.State)
	}
}

// DM-103: an entry that an ACL repeats through the auth scheme stays, as in
// ZooKeeper. It is dropped as long as some members may drop it.
func TestRepeatedACLEntriesStay(t *testing.T) {
	u := ACL{PermRead, SchemeDigest, "u:h"}
	list := []ACL{u, {PermRead, SchemeAuth, ""}, u, {PermRead, SchemeAuth, "x"}, {PermWrite, SchemeAuth, ""}, {PermRead, SchemeAuth, ""}}
	w := ACL{PermWrite, SchemeDigest, "u:h"}
	for format, want := range map[uint64][]ACL{2: {u, w}, 3: {u, u, u, w}} {
		got, code := FixACL(list, []Identity{{SchemeDigest, "u:h"}}, format)
		if code != 0 || fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("format %d: %v, %v", format, got, code)
		}
	}
}
