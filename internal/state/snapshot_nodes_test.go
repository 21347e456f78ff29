// SPDX-License-Identifier: Apache-2.0

package state

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
)

// backwardRunner runs no job until one is awaited, and then the newest first.
type backwardRunner struct {
	jobs       []func() error
	open, most int // jobs that are started and not awaited
}

func (r *backwardRunner) run(job func() error) func() error {
	job = sync.OnceValue(job)
	r.jobs = append(r.jobs, job)
	r.open++
	r.most = max(r.most, r.open)
	return func() error {
		for _, other := range slices.Backward(r.jobs) {
			other()
		}
		r.open--
		return job()
	}
}

// manyBlocks returns a state that is too large to be decoded at once.
func manyBlocks(t *testing.T) *State {
	w := newWorld()
	session, value := w.open(), make([]byte, 8<<10)
	for i := range 2 * maxDecoding / len(value) {
		w.must(t, session, OpCreate(fmt.Sprintf("/%d/%d", i%7, i), value, Parents))
	}
	return w.State
}

func TestBlocksAreDecodedInAnyOrder(t *testing.T) {
	want := manyBlocks(t)
	var r backwardRunner
	got, err := ReadSnapshotWith(bytes.NewReader(written(t, want)), r.run)
	if err != nil {
		t.Fatal(err)
	}
	if got.Digest() != want.Digest() {
		t.Errorf("the digest is %x, want %x", got.Digest(), want.Digest())
	}
	if limit := maxDecoding / blockTarget; r.most < limit/2 || r.most > limit {
		t.Errorf("%d blocks were decoded at once, want %d to %d", r.most, limit/2, limit)
	}
}

func TestDamagedSnapshotLeavesNoJob(t *testing.T) {
	kinds, payloads := blocks(t, written(t, manyBlocks(t)))
	for name, spoil := range map[string]func(text, payload []byte) []byte{
		"a missing block":  func(text, _ []byte) []byte { return text },
		"a repeated block": func(text, p []byte) []byte { return block(block(text, 't', p), 't', p) },
		"half a znode":     func(text, p []byte) []byte { return block(text, 't', p[:len(p)-100]) },
		"half a block":     func(text, p []byte) []byte { return block(text, 't', p)[:len(text)+100] },
		"another kind":     func(text, p []byte) []byte { return block(text, 's', p) },
	} {
		text := append([]byte(snapshotMagic), NewestFormat)
		for i, kind := range kinds {
			if i == len(kinds)/3 {
				text = spoil(text, payloads[i])
			} else {
				text = block(text, kind, payloads[i])
			}
		}
		var r backwardRunner
		if _, err := ReadSnapshotWith(bytes.NewReader(text), r.run); !errors.Is(err, ErrDataInconsistency) || r.open > 0 {
			t.Errorf("%s: got %v with %d jobs left, want ErrDataInconsistency and none", name, err, r.open)
		}
	}
}
