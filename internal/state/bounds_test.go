// SPDX-License-Identifier: Apache-2.0

package state

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/codec"
)

// Decoding returns what was encoded, to the last field.
func TestEncodingsRoundTrip(t *testing.T) {
	st := Stamp{Now: 1 << 41, Quota: true, NoTTL: true, Feature: 2, Check: Checkpoint{5, 77}}
	if got, err := ReadStamp(AppendStamp(nil, st)); err != nil || got != st {
		t.Errorf("%+v, %v", got, err)
	}
	for _, q := range sampleRequests() {
		if got, ok := ReadRequest(AppendRequest(nil, &q)); !ok || fmt.Sprintf("%+v", got) != fmt.Sprintf("%+v", q) {
			t.Errorf("%+v, want %+v", got, q)
		}
	}
	f, e := sampleBatch(), sampleEpoch()
	if got, err := ReadBatch(AppendBatch(nil, f)); err != nil || fmt.Sprint(got) != fmt.Sprint(*f) {
		t.Errorf("%+v, %v", got, err)
	}
	if got, err := ReadEpoch(AppendEpoch(nil, e)); err != nil || fmt.Sprint(got) != fmt.Sprint(*e) {
		t.Errorf("%+v, %v", got, err)
	}
}

// A soft quota refuses nothing. A write that exceeds it is reported. One that
// only reaches it, keeps the usage or lowers it is not.
func TestSoftQuotaReportsOnlyExcess(t *testing.T) {
	w := newWorld()
	id := w.open()
	w.must(t, id, OpCreate("/a", nil, Persistent))
	w.must(t, id, OpCreate("/zookeeper/quota/a/zookeeper_limits", []byte("count=3,bytes=5"), Parents))
	w.must(t, id, OpCreate("/zookeeper/quota/a/zookeeper_stats", nil, Persistent))
	for i, c := range []struct {
		op   Op
		over bool
	}{
		{OpCreate("/a/b", []byte("12345"), Persistent), false}, {OpCreate("/a/c", nil, Persistent), false}, // the maximum
		{OpCreate("/a/d", nil, Persistent), true}, {OpSet("/a/d", nil, AnyVersion), false}, {OpDelete("/a/d", AnyVersion), false},
		{OpSet("/a/b", []byte("123456"), AnyVersion), true}, {OpSet("/a/b", []byte("12345"), AnyVersion), false}, {OpCreate("/b", nil, Persistent), false},
	} {
		w.OverSoft = ""
		if w.must(t, id, c.op); (w.OverSoft == "/a") != c.over || w.OverSoft != "" && w.OverSoft != "/a" {
			t.Errorf("%d: over %q", i, w.OverSoft)
		}
	}
}

// Each limit accepts its maximum, and refuses more.
func TestLimitsAcceptTheirMaximum(t *testing.T) {
	w := newWorld()
	ids := func(n, size int) []Identity {
		list := make([]Identity, n)
		for i := range list {
			list[i] = Identity{SchemeIP, fmt.Sprintf("%0*d", size/n-2, i)}
		}
		return list
	}
	id := w.open()
	for name, c := range map[string]struct {
		q    Request
		want Code
	}{
		"identities":               {Request{Kind: ReqOpen, Timeout: 1, IDs: ids(MaxIdentities, 9000)}, 0},
		"too many":                 {Request{Kind: ReqOpen, Timeout: 1, IDs: ids(MaxIdentities+1, 9000)}, ErrTooLarge},
		"large ones":               {Request{Kind: ReqOpen, Timeout: 1, IDs: ids(4, MaxIdentityBytes)}, 0},
		"too large ones":           {Request{Kind: ReqOpen, Timeout: 1, IDs: ids(4, MaxIdentityBytes+4)}, ErrTooLarge},
		"too many added":           {Request{Kind: ReqAuth, Session: id, IDs: ids(MaxIdentities+1, 9000)}, ErrTooLarge},
		"too many attached":        {Request{Kind: ReqAttach, Session: id, Timeout: 1, Password: "pw", IDs: ids(MaxIdentities+1, 9000)}, ErrTooLarge},
		"no time":                  {Request{Kind: ReqOpen}, ErrMarshalling},
		"an address for clients":   {Request{Kind: ReqClients, Addr: strings.Repeat("a", 251) + ":2181"}, 0},
		"a longer one":             {Request{Kind: ReqClients, Addr: strings.Repeat("a", 252) + ":2181"}, ErrBadArguments},
		"one without a port":       {Request{Kind: ReqClients, Addr: "host"}, ErrBadArguments},
		"one without a host":       {Request{Kind: ReqClients, Addr: ":2181"}, ErrBadArguments},
		"one on port 0":            {Request{Kind: ReqClients, Addr: "host:0"}, ErrBadArguments},
		"one with another setting": {Request{Kind: ReqClients, Addr: "host;x=1:2181"}, ErrBadArguments},
	} {
		if c.q.Session != 0 {
			c.q.AttachZxid = w.Session(id).AttachZxid
		}
		if out, _ := w.do(c.q); out.Code != c.want {
			t.Errorf("%s: %v, want %v", name, out.Code, c.want)
		}
	}
}

// A snapshot whose bytes are intact, but whose znodes do not form a tree, is
// refused with the reason (P19).
func TestSnapshotOfImpossibleTreeIsRefused(t *testing.T) {
	w := newWorld()
	w.must(t, w.open(), OpCreate("/a", nil, Persistent), OpCreate("/e", nil, Ephemeral))
	kinds, payloads := blocks(t, written(t, w.State))
	node := func(path string, kind nodeKind, owner SessionID) []byte {
		return appendNode(nil, &Content{text: path, kind: kind, more: &extras{owner: owner}})
	}
	for says, extra := range map[string][]byte{
		"is there twice":          node("/a", nodePersistent, 0),
		"has no parent":           node("/b/c", nodePersistent, 0),
		"has an ephemeral parent": node("/e/x", nodePersistent, 0),
		"is of an unknown kind":   node("/a/x", 99, 0),
		"belongs to no session":   node("/a/x", nodeEphemeral, 12345),
		"empty segment":           node("/a//x", nodePersistent, 0),
	} {
		text := append([]byte(snapshotMagic), NewestFormat)
		for i, kind := range kinds {
			p := bytes.Clone(payloads[i])
			if kind == 't' {
				p = append(p, extra...)
			}
			if i == 0 { // holds the count, after everything else
				n := w.nodes.count
				if p[len(p)-1] != byte(n) {
					t.Fatalf("%d znodes, and %d", n, p[len(p)-1])
				}
				p = codec.AppendUvarint(p[:len(p)-1], uint64(n+1))
			}
			text = block(text, kind, p)
		}
		if _, err := ReadSnapshot(bytes.NewReader(text)); !errors.Is(err, ErrDataInconsistency) || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v", says, err)
		}
	}
}

// A batch may have as many requests as its writer ever packs.
func TestFullBatchIsDecoded(t *testing.T) {
	b := codec.AppendString([]byte{commandBatch, commandVersion}, "m1")
	b = codec.AppendUvarint(append(b, 1, 1, 0), MaxBatchRequests)
	if f, err := ReadBatch(append(b, make([]byte, MaxBatchRequests)...)); err != nil || len(f.Requests) != MaxBatchRequests {
		t.Errorf("%d requests, %v", len(f.Requests), err)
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
			t.Errorf("%q: %v", says, err)
		}
	}
	w := newWorld()
	w.members = []Member{{ID: "b"}, {ID: "a"}}
	if _, err := ReadSnapshot(bytes.NewReader(written(t, w.State))); !errors.Is(err, ErrDataInconsistency) || !strings.Contains(err.Error(), "out of order") {
		t.Errorf("a snapshot of it: %v", err)
	}
}

// A comparison that this release does not know is refused by all members alike.
func TestUnknownComparisonIsRefused(t *testing.T) {
	for cmp, want := range map[Cmp]bool{Greater: true, Greater + 1: false} {
		b := AppendRequest(nil, &Request{Kind: ReqTxn, Ops: []Op{{Kind: CheckChildren, Path: "/a", Cmp: cmp, N: 1}}})
		if _, ok := ReadRequest(b); ok != want {
			t.Errorf("comparison %d is read: %v", cmp, ok)
		}
	}
}

// A name's prefix is not part of its sequence number.
func TestSequenceIgnoresThePrefix(t *testing.T) {
	for path, want := range map[string]int64{
		"/a/n-0000000019": 19, "/a/0000000000": 0, "/a/n:0000000007": 7, "/a/n/0000000007": 7, "/a/10000000000": 10_000_000_000, "/a/n20000000007": 20_000_000_007,
		"/a/n00000000007": 7, "/a/n-000000001": -1, "/a/n-0000000001x": -1, "": -1, "/a/n-99999999999999999999": -1,
	} {
		if got, ok := Sequence(path); ok != (want >= 0) || ok && got != want {
			t.Errorf("%s: %d, %v", path, got, ok)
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
		t.Error(out.Code)
	}
	w.must(t, id, OpCheck("/", AnyVersion)) // until it expires
}

// A snapshot blocks writers for only a few znodes at a time. Its blocks stay
// small, whatever the size of the znodes.
func TestSnapshotIsWrittenInSmallPieces(t *testing.T) {
	w := newWorld()
	var ops []Op
	for i := range 6 * Chunk {
		data := ""
		if i >= 4*Chunk {
			data = strings.Repeat("x", 3000)
		}
		ops = append(ops, OpCreate("/n-", []byte(data), Sequential))
	}
	w.must(t, w.open(), ops...)
	var b bytes.Buffer
	f, stops := w.Freeze(), 0
	if _, err := f.Write(&b, func(fn func()) { stops++; fn() }); err != nil {
		t.Fatal(err)
	}
	for w.closeView(f.View, 1000) {
	}
	if stops < 6 {
		t.Errorf("%d znodes at %d stops", w.nodes.count, stops)
	}
	_, payloads := blocks(t, b.Bytes())
	for _, p := range payloads {
		if len(p) > blockTarget+4000 {
			t.Errorf("a block of %d bytes", len(p))
		}
	}
}
