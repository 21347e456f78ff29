// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"errors"
	"testing"

	"github.com/zk/zk/internal/state"
)

func TestCheckpointsDetectDivergence(t *testing.T) {
	var c checkpoints
	if err := c.compare(state.Checkpoint{}, 0); err != nil {
		t.Error(err)
	}
	for z := state.Zxid(2); z <= 10_000; z += 2 {
		c.add(state.Checkpoint{Zxid: z, Sum: uint64(z)})
	}
	for _, x := range []struct {
		leader state.Checkpoint
		differ bool
	}{
		{state.Checkpoint{Zxid: 10_000, Sum: 10_000}, false},
		{state.Checkpoint{Zxid: 10_000, Sum: 1}, true},
		{state.Checkpoint{Zxid: 10_000 - 2*(recentChecks-1), Sum: 1}, true},
		{state.Checkpoint{Zxid: 10_000 - 2*recentChecks, Sum: 1}, false}, // forgotten
		{state.Checkpoint{Zxid: 9901, Sum: 1}, true},                     // no batch ends there
		{state.Checkpoint{Zxid: 10_002, Sum: 1}, true},                   // this member is behind
		{state.Checkpoint{}, false},                                      // the leader has none
	} {
		if err := c.compare(x.leader, 10_000); (err != nil) != x.differ || x.differ && !errors.Is(err, state.ErrInconsistent) {
			t.Errorf("%v: got %v, want ErrInconsistent: %v", x.leader, err, x.differ)
		}
	}
}

// For operators there is one digest for every 128 requests, the first after them, and no more than 1,024 of them (OP-77).
func TestCheckpointsForOperatorsAreBounded(t *testing.T) {
	var c checkpoints
	for z := state.Zxid(1); z < 128*3000; z += 5 {
		c.add(state.Checkpoint{Zxid: z, Sum: uint64(z)})
		if list := c.list(); z < 128 && len(list) > 0 || len(list) > 1024 || len(c.kept) > 2048 {
			t.Fatalf("%d at %v; want none before zxid 128, and at most 1024 listed and 2048 kept", len(list), z)
		}
	}
	list := c.list()
	if len(list) != 1024 || list[1023].Zxid/128 != 2999 {
		t.Fatalf("%d, the last at %v; want 1024, the last in block 2999 of 128 zxids", len(list), list[len(list)-1].Zxid)
	}
	for i, k := range list {
		if i > 0 && k.Zxid/128 != list[i-1].Zxid/128+1 || k.Zxid%128 >= 5 || k.Sum != uint64(k.Zxid) {
			t.Fatalf("%v follows %v; want one early in the next block of 128, with its zxid as the sum", k, list[max(0, i-1)])
		}
	}
}
