// SPDX-License-Identifier: Apache-2.0

package hosted_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// Each read is checked on a znode that exists, one that does not, and one that
// may not be read. A read that fails leaves no watch behind.
func TestReadsOfPresentMissingAndProtectedZnodes(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member((rig.Leader(t, ctx, c) + 1) % 3)
		s := rig.Session(t, ctx, m)
		_, err := s.Create(ctx, "/a", []byte("x"), zk.Persistent)
		must(t, err)
		for _, name := range []string{"z", "B", "a", "é", "10", "9"} {
			rig.Create(t, ctx, s, "/a/"+name, zk.Persistent)
		}
		rig.Create(t, ctx, s, "/a/z/deeper", zk.Persistent)
		rig.CreateWithACL(t, ctx, s, "/secret", rig.World(zk.PermAll&^zk.PermRead))
		watches := m.Stats().Watches
		for _, k := range []struct {
			path string
			code zk.Code
		}{{"/missing", zk.ErrNoNode}, {"/missing/x", zk.ErrNoNode}, {"/secret", zk.ErrNoAuth}, {"/a/", zk.ErrBadArguments}} {
			_, _, err := s.Get(ctx, k.path) // DM-46
			rig.Wants(t, err, k.code)
			_, _, err = s.GetString(ctx, k.path)
			rig.Wants(t, err, k.code)
			_, _, _, err = s.GetW(ctx, k.path)
			rig.Wants(t, err, k.code)
			_, _, err = s.Children(ctx, k.path) // DM-47
			rig.Wants(t, err, k.code)
			_, _, _, err = s.ChildrenW(ctx, k.path)
			rig.Wants(t, err, k.code)
			rig.Wants(t, rig.LastError(s.ChildrenSeq(ctx, k.path, "")), k.code)
			rig.Wants(t, rig.LastError(s.Sequential(ctx, k.path)), k.code)
			if k.code != zk.ErrNoAuth { // Walk leaves out what may not be read, except its root
				rig.Wants(t, rig.LastError(s.Walk(ctx, k.path)), k.code)
			}
			st, ok, err := s.Exists(ctx, k.path) // DM-45
			if k.code == zk.ErrNoNode {
				must(t, err)
			} else {
				rig.Wants(t, err, k.code)
			}
			if ok || st != (zk.Stat{}) {
				t.Errorf("%s exists: %+v", k.path, st)
			}
		}
		if n := m.Stats().Watches; n != watches {
			t.Errorf("reads that failed left %d watches", n-watches)
		}

		// Data, children and Stat are consistent with each other, on any member.
		data, st, err := s.Get(ctx, "/a")
		must(t, err)
		names, st2, err := s.Children(ctx, "/a")
		must(t, err)
		if want := []string{"10", "9", "B", "a", "z", "é"}; !slices.Equal(names, want) { // last segments, in byte order
			t.Errorf("children %q, want %q", names, want)
		}
		if string(data) != "x" || st != st2 || st.NumChildren != len(names) || st.DataLength != 1 {
			t.Errorf("data %q, %+v, %+v; want \"x\" and equal stats that count it and the children", data, st, st2)
		}
		if names, _, err := s.Children(ctx, "/a/9"); err != nil || names == nil || len(names) != 0 {
			t.Errorf("a leaf has children %q, %v; want an empty list that is not nil", names, err)
		}
		data[0] = 'y' // Get's data is the caller's
		if again, _, err := s.GetString(ctx, "/a"); err != nil || again != "x" {
			t.Errorf("data is %q, %v; want %q", again, err, "x")
		}

		// Exists sets its watch whether or not the znode exists. The others do
		// so only if they succeed.
		_, ok, made, err := s.ExistsW(ctx, "/new")
		must(t, err)
		if ok {
			t.Error("/new exists, want it absent")
		}
		_, _, changed, err := s.GetW(ctx, "/a")
		must(t, err)
		_, _, children, err := s.ChildrenW(ctx, "/a")
		must(t, err)
		if n := m.Stats().Watches; n != watches+3 {
			t.Errorf("%d watches, want 3", n-watches)
		}
		rig.Create(t, ctx, s, "/new", zk.Persistent)
		_, err = s.Set(ctx, "/a", nil, zk.AnyVersion)
		must(t, err)
		must(t, s.Delete(ctx, "/a/9", zk.AnyVersion))
		for _, w := range []struct {
			ch   <-chan zk.Event
			want zk.EventType
		}{{made, zk.EventCreated}, {changed, zk.EventChanged}, {children, zk.EventChildren}} {
			if ev := rig.Next(t, w.ch); ev.Type != w.want {
				t.Errorf("event %+v, want %v", ev, w.want)
			}
		}

		// DM-24: null is not empty, through every read.
		for _, v := range [][]byte{nil, {}} {
			_, err := s.Set(ctx, "/a", v, zk.AnyVersion)
			must(t, err)
			got, st, err := s.Get(ctx, "/a")
			must(t, err)
			listened, _, _, err := s.Listener().Read(ctx, "/a", false)
			must(t, err)
			if (got == nil) != (v == nil) || (listened == nil) != (v == nil) || len(got) != 0 || st.DataLength != 0 {
				t.Errorf("%#v is read as %#v and %#v, %+v; want no data, and nil only for nil", v, got, listened, st)
			}
		}
	})
}

// The embedded API validates paths in full before it sends anything, through a
// Sub too: no request is written for a bad one (DM-10). The empty path, an
// alias of the root for ZooKeeper, is refused (DM-8).
func TestInvalidPathsAreRefusedBeforeSending(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	rig.Create(t, ctx, s, "/a", zk.Persistent)
	rig.Create(t, ctx, s, "/ab", zk.Persistent)
	rig.Create(t, ctx, s, "/a/b", zk.Persistent)
	acl := zk.OpenACL()
	for kind, s := range map[string]*zk.Session{"session": s, "sub": s.Sub("/a"), "root": s.Sub("/")} {
		for _, p := range []string{"", "b", "a", "/b/", "//", "/b//c", "/.", "/..", "/b/../c", "/\x00", "/\x1f", "/\u009f", "/\ue000", "/\ufffd", "/\xff", "/\U0001F600", strings.Repeat("/x", 513), "/" + strings.Repeat("x", 16<<10)} {
			before := m.Applied()
			for op, call := range map[string]func() error{
				"create": func() error { _, err := s.Create(ctx, p, nil, zk.Persistent); return err },
				"set":    func() error { _, err := s.Set(ctx, p, nil, zk.AnyVersion); return err },
				"delete": func() error { return s.Delete(ctx, p, zk.AnyVersion) },
				"tree":   func() error { return s.DeleteTree(ctx, p) },
				"setacl": func() error { _, err := s.SetACL(ctx, p, acl, zk.AnyVersion); return err },
				"check":  func() error { _, err := s.Do(ctx, zk.OpCheck(p, zk.AnyVersion)); return err },
				"guard":  func() error { _, err := s.Txn(ctx, zk.OpCheckAbsent(p), zk.OpCheckAbsent("/fine")); return err },
				"get":    func() error { _, _, err := s.Get(ctx, p); return err },
				"exists": func() error { _, _, err := s.Exists(ctx, p); return err },
				"list":   func() error { _, _, err := s.Children(ctx, p); return err },
				"seq":    func() error { return rig.LastError(s.ChildrenSeq(ctx, p, "")) },
				"sorted": func() error { return rig.LastError(s.Sequential(ctx, p)) },
				"before": func() error { _, _, err := s.Preceding(ctx, p, func(string) bool { return true }); return err },
				"getacl": func() error { _, _, err := s.GetACL(ctx, p); return err },
				"getw":   func() error { _, _, _, err := s.GetW(ctx, p); return err },
				"watch":  func() error { _, err := s.Watch(ctx, p, zk.WatchNode); return err },
				"walk":   func() error { return rig.LastError(s.Walk(ctx, p)) },
				"view": func() error {
					return s.View(ctx, func(v *zk.View) error { _, err := v.Get(p); return err })
				},
				"held": func() error { _, _, err := s.ContextWhile(ctx, p, 1); return err },
			} {
				if err := call(); !errors.Is(err, zk.ErrBadArguments) {
					t.Errorf("%s: %s %.20q: got %v, want ErrBadArguments", kind, op, p, err)
				}
			}
			if now := m.Applied(); now != before {
				t.Errorf("%s: %.20q took %d zxids, want 0", kind, p, now-before)
			}
		}
	}
	// A listener's reads take it for the root, as clients of ZooKeeper expect.
	l := s.Listener()
	_, root, _, err := l.Read(ctx, "/", false)
	must(t, err)
	_, st, _, err := l.Read(ctx, "", false)
	if err != nil || st != root {
		t.Errorf("read: %+v, %v; want %+v", st, err, root)
	}
	if st, ok, _, err := l.Stat(ctx, "", false); !ok || err != nil || st != root {
		t.Errorf("stat: %+v, %v; want %+v", st, err, root)
	}
	if names, st, _, err := l.List(ctx, "", false); err != nil || st != root || !slices.Equal(names, []string{"a", "ab", "zookeeper"}) {
		t.Errorf("list: %q, %+v, %v; want [a ab zookeeper] and %+v", names, st, err, root)
	}
	if n, _, err := l.Descendants(ctx, ""); err != nil || n != 6 {
		t.Errorf("descendants: %d, %v; want 6", n, err)
	}
	if got, _, err := l.MultiRead(ctx, zk.ReadRequest{Path: ""}, zk.ReadRequest{Path: "", Children: true}); err != nil || got[0].Stat != root || len(got[1].Names) != 3 {
		t.Errorf("multi: %+v, %v; want the root's stat and 3 names", got, err)
	}
	// A sequential create is validated with a digit appended: the number can be
	// the whole name, or follow a dot.
	for i, p := range []string{"/a/", "/a/.", "/a/.."} {
		z, err := s.Create(ctx, p, nil, zk.Sequential)
		if want := fmt.Sprintf("%s%010d", p, 1+i); err != nil || z.Path != want {
			t.Errorf("%q: %q, %v, want %q", p, z.Path, err, want)
		}
	}
	_, err = s.Create(ctx, "/a//", nil, zk.Sequential)
	rig.Wants(t, err, zk.ErrBadArguments)
}

// Each znode is counted once (DM-16), and so are the bytes of its path and data
// (DM-123).
func TestStateIsCounted(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	l := s.Listener()
	count := func(path string) int {
		t.Helper()
		n, _, err := l.Descendants(ctx, path)
		must(t, err)
		return n
	}
	fresh := int64(len("/") + len("/zookeeper") + len("/zookeeper/quota") + len("/zookeeper/config"))
	if st := m.Stats(); st.Znodes != 4 || st.DataBytes != fresh || st.Ephemerals != 0 {
		t.Errorf("a fresh member has %d znodes of %d bytes; want 4 of %d, and no ephemeral", st.Znodes, st.DataBytes, fresh)
	}
	if n := count("/"); n != 3 { // DM-48: all but the root itself
		t.Errorf("%d below the root, want 3", n)
	}
	_, err := s.Create(ctx, "/a", []byte("12345"), zk.Persistent)
	must(t, err)
	rig.Create(t, ctx, s, "/a/b", zk.Ephemeral)
	rig.Create(t, ctx, s, "/a/c/d/e", zk.Parents)
	if st := m.Stats(); st.Znodes != 9 || st.Ephemerals != 1 || st.DataBytes != fresh+int64(len("/a12345/a/b/a/c/a/c/d/a/c/d/e")) {
		t.Errorf("%d znodes of %d bytes, %d ephemerals; want 9 of %d, and 1", st.Znodes, st.DataBytes, st.Ephemerals, fresh+int64(len("/a12345/a/b/a/c/a/c/d/a/c/d/e")))
	}

	// DM-48: descendants are counted whether or not they can be read; the znode
	// itself must be.
	for path, want := range map[string]int{"/": 8, "/a": 4, "/a/c": 2, "/a/b": 0} {
		if n := count(path); n != want {
			t.Errorf("%d below %s, want %d", n, path, want)
		}
	}
	_, err = s.SetACL(ctx, "/a/c", []zk.ACL{rig.World(zk.PermAll &^ zk.PermRead)}, zk.AnyVersion)
	must(t, err)
	if n := count("/a"); n != 4 {
		t.Errorf("%d below /a, want 4", n)
	}
	_, _, err = l.Descendants(ctx, "/a/c")
	rig.Wants(t, err, zk.ErrNoAuth)
	_, _, err = l.Descendants(ctx, "/missing")
	rig.Wants(t, err, zk.ErrNoNode)

	// DM-49: a session's own ephemerals, by a plain prefix, whoever may read
	// them.
	for _, p := range []string{"/eph", "/ep", "/e", "/f"} {
		rig.Create(t, ctx, s, p, zk.Ephemeral)
	}
	o := rig.Session(t, ctx, m)
	rig.Create(t, ctx, o, "/ephemeral-of-another", zk.Ephemeral)
	_, err = s.SetACL(ctx, "/eph", []zk.ACL{rig.World(0)}, zk.AnyVersion)
	must(t, err)
	for prefix, want := range map[string]string{"/ep": "/ep /eph", "": "/a/b /e /ep /eph /f", "/": "/a/b /e /ep /eph /f", "/a/": "/a/b", "/x": ""} {
		paths, _, err := l.Ephemerals(ctx, prefix)
		must(t, err)
		if got := strings.Join(paths, " "); got != want {
			t.Errorf("ephemerals %q: %s, want %s", prefix, got, want)
		}
	}
}

// Sync returns when every write that was acknowledged anywhere before it is
// applied here; it writes nothing and asks for no permission (DM-51). A read
// after it is linearizable (P6).
func TestSyncAppliesAllAcknowledgedWrites(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(time.Millisecond, time.Millisecond) // a follower learns of a commit after the leader
		l := rig.Leader(t, ctx, c)
		w, r := rig.Session(t, ctx, c.Member(l)), rig.Session(t, ctx, c.Member((l+1)%3))
		rig.Create(t, ctx, w, "/v", zk.Persistent)
		must(t, r.Sync(ctx))
		stale := 0
		for i := range 20 {
			st, err := w.Set(ctx, "/v", fmt.Append(nil, i), zk.AnyVersion)
			must(t, err)
			_, before, err := r.Get(ctx, "/v")
			must(t, err)
			if before.Mzxid < st.Mzxid {
				stale++
			}
			must(t, r.Sync(ctx))
			if _, after, err := r.Get(ctx, "/v"); err != nil || after.Mzxid != st.Mzxid {
				t.Fatalf("after sync: %+v, want %+v, %v", after, st, err)
			}
			if z := c.Member(l).Applied(); z != st.Mzxid {
				t.Fatalf("sync took zxid %v, want %v", z, st.Mzxid)
			}
		}
		if stale == 0 {
			t.Error("the follower was never behind: sync had nothing to do")
		}
		_, err := w.SetACL(ctx, "/", []zk.ACL{rig.World(0)}, zk.AnyVersion)
		must(t, err)
		must(t, r.Sync(ctx))
	})
}

// Ordered children, in pages and from every place, against a sorted slice:
// ChildrenSeq, Sequential, Preceding and View.Prev.
func TestOrderedChildrenMatchASortedSlice(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	rnd := rand.New(rand.NewPCG(5, 6))
	rig.Create(t, ctx, s, "/d", zk.Persistent)
	var names, numbered []string // numbered: in the order of their numbers
	for i := range 700 {
		mode, prefix := zk.Persistent, fmt.Sprintf("%x", rnd.Uint32())
		switch rnd.IntN(4) {
		case 0:
			mode = zk.Sequential
			prefix = []string{"", "n-", "m-", fmt.Sprintf("_%08x-", rnd.Uint32())}[rnd.IntN(4)]
		case 1:
			if len(names) > 100 {
				i := rnd.IntN(len(names))
				must(t, s.Delete(ctx, "/d/"+names[i], zk.AnyVersion))
				numbered = slices.DeleteFunc(numbered, func(n string) bool { return n == names[i] })
				names = slices.Delete(names, i, i+1)
				continue
			}
		}
		z, err := s.Create(ctx, "/d/"+prefix, fmt.Append(nil, i), mode)
		must(t, err)
		name := strings.TrimPrefix(z.Path, "/d/")
		names = append(names, name)
		if mode == zk.Sequential {
			numbered = append(numbered, name)
		}
	}
	slices.Sort(names)
	collect := func(seq iter.Seq2[string, error], most int) (got []string) {
		t.Helper()
		for name, err := range seq {
			must(t, err)
			got = append(got, name)
			if len(got) == most {
				break
			}
		}
		return got
	}
	sub := s.Sub("/d")
	if got := collect(s.ChildrenSeq(ctx, "/d", ""), -1); !slices.Equal(got, names) {
		t.Errorf("%d names, want %d", len(got), len(names))
	}
	if got := collect(sub.ChildrenSeq(ctx, "/", ""), -1); !slices.Equal(got, names) {
		t.Errorf("through Sub %d names, want %d", len(got), len(names))
	}
	if got, _, err := s.Children(ctx, "/d"); err != nil || !slices.Equal(got, names) {
		t.Errorf("%d names, want %d, %v", len(got), len(names), err)
	}
	must(t, m.View(ctx, func(v *zk.View) error {
		if got := collect(v.Children("/d"), -1); !slices.Equal(got, names) {
			t.Errorf("the View has %d names, want %d", len(got), len(names))
		}
		for range 300 {
			pivot := fmt.Sprintf("%x", rnd.Uint32())
			if rnd.IntN(2) == 0 {
				pivot = names[rnd.IntN(len(names))]
			}
			i, there := slices.BinarySearch(names, pivot)
			prev, ok, err := v.Prev("/d", pivot)
			must(t, err)
			if ok != (i > 0) || ok && prev != names[i-1] {
				t.Fatalf("before %q: %q, %v; want the name that precedes it, if there is one", pivot, prev, ok)
			}
			if there {
				i++
			}
			most := 1 + rnd.IntN(300)
			if got := collect(s.ChildrenSeq(ctx, "/d", pivot), most); !slices.Equal(got, names[i:min(i+most, len(names))]) {
				t.Fatalf("after %q: %d names, want the next %d", pivot, len(got), min(most, len(names)-i))
			}
		}
		return nil
	}))
	for _, h := range []struct {
		s   *zk.Session
		dir string
	}{{s, "/d"}, {sub, "/"}} {
		var got []string
		for z, err := range h.s.Sequential(ctx, h.dir) {
			must(t, err)
			if data, st, err := h.s.GetString(ctx, z.Path); err != nil || data != z.Data || st != z.Stat {
				t.Fatalf("%+v is %q, %+v, %v; want the same data and stat", z, data, st, err)
			}
			got = append(got, z.Path[strings.LastIndex(z.Path, "/")+1:])
		}
		if !slices.Equal(got, numbered) {
			t.Errorf("%s: in order %q, want %q", h.dir, got, numbered)
		}
	}
	odd := func(name string) bool { return name[len(name)-1]%2 == 1 }
	for i, name := range numbered {
		for _, h := range []struct {
			s          *zk.Session
			dir, after string
			want       []string
		}{{s, "/d", name, numbered[i+1:]}, {sub, "/", name, numbered[i+1:]}, {s, "/d", "\x7f" + name[len(name)-10:], numbered[i+1:]}} { // the last one is not there
			var next []string
			for z, err := range h.s.SequentialAfter(ctx, h.dir, h.after) {
				must(t, err)
				next = append(next, z.Path[strings.LastIndex(z.Path, "/")+1:])
			}
			if !slices.Equal(next, h.want) {
				t.Fatalf("after %q come %q, want %q", h.after, next, h.want)
			}
		}
		want := ""
		for _, n := range numbered[:i] {
			if odd(n) {
				want = n
			}
		}
		z, ok, err := s.Preceding(ctx, "/d/"+name, odd)
		must(t, err)
		if ok != (want != "") || ok && z.Path != "/d/"+want {
			t.Fatalf("before %s comes %+v, want %s", name, z, want)
		}
		if data, _, _ := s.GetString(ctx, z.Path); ok && data != z.Data {
			t.Fatalf("%s has %q, not %q", z.Path, data, z.Data)
		}
	}
	_, _, err := s.Preceding(ctx, "/d/missing", odd)
	rig.Wants(t, err, zk.ErrNoNode)
	_, _, err = s.Preceding(ctx, "/", odd)
	rig.Wants(t, err, zk.ErrNoNode)
}

// A paged listing continues while the directory changes. A child that exists
// throughout comes once, in order.
func TestPagedListingSurvivesChanges(t *testing.T) {
	ctx, _, s := rig.Single(t, zk.Config{})
	rig.Create(t, ctx, s, "/d", zk.Persistent)
	var stay []string
	for i := range 1000 {
		rig.Create(t, ctx, s, fmt.Sprintf("/d/%04d-%010d", 2*i, i), zk.Persistent)
		stay = append(stay, fmt.Sprintf("%04d-%010d", 2*i, i))
	}
	for what, list := range map[string]func() iter.Seq2[string, error]{
		"by name": func() iter.Seq2[string, error] { return s.ChildrenSeq(ctx, "/d", "") },
		"by number": func() iter.Seq2[string, error] {
			return func(yield func(string, error) bool) {
				for z, err := range s.Sequential(ctx, "/d") {
					if !yield(strings.TrimPrefix(z.Path, "/d/"), err) {
						return
					}
				}
			}
		},
	} {
		n, at := 0, 0
		for name, err := range list() {
			must(t, err)
			if at < len(stay) && name == stay[at] {
				at++
			}
			// One is created before the position and one after it, and the last
			// one created is deleted.
			n++
			if n%7 == 0 {
				rig.Create(t, ctx, s, fmt.Sprintf("/d/%04d-%010d", n, n), zk.Persistent)
				must(t, s.Delete(ctx, fmt.Sprintf("/d/%04d-%010d", n, n), zk.AnyVersion))
				rig.Create(t, ctx, s, fmt.Sprintf("/d/%04d-%s%010d", 1999-n%900, what[3:], 1000-n%900), zk.Persistent)
			}
			if n > 5000 {
				t.Fatalf("%s: no end", what)
			}
		}
		if at != len(stay) {
			t.Errorf("%s: %d of %d came, in order", what, at, len(stay))
		}
	}
}

// Listings have no limit of size (DM-92).
func TestListingsHaveNoSizeLimit(t *testing.T) {
	ctx, _, s := rig.Single(t, zk.Config{})
	rig.Create(t, ctx, s, "/d", zk.Persistent)
	long := strings.Repeat("x", 900)
	const count = 2500
	for i := 0; i < count; {
		var ops []zk.Op
		for ; len(ops) < 500; i++ {
			ops = append(ops, zk.OpCreate(fmt.Sprintf("/d/%s%05d", long, i), nil, zk.Persistent))
		}
		_, err := s.Txn(ctx, ops...)
		must(t, err)
	}
	names, _, err := s.Children(ctx, "/d")
	must(t, err)
	if size := len(strings.Join(names, "")); len(names) != count || size < 2<<20 {
		t.Errorf("%d names of %d bytes, want %d of at least 2 MiB", len(names), size, count)
	}
	n := 0
	for name, err := range s.ChildrenSeq(ctx, "/d", names[9]) {
		must(t, err)
		if name != names[n+10] {
			t.Fatalf("name %d is another", n)
		}
		n++
	}
	if n != count-10 {
		t.Errorf("%d names, want %d", n, count-10)
	}
}

// A member that starts without a quorum has not applied its log. It must not
// say that committed data is missing (P7).
func TestReadsAfterRestartWithoutQuorum(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		owner := rig.Session(t, ctx, c.Member(0))
		rig.Create(t, ctx, owner, "/conf", zk.Persistent)
		must(t, c.Quiesce(ctx))
		for i := range 3 {
			must(t, c.Crash(i))
		}
		must(t, c.Restart(ctx, 0))
		m := c.Member(0)
		local, err := m.LocalSession(zk.SessionConfig{Timeout: time.Minute})
		must(t, err)
		readOnly, err := m.ReadOnlySession(zk.SessionConfig{})
		must(t, err)
		reads := map[string]func() error{
			"local":      func() error { _, _, err := local.Get(ctx, "/conf"); return err },
			"read-only":  func() error { _, _, err := readOnly.Children(ctx, "/conf"); return err },
			"view":       func() error { return m.View(ctx, func(*zk.View) error { return nil }) },
			"sessions":   func() error { _, err := m.Sessions(ctx); return err },
			"ephemerals": func() error { _, err := m.Ephemerals(ctx, owner.ID()); return err },
		}
		for name, read := range reads {
			if err := read(); zk.CodeOf(err) != zk.ErrUnavailable {
				t.Errorf("%s: got %v, want ErrUnavailable", name, err)
			}
		}
		must(t, c.Restart(ctx, 1))
		must(t, c.Member(1).View(ctx, func(v *zk.View) error { // it waits for the election
			_, err := v.Get("/conf")
			return err
		}))
		rig.Leader(t, ctx, c)
		for name, read := range reads {
			if err := read(); err != nil {
				t.Errorf("%s, with a quorum: %v", name, err)
			}
		}
	})
}

// Each range over a sequence starts at its beginning, with its read options.
func TestSequencesCanBeRangedAgain(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		s := rig.Session(t, ctx, m)
		const children = 20 // more than the first page
		for range children {
			rig.Create(t, ctx, s, "/d/n-", zk.Parents|zk.Sequential)
		}
		names, znodes := s.ChildrenSeq(ctx, "/d", "", zk.Linearizable), s.Sequential(ctx, "/d", zk.Linearizable)
		for round := range 2 {
			before, n := m.Stats().LinearReads, 0
			for _, err := range names {
				must(t, err)
				n++
			}
			for _, err := range znodes {
				must(t, err)
				n++
			}
			if barriers := m.Stats().LinearReads - before; n != 2*children || barriers != 2 {
				t.Errorf("round %d: %d children, after %d barriers; want %d after 2", round, n, barriers, 2*children)
			}
		}
	})
}
