// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"log/slog"
	"runtime/debug"
	"sync"
)

const (
	raftModule = "github.com/hashicorp/raft"

	// testedRaft is the version of raft for which the assumptions in
	// docs/internals/raft.md have been checked.
	testedRaft = "v1.7.3"
)

var buildInfo = sync.OnceValues(debug.ReadBuildInfo)

// warnOfUntestedRaft logs a warning if the program was built with a version of
// raft other than testedRaft, which zk's go.mod cannot prevent. build is nil if
// the binary has no build information.
func warnOfUntestedRaft(log *slog.Logger, build *debug.BuildInfo) {
	if build == nil {
		return
	}
	for _, m := range build.Deps {
		used := cmp.Or(m.Replace, m)
		if m.Path == raftModule && (used.Path != raftModule || used.Version != testedRaft) {
			log.Warn("zk was not tested with this version of raft, and relies on its details: "+
				"pin the tested one with a replace directive in go.mod",
				"built", used.Path+" "+used.Version, "tested", raftModule+" "+testedRaft)
		}
	}
}
