// SPDX-License-Identifier: Apache-2.0

package state

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/testsize"
)

// backedUp is a backup of w, in parts of some bytes.
func backedUp(t *testing.T, s *State, size int) (parts []string) {
	t.Helper()
	var b bytes.Buffer
	f := s.Freeze()
	_, err := f.Write(&b, func(fn func()) { fn() })
	if err != nil {
		t.Fatal(err)
	}
	for more := true; more; more = s.closeView(f.View, 1000) {
	}
	for b.Len() > 0 {
		parts = append(parts, string(b.Next(size)))
	}
	return parts
}

func (w *world) part(id, number uint64, data string) Code {
	out, _ := w.do(Request{Kind: ReqPart, Restore: id, Number: number, Data: data})
	return out.Code
}

func (w *world) restoreCode(id, number uint64) (Code, Zxid) {
	out, _ := w.do(Request{Kind: ReqRestore, Restore: id, Number: number})
	return out.Code, out.Zxid
}

// A snapshot of many znodes restores the same state, although the index grows
// while it is read.
func TestLargeSnapshotRestoresTheSameState(t *testing.T) {
	w := newWorld()
	id := w.open()
	size := testsize.Pick(20, 200)
	for i := range size {
		ops := []Op{OpCreate(fmt.Sprint("/d", i), nil, Persistent)}
		for range 99 { // a directory is read in more than one step
			ops = append(ops, OpCreate(fmt.Sprintf("/d%d/n-", i), []byte("x"), Sequential))
		}
		w.must(t, id, ops...)
	}
	b := restored(t, w.State)
	if b.Digest() != w.Digest() || b.nodes.count != w.nodes.count {
		t.Fatalf("%d znodes of %d, digests %x and %x; want the same", b.nodes.count, w.nodes.count, b.Digest(), w.Digest())
	}
	for p, n := range b.nodes.live() {
		if n.Path() != p {
			t.Fatalf("%s is at %s, want them equal", n.Path(), p)
		}
	}
	check(t, b)
}

// A restore replaces only the znodes. The ensemble's own data stays, the
// sessions and ephemerals of both states are gone, and the zxid goes above both
// (D10).
func TestRestoreReplacesOnlyZnodes(t *testing.T) {
	for name, behind := range map[string]bool{"of an older state": false, "of a state that went further": true} {
		t.Run(name, func(t *testing.T) {
			from := sampleWorldOf(1) // which continues in the ensemble's format
			from.Cluster, from.lastID = "another", from.lastID+1000
			if behind {
				from.Zxid += 5_000_000 // ahead of the clock
			}
			w := newWorld()
			w.Configure([]Server{{"m1", true}, {"m2", true}})
			w.settle()
			id := w.open()
			w.must(t, id, OpCreate("/here", nil, Persistent), OpCreate("/e", nil, Ephemeral))
			before := *w.State
			parts := backedUp(t, from.State, 100)
			for i, p := range parts {
				if code := w.part(5, uint64(i), p); code != 0 {
					t.Fatalf("part %d: %v, want success", i, code)
				}
			}
			want := w.Zxid + 2
			if behind {
				want = from.Zxid + restoreSkip
			}
			if w.nodes.get("/here") == nil || w.Session(id) == nil {
				t.Fatal("parts alone have changed something")
			}
			code, zxid := w.restoreCode(5, uint64(len(parts)))
			if code != 0 || zxid != want || w.Zxid != want {
				t.Fatalf("%v at %v, now %v, want %v", code, zxid, w.Zxid, want)
			}
			check(t, w.State)
			if w.Format != NewestFormat {
				t.Errorf("the ensemble is at format %d, want %d", w.Format, NewestFormat)
			}
			if w.Cluster != before.Cluster || w.Term != before.Term || w.Now != max(before.Now, from.Now) || fmt.Sprint(w.Servers) != fmt.Sprint(before.Servers) ||
				fmt.Sprint(w.members) != fmt.Sprint(before.members) || w.lastID != from.lastID || btreeOf(w.sessions).Len() != 0 || w.ephemerals != 0 || w.staged != nil {
				t.Errorf("cluster %q term %d now %d servers %v members %v last %v, %d sessions, %d ephemerals; want the ensemble's own cluster, term and members, the later time, the backup's last id, and no session",
					w.Cluster, w.Term, w.Now, w.Servers, w.members, w.lastID, btreeOf(w.sessions).Len(), w.ephemerals)
			}
			if text := w.nodes.get(ConfigPath).Data(); !strings.HasPrefix(text, "server.m1=a1:participant\nserver.m2=:participant\n") {
				t.Errorf("config shows %q; want m1 at a1, and m2 without an address", text)
			}
			for _, s := range []string{"/here", "/e", "/p/e"} {
				if w.nodes.get(s) != nil {
					t.Errorf("%s is there", s)
				}
			}
			have, was := w.nodes.get("/p").Content, from.nodes.get("/p").Content
			if have.Data() != was.Data() || have.Czxid != was.Czxid || have.Mzxid != was.Mzxid || have.Version != was.Version || have.extra().creates != was.extra().creates || have.Pzxid() != want {
				t.Errorf("/p is %+v, was %+v; want the same, with Pzxid %v", have.Stat(), was.Stat(), want)
			}
			if code := w.code(id, OpCreate("/late", nil, Ephemeral)); code != ErrSessionExpired {
				t.Errorf("a session of the old state: %v, want ErrSessionExpired", code)
			}
			sameListing(t, listing(restored(t, w.State)), listing(w.State))
			// The same requests lead another member to the same state (P18).
			other := newWorld()
			other.Configure([]Server{{"m1", true}, {"m2", true}})
			other.settle()
			for _, e := range w.log {
				other.Advance(e.stamp)
				other.Apply(e.raw, "m1", e.stamp)
				other.settle()
			}
			if a, b := w.Digest(), other.Digest(); a != b {
				t.Errorf("digests %x and %x, want the same", a, b)
			}
			btreeOf(w.lapsing).Clear(false)
			if next := w.open(); next <= from.lastID {
				t.Errorf("session id %v again, want more than %v", next, from.lastID)
			}
		})
	}
}

// An inconsistent restore is refused and changes nothing. Abandoned parts are
// dropped after a while.
func TestInconsistentRestoreChangesNothing(t *testing.T) {
	w := newWorld()
	id := w.open()
	w.must(t, id, OpCreate("/here", nil, Persistent), OpCreate("/e", nil, Ephemeral))
	before := listing(w.State)
	parts := backedUp(t, sampleWorld().State, 300)
	whole := func(id uint64, parts ...string) Code {
		t.Helper()
		for i, p := range parts {
			if code := w.part(id, uint64(i), p); code != 0 {
				t.Fatalf("part %d: %v, want success", i, code)
			}
		}
		code, _ := w.restoreCode(id, uint64(len(parts)))
		return code
	}
	wantCode := func(what string, got, want Code) {
		t.Helper()
		if got != want {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}
	code, _ := w.restoreCode(1, 0)
	wantCode("nothing staged", code, ErrUnavailable)
	wantCode("a later part first", w.part(1, 1, parts[1]), ErrUnavailable)
	wantCode("first part", w.part(1, 0, parts[0]), 0)
	wantCode("first part again", w.part(1, 0, parts[0]), ErrThrottled)
	wantCode("another restore", w.part(2, 0, parts[0]), ErrThrottled)
	wantCode("a gap", w.part(1, 2, parts[2]), ErrUnavailable)
	code, _ = w.restoreCode(1, 2)
	wantCode("too few parts", code, ErrUnavailable)
	code, _ = w.restoreCode(2, 1)
	wantCode("of another", code, ErrUnavailable)
	w.do(Request{Kind: ReqAbandon, Restore: 2})
	if w.staged == nil {
		t.Error("another restore's parts were dropped")
	}
	w.do(Request{Kind: ReqAbandon, Restore: 1})
	if w.staged != nil {
		t.Error("parts are left")
	}
	wantCode("damaged", whole(3, parts[0], parts[1]+"x", strings.Join(parts[2:], "")), ErrDataInconsistency)
	wantCode("cut short", whole(4, parts[0]), ErrDataInconsistency)
	if w.staged != nil {
		t.Error("parts are left")
	}
	wantCode("first part", w.part(5, 0, parts[0]), 0)
	w.stamp.Now += restoreTimeout + 1
	wantCode("too late", w.part(5, 1, parts[1]), ErrUnavailable)
	if w.staged != nil {
		t.Error("parts are left")
	}
	sameListing(t, listing(w.State), before)
	check(t, w.State)
	wantCode("whole", whole(6, parts...), 0)
}

// Zxids begin at the clock when the ensemble reaches format 4, and return to it
// at a restore. Earlier formats keep their numbers, as their releases do (D10).
func TestZxidsFollowTheClock(t *testing.T) {
	for _, tc := range []struct {
		format          uint64
		first, restored Zxid
	}{{3, 0, 2 + restoreSkip}, {4, 1_000_000, 9_000_001}} {
		w := newWorldOf(tc.format)
		parts := backedUp(t, w.State, 1<<20)
		w.stamp.Now = 9000
		w.Advance(w.stamp)
		if w.Zxid != tc.first {
			t.Errorf("format %d begins at %v, want %v", tc.format, w.Zxid, tc.first)
		}
		w.part(5, 0, parts[0])
		if code, zxid := w.restoreCode(5, 1); code != 0 || zxid != tc.restored {
			t.Errorf("format %d restores at %v: %v, want success at %v", tc.format, zxid, code, tc.restored)
		}
	}
}
