// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"reflect"
	"runtime"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// watchLoad measures the host's load until the member stops, and has raft's timeouts follow it.
func (n *node) watchLoad() {
	yield := n.cfg.Yield
	if yield == nil {
		yield = runtime.Gosched
	}
	n.load.Run(n.life.ctx, yield, n.timer.refresh)
}

// liveConfig returns the raft.Config that raft reads before each use, or nil if its version
// keeps that elsewhere. ReloadConfig stores it too, but cannot change the leader's lease (D73).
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
