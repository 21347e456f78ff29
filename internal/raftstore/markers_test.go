// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
)

func TestOverwriteMarkerKeepsItsFile(t *testing.T) {
	dir, disk := t.TempDir(), raft.NewInmemStore()
	s, err := Open(Config{Log: disk, Stable: disk, Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	write := func(value string) os.FileInfo {
		t.Helper()
		if err := s.OverwriteMarker("marker", []string{value}); err != nil {
			t.Fatal(err)
		}
		if got, err := s.Marker("marker"); err != nil || !slices.Equal(got, []string{value}) {
			t.Fatalf("got %q, %v; want %q", got, err, value)
		}
		info, _ := os.Stat(filepath.Join(dir, "marker"))
		return info
	}
	write("a longer one")
	if !os.SameFile(write("one"), write("two")) {
		t.Error("a marker of the same length is in a new file, want it written in place")
	}
}
