// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"cmp"
	"io"

	"github.com/zk/zk/internal/state"
)

// Limits checks the size of a backup repeatedly while the backup is being read,
// so that a backup that is too large is rejected before it fills the memory.
// Reading stops as soon as a method returns an error.
type Limits interface {
	// Tree is called while a member's backup is read, with the cost of the
	// znodes that have been read so far.
	Tree(state.Cost) error

	// Text is called while a zkctl backup is read. Its argument estimates how
	// many bytes of memory it takes to build a state from the part that has
	// been read so far.
	Text(memory int64) error
}

type noLimits struct{}

func (noLimits) Tree(state.Cost) error { return nil }
func (noLimits) Text(int64) error      { return nil }

// recordMemory is roughly how many bytes one line of a zkctl backup needs in
// memory in addition to its path and data. It includes the line's Record, its
// state.Record and its znode.
const recordMemory = 400

// meteredText is a reader for a zkctl backup that estimates how much memory
// restoring the backup will need. Reading fails as soon as Limits.Text rejects
// the estimate. Each byte is counted twice, because paths and data exist in two
// copies at a time: first in the text and the records, and later in the records
// and the state.
type meteredText struct {
	r       io.Reader
	limits  Limits
	memory  int64
	refusal error
}

func (t *meteredText) Read(p []byte) (int, error) {
	n, err := t.r.Read(p[:min(len(p), state.RestorePart)])
	t.memory += 2*int64(n) + recordMemory*int64(bytes.Count(p[:n], []byte("\n")))
	t.refusal = t.limits.Text(t.memory)
	return n, cmp.Or(t.refusal, err)
}
