// SPDX-License-Identifier: Apache-2.0

package zookeeper

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestKilledServerKeepsItsFilesAndRestarts(t *testing.T) {
	Require(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s, err := Start(ctx, Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Stop()
	s.Kill()
	if s.serves() {
		t.Error("still serves after Kill")
	}
	if _, err := os.Stat(filepath.Join(s.DataDir(), "snapshot.0")); err != nil {
		t.Errorf("the first snapshot is missing after Kill: %v", err)
	}
	if err := s.Restart(ctx); err != nil {
		t.Fatal(err)
	}
	if !s.serves() {
		t.Error("does not serve after Restart")
	}
}

func TestServerStartsAndCleansUp(t *testing.T) {
	Require(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s, err := Start(ctx, Options{})
	if err != nil {
		t.Fatal(err)
	}
	answer, err := s.Word("ruok")
	if err != nil || !strings.HasPrefix(answer, "imok") {
		t.Errorf("ruok: %q, %v; want imok", answer, err)
	}
	s.Stop()
	if _, err := s.Word("ruok"); err == nil {
		t.Error("still responds after Stop")
	}
	if _, err := os.Stat(s.temp); !os.IsNotExist(err) {
		t.Errorf("the directory is still there: %v", err)
	}
}
