// SPDX-License-Identifier: Apache-2.0

package state_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/state/script"
)

// noWatcher is a watcher that ignores everything.
type noWatcher struct{}

func (noWatcher) Opened(state.SessionID, []state.Identity)                   {}
func (noWatcher) Identified(state.SessionID, []state.Identity)               {}
func (noWatcher) Changed(*state.State)                                       {}
func (noWatcher) Replaced(_, _ *state.State)                                 {}
func (noWatcher) Heard() []string                                            { return nil }
func (noWatcher) Watch(string, state.SessionID, string, string)              {}
func (noWatcher) Unwatch(string, state.SessionID, string, string, bool) bool { return false }
func (noWatcher) Watches() int                                               { return 0 }

// TestScripts runs the scripts of testdata/golden without watches, which
// internal/session/watch adds.
func TestScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/golden/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	watches := regexp.MustCompile(`(?m)^((un|check)?watch(es)?\b.*\n(\t.*\n)*|\t  \S+ hears .*\n)`)
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			want := watches.ReplaceAllString(string(text), "")
			now, err := script.Play(want, noWatcher{}, state.Invariants)
			if err != nil {
				t.Fatal(err)
			}
			if now != want {
				t.Errorf("%s\nfor a new script: go test ./internal/session/watch -run Golden -update", script.Difference(now, want))
			}
		})
	}
}
