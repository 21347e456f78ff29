// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

// A member of an earlier release opens sessions even during a restore. The
// leader holds them back until the drain is over (SS-38).
func TestLeaderHoldsBackSessionsDuringDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		leader, restorer, old := three(t, ctx, memnet.New(1))
		r := &restore{node: restorer.Leases.node, writes: restorer.Writes, id: 1}
		if err := r.send(ctx, state.ReqPart, nil); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		open := NewCall(state.AppendRequest(nil, &state.Request{Kind: state.ReqOpen, Timeout: 60_000}))
		if err := old.Writes.Enqueue(ctx, open, true); err != nil {
			t.Fatal(err)
		}
		brief, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		err := leader.Leases.node.await(brief, func(st *state.State) bool { return st.Size().Sessions > 0 })
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a session has opened: %v, want context.DeadlineExceeded", err)
		}
		restorer.Writes.AbandonRestore(r.id)
		<-open.Done
		if open.Err != nil || open.Out.Code != 0 {
			t.Errorf("got %v, %v, want an open session", open.Err, open.Out.Code)
		}
	})
}
