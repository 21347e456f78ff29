// SPDX-License-Identifier: Apache-2.0

package state

import (
	"bytes"
	"testing"
)

// isReaped has a znode lose its only child, and reports whether it is then
// reaped.
func (w *world) isReaped(t *testing.T, id SessionID, dir string) bool {
	t.Helper()
	n := w.nodes.get(dir)
	w.must(t, id, OpDelete(dir+"/child", AnyVersion))
	w.do(Request{Kind: ReqReap, Term: w.Term, Path: dir, Token: Token(n.Czxid)})
	return w.nodes.get(dir) == nil
}

// A znode that Parents creates is a container until it is written to (DM-88).
// One that was created as a container stays one (DM-81).
func TestParentIsKeptOnceWritten(t *testing.T) {
	for name, c := range map[string]struct {
		mode  CreateMode
		write []Op
		goes  bool
	}{
		"nobody wrote":               {Parents, nil, true},
		"data":                       {Parents, []Op{OpSet("/dir", []byte("1000"), AnyVersion)}, false},
		"no data":                    {Parents, []Op{OpSet("/dir", nil, AnyVersion)}, false},
		"empty data":                 {Parents, []Op{OpSet("/dir", []byte{}, 0)}, false},
		"a list":                     {Parents, []Op{OpSetACL("/dir", OpenACL(), AnyVersion)}, false},
		"refused":                    {Parents, []Op{OpSet("/dir", []byte("1000"), 7)}, true},
		"a container":                {Container, nil, true},
		"a container with data":      {Container, []Op{OpSet("/dir", []byte("1000"), AnyVersion)}, true},
		"a container with a new ACL": {Container, []Op{OpSetACL("/dir", OpenACL(), AnyVersion)}, true},
	} {
		w := newWorld()
		id := w.open()
		if c.mode == Container {
			w.must(t, id, OpCreate("/dir", nil, Container))
		}
		w.must(t, id, OpCreate("/dir/child", nil, Parents))
		if c.write != nil {
			w.txn(id, c.write...)
		}
		check(t, w.State)
		if goes := w.isReaped(t, id, "/dir"); goes != c.goes {
			t.Errorf("%s: reaped is %v, want %v", name, goes, c.goes)
		}
		check(t, w.State)
	}
}

// Before format 2 a container does not record how it was created (D35). After
// the upgrade, one that was written to stays, and one that may be a parent
// counts as one. An earlier View or snapshot shows the old state.
func TestUpgradeToFormat2ClassifiesContainers(t *testing.T) {
	w := newWorldOf(1)
	id := w.open()
	for _, dir := range []string{"/bare", "/written", "/listed", "/later"} {
		w.must(t, id, OpCreate(dir+"/child", nil, Parents))
	}
	w.must(t, id, OpCreate("/asked", []byte("data"), Container))
	w.must(t, id, OpCreate("/asked/child", nil, Persistent))
	w.must(t, id, OpCreate("/null", nil, Container))
	w.must(t, id, OpCreate("/null/child", nil, Persistent))
	w.must(t, id, OpSet("/written", []byte("1000"), AnyVersion))
	w.must(t, id, OpSetACL("/listed", OpenACL(), AnyVersion))
	before, frozen := written(t, w.State), w.Freeze()
	if before[len(snapshotMagic)] != 1 {
		t.Fatalf("a snapshot of format %d, want 1", before[len(snapshotMagic)])
	}

	w.stamp.Format = 2
	w.must(t, id, OpSet("/later", nil, AnyVersion))
	w.must(t, id, OpSet("/null", nil, AnyVersion)) // a parent has empty data, so this one was created explicitly
	check(t, w.State)
	var b bytes.Buffer
	if _, err := frozen.Write(&b, func(read func()) { read() }); err != nil || !bytes.Equal(b.Bytes(), before) {
		t.Errorf("the picture from before has changed: %v", err)
	}
	again := restored(t, w.State)
	if again.Digest() != w.Digest() || again.Format != 2 || written(t, w.State)[len(snapshotMagic)] != 2 {
		t.Errorf("a snapshot has format %d, want 2 and the same digest", again.Format)
	}
	w.stamp.Format = 1 // by a leader that has not asked yet
	for dir, goes := range map[string]bool{"/bare": true, "/written": false, "/listed": false, "/later": false, "/asked": true, "/null": true} {
		if w.isReaped(t, id, dir) != goes {
			t.Errorf("%s: reaped is %v, want %v", dir, !goes, goes)
		}
	}
	if w.Format != 2 {
		t.Errorf("it is back at format %d, want 2", w.Format)
	}
}

// A backup in a format that the members have not agreed on is refused (D35).
func TestRestoreOfNewerFormatIsRefused(t *testing.T) {
	newer := newWorldOf(2)
	newer.must(t, newer.open(), OpCreate("/written", nil, Persistent))
	w := newWorldOf(1)
	w.do(Request{Kind: ReqPart, Restore: 1, Data: string(written(t, newer.State))})
	if out, _ := w.do(Request{Kind: ReqRestore, Restore: 1, Number: 1}); out.Code != ErrUnimplemented || w.nodes.get("/written") != nil {
		t.Errorf("got %v, want ErrUnimplemented and no znode", out.Code)
	}
}
