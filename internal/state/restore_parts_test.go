// SPDX-License-Identifier: Apache-2.0

package state

import (
	"bytes"
	"runtime"
	"testing"
	"weak"
)

// withLeaves returns a state of more than one part.
func withLeaves() *State {
	w := newWorld()
	id := w.open()
	for range 30 {
		w.txn(id, OpCreate("/dir/n-", make([]byte, 40<<10), Sequential|Parents))
	}
	return w.State
}

func TestPartsAreTheSnapshot(t *testing.T) {
	s := withLeaves()
	want := written(t, s)
	parts, err := s.IntoParts()
	if err != nil || len(parts) != 2 || len(parts[0]) != RestorePart || !bytes.Equal(bytes.Join(parts, nil), want) {
		t.Errorf("%d parts, %v; want the snapshot in a full part and a rest", len(parts), err)
	}
}

// atLastBlock is a writer that calls itself when a snapshot's last block begins.
type atLastBlock func()

func (f atLastBlock) Write(p []byte) (int, error) {
	if p[0] == 'e' {
		f()
	}
	return len(p), nil
}

func TestZnodesAreFreedWhileTheyBecomeParts(t *testing.T) {
	s := restored(t, withLeaves())
	leaf, freed := weak.Make(s.Find("/dir/n-0000000000")), false
	err := s.writeAndFree(atLastBlock(func() {
		runtime.GC()
		freed = leaf.Value() == nil
	}))
	if err != nil || !freed {
		t.Errorf("the first leaf was freed: %t, %v; want it freed", freed, err)
	}
	runtime.KeepAlive(s)
}
