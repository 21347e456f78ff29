// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"reflect"
	"runtime"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// watchLoad measures the host's scheduling delay until the member stops, and
// adjusts raft's timeouts when the delay changes.
func (n *node) watchLoad() {
	yield := n.cfg.Yield
	if yield == nil {
		yield = runtime.Gosched
	}
	n.load.Run(n.life.ctx, yield, n.timer.refresh)
}

// liveConfig uses reflection to get the variable from which raft reads its
// Config before each use. It returns nil if this version of raft stores the
// Config differently. Direct access is needed because raft's ReloadConfig,
// which sets the same variable, cannot change the leader's lease timeout (D73).
//
// No guarantee depends on the leader's lease (D15). The price of extending it
// is that a busy leader without a quorum may take two allowances to step down.
// Faking the responses to heartbeats would not work, because those responses
// also wait for a CPU. A long fixed lease would require an equally long
// heartbeat timeout.
func liveConfig(r *raft.Raft) *atomic.Value {
	field := reflect.ValueOf(r).Elem().FieldByName("conf")
	if !field.IsValid() || field.Type() != reflect.TypeFor[atomic.Value]() {
		return nil
	}
	live := (*atomic.Value)(field.Addr().UnsafePointer())
	if _, ok := live.Load().(raft.Config); !ok {
		return nil
	}
	return live
}
