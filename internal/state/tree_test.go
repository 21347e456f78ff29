// SPDX-License-Identifier: Apache-2.0

package state

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/util/zkpath"
)

// check verifies the invariants of a state (DM-120, DM-123), independently of
// how they are maintained.
func check(t tester, s *State) {
	t.Helper()
	if err := invariants(s); err != nil {
		t.Fatal(err)
	}
}

func invariants(s *State) error {
	var bytes int64
	var sum uint64
	ephemerals := 0
	children := map[string][]string{}
	owned := map[SessionID][]string{}
	var reapable []string
	quotas := map[string]bool{}
	refs := map[*AccessList]int{}
	for path, n := range s.nodes.live() {
		if n.Path() != path || BadPath(path) != "" {
			return fmt.Errorf("%q is kept as %q", n.Path(), path)
		}
		bytes += int64(len(path) + len(n.Data()))
		if x := n.extra(); x.dataSum != checksum(x.data) || n.inline > 0 && (x.data != "" || len(n.text) > maxText) {
			return fmt.Errorf("%s: %d bytes in the text, and %d apart with sum %x", path, n.inline, len(x.data), x.dataSum)
		}
		sum += n.hash()
		if n.Null && n.Data() != "" {
			return fmt.Errorf("%s: null data of %d bytes", path, len(n.Data()))
		}
		if path != "/" {
			p := s.nodes.get(zkpath.Parent(path))
			if p == nil {
				return fmt.Errorf("%s has no parent", path)
			}
			if p.kind == nodeEphemeral {
				return fmt.Errorf("%s: the parent is ephemeral", path)
			}
			children[p.Path()] = append(children[p.Path()], path)
		}
		if n.Mzxid < n.Czxid || n.Pzxid() < n.Czxid || max(n.Mzxid, n.Pzxid()) > s.Zxid {
			return fmt.Errorf("%s: %s, state at %d", path, printStat(n.Stat()), s.Zxid)
		}
		if n.ctime > n.mtime || n.mtime > s.Now {
			return fmt.Errorf("%s: times %d and %d, now %d", path, n.ctime, n.mtime, s.Now)
		}
		if (n.kind == nodeEphemeral) != (n.extra().owner != 0) || (n.kind == nodeTTL) != (n.extra().ttl != 0) {
			return fmt.Errorf("%s: kind %d, owner %v, ttl %d", path, n.kind, n.extra().owner, n.extra().ttl)
		}
		switch n.kind {
		case nodeEphemeral:
			if s.Session(n.extra().owner) == nil {
				return fmt.Errorf("%s outlives its session", path)
			}
			owned[n.extra().owner] = append(owned[n.extra().owner], path)
			ephemerals++
		case nodeContainer, nodeTTL, nodeParent:
			if n.NumChildren() == 0 {
				reapable = append(reapable, path)
			}
		}
		if strings.HasPrefix(path, "/zookeeper/quota/") && strings.HasSuffix(path, "/zookeeper_limits") && path != "/zookeeper/quota/zookeeper_limits" {
			quotas[strings.TrimSuffix(strings.TrimPrefix(path, "/zookeeper/quota"), "/zookeeper_limits")] = true
		}
		if n.ACL() != nil {
			refs[n.ACL()]++
			if s.acls[n.ACL().key] != n.ACL() || n.ACL().key != string(AppendACL(nil, n.ACL().entries)) {
				return fmt.Errorf("%s: list %v is not shared", path, n.ACL().entries)
			}
			if slices.Equal(n.ACL().entries, OpenACL()) {
				return fmt.Errorf("%s: the open ACL is stored", path)
			}
		}
	}
	for path, n := range s.nodes.live() {
		names := children[path]
		slices.Sort(names)
		if got := inOrder(n.children()); !slices.Equal(got, names) {
			return fmt.Errorf("%s: children %q, want %q", path, got, names)
		}
		var numbered []string
		for _, name := range names {
			if _, ok := zkpath.Sequence(name); ok {
				numbered = append(numbered, name)
			}
		}
		slices.SortStableFunc(numbered, func(a, b string) int {
			i, _ := zkpath.Sequence(a)
			j, _ := zkpath.Sequence(b)
			switch {
			case i < j:
				return -1
			case i > j:
				return 1
			}
			return strings.Compare(a, b)
		})
		var got []string
		n.Numbered(nil, func(c *Znode) bool {
			got = append(got, c.Path())
			return true
		})
		if !slices.Equal(got, numbered) {
			return fmt.Errorf("%s: sequence %q, want %q", path, got, numbered)
		}
		builtin := 0
		if path == "/" {
			builtin = 1
		} else if path == zookeeperPath {
			builtin = 2
		}
		if n.extra().creates < int64(len(names)-builtin) {
			return fmt.Errorf("%s: %d created, %d there", path, n.extra().creates, len(names))
		}
		if st := n.Stat(); st.NumChildren != len(names) || st.Cversion != int32(2*n.extra().creates-int64(len(names))) || st.DataLength != len(n.Data()) {
			return fmt.Errorf("%s: %s, %d created, %d there", path, printStat(st), n.extra().creates, len(names))
		}
	}
	if s.bytes != bytes || s.sum != sum || s.ephemerals != ephemerals {
		return fmt.Errorf("bytes %d, sum %x, ephemerals %d; want %d, %x, %d", s.bytes, s.sum, s.ephemerals, bytes, sum, ephemerals)
	}
	if want := recountMemory(s); s.memory != want {
		return fmt.Errorf("memory %d, want %d", s.memory, want)
	}
	if len(s.owned) != len(owned) {
		return fmt.Errorf("%d owners, want %d", len(s.owned), len(owned))
	}
	for id, want := range owned {
		slices.Sort(want)
		if got := inOrder(s.owned[id]); !slices.Equal(got, want) {
			return fmt.Errorf("%v owns %q, want %q", id, got, want)
		}
	}
	slices.Sort(reapable)
	if got := s.withDeadlines(); !slices.Equal(got, reapable) {
		return fmt.Errorf("reapable %q, want %q", got, reapable)
	}
	if !maps.Equal(s.quotas, quotas) {
		return fmt.Errorf("quotas %v, want %v", s.quotas, quotas)
	}
	if len(s.acls) != len(refs) {
		return fmt.Errorf("%d lists are shared, %d are in use", len(s.acls), len(refs))
	}
	if *noExtras != (extras{}) {
		return fmt.Errorf("the zero extras are %+v", *noExtras)
	}
	for l, n := range refs {
		if l.alone != (extras{acl: l}) {
			return fmt.Errorf("list %v: its shared extras are %+v", l.entries, l.alone)
		}
		if l.refs != n {
			return fmt.Errorf("list %v: %d references, want %d", l.entries, l.refs, n)
		}
	}
	if len(s.vers.open) == 0 && len(s.vers.dying) == 0 {
		if s.vers.bytes != 0 {
			return fmt.Errorf("%d bytes kept for no view", s.vers.bytes)
		}
	}
	return nil
}

func inOrder(b *sorted[*Znode]) (paths []string) {
	if b != nil {
		btreeOf(b).Ascend(func(n *Znode) bool {
			paths = append(paths, n.Path())
			return true
		})
	}
	return paths
}

// A new tree has only the system znodes (DM-12 to DM-14).
func TestNewTreeHasOnlySystemZnodes(t *testing.T) {
	s := New()
	if s.nodes.count != 4 {
		t.Fatalf("%d znodes, want 4", s.nodes.count)
	}
	for path, want := range map[string]string{
		"/":           `/ czxid=0 mzxid=0 pzxid=0 ctime=0 mtime=0 version=0 cversion=-1 aversion=0 owner=0x0 length=0 children=1 creates=0 data="" kind=0 ttl=0 acl=[{cdrwa world anyone}]`,
		zookeeperPath: `/zookeeper czxid=0 mzxid=0 pzxid=0 ctime=0 mtime=0 version=0 cversion=-2 aversion=0 owner=0x0 length=0 children=2 creates=0 data="" kind=0 ttl=0 acl=[{cdrwa world anyone}]`,
		QuotaPath:     `/zookeeper/quota czxid=0 mzxid=0 pzxid=0 ctime=0 mtime=0 version=0 cversion=0 aversion=0 owner=0x0 length=0 children=0 creates=0 data="" kind=0 ttl=0 acl=[{cdrwa world anyone}]`,
		ConfigPath:    `/zookeeper/config czxid=0 mzxid=0 pzxid=0 ctime=0 mtime=0 version=0 cversion=0 aversion=-1 owner=0x0 length=0 children=0 creates=0 data="" kind=0 ttl=0 acl=[{r world anyone}]`,
	} {
		if got := printNode(path, &s.nodes.get(path).Content); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
	check(t, s)
}

// DM-31: the version after 2147483647 is negative, and -1 is skipped. The znode
// can still be written.
//
// Bug to avoid: a znode cannot be updated after its version has overflowed
// (CURATOR-688).
func TestVersionWrapsAndSkipsMinusOne(t *testing.T) {
	for v, want := range map[int32]int32{0: 1, 5: 6, math.MaxInt32: math.MinInt32, math.MinInt32: math.MinInt32 + 1, -3: -2, -2: 0} {
		if got := nextVersion(v); got != want {
			t.Errorf("after %d comes %d, want %d", v, got, want)
		}
	}
	w := newWorld()
	id := w.open()
	w.must(t, id, OpCreate("/a", nil, Persistent))
	n := w.nodes.get("/a")
	w.update(n, func() { n.Version, n.ownExtra().aversion = -2, -2 })
	w.must(t, id, OpSet("/a", nil, -2), OpSet("/a", nil, 0), Op{Kind: SetACL, Path: "/a", ACL: OpenACL(), Version: -2})
	if n.Version != 1 || n.extra().aversion != 0 {
		t.Errorf("version %d, aversion %d; want 1 and 0", n.Version, n.extra().aversion)
	}
	w.update(n, func() { n.Version = math.MaxInt32 })
	w.must(t, id, OpSet("/a", []byte("x"), math.MaxInt32)) // it is not frozen there
	w.must(t, id, OpSet("/a", []byte("y"), math.MinInt32))
	if n.Version != math.MinInt32+1 || n.Data() != "y" {
		t.Errorf("version %d, data %q; want %d and \"y\"", n.Version, n.Data(), math.MinInt32+1)
	}
}

// DM-29: the counter grows past ten digits and past 32 bits; cversion is
// computed in 32 bits (DM-30).
func TestCounterNeverWraps(t *testing.T) {
	w := newWorld()
	id := w.open()
	w.must(t, id, OpCreate("/q", nil, Persistent))
	n := w.nodes.get("/q")
	for _, c := range []struct {
		creates int64
		name    string
	}{
		{math.MaxInt32, "/q/n2147483647"}, {math.MaxInt32 + 1, "/q/n2147483648"}, {9_999_999_999, "/q/n9999999999"}, {10_000_000_000, "/q/n10000000000"},
	} {
		w.update(n, func() { n.ownExtra().creates = c.creates })
		out := w.must(t, id, OpCreate("/q/n", nil, Sequential))
		if got := out.Steps[0].Path; got != c.name {
			t.Errorf("counter %d: %s, want %s", c.creates, got, c.name)
		}
		if seq, ok := zkpath.Sequence(out.Steps[0].Path); !ok || seq != c.creates {
			t.Errorf("%s is read as %d, %v; want %d", c.name, seq, ok, c.creates)
		}
		if got, want := n.Stat().Cversion, int32(2*n.extra().creates-int64(n.NumChildren())); got != want {
			t.Errorf("cversion %d, want %d", got, want)
		}
	}
	last := ""
	n.Numbered(nil, func(n *Znode) bool {
		last = n.Path()
		return true
	})
	if last != "/q/n10000000000" {
		t.Errorf("the last in sequence is %s, want %q", last, "/q/n10000000000")
	}
	check(t, w.State)
}

// E5: neighbours and pages of an ordered directory, against a sorted slice.
func TestChildIndexMatchesASortedSlice(t *testing.T) {
	w := newWorld()
	id := w.open()
	rnd := rand.New(rand.NewPCG(1, 2))
	for _, dir := range []string{"/", "/d"} {
		if dir != "/" {
			w.must(t, id, OpCreate(dir, nil, Persistent))
		}
		var names []string
		for range 200 {
			name := fmt.Sprintf("%c%x", 'a'+rnd.IntN(26), rnd.IntN(1000))
			if w.code(id, OpCreate(zkpath.Join(dir, name), nil, Persistent)) == 0 {
				names = append(names, name)
			}
		}
		if dir == "/" {
			names = append(names, "zookeeper", "d")
			w.must(t, id, OpCreate("/d", nil, Persistent))
			w.must(t, id, OpDelete("/d", AnyVersion))
			names = names[:len(names)-1]
		}
		slices.Sort(names)
		c := &w.nodes.get(dir).Content
		for range 200 {
			pivot := fmt.Sprintf("%c%x", 'a'+rnd.IntN(26), rnd.IntN(1000))
			if rnd.IntN(2) == 0 {
				pivot = names[rnd.IntN(len(names))]
			}
			i, found := slices.BinarySearch(names, pivot)
			after := names[i:]
			if found {
				after = names[i+1:]
			}
			var got []string
			ChildrenAfter(c, dir, pivot, func(n *Znode) bool {
				got = append(got, zkpath.Base(n.Path()))
				return len(got) < 5
			})
			if want := after[:min(5, len(after))]; !slices.Equal(got, want) {
				t.Fatalf("%s after %q: %q, want %q", dir, pivot, got, want)
			}
			before := ""
			if i > 0 {
				before = names[i-1]
			}
			if n := ChildBefore(c, dir, pivot); (n == nil) != (before == "") || n != nil && zkpath.Base(n.Path()) != before {
				t.Fatalf("%s before %q: %v, want %q", dir, pivot, n, before)
			}
		}
		var all []string
		ChildrenAfter(c, dir, "", func(n *Znode) bool {
			all = append(all, zkpath.Base(n.Path()))
			return true
		})
		if !slices.Equal(all, names) {
			t.Errorf("%s: %q, want %q", dir, all, names)
		}
	}
	if ChildBefore(&w.nodes.get(QuotaPath).Content, QuotaPath, "x") != nil {
		t.Error("a leaf has children")
	}
}

// Contenders with random prefixes are ordered by number.
func TestContendersAreOrderedByNumber(t *testing.T) {
	w := newWorld()
	id := w.open()
	w.must(t, id, OpCreate("/l", nil, Persistent))
	rnd := rand.New(rand.NewPCG(3, 4))
	var paths []string
	for i := range 50 {
		kind := []string{"read-", "write-"}[i%2]
		out := w.must(t, id, OpCreate(fmt.Sprintf("/l/_%08x-%s", rnd.Uint32(), kind), nil, Sequential))
		paths = append(paths, out.Steps[0].Path)
	}
	w.must(t, id, OpCreate("/l/plain", nil, Persistent))
	for i, p := range paths {
		want := ""
		for _, q := range paths[:i] {
			if strings.Contains(q, "write-") {
				want = q
			}
		}
		got := w.Precedes(w.nodes.get(p), func(name string) bool { return strings.Contains(name, "write-") })
		if (got == nil) != (want == "") || got != nil && got.Path() != want {
			t.Errorf("before %s: %v, want %q", p, got, want)
		}
	}
	if w.Precedes(w.nodes.get("/l"), func(string) bool { return true }) != nil {
		t.Error("Precedes found a znode before /l, want nil outside a sequence")
	}
}

// Equal states have equal digests whatever the order of changes; any difference
// shows.
func TestDigestDependsOnlyOnTheState(t *testing.T) {
	build := func(mutate func(n *Znode)) uint64 {
		w := newWorld()
		id := w.open()
		w.must(t, id, OpCreate("/a", []byte("x"), Persistent))
		n := w.nodes.get("/a")
		w.update(n, func() { mutate(n) })
		return w.sum
	}
	base := build(func(*Znode) {})
	for name, f := range map[string]func(*Znode){
		"data": func(n *Znode) { n.write("y", false) }, "czxid": func(n *Znode) { n.Czxid++ }, "mzxid": func(n *Znode) { n.Mzxid++ },
		"pzxid": func(n *Znode) { n.ownExtra().pzxid++ }, "ctime": func(n *Znode) { n.ctime++ }, "mtime": func(n *Znode) { n.mtime++ },
		"creates": func(n *Znode) { n.ownExtra().creates++ }, "owner": func(n *Znode) { n.ownExtra().owner++ }, "ttl": func(n *Znode) { n.ownExtra().ttl++ },
		"version": func(n *Znode) { n.Version++ }, "aversion": func(n *Znode) { n.ownExtra().aversion++ }, "kind": func(n *Znode) { n.kind++ },
		"null": func(n *Znode) { n.write("", true) }, "empty": func(n *Znode) { n.write("", false) },
		"acl": func(n *Znode) { n.ownExtra().acl = &AccessList{entries: ReadACL(), sum: 1} },
	} {
		if build(f) == base {
			t.Errorf("%s is not in the digest", name)
		}
	}
	if build(func(n *Znode) { n.write("", true) }) == build(func(n *Znode) { n.write("", false) }) {
		t.Error("null and empty have the same digest")
	}
}

func BenchmarkApply(b *testing.B) {
	w := newWorld()
	id := w.open()
	mark := w.Session(id).AttachZxid
	w.must(b, id, OpCreate("/d", nil, Persistent))
	w.must(b, id, OpCreate("/s", nil, Persistent))
	w.must(b, id, OpCreate("/x", nil, Persistent))
	data := make([]byte, 100)
	run := func(name string, n int, next func(i int) []Op) {
		b.Run(name, func(b *testing.B) {
			raw := make([][]byte, b.N)
			for i := range raw {
				raw[i] = AppendRequest(nil, &Request{Kind: ReqTxn, Session: id, AttachZxid: mark, Ops: next(i)})
			}
			b.ReportAllocs()
			b.ResetTimer()
			for i := range raw {
				if out := w.Apply(raw[i], "m1", w.stamp); out.Code != 0 {
					b.Fatalf("got %v, want success", out.Code)
				}
				w.Changes = w.Changes[:0]
			}
		})
	}
	serial := 0
	run("create", 0, func(int) []Op {
		serial++
		return []Op{OpCreate(fmt.Sprintf("/d/%d", serial), data, Persistent)}
	})
	run("sequential", 0, func(int) []Op { return []Op{OpCreate("/s/n-", data, Ephemeral|Sequential)} })
	run("set", 0, func(int) []Op { return []Op{OpSet("/x", data, AnyVersion)} })
	large := make([]byte, 16<<10)
	run("set16KiB", 0, func(int) []Op { return []Op{OpSet("/x", large, AnyVersion)} })
	run("check", 0, func(int) []Op { return []Op{OpCheck("/x", AnyVersion)} })
	run("txn4", 0, func(int) []Op {
		return []Op{OpCheck("/x", AnyVersion), OpCreate("/x/c", nil, Persistent), OpSet("/x", data, AnyVersion), OpDelete("/x/c", AnyVersion)}
	})
}

func big(b *testing.B, n int) *world {
	w := newWorld()
	id := w.open()
	for i := range n {
		if i%1000 == 0 {
			w.must(b, id, OpCreate(fmt.Sprintf("/d%d", i/1000), nil, Persistent))
		}
		w.Apply(AppendRequest(nil, &Request{Kind: ReqTxn, Session: id, AttachZxid: w.Session(id).AttachZxid,
			Ops: []Op{OpCreate(fmt.Sprintf("/d%d/n%d", i/1000, i), []byte("0123456789"), Persistent)}}), "m1", w.stamp)
		w.Changes = w.Changes[:0]
	}
	w.log = nil
	return w
}

func BenchmarkMillion(b *testing.B) {
	const n = 1_000_000
	w := big(b, n)
	id := w.open()
	mark := w.Session(id).AttachZxid
	rnd := rand.New(rand.NewPCG(1, 1))
	do := func(b *testing.B, op Op) {
		if out := w.Apply(AppendRequest(nil, &Request{Kind: ReqTxn, Session: id, AttachZxid: mark, Ops: []Op{op}}), "m1", w.stamp); out.Code != 0 {
			b.Fatalf("got %v, want success", out.Code)
		}
		w.Changes = w.Changes[:0]
	}
	path := func() string {
		i := rnd.IntN(n)
		return fmt.Sprintf("/d%d/n%d", i/1000, i)
	}
	b.Run("get", func(b *testing.B) {
		for b.Loop() {
			if n := w.nodes.get(path()); n.Data()[0] == 0 || n.Stat().DataLength == 0 {
				b.Fatal("the znode's data is missing")
			}
		}
	})
	b.Run("createdelete", func(b *testing.B) {
		for b.Loop() {
			p := path() + "x"
			do(b, OpCreate(p, nil, Persistent))
			do(b, OpDelete(p, AnyVersion))
		}
	})
	b.Run("set", func(b *testing.B) {
		for b.Loop() {
			do(b, OpSet(path(), []byte("9876543210"), AnyVersion))
		}
	})
	b.Run("list1000", func(b *testing.B) {
		for b.Loop() {
			count := 0
			ChildrenAfter(&w.nodes.get(fmt.Sprintf("/d%d", rnd.IntN(n/1000))).Content, "", "", func(n *Znode) bool {
				count++
				return zkpath.Base(n.Path()) != ""
			})
			if count < 1000 {
				b.Fatalf("got %v, want at least 1000", count)
			}
		}
	})
	b.Run("freeze", func(b *testing.B) {
		for b.Loop() {
			f := w.Freeze()
			w.closeView(f.View, 1)
		}
	})
	b.Run("set-beside-snapshot", func(b *testing.B) {
		f := w.Freeze()
		for b.Loop() {
			do(b, OpSet(path(), []byte("9876543210"), AnyVersion))
		}
		for w.closeView(f.View, 1000) {
		}
	})
	b.Run("write-snapshot", func(b *testing.B) {
		for b.Loop() {
			f := w.Freeze()
			size, err := f.Write(nowhere{}, func(fn func()) { fn() })
			if err != nil {
				b.Fatal(err)
			}
			b.SetBytes(size)
			for w.closeView(f.View, 1000) {
			}
		}
	})
	b.Run("read-snapshot", func(b *testing.B) {
		snapshot := written(b, w.State)
		for b.Loop() {
			if _, err := ReadSnapshot(bytes.NewReader(snapshot)); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("deletetree1000", func(b *testing.B) {
		for b.Loop() {
			b.StopTimer()
			for i := range 1000 {
				do(b, OpCreate(fmt.Sprint("/tree/", i), []byte("0123456789"), Parents))
			}
			b.StartTimer()
			do(b, Op{Kind: DeleteTree, Path: "/tree"})
		}
	})
}

type nowhere struct{}

func (nowhere) Write(p []byte) (int, error) { return len(p), nil }

func TestDescendantsComeBeforeTheirParents(t *testing.T) {
	w := newWorld()
	w.must(t, w.open(), OpCreate("/a/b/c", nil, Parents), OpCreate("/a/d", nil, Persistent))
	for limit, want := range map[int]string{1: "/a/b/c", 4: "/a/b/c /a/b /a/d"} {
		var got []string
		all := Descendants(w.Find("/a"), func(n *Znode) bool {
			got = append(got, n.Path())
			return len(got) < limit
		})
		if strings.Join(got, " ") != want || all != (limit > 3) {
			t.Errorf("up to %d: %q, all: %t; want %q, all: %t", limit, got, all, want, limit > 3)
		}
	}
}

// A NUL is refused before the parent is looked up, wherever it is (DM-6).
func TestLeadingNULIsBadArguments(t *testing.T) {
	w := newWorld()
	if code := w.code(w.open(), OpCreate("\x00/a", nil, Persistent)); code != ErrBadArguments {
		t.Errorf("got %v, want ErrBadArguments", code)
	}
}
