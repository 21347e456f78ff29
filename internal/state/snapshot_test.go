// SPDX-License-Identifier: Apache-2.0

package state

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/zk/zk/internal/util/codec"
)

func TestSnapshotSaysWhyItCannotBeRead(t *testing.T) {
	w := sampleWorld()
	whole, broken := written(t, w.State), errors.New("the disk is gone")
	for _, n := range []int{3, len(snapshotMagic) + 4, len(snapshotMagic) + 20, len(whole) - 1} {
		if _, err := ReadSnapshot(io.MultiReader(bytes.NewReader(whole[:n]), iotest.ErrReader(broken))); !errors.Is(err, broken) {
			t.Errorf("after %d bytes: %v, want %v", n, err, broken)
		}
	}
	for feature, want := range map[uint64]Code{NewestFormat + 1: ErrUnimplemented, NewestFormat - 1: ErrDataInconsistency} {
		w.Format = feature
		b := written(t, w.State)
		b[len(snapshotMagic)] = NewestFormat
		if _, err := ReadSnapshot(bytes.NewReader(b)); !errors.Is(err, want) {
			t.Errorf("format %d inside: %v, want %v", feature, err, want)
		}
	}
}

// wideWorld has enough origins, sessions and znodes for several blocks of each.
func wideWorld(t *testing.T) *world {
	w, long := newWorld(), strings.Repeat("x", 2<<10)
	for i := range 2 * Chunk {
		w.must(t, w.open(Identity{SchemeSASL, long}), OpCreate("/n-", []byte(long), Sequential))
		w.origins = append(w.origins, origin{member: podID(i) + long})
	}
	return w
}

// Only the list of members can make a block grow.
func TestSnapshotBlocksStaySmall(t *testing.T) {
	kinds, payloads := blocks(t, written(t, wideWorld(t).State))
	for i, p := range payloads {
		if len(p) > blockTarget+4<<10 {
			t.Errorf("block %d, of kind %c, has %d bytes; want at most %d", i, kinds[i], len(p), blockTarget+4<<10)
		}
	}
}

func TestRestoreUpToItsLimit(t *testing.T) {
	w := newWorld()
	w.do(Request{Kind: ReqPart})
	w.staged.size = RestoreMax - 1
	for i, want := range []Code{0, ErrTooLarge} {
		if out, _ := w.do(Request{Kind: ReqPart, Number: uint64(i + 1), Data: "x"}); out.Code != want {
			t.Errorf("part %d: %v, want %v", i+1, out.Code, want)
		}
	}
}

// failsOnce fails one write, and accepts all others.
type failsOnce struct{ at, writes int }

func (f *failsOnce) Write(p []byte) (int, error) {
	f.writes++
	if f.writes == f.at {
		return 0, io.ErrClosedPipe
	}
	return len(p), nil
}

func TestSnapshotEndsAtTheFirstFailedWrite(t *testing.T) {
	frozen := wideWorld(t).Freeze()
	for at := 1; ; at++ {
		to := &failsOnce{at: at}
		_, err := frozen.Write(to, func(read func()) { read() })
		if to.writes < at && err == nil {
			return
		}
		if !errors.Is(err, io.ErrClosedPipe) || to.writes != at {
			t.Fatalf("write %d fails: %v after %d, want io.ErrClosedPipe and no further write", at, err, to.writes)
		}
	}
}

// A step of a walk holds the tree's lock, so it takes only some of the
// children.
func TestWalkerTakesChildrenInChunks(t *testing.T) {
	walk := NewWalker(wideWorld(t).Freeze().View, "/")
	walk.Next()
	walk.Next()
	if len(walk.stack[0].batch) != Chunk-1 {
		t.Errorf("it holds %d children, want %d", len(walk.stack[0].batch), Chunk-1)
	}
}

// Decoding returns what was encoded, to the last field.
func TestEncodingsRoundTrip(t *testing.T) {
	st := Stamp{Now: 1 << 41, Quota: true, NoTTL: true, Format: 2, Check: Checkpoint{5, 77}}
	if got, err := ReadStamp(AppendStamp(nil, st)); err != nil || got != st {
		t.Errorf("got %+v, %v, want %v", got, err, st)
	}
	for _, q := range sampleRequests() {
		if got, ok := ReadRequest(AppendRequest(nil, &q)); !ok || fmt.Sprintf("%+v", got) != fmt.Sprintf("%+v", q) {
			t.Errorf("%+v, want %+v", got, q)
		}
	}
	f, e := sampleBatch(), sampleEpoch()
	if got, err := ReadBatch(AppendBatch(nil, f)); err != nil || fmt.Sprint(got) != fmt.Sprint(*f) {
		t.Errorf("got %+v, %v, want %v", got, err, *f)
	}
	if got, err := ReadEpoch(AppendEpoch(nil, e)); err != nil || fmt.Sprint(got) != fmt.Sprint(*e) {
		t.Errorf("got %+v, %v, want %v", got, err, *e)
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
					t.Fatalf("%d znodes, and %d; want the last byte to be that count", n, p[len(p)-1])
				}
				p = codec.AppendUvarint(p[:len(p)-1], uint64(n+1))
			}
			text = block(text, kind, p)
		}
		if _, err := ReadSnapshot(bytes.NewReader(text)); !errors.Is(err, ErrDataInconsistency) || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: got %v, want ErrDataInconsistency with that text", says, err)
		}
	}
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
		t.Errorf("%d znodes at %d stops, want at least 6", w.nodes.count, stops)
	}
	_, payloads := blocks(t, b.Bytes())
	for _, p := range payloads {
		if len(p) > blockTarget+4000 {
			t.Errorf("a block of %d bytes, want at most %d", len(p), blockTarget+4000)
		}
	}
}
