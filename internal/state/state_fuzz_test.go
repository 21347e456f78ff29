// SPDX-License-Identifier: Apache-2.0

package state

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/zk/zk/internal/util/codec"
	"github.com/zk/zk/internal/util/zkpath"
)

// Every decoder of this package is fuzzed here. Input from a disk or from
// another member never causes a panic, and never costs more memory than a
// multiple of its length. What is decoded can be encoded again with the same
// meaning.

// sampleOps has every kind of operation.
func sampleOps() []Op {
	return []Op{
		OpCreate("/a", []byte("x"), Ephemeral|Sequential).WithACL(ACL{PermAll, SchemeDigest, "u:h"}, ACL{99, SchemeIP, "10.0.0.0/8"}),
		OpCreate("/b/c", nil, Parents).WithTTL(1), OpSet("/a", []byte{}, 7), OpDelete("/a", AnyVersion), OpCheck("/a", -5), OpCheckCreated("/a", 300),
		OpCheckAbsent("/b"), OpCheckChildren("/b", GreaterEq, 12), {Kind: SetACL, Path: "/a", ACL: ReadACL(), Version: 1}, {Kind: DeleteTree, Path: "/b"},
	}
}

// sampleRequests has every kind of request.
func sampleRequests() []Request {
	ids := []Identity{{SchemeDigest, "u:h"}, {SchemeSuper, ""}}
	return []Request{
		{Kind: ReqTxn, Session: 1<<56 | 5, AttachZxid: 300, Ops: sampleOps()}, {Kind: ReqTxn}, {Kind: ReqOpen, Timeout: 10_000, Password: "pw", Name: "n", IDs: ids, Limit: 3},
		{Kind: ReqClose, Session: 7, AttachZxid: 1}, {Kind: ReqExpire, Session: 7, AttachZxid: 1, Term: 9}, {Kind: ReqKill, Session: 7},
		{Kind: ReqAttach, Session: 7, Timeout: 1, Password: "pw", IDs: ids}, {Kind: ReqAuth, Session: 7, IDs: ids},
		{Kind: ReqReap, Term: 2, Path: "/a", Token: 5}, {Kind: ReqMember, Member: Member{"m", "s", "host:1", true, "host:2181"}}, {Kind: ReqClients, Addr: "host:2181"},
		{Kind: ReqPart, Restore: 7, Data: "zk"}, {Kind: ReqRestore, Restore: 7, Number: 1}, {Kind: ReqAbandon, Restore: 7},
		{Kind: ReqLocal, IDs: ids, Ops: sampleOps()}, {Kind: ReqOpen, Session: LocalID | 7, Timeout: 10_000, Password: "pw", IDs: ids, Limit: 3},
	}
}

func sampleBatch() *Batch {
	f := &Batch{Origin: "m1", Incarnation: 3, Number: 9, Acked: 8}
	for _, q := range sampleRequests() {
		f.Requests = append(f.Requests, AppendRequest(nil, &q))
	}
	return f
}

func sampleEpoch() *Epoch {
	return &Epoch{Cluster: "c", Members: []Member{{"m1", "s1", "a1", false, "h:2181"}, {"m2", "", "", true, ""}}}
}

// sampleWorld has some of everything that the state can hold.
func sampleWorld() *world { return sampleWorldOf(NewestFormat) }

// sampleWorldOf is sampleWorld after the members have agreed on a format.
func sampleWorldOf(format uint64) *world {
	w := newWorldOf(format)
	w.Configure([]Server{{"m1", true}, {"m2", false}, {"m3", true}})
	w.settle()
	a, b := w.open(Identity{SchemeDigest, "u:h"}, Identity{SchemeIP, "10.0.0.1"}), w.open()
	w.do(Request{Kind: ReqMember, Member: Member{ID: "m2", Storage: "s2", Addr: "a2"}})
	w.txn(a, OpCreate("/p", []byte("data"), Persistent), OpCreate("/p/e", nil, Ephemeral), OpCreate("/p/s-", []byte{}, Sequential|Ephemeral), OpCreate("/c/d", nil, Container|Parents))
	w.stamp.Now += 5000
	w.txn(a, OpCreate("/t", nil, Persistent).WithTTL(77).WithACL(ACL{PermAll, SchemeAuth, ""}, ACL{PermRead, SchemeWorld, "anyone"}), OpSet("/p", []byte("more"), 0), Op{Kind: SetACL, Path: "/p", ACL: ReadACL(), Version: 0})
	w.txn(b, OpCreate("/zookeeper/quota/q/zookeeper_limits", []byte("countHardLimit=9"), Parents), OpCreate("/zookeeper/quota/q/zookeeper_stats", nil, Persistent), OpCreate("/q/"+strings.Repeat("é", 40), nil, Parents))
	w.do(Request{Kind: ReqKill, Session: b})
	if format >= formatClients {
		w.numbered(a, 1, 0, OpCreate("/n-", nil, Sequential))
		w.numbered(a, 3, 1, OpCreate("/n-", nil, Sequential))
		w.numbered(a, 4, 1, OpDelete("/p", AnyVersion))
	}
	if format >= formatRanges {
		w.elect(1000)
		w.write()
	}
	if format >= formatForgetting {
		w.do(Request{Kind: ReqMember, Member: Member{ID: "never-added", Addr: "a4"}})
	}
	if format >= formatTenants {
		w.txn(a, opTenantJob("a"), opTenantJob("a"), opTenantJob("a"), opTenantJob("b"), opTenantJob("c"))
		w.txn(a, OpCreate("/q/tenant-controls/limit-", []byte("2"), Parents), OpCreate("/q/tenant-controls/hold-c", nil, 0).WithTTL(9000))
		w.txn(a, OpClaim("/q"), OpClaim("/q"))
		w.txn(a, OpDelete("/q/entries/entry-100-=;a,=-0000000000", AnyVersion), OpDelete("/q/taken/entry-100-=;a,=-0000000000", AnyVersion))
	}
	if format >= formatTimedTurns { // the end of a turn moves an mtime
		w.txn(a, opTenantJob("b"), opScheduledJob("d", w.Now+100))
		w.stamp.Now += 200
		w.txn(a, OpDelete("/q/entries/entry-100-=;b,=-0000000003", AnyVersion), OpDelete("/q/taken/entry-100-=;b,=-0000000003", AnyVersion))
	}
	f := Batch{Origin: "m3", Incarnation: 2, Number: 1}
	f.Joined, _ = w.Joined("m3")
	if w.Begin(&f) {
		w.Keep(&f, []Outcome{w.txn(b, OpSet("/q", []byte("1"), AnyVersion)), {Zxid: w.Zxid, Code: ErrSessionExpired}})
	}
	return w
}

func FuzzStamp(f *testing.F) {
	f.Add(AppendStamp(nil, Stamp{Now: 1 << 41, Quota: true, Format: 1, Check: Checkpoint{5, 77}}))
	f.Add(AppendStamp(nil, Stamp{Now: -1, NoTTL: true}))
	f.Add([]byte{NewestFormat + 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := ReadStamp(b)
		if err == nil {
			if again, err := ReadStamp(AppendStamp(nil, s)); err != nil || again != s {
				t.Fatalf("%+v, then %+v, %v; want the same", s, again, err)
			}
		}
	})
}

func FuzzFrame(f *testing.F) {
	good := AppendBatch(nil, sampleBatch())
	f.Add(good)
	f.Add(good[:len(good)/2])
	f.Add([]byte{commandBatch, NewestFormat + 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		if fr, err := ReadBatch(b); err == nil && !bytes.Equal(AppendBatch(nil, &fr), b) {
			t.Fatalf("%x is %+v, want it to be valid and encode to the same bytes", b, fr)
		}
	})
}

func FuzzEpoch(f *testing.F) {
	f.Add(AppendEpoch(nil, sampleEpoch()))
	f.Add([]byte{CommandEpoch, NewestFormat + 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		if e, err := ReadEpoch(b); err == nil && !bytes.Equal(AppendEpoch(nil, &e), b) {
			t.Fatalf("%x is %+v, want it to be valid and encode to the same bytes", b, e)
		}
	})
}

func FuzzRequestBytes(f *testing.F) {
	for _, q := range sampleRequests() {
		f.Add(AppendRequest(nil, &q))
	}
	f.Add(AppendRequest(nil, sampleNumbered()))
	f.Fuzz(func(t *testing.T, b []byte) {
		if q, ok := ReadRequest(b); ok {
			if again, ok := ReadRequest(AppendRequest(nil, &q)); !ok || !reflect.DeepEqual(again, q) {
				t.Fatalf("%+v, then %+v; want the same", q, again)
			}
		}
	})
}

// FuzzApply applies arbitrary log entries to two state machines, one of which
// is snapshotted and restored in between. Neither panics, both reach the same
// state, and the invariants hold.
func FuzzApply(f *testing.F) {
	pack := func(list ...[]byte) (b []byte) {
		for _, e := range list {
			b = codec.AppendBytes(b, e)
		}
		return b
	}
	var raws [][]byte
	for _, q := range sampleRequests() {
		raws = append(raws, AppendRequest(nil, &q))
	}
	f.Add(pack(raws...))
	raws = nil
	for _, e := range sampleWorld().log {
		raws = append(raws, e.raw)
	}
	f.Add(pack(raws...))
	raws = nil
	for _, o := range sampleOps() {
		raws = append(raws, AppendRequest(nil, &Request{Kind: ReqTxn, Ops: []Op{OpCreate("/a", nil, Persistent), o, o}}))
	}
	f.Add(pack(append(raws, []byte{}, []byte{1, 0, 0, 0xff}, raws[0][:10])...))
	f.Fuzz(func(t *testing.T, b []byte) {
		a, c := newWorld(), newWorld()
		r := codec.NewReader(b)
		for n := 0; r.Len() > 0 && n < 100; n++ {
			raw := r.Bytes()
			if q, ok := ReadRequest(raw); ok { // its session exists
				q.Session, q.AttachZxid = a.some(q.Session), a.markOf(a.some(q.Session), q.AttachZxid)
				if n%5 == 0 && q.Session == 0 {
					q = Request{Kind: ReqOpen, Timeout: 1, IDs: []Identity{{SchemeDigest, "u:h"}}, Limit: 5}
				}
				raw = AppendRequest(nil, &q)
			}
			for _, w := range []*world{a, c} {
				w.stamp.Now += int64(n)
				w.stamp.Quota = n%2 == 0
				w.Advance(w.stamp)
			}
			x, y := a.Apply(raw, "m1", a.stamp), c.Apply(raw, "m1", c.stamp)
			if !reflect.DeepEqual(x, y) || len(a.Changes) != len(c.Changes) {
				t.Fatalf("%x: %+v and %+v, want the same", raw, x, y)
			}
			a.settle()
			c.settle()
			if n%7 == 3 {
				c.State = restored(t, c.State)
			}
			if a.nodes.count > 2000 {
				break
			}
		}
		check(t, a.State)
		if a.Digest() != c.Digest() {
			t.Fatalf("the digests are %x and %x, want the same", a.Digest(), c.Digest())
		}
		check(t, restored(t, c.State))
	})
}

// some picks an existing session at random; 0 if there is none.
func (w *world) some(id SessionID) (found SessionID) {
	n := btreeOf(w.sessions).Len()
	if n == 0 {
		return 0
	}
	skip := int(uint64(id) % uint64(n))
	btreeOf(w.sessions).Ascend(func(s *Session) bool {
		found = s.ID
		skip--
		return skip >= 0
	})
	return found
}

// markOf is that session's mark, but for requests that want another one.
func (w *world) markOf(id SessionID, mark Zxid) Zxid {
	if s := w.Session(id); s != nil && mark != 12345 {
		return s.AttachZxid
	}
	return mark
}

// block writes one block of a snapshot with the right checksum.
func block(b []byte, kind byte, payload []byte) []byte {
	head := binary.BigEndian.AppendUint32([]byte{kind}, uint32(len(payload)))
	sum := crc32.Update(crc32.Checksum(head, castagnoli), castagnoli, payload)
	return append(binary.BigEndian.AppendUint32(append(b, head...), sum), payload...)
}

// blocks takes a snapshot apart.
func blocks(t testing.TB, snapshot []byte) (kinds []byte, payloads [][]byte) {
	for b := snapshot[len(snapshotMagic)+1:]; len(b) > 0; {
		n := int(binary.BigEndian.Uint32(b[1:]))
		kinds, payloads = append(kinds, b[0]), append(payloads, b[9:9+n])
		b = b[9+n:]
	}
	if len(kinds) < 4 {
		t.Fatalf("blocks %q, want at least 4", kinds)
	}
	return kinds, payloads
}

// FuzzSnapshot reads arbitrary and damaged snapshots, as they are and with
// corrected checksums. Each is refused, or is a valid state.
func FuzzSnapshot(f *testing.F) {
	good := written(f, sampleWorld().State)
	kinds, payloads := blocks(f, good)
	f.Add(good[len(snapshotMagic)+1:], false)
	f.Add(good[len(snapshotMagic)+1:len(good)-3], false)
	pack := func(list [][]byte) (b []byte) {
		for i, p := range list {
			b = codec.AppendBytes(codec.AppendByte(b, kinds[i]), p)
		}
		return b
	}
	f.Add(pack(payloads), true)
	for i := range payloads {
		for _, at := range []int{0, len(payloads[i]) / 2, len(payloads[i]) - 1} {
			changed := append([][]byte{}, payloads...)
			changed[i] = bytes.Clone(payloads[i])
			changed[i][at] ^= 0x41
			f.Add(pack(changed), true)
		}
	}
	f.Fuzz(func(t *testing.T, b []byte, sealed bool) {
		text := append([]byte(snapshotMagic), NewestFormat)
		if sealed {
			for r := codec.NewReader(b); r.Len() > 0; {
				kind, payload := r.Byte(), r.Bytes()
				text = block(text, kind, payload)
			}
		} else {
			text = append(text, b...)
		}
		s, err := ReadSnapshot(bytes.NewReader(text))
		if err != nil {
			if !errors.Is(err, ErrDataInconsistency) && !errors.Is(err, ErrUnimplemented) {
				t.Fatal(err)
			}
			return
		}
		if again := restored(t, s); again.Digest() != s.Digest() {
			t.Fatal("written and read again it is another state")
		}
	})
}

// The digest exposes a snapshot whose bytes are intact, but whose tree is not
// the one that was written (P19).
func TestSnapshotWithWrongDigestIsRefused(t *testing.T) {
	kinds, payloads := blocks(t, written(t, sampleWorld().State))
	build := func(change func(kind byte, payload []byte) []byte) error {
		text := append([]byte(snapshotMagic), NewestFormat)
		for i, kind := range kinds {
			text = block(text, kind, change(kind, bytes.Clone(payloads[i])))
		}
		_, err := ReadSnapshot(bytes.NewReader(text))
		return err
	}
	if err := build(func(_ byte, p []byte) []byte { return p }); err != nil {
		t.Fatal(err)
	}
	for name, change := range map[string]func(kind byte, p []byte) []byte{
		"other digest": func(kind byte, p []byte) []byte {
			if kind == 'e' {
				p[len(p)-1]++
			}
			return p
		},
		"other data": func(_ byte, p []byte) []byte { return bytes.Replace(p, []byte("more"), []byte("less"), 1) },
		"other name": func(_ byte, p []byte) []byte { return bytes.Replace(p, []byte("/p/e"), []byte("/p/f"), 1) },
		"other count": func(kind byte, p []byte) []byte {
			if kind == 'e' {
				p[0]++
			}
			return p
		},
		"a tail": func(kind byte, p []byte) []byte {
			if kind == 'e' {
				return append(p, 0)
			}
			return p
		},
	} {
		if err := build(change); !errors.Is(err, ErrDataInconsistency) {
			t.Errorf("%s: got %v, want ErrDataInconsistency", name, err)
		}
	}
}

// FuzzPath compares path validation with a literal implementation of the rules
// (DM-2 to DM-6).
func FuzzPath(f *testing.F) {
	for _, p := range []string{"", "/", "//", "/a", "/a/", "/a/./b", "/a/..", "/...", "/\x00", "/\x7f", "/é", "/\ufffd", "/\xff", "/\U0001F600", "/\ue000", "a", strings.Repeat("/a", 513)} {
		f.Add(p)
	}
	f.Fuzz(func(t *testing.T, p string) {
		want := p == "/" || strings.HasPrefix(p, "/") && !strings.HasSuffix(p, "/") && len(p) <= 16<<10 && strings.Count(p, "/") <= 512
		for i, segment := range strings.Split(p, "/") {
			if i > 0 && (segment == "" && p != "/" || segment == "." || segment == "..") {
				want = false
			}
		}
		for _, r := range p {
			if r == utf8.RuneError || r < 0x20 || r >= 0x7f && r <= 0x9f || r >= 0xd800 && r <= 0xf8ff || r >= 0xfff0 {
				want = false
			}
		}
		if got := BadPath(p) == ""; got != want {
			t.Fatalf("%q: %v, want %v", p, got, want)
		}
		if want && (!Usual.plausiblePath(p) || p != "/" && zkpath.Join(zkpath.Parent(p), zkpath.Base(p)) != p || !zkpath.Within(p, zkpath.Parent(p))) {
			t.Fatalf("%q: parent %q, name %q; want a plausible path that is made of the two", p, zkpath.Parent(p), zkpath.Base(p))
		}
		if n, ok := zkpath.Sequence(p); ok && (n < 0 || !strings.HasSuffix(p, fmt.Sprint(n))) {
			t.Fatalf("%q has number %d, want the number that it ends in", p, n)
		}
		if want && p != "/" {
			for _, n := range []int64{0, 7, 9_999_999_999, 10_000_000_000} {
				if got, ok := zkpath.Sequence(sequenceName(p+"-", n)); !ok || got != n {
					t.Fatalf("%q with %d is read as %d, %v; want that number", p, n, got, ok)
				}
			}
		}
	})
}

// FuzzACL normalizes arbitrary ACLs and checks permissions against them.
func FuzzACL(f *testing.F) {
	f.Add(uint32(31), "digest", "u:h", "digest", "u:h")
	f.Add(uint32(1), "ip", "10.0.0.0/8", "ip", "10.1.2.3")
	f.Add(uint32(1), "ip", "::ffff:1.2.3.4/1", "ip", "::1%eth0")
	f.Add(uint32(1), "auth", "", "sasl", "x")
	f.Add(uint32(99), "world", "anyone", "", "")
	f.Fuzz(func(t *testing.T, perm uint32, scheme, id, have, who string) {
		ids := []Identity{{have, who}}
		fixed, code := FixACL([]ACL{{Perm(perm), scheme, id}, {Perm(perm), scheme, id}}, ids, NewestFormat)
		if (code == 0) == (len(fixed) != 1) || code != 0 && code != ErrInvalidACL {
			t.Fatalf("got %v, %v, want one entry, or ErrInvalidACL", fixed, code)
		}
		if code != 0 {
			return
		}
		if again, code := FixACL(fixed, nil, NewestFormat); code != 0 || !reflect.DeepEqual(again, fixed) { // what is stored can be stored
			t.Fatalf("%v, then %v, %v; want the same", fixed, again, code)
		}
		l := newACLList(fixed)
		if l.Allows(PermRead, ids) && perm&1 == 0 && have != SchemeSuper {
			t.Fatalf("%v lets %v read", fixed, ids)
		}
		maskDigests(fixed)
	})
}

// FuzzQuotaText parses arbitrary quota limits (DM-71).
func FuzzQuotaText(f *testing.F) {
	f.Add("count=1,bytes=2=;byteHardLimit=3;countHardLimit=4")
	f.Add("countHardLimit=;;=,=countHardLimit==5==")
	f.Fuzz(func(t *testing.T, s string) {
		for _, key := range []string{"count", "bytes", "countHardLimit", "byteHardLimit", ""} {
			quotaFields(s).get(key)
		}
		if n := quotaFields("countHardLimit=12;" + s).get("countHardLimit"); n != 12 {
			t.Fatalf("got %d, want 12", n)
		}
	})
}

// Counts that exceed the input cost nothing: memory is allocated as bytes
// arrive (P21).
func TestInflatedCountsCostNoMemory(t *testing.T) {
	huge := codec.AppendUvarint(nil, 1<<60)
	many := codec.AppendUvarint(nil, 1<<20)
	with := func(head []byte, count []byte, tail int) []byte {
		return append(append(bytes.Clone(head), count...), make([]byte, tail)...)
	}
	frameHead := codec.AppendString([]byte{commandBatch, commandVersion}, "m1")
	frameHead = append(frameHead, 1, 1, 0)
	header := append([]byte(snapshotMagic), 1)
	snapshot := func(servers, members, origins, sessions, nodes []byte) []byte {
		p := append([]byte{0, 0, 0, 0, 0, 0}, servers...)
		for _, c := range [][]byte{members, origins, sessions, nodes} {
			p = append(p, c...)
		}
		return block(bytes.Clone(header), 's', p)
	}
	none := []byte{0}
	for name, c := range map[string]struct {
		in   []byte
		read func(b []byte) bool // whether it was accepted
	}{
		"requests of a frame":   {with(frameHead, huge, 100), func(b []byte) bool { _, err := ReadBatch(b); return err == nil }},
		"too many requests":     {with(frameHead, codec.AppendUvarint(nil, MaxBatchRequests+1), MaxBatchRequests+1), func(b []byte) bool { _, err := ReadBatch(b); return err == nil }},
		"bytes of a request":    {with(append(bytes.Clone(frameHead), 1), huge, 100), func(b []byte) bool { _, err := ReadBatch(b); return err == nil }},
		"members of an epoch":   {with([]byte{CommandEpoch, commandVersion, 0}, huge, 100), func(b []byte) bool { _, err := ReadEpoch(b); return err == nil }},
		"steps":                 {with([]byte{byte(ReqTxn), 0, 0}, huge, 100), func(b []byte) bool { _, ok := ReadRequest(b); return ok }},
		"entries of a list":     {with([]byte{byte(ReqTxn), 0, 0, 1, byte(SetACL), 0, 0}, huge, 100), func(b []byte) bool { _, ok := ReadRequest(b); return ok }},
		"identities":            {with([]byte{byte(ReqAuth), 0, 0}, huge, 100), func(b []byte) bool { _, ok := ReadRequest(b); return ok }},
		"identities of none":    {with([]byte{byte(ReqLocal), 0, 0}, huge, 100), func(b []byte) bool { _, ok := ReadRequest(b); return ok }},
		"steps of none":         {with([]byte{byte(ReqLocal), 0, 0, 0}, huge, 100), func(b []byte) bool { _, ok := ReadRequest(b); return ok }},
		"a block":               {append(bytes.Clone(header), 's', 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0), takes},
		"a large block":         {append(bytes.Clone(header), 's', 0, 0xff, 0xff, 0xff, 0, 0, 0, 0), takes},
		"servers":               {snapshot(huge, none, none, none, none), takes},
		"members of a snapshot": {snapshot(none, huge, none, none, none), takes},
		"origins":               {snapshot(none, none, huge, none, none), takes},
		"sessions of snapshot":  {snapshot(none, none, none, huge, none), takes},
		"znodes, a million":     {snapshot(none, none, none, none, many), takes},
		"kept frames":           {block(snapshot(none, none, []byte{1}, none, none), 's', with([]byte{0, 0, 0}, huge, 100)), takes},
		"kept outcomes":         {block(snapshot(none, none, []byte{1}, none, none), 's', with([]byte{0, 0, 0, 1, 1}, huge, 100)), takes},
		"kept steps":            {block(snapshot(none, none, []byte{1}, none, none), 's', with([]byte{0, 0, 0, 1, 1, 1, 0, 0, 0}, huge, 100)), takes},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		taken := c.read(c.in)
		runtime.ReadMemStats(&after)
		if taken {
			t.Errorf("%s: it was taken", name)
		}
		if n := after.TotalAlloc - before.TotalAlloc; n > 1<<20 {
			t.Errorf("%s: %d bytes of input cost %d bytes of memory, want at most %d", name, len(c.in), n, 1<<20)
		}
	}
}

func takes(b []byte) bool {
	_, err := ReadSnapshot(bytes.NewReader(b))
	return err == nil
}

// Whatever a log entry of the largest size says, decoding it costs a bounded
// multiple of its size (P21).
func TestDecodingIsBounded(t *testing.T) {
	fill := func(head, unit []byte) []byte {
		n := (MaxEntryBytes - len(head) - 8) / len(unit)
		return append(codec.AppendUvarint(bytes.Clone(head), uint64(n)), bytes.Repeat(unit, n)...)
	}
	for name, c := range map[string]struct {
		in   []byte
		read func(b []byte) bool
	}{
		"steps":      {fill([]byte{byte(ReqTxn), 0, 0}, []byte{byte(CheckAbsent), 0}), func(b []byte) bool { _, ok := ReadRequest(b); return ok }},
		"entries":    {fill([]byte{byte(ReqTxn), 0, 0, 1, byte(SetACL), 0, 0}, []byte{0, 0, 0}), func(b []byte) bool { _, ok := ReadRequest(b); return ok }},
		"identities": {fill([]byte{byte(ReqAuth), 0, 0}, []byte{0, 0}), func(b []byte) bool { _, ok := ReadRequest(b); return ok }},
		"local":      {fill([]byte{byte(ReqLocal), 0, 0, 0}, []byte{byte(CheckAbsent), 0}), func(b []byte) bool { _, ok := ReadRequest(b); return ok }},
		"members":    {fill([]byte{CommandEpoch, commandVersion, 0}, []byte{0, 0, 0, 0, 0}), func(b []byte) bool { _, err := ReadEpoch(b); return err == nil }},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		taken := c.read(c.in)
		runtime.ReadMemStats(&after)
		if !taken {
			t.Errorf("%s: it was refused", name)
		}
		if factor := (after.TotalAlloc - before.TotalAlloc) / uint64(len(c.in)); factor > 80 {
			t.Errorf("%s: one byte costs %d bytes of memory, want at most 80", name, factor)
		}
	}
}
