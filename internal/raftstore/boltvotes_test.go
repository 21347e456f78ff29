// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/zk/zk/internal/testkit"
)

func TestOpeningTheVotesWritesNothing(t *testing.T) {
	dir := t.TempDir()
	afterOpening := func() []byte {
		votes, err := OpenBolt(dir, "raft.db", "log")
		testkit.Must(t, err)
		testkit.Must(t, votes.Close())
		file, err := os.ReadFile(filepath.Join(dir, "raft.db"))
		testkit.Must(t, err)
		return file
	}
	if first := afterOpening(); !bytes.Equal(first, afterOpening()) {
		t.Error("opening has changed the file, want no commit")
	}
}
