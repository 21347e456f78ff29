// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"os"
	"runtime/debug"
	"strings"
	"testing"
)

func TestUntestedRaftIsLogged(t *testing.T) {
	tested := debug.Module{Path: raftModule, Version: testedRaft}
	for name, row := range map[string]struct {
		module debug.Module
		want   int
	}{
		"the tested one": {tested, 0},
		"another module": {debug.Module{Path: raftModule + "-boltdb/v2", Version: "v2.3.1"}, 0},
		"a later one":    {debug.Module{Path: raftModule, Version: "v1.99.0"}, 1},
		"pinned":         {debug.Module{Path: raftModule, Version: "v1.99.0", Replace: &tested}, 0},
		"a fork":         {debug.Module{Path: raftModule, Version: testedRaft, Replace: &debug.Module{Path: "../raft"}}, 1},
	} {
		var text lines
		warnOfUntestedRaft(text.logger(), &debug.BuildInfo{Deps: []*debug.Module{&row.module}})
		if got := text.count("not tested"); got != row.want {
			t.Errorf("%s: %d warnings, want %d", name, got, row.want)
		}
	}
	mod, err := os.ReadFile("../../go.mod")
	if want := raftModule + " " + testedRaft; err != nil || !strings.Contains(string(mod), want) {
		t.Errorf("go.mod does not require %s: %v", want, err)
	}
}
