// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"cmp"
	"io"

	"github.com/zk/zk/internal/state"
)

// Limits judge a backup while it is read, so that a large one is refused before it fills the memory.
type Limits interface {
	// Tree is asked about the znodes of a member's backup, as far as they are read.
	Tree(state.Cost) error

	// Text is asked about the memory that it takes to turn zkctl's backup into a state.
	Text(memory int64) error
}

type noLimits struct{}

func (noLimits) Tree(state.Cost) error { return nil }
func (noLimits) Text(int64) error      { return nil }

// recordMemory is about what a line takes besides its path and data: as a Record,
// as a state.Record and as a znode.
const recordMemory = 400

// meteredText reads zkctl's backup until limits refuse it. Paths and data are in memory
// twice: first in the text and the records, then in the records and the state.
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
