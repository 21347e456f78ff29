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

	// testedRaft is the version for which docs/internals/raft.md holds.
	testedRaft = "v1.7.3"
)

var buildInfo = sync.OnceValues(debug.ReadBuildInfo)

// warnOfUntestedRaft logs if a build has picked another version of raft, which go.mod
// cannot prevent. build is nil for a binary that does not say.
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
