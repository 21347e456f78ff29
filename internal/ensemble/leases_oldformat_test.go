// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/transport/memnet"
)

// While a leader of the previous release keeps an old format, no lease begins
// and no backup is restored. The member says why, and it makes the write with
// which an idle ensemble gets the format that its leader has raised.
func TestOldFormatDelaysSessions(t *testing.T) {
	var log lines
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, _, b, _ *member) {
		time.Sleep(time.Minute) // the ensemble becomes idle
		b.plainMachine.change(func() { b.plainMachine.st.Format = state.OldestLiveFormat - 1 })
		for _, err := range []error{b.Leases.CheckOpen(), b.Leases.Restore(ctx, nil)} {
			if !errors.Is(err, errOldFormat) {
				t.Errorf("got %v, want errOldFormat", err)
			}
		}
		time.Sleep(warnAfter + 3*followTick)
		if n := log.count("remove the members that no longer run"); n != 1 {
			t.Errorf("the remedy is logged %d times, want once", n)
		}
		testkit.Must(t, b.Leases.CheckOpen())
	}, func(p *plan) { p.Log = log.logger() })
}
