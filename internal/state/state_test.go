// SPDX-License-Identifier: Apache-2.0

package state

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/testsize"
)

// tester is what a testing.TB and a rapid.T have in common.
type tester interface {
	Helper()
	Fatal(args ...any)
	Fatalf(format string, args ...any)
}

// world is a state with the leader's timestamp, and what was applied to it.
type world struct {
	*State
	stamp Stamp
	log   []logEntry // for replay
}

type logEntry struct {
	raw   []byte
	stamp Stamp
}

func newWorld() *world { return newWorldOf(NewestFormat) }

func newWorldOf(format uint64) *world {
	w := &world{State: New()}
	w.stamp = Stamp{Now: 1000, Format: format, Term: 1}
	w.OpenEpoch(Epoch{Cluster: "c", Members: []Member{{ID: "m1", Storage: "s1", Addr: "a1"}}}, w.stamp)
	w.Configure([]Server{{"m1", true}})
	w.settle()
	return w
}

// settle forgets the effects of what was applied.
func (w *world) settle() { w.Changes, w.Ended = nil, nil }

// do applies one request and returns what changed along with its outcome.
func (w *world) do(q Request) (Outcome, []Change) {
	raw := AppendRequest(nil, &q)
	w.log = append(w.log, logEntry{raw, w.stamp})
	w.Advance(w.stamp)
	out := w.Apply(raw, "m1", w.stamp)
	var changes []Change
	for _, c := range w.Changes {
		c.Each(func(c Change) { changes = append(changes, c) })
	}
	w.settle()
	return out, changes
}

func (w *world) open(ids ...Identity) SessionID {
	out, _ := w.do(Request{Kind: ReqOpen, Timeout: 10_000, Password: "pw", IDs: ids})
	return out.ID
}

func (w *world) txn(id SessionID, ops ...Op) Outcome {
	q := Request{Kind: ReqTxn, Session: id, Ops: ops}
	if sess := w.Session(id); sess != nil {
		q.AttachZxid = sess.AttachZxid
	}
	out, _ := w.do(q)
	return out
}

// code is the outcome's code for a transaction of one operation, and for
// requests of other kinds.
func (w *world) code(id SessionID, op Op) Code { return w.txn(id, op).Code }

func (w *world) must(t tester, id SessionID, ops ...Op) Outcome {
	t.Helper()
	out := w.txn(id, ops...)
	if out.Code != 0 {
		t.Fatalf("%v: got %v, want success", ops, out.Code)
	}
	return out
}

func (w *world) statOf(t tester, path string) Stat {
	t.Helper()
	n := w.nodes.get(path)
	if n == nil {
		t.Fatalf("%s is missing", path)
	}
	return n.Stat()
}

// restored is the state after a snapshot and its restoration.
func restored(t tester, s *State) *State {
	t.Helper()
	got, err := ReadSnapshot(bytes.NewReader(written(t, s)))
	if err != nil {
		t.Fatal(err)
	}
	return got
}

func written(t tester, s *State) []byte {
	t.Helper()
	var b bytes.Buffer
	f := s.Freeze()
	if _, err := f.Write(&b, func(fn func()) { fn() }); err != nil {
		t.Fatal(err)
	}
	for s.closeView(f.View, 7) {
	}
	return b.Bytes()
}

// listing prints everything about all znodes, in the order of their paths.
func listing(s *State) []string {
	var out []string
	for _, p := range slices.Sorted(maps.Keys(s.nodes.live())) {
		out = append(out, printNode(p, &s.nodes.get(p).Content))
	}
	return out
}

func printNode(path string, c *Content) string {
	return fmt.Sprintf("%s %s creates=%d data=%s kind=%d ttl=%d acl=%v", path, printStat(c.Stat()), c.extra().creates, printData(c.Data(), c.Null), c.kind, c.extra().ttl, c.ACL().Entries())
}

func printData(data string, null bool) string {
	if null {
		return "null"
	}
	return strconv.Quote(data)
}

func printStat(s Stat) string {
	return fmt.Sprintf("czxid=%d mzxid=%d pzxid=%d ctime=%d mtime=%d version=%d cversion=%d aversion=%d owner=%v length=%d children=%d",
		s.Czxid, s.Mzxid, s.Pzxid, s.Ctime, s.Mtime, s.Version, s.Cversion, s.Aversion, s.Owner, s.DataLength, s.NumChildren)
}

func sameListing(t tester, got, want []string) {
	t.Helper()
	if slices.Equal(got, want) {
		return
	}
	for i := 0; i < max(len(got), len(want)); i++ {
		g, w := "(none)", "(none)"
		if i < len(got) {
			g = got[i]
		}
		if i < len(want) {
			w = want[i]
		}
		if g != w {
			t.Fatalf("znodes differ:\n got %s\nwant %s", g, w)
		}
	}
}

// DM-37: every request takes one zxid, whatever its outcome.
func TestEveryRequestTakesOneZxid(t *testing.T) {
	w := newWorld()
	id := w.open()
	before := w.Zxid
	for i, q := range []Request{
		{Kind: ReqTxn, Session: id, AttachZxid: before, Ops: []Op{OpCreate("/a", nil, Persistent)}},
		{Kind: ReqTxn, Session: id, AttachZxid: before, Ops: []Op{OpCreate("/a", nil, Persistent)}}, // exists
		{Kind: ReqTxn, Session: id, AttachZxid: before},                                             // DM-60
		{Kind: ReqTxn, Session: 99, Ops: []Op{OpCreate("/b", nil, Persistent)}},                     // no session
		{Kind: 77},               // undecodable
		{Kind: ReqReap, Term: 5}, // another term
		{Kind: ReqClose, Session: id, AttachZxid: before},
		{Kind: ReqClose, Session: id, AttachZxid: before},
	} {
		out, _ := w.do(q)
		if want := before + Zxid(i) + 1; out.Zxid != want || w.Zxid != want {
			t.Errorf("request %d: zxid %v, state %v, want %v", i, out.Zxid, w.Zxid, want)
		}
	}
}

// DM-122: a refused request leaves everything but the zxid as it was.
func TestRefusedChangesNothing(t *testing.T) {
	w := newWorld()
	id := w.open()
	w.must(t, id, OpCreate("/a", []byte("x"), Persistent))
	w.must(t, id, OpCreate("/a/b", nil, Persistent))
	w.must(t, id, OpCreate("/e", nil, Ephemeral))
	before, sum := listing(w.State), w.sum
	for _, ops := range [][]Op{
		{OpCreate("/a", nil, Persistent)},
		{OpCreate("/e/x", nil, Sequential)},
		{OpDelete("/a", AnyVersion)},
		{OpSet("/a", nil, 7)},
		{OpCreate("/a/s-", nil, Sequential), OpDelete("/a/b", AnyVersion), OpSet("/a", nil, 0), OpCheckAbsent("/")},
		{OpCreate("/n/m/o", nil, Parents), OpCreate("/a/s-", nil, Sequential), {Kind: SetACL, Path: "/a", ACL: ReadACL(), Version: AnyVersion}, OpCheck("/", 3)},
		{OpCreate("/c", nil, Persistent), {Kind: DeleteTree, Path: "/a"}},
	} {
		out, changes := w.do(Request{Kind: ReqTxn, Session: id, AttachZxid: w.Session(id).AttachZxid, Ops: ops})
		if out.Code == 0 || len(changes) != 0 {
			t.Fatalf("%v: code %d, changes %v; want a failure without changes", ops, out.Code, changes)
		}
		sameListing(t, listing(w.State), before)
		if w.sum != sum {
			t.Fatalf("%v changed the digest", ops)
		}
		check(t, w.State)
	}
	for _, q := range []Request{
		{Kind: ReqMember, Member: Member{ID: "m1", Storage: "other"}},
		{Kind: ReqExpire, Session: id, AttachZxid: w.Session(id).AttachZxid, Term: 9},
		{Kind: ReqAttach, Session: id, Timeout: 1, Password: "wrong"},
		{Kind: ReqTxn, Session: id, AttachZxid: 12345, Ops: []Op{OpDelete("/e", AnyVersion)}},
		{Kind: ReqReap, Term: 1, Path: "/a", Token: 1},
	} {
		if out, changes := w.do(q); out.Code == 0 || len(changes) != 0 {
			t.Fatalf("%+v: code %d, changes %v; want a failure without changes", q, out.Code, changes)
		}
		sameListing(t, listing(w.State), before)
	}
}

// A member with another data directory is refused, and the config znode does not
// change (DM-122, DM-15).
func TestMemberWithAnotherStorageIsRefused(t *testing.T) {
	w := newWorld()
	w.Configure([]Server{{"m2", false}, {"m1", true}})
	w.settle()
	id := w.open()
	show := func() string { return w.nodes.get(ConfigPath).Data() }
	want := "server.m1=a1:participant\nserver.m2=:observer\nversion=f4240" // the clock, in microseconds
	if show() != want {
		t.Fatalf("config shows %q, want %q", show(), want)
	}
	out, changes := w.do(Request{Kind: ReqMember, Member: Member{ID: "m2", Storage: "s2", Addr: "a2"}})
	if out.Code != 0 || len(changes) != 1 || changes[0].Path != ConfigPath || changes[0].Kind != Changed {
		t.Fatalf("code %d, changes %v; want 0, and one change of the config znode", out.Code, changes)
	}
	want = fmt.Sprintf("server.m1=a1:participant\nserver.m2=a2:observer\nversion=%x", int64(out.Zxid))
	st := w.statOf(t, ConfigPath)
	if show() != want || st.Version != -1 || st.Aversion != -1 || st.Mzxid != out.Zxid || st.Mtime != w.Now {
		t.Fatalf("config shows %q, want %q; %s", show(), want, printStat(st))
	}
	out, changes = w.do(Request{Kind: ReqMember, Member: Member{ID: "m2", Storage: "s3", Addr: "a3"}})
	if out.Code != ErrWiped || len(changes) != 0 || show() != want {
		t.Fatalf("code %d, changes %v, config %q; want ErrWiped, no changes and %q", out.Code, changes, show(), want)
	}
	if code := w.code(id, OpSet(ConfigPath, nil, AnyVersion)); code != ErrNoAuth { // DM-13
		t.Errorf("writing the config znode: %v, want ErrNoAuth", code)
	}

	// A member that has left is refused, and the config znode follows. It also
	// lists a single remaining member.
	w.Configure([]Server{{"m1", true}})
	w.settle()
	if !w.Member("m2").Removed || strings.Contains(show(), "m2") {
		t.Errorf("m2 left, but: %+v, %q; want it removed and not shown", w.Member("m2"), show())
	}
	check(t, w.State)
}

// CG-10, SS-18: an older attachment's requests are refused, a newer one's are
// taken.
func TestAttachFencesOlderAttachments(t *testing.T) {
	w := newWorld()
	id := w.open()
	old := w.Session(id).AttachZxid
	out, _ := w.do(Request{Kind: ReqAttach, Session: id, Timeout: 15_000, Password: "pw", IDs: []Identity{{"ip", "10.0.0.1"}}})
	if out.Code != 0 || out.ID != id || w.Session(id).AttachZxid != out.Zxid || w.Session(id).Timeout != 15_000 {
		t.Fatalf("got %+v, %+v, want the session attached at this zxid, with a timeout of 15 s", out, w.Session(id))
	}
	out, _ = w.do(Request{Kind: ReqTxn, Session: id, AttachZxid: old, Ops: []Op{OpCreate("/a", nil, Persistent)}})
	if out.Code != ErrSessionMoved || w.nodes.get("/a") != nil {
		t.Fatalf("got %+v, want ErrSessionMoved and no znode", out)
	}
	out, _ = w.do(Request{Kind: ReqClose, Session: id, AttachZxid: old})
	if out.Code != ErrSessionMoved || w.Session(id) == nil {
		t.Fatalf("got %+v, want ErrSessionMoved and a session that lives on", out)
	}
	w.must(t, id, OpCreate("/a", nil, Persistent))
	// SS-14: a wrong password does not end the session.
	out, _ = w.do(Request{Kind: ReqAttach, Session: id, Timeout: 1, Password: "no"})
	if out.Code != ErrAuthFailed || w.Session(id).Timeout != 15_000 {
		t.Fatalf("got %+v, %+v, want ErrAuthFailed and an unchanged timeout", out, w.Session(id))
	}
	out, _ = w.do(Request{Kind: ReqAttach, Session: 1, Timeout: 1, Password: "pw"})
	if out.Code != ErrSessionExpired {
		t.Fatalf("got %+v, want ErrSessionExpired", out)
	}
}

// SS-24, SS-18: an upgraded session's first attach zxid is known to all, but
// only its member can use it. Its id must be an unused id of a local session.
func TestUpgradedSessionBelongsToItsMember(t *testing.T) {
	w := newWorld()
	other := w.open()
	id := LocalID | 7
	for _, bad := range []SessionID{1, other, 3 << 56} {
		if out, _ := w.do(Request{Kind: ReqOpen, Session: bad, Timeout: 1000}); out.Code != ErrBadArguments {
			t.Errorf("%v was opened: %v, want ErrBadArguments", bad, out.Code)
		}
	}
	if out, _ := w.do(Request{Kind: ReqLocal, IDs: make([]Identity, MaxIdentities+1), Ops: []Op{OpCheck("/", AnyVersion)}}); out.Code != ErrTooLarge {
		t.Errorf("too many identities: %v, want ErrTooLarge", out.Code)
	}
	out, _ := w.do(Request{Kind: ReqOpen, Session: id, Timeout: 1000, Password: "pw"})
	if out.Code != 0 || out.ID != id || w.Session(id).AttachZxid != 0 || w.Session(id).Member != "m1" {
		t.Fatalf("got %+v, %+v, want the session on m1, with attach zxid 0", out, w.Session(id))
	}
	if out, _ := w.do(Request{Kind: ReqOpen, Session: id, Timeout: 1000}); out.Code != ErrBadArguments || w.Session(id).password != "pw" {
		t.Errorf("opened twice: %v, want ErrBadArguments and the password unchanged", out.Code)
	}
	for _, q := range []Request{{Kind: ReqTxn, Ops: []Op{OpCheck("/", AnyVersion)}}, {Kind: ReqAuth}, {Kind: ReqClose}} {
		q.Session = id
		if out := w.Apply(AppendRequest(nil, &q), "m2", w.stamp); out.Code != ErrSessionMoved || w.Session(id) == nil {
			t.Errorf("another member's request %d: %v, want ErrSessionMoved and the session kept", q.Kind, out.Code)
		}
	}
	w.must(t, id, OpCreate("/e", nil, Ephemeral))
	q := Request{Kind: ReqExpire, Session: id, Term: 1}
	if out := w.Apply(AppendRequest(nil, &q), "m2", w.stamp); out.Code != 0 || w.nodes.get("/e") != nil { // whoever leads
		t.Errorf("expired by the leader: %v, want success and the ephemeral gone", out.Code)
	}
	if last, _ := w.do(Request{Kind: ReqOpen, Timeout: 1000}); last.ID <= other || last.ID>>56 != 1 {
		t.Errorf("the next session is %v, after %v; want a greater id that begins with 1", last.ID, other)
	}
}

// SS-1: ids are unique, increase, are never 0 and keep the reserved top bytes
// free.
func TestSessionIDsAreUniqueAndIncrease(t *testing.T) {
	w := newWorld()
	last := SessionID(0)
	for i := range 50 {
		id := w.open()
		if id <= last || uint64(id)>>56 != 1 {
			t.Fatalf("session %v after %v, want a greater id that begins with 1", id, last)
		}
		if i%3 == 0 {
			w.do(Request{Kind: ReqClose, Session: id, AttachZxid: w.Session(id).AttachZxid})
		}
		if i%10 == 0 {
			w.stamp.Now += 7
		}
		last = id
	}
	if want := "0x100000000000000"; SessionID(1<<56).String() != want {
		t.Errorf("printed %v, want %s", SessionID(1<<56), want)
	}
}

// DM-124, SS-9, DM-33: closing a session deletes all its ephemerals under one
// zxid, in the order of their paths.
func TestCloseDeletesEphemeralsUnderOneZxid(t *testing.T) {
	for _, kind := range []RequestKind{ReqClose, ReqExpire} {
		w := newWorld()
		a, b := w.open(), w.open()
		w.must(t, a, OpCreate("/p", nil, Persistent))
		for _, p := range []string{"/p/z", "/p/a", "/e", "/p/m"} {
			w.must(t, a, OpCreate(p, nil, Ephemeral))
		}
		w.must(t, b, OpCreate("/p/other", nil, Ephemeral))
		was := w.statOf(t, "/p")
		out, changes := w.do(Request{Kind: kind, Session: a, AttachZxid: w.Session(a).AttachZxid, Term: 1})
		var got []string
		for _, c := range changes {
			got = append(got, [...]string{Created: "created", Deleted: "deleted", Children: "children"}[c.Kind]+" "+c.Path)
		}
		want := []string{"deleted /e", "children /", "deleted /p/a", "children /p", "deleted /p/m", "children /p", "deleted /p/z", "children /p"}
		if !slices.Equal(got, want) {
			t.Errorf("changes %q, want %q", got, want)
		}
		st := w.statOf(t, "/p")
		if st.Pzxid != out.Zxid || st.Cversion != was.Cversion+3 || st.NumChildren != 1 {
			t.Errorf("%s, closed at %v; want that Pzxid, Cversion %d and one child", printStat(st), out.Zxid, was.Cversion+3)
		}
		for _, n := range w.nodes.live() {
			if n.extra().owner == a {
				t.Errorf("%s outlives its session", n.Path())
			}
		}
		if code := w.code(a, OpCreate("/late", nil, Ephemeral)); code != ErrSessionExpired { // CG-11
			t.Errorf("a write of the closed session: %v, want ErrSessionExpired", code)
		}
		check(t, w.State)
	}
}

// CG-10: each batch takes effect once, in order; older incarnations and
// strangers are refused (P3).
func TestBatchesApplyOnceInOrder(t *testing.T) {
	s := New()
	s.Configure([]Server{{"a", true}})
	begin := func(origin string, incarnation, number, acked uint64) bool {
		f := Batch{Origin: origin, Incarnation: incarnation, Number: number, Acked: acked}
		if !s.Begin(&f) {
			return false
		}
		s.Keep(&f, []Outcome{{Zxid: Zxid(number)}})
		return true
	}
	for i, c := range []struct {
		origin                     string
		incarnation, number, acked uint64
		want                       bool
		kept                       int
	}{
		{"x", 1, 1, 0, false, 0}, // not a member
		{"a", 2, 2, 0, false, 0}, // a gap
		{"a", 2, 1, 0, true, 1},
		{"a", 2, 1, 0, false, 1}, // again
		{"a", 2, 2, 0, true, 2},
		{"a", 2, 4, 0, false, 2}, // a gap
		{"a", 2, 3, 2, true, 1},  // the first two are acknowledged
		{"a", 1, 4, 0, false, 1}, // an older incarnation
		{"a", 1, 1, 0, false, 1},
		{"a", 3, 4, 0, false, 0}, // a newer one starts at 1
		{"a", 3, 1, 0, true, 1},
		{"a", 2, 4, 0, false, 1},
	} {
		if got := begin(c.origin, c.incarnation, c.number, c.acked); got != c.want {
			t.Fatalf("%d: %+v: got %v, want %v", i, c, got, c.want)
		}
		if o := s.Origin("a"); o != nil && len(o.Kept) != c.kept {
			t.Fatalf("%d: %+v: %d batches kept, want %d", i, c, len(o.Kept), c.kept)
		}
	}
	// The results survive a snapshot.
	r := restored(t, s)
	if o := r.Origin("a"); o.Incarnation != 3 || o.Last != 1 || len(o.Kept) != 1 || o.Kept[0].Outcomes[0].Zxid != 1 || r.Digest() != s.Digest() {
		t.Errorf("got %+v, want incarnation 3 with batch 1 kept, and the same digest", o)
	}
	// A freeze does not see what is acknowledged later.
	f := s.Freeze()
	begin("a", 3, 2, 1)
	if len(f.origins[0].Kept) != 1 || f.origins[0].Kept[0].Number != 1 {
		t.Errorf("got %+v, want batch 1 kept", f.origins)
	}
}

// E9, DM-35: time comes from commands and never goes back. Nor does the format
// level.
func TestTimeNeverGoesBack(t *testing.T) {
	w := newWorld()
	id := w.open()
	w.stamp.Now = 5000
	w.must(t, id, OpCreate("/a", nil, Persistent))
	w.stamp.Now = 4000
	w.must(t, id, OpSet("/a", nil, AnyVersion))
	if st := w.statOf(t, "/a"); st.Ctime != 5000 || st.Mtime != 5000 {
		t.Errorf("got %s, want both times at 5000", printStat(st))
	}
	w.OpenEpoch(Epoch{}, Stamp{Now: 1, Term: 3})
	if w.Now != 5000 || w.Term != 3 {
		t.Errorf("now %d, term %d; want 5000 and 3", w.Now, w.Term)
	}
	w.OpenEpoch(Epoch{Cluster: "other"}, Stamp{Term: 2})
	if w.Term != 3 || w.Cluster != "c" {
		t.Errorf("term %d, cluster %q; want 3 and c", w.Term, w.Cluster)
	}
}

// DM-84: a reap is checked again when it is applied: same incarnation, empty,
// due, and the same leadership.
func TestReapIsCheckedAgainWhenApplied(t *testing.T) {
	w := newWorld()
	id := w.open()
	token := Token(w.must(t, id, OpCreate("/t", nil, Persistent).WithTTL(100)).Zxid)
	reap := func(term uint64, token Token) Code {
		out, _ := w.do(Request{Kind: ReqReap, Term: term, Path: "/t", Token: token})
		return out.Code
	}
	w.stamp.Now += 100
	if code := reap(1, token); code != ErrBadVersion { // DM-82: age must exceed the ttl
		t.Fatalf("got %v, want ErrBadVersion", code)
	}
	w.stamp.Now++
	w.must(t, id, OpSet("/t", nil, AnyVersion)) // renewed
	if code := reap(1, token); code != ErrBadVersion {
		t.Fatalf("got %v, want ErrBadVersion", code)
	}
	w.stamp.Now += 101
	w.must(t, id, OpCreate("/t/c", nil, Persistent))
	if code := reap(1, token); code != ErrNotEmpty { // DM-83
		t.Fatalf("got %v, want ErrNotEmpty", code)
	}
	w.must(t, id, OpDelete("/t/c", AnyVersion))
	if code := reap(2, token); code != ErrUnavailable {
		t.Fatalf("got %v, want ErrUnavailable", code)
	}
	if code := reap(1, token+1); code != ErrNoNode {
		t.Fatalf("got %v, want ErrNoNode", code)
	}
	if code := reap(1, token); code != 0 || w.nodes.get("/t") != nil {
		t.Fatalf("got %v, want the znode deleted", code)
	}
	if code := reap(1, token); code != ErrNoNode {
		t.Fatalf("got %v, want ErrNoNode", code)
	}
	check(t, w.State)
}

// One atomic deletion removes at most 100,000 znodes, because it holds the
// lock. Refusing more is quicker than that.
func TestDeleteTreeIsBounded(t *testing.T) {
	testsize.LongOnly(t, "it builds a large tree")
	w := newWorld()
	id := w.open()
	w.must(t, id, OpCreate("/t/d", nil, Parents), OpCreate("/t/e", nil, Persistent))
	fill := func(path string, n int) {
		for ; n > 0; n -= min(n, 1000) {
			w.must(t, id, slices.Repeat([]Op{OpCreate(path+"/", nil, Sequential)}, min(n, 1000))...)
		}
	}
	fill("/t/d", MaxDeleteTree-1)
	fill("/t/e", MaxDeleteTree/2)
	last := w.must(t, id, OpCreate("/t/d/", nil, Sequential)).Steps[0].Path
	there := w.nodes.count
	refused := leastCost(5, func() {
		for _, path := range []string{"/t/d", "/t"} {
			if code := w.code(id, Op{Kind: DeleteTree, Path: path}); code != ErrTooLarge || w.nodes.count != there {
				t.Fatalf("%s: %v, %d znodes of %d; want ErrTooLarge and all of them", path, code, w.nodes.count, there)
			}
		}
	})
	w.must(t, id, OpDelete(last, AnyVersion))
	accepted := leastCost(1, func() { w.must(t, id, Op{Kind: DeleteTree, Path: "/t/d"}) })
	if refused.bytes > accepted.bytes || refused.time > accepted.time {
		t.Errorf("refused for %+v, accepted for %+v; want the refusal to cost no more", refused, accepted)
	}
	if n := there - w.nodes.count; n != MaxDeleteTree+1 {
		t.Errorf("%d znodes were deleted, want %d", n, MaxDeleteTree+1)
	}
	check(t, w.State)
}

// A session's bound on ephemerals counts those that a transaction deletes too.
func TestEphemeralLimitCountsDeletions(t *testing.T) {
	w := newWorld()
	out, _ := w.do(Request{Kind: ReqOpen, Timeout: 1, Limit: 2})
	id := out.ID
	w.must(t, id, OpCreate("/1", nil, Ephemeral), OpCreate("/2", nil, Ephemeral))
	if code := w.code(id, OpCreate("/3", nil, Ephemeral)); code != ErrThrottled {
		t.Errorf("the third: %v, want ErrThrottled", code)
	}
	w.must(t, id, OpDelete("/1", AnyVersion), OpCreate("/3", nil, Ephemeral))
	w.must(t, id, OpDelete("/3", AnyVersion), OpCreate("/3", nil, Ephemeral), OpDelete("/3", AnyVersion), OpCreate("/4", nil, Ephemeral))
	if out := w.txn(id, OpDelete("/2", AnyVersion), OpCreate("/5", nil, Ephemeral), OpCreate("/6", nil, Ephemeral)); out.Code != ErrThrottled {
		t.Errorf("one too many: %+v, want ErrThrottled", out)
	}
	w.must(t, id, OpCreate("/p", nil, Persistent))
	other := w.open()
	w.must(t, other, OpCreate("/x", nil, Ephemeral))
	// Another session's ephemeral makes no room.
	if out := w.txn(id, OpDelete("/x", AnyVersion), OpCreate("/x", nil, Ephemeral)); out.Code != ErrThrottled {
		t.Errorf("in the place of another's: %+v, want ErrThrottled", out)
	}
	check(t, w.State)
}

// A session's permissions follow its identities, which accumulate (DM-112).
func TestPermissionsFollowAccumulatedIdentities(t *testing.T) {
	w := newWorld()
	id := w.open(Identity{"ip", "10.1.2.3"})
	auth := func(ids ...Identity) {
		w.do(Request{Kind: ReqAuth, Session: id, AttachZxid: w.Session(id).AttachZxid, IDs: ids})
	}
	auth(Identity{SchemeDigest, "u:p"}, Identity{SchemeDigest, "v:q"})
	auth(Identity{SchemeDigest, "u:p"})
	if got := w.Session(id).IDs; len(got) != 3 {
		t.Fatalf("got %v, want 3 identities", got)
	}
	w.must(t, id, OpCreate("/a", nil, Persistent).WithACL(CreatorACL()...))
	if got := w.nodes.get("/a").ACL().Entries(); len(got) != 2 || got[0] != (ACL{PermAll, SchemeDigest, "u:p"}) || got[1].ID != "v:q" { // DM-104
		t.Errorf("got %v, want the digests u:p and v:q", got)
	}
	if code := w.code(w.open(), OpSet("/a", nil, AnyVersion)); code != ErrNoAuth {
		t.Errorf("got %v, want ErrNoAuth", code)
	}
}

// The same requests in the same order make the same state (DM-125).
func TestReplayGivesTheSameState(t *testing.T) {
	w := newWorld()
	a, b := w.open(), w.open()
	w.must(t, a, OpCreate("/p", []byte("1"), Persistent), OpCreate("/p/s-", nil, Ephemeral|Sequential), OpSet("/p", nil, 0))
	w.must(t, b, OpCreate("/c/d/e", nil, Parents))
	w.code(b, OpDelete("/c", AnyVersion))
	w.stamp.Now += 10
	w.do(Request{Kind: ReqClose, Session: a, AttachZxid: w.Session(a).AttachZxid})
	again := newWorld()
	for _, e := range w.log {
		again.Advance(e.stamp)
		again.Apply(e.raw, "m1", e.stamp)
	}
	sameListing(t, listing(again.State), listing(w.State))
	if again.Digest() != w.Digest() {
		t.Errorf("the digest is %x, want %x", again.Digest(), w.Digest())
	}
	w.Format++
	if again.Digest() == w.Digest() {
		t.Error("the digest does not cover the format")
	}
}

// A state must have all its system znodes, and its members in order.
func TestStateNeedsSystemZnodesAndOrderedMembers(t *testing.T) {
	for says, spoil := range map[string]func(*State){
		"":                         func(*State) {},
		QuotaPath + " is missing":  func(s *State) { s.nodes.remove(s.nodes.get(QuotaPath)) },
		ConfigPath + " is missing": func(s *State) { s.nodes.get(ConfigPath).kind = nodeContainer },
		"members are out of order": func(s *State) { slices.Reverse(s.members) },
		"order":                    func(s *State) { slices.Reverse(s.origins) },
	} {
		w := newWorld()
		w.members = []Member{{ID: "a"}, {ID: "b"}}
		w.origins = []origin{{member: "a"}, {member: "b"}}
		spoil(w.State)
		if err := w.verify(); (err == nil) != (says == "") || err != nil && !strings.Contains(err.Error(), says) {
			t.Errorf("%q: got %v, want an error with that text, or none if it is empty", says, err)
		}
	}
	w := newWorld()
	w.members = []Member{{ID: "b"}, {ID: "a"}}
	if _, err := ReadSnapshot(bytes.NewReader(written(t, w.State))); !errors.Is(err, ErrDataInconsistency) || !strings.Contains(err.Error(), "out of order") {
		t.Errorf("a snapshot of it: %v, want ErrDataInconsistency with %q", err, "out of order")
	}
}

// A comparison that this release does not know is refused by all members alike.
func TestUnknownComparisonIsRefused(t *testing.T) {
	for cmp, want := range map[Cmp]bool{Greater: true, Greater + 1: false} {
		b := AppendRequest(nil, &Request{Kind: ReqTxn, Ops: []Op{{Kind: CheckChildren, Path: "/a", Cmp: cmp, N: 1}}})
		if _, ok := ReadRequest(b); ok != want {
			t.Errorf("comparison %d is read: %v, want %v", cmp, ok, want)
		}
	}
}

// A session that an operator ended is not kept alive by attaching it again
// (D28).
func TestAttachDoesNotSaveAKilledSession(t *testing.T) {
	w := newWorld()
	id := w.open()
	w.do(Request{Kind: ReqKill, Session: id})
	if out, _ := w.do(Request{Kind: ReqAttach, Session: id, Timeout: 1, Password: "pw"}); out.Code != ErrSessionExpired {
		t.Errorf("got %v, want ErrSessionExpired", out.Code)
	}
	w.must(t, id, OpCheck("/", AnyVersion)) // until it expires
}

// The clock's 40 bits in a session id wrap in September 2039.
func TestSessionIDsOutlastTheirClock(t *testing.T) {
	w, last := newWorld(), SessionID(0)
	for _, w.Now = range []int64{1<<41 - 1, 1 << 41, 1<<41 + 1<<39} {
		for range 1 << 17 {
			id := w.nextSessionID()
			if id <= last || id >= LocalID {
				t.Fatalf("%v follows %v, want a higher id that is not a local one", id, last)
			}
			last = id
		}
	}
}
