// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/util/wait"
)

// Participants of both releases run rounds of a double barrier, and some of them
// crash at any moment. When everything has come to rest, nobody may be waiting
// except a remainder that is too small for a round.
func TestReleasesShareDoubleBarrier(t *testing.T) { eachSeed(t, shareDoubleBarriers) }

func shareDoubleBarriers(t *testing.T, seed uint64) {
	run(t, "", "old1 new1 new2 old2", func(e *ensemble) {
		for barrier := range uint64(20) {
			r, path := rand.New(rand.NewPCG(seed, barrier)), fmt.Sprint("/barrier-", barrier)
			size := 2 + r.IntN(5)
			within := func(most time.Duration) time.Duration { return time.Duration(r.Int64N(int64(most))) }
			ctx, cancel := context.WithCancel(e.Context())
			var entering, inside, working atomic.Int32
			var running sync.WaitGroup
			for range size + r.IntN(2*size) {
				do, crash, err := e.m[e.ids[r.IntN(len(e.ids))]].Participant(ctx, path, size)
				testkit.Must(e, err)
				arrival, work := 100*time.Millisecond+within(4*time.Millisecond), within(3*time.Millisecond)
				if r.IntN(4) == 0 {
					time.AfterFunc(arrival+within(10*time.Millisecond), func() { crash() })
				}
				running.Go(func() {
					defer crash()
					time.Sleep(arrival)
					phase := &entering
					phase.Add(1)
					do(ctx, func(ctx context.Context) error {
						entering.Add(-1)
						phase = &inside
						phase.Add(1)
						defer working.Add(-1)
						if n := working.Add(1); int(n) > size {
							e.Errorf("%s: %d work, want at most %d", path, n, size)
						}
						wait.Sleep(ctx, work)
						return nil
					})
					phase.Add(-1)
				})
			}
			time.Sleep(500 * time.Millisecond)
			if int(entering.Load()) >= size || inside.Load() > 0 {
				e.Errorf("%s, size %d: %d wait to enter, and %d to leave", path, size, entering.Load(), inside.Load())
			}
			cancel()
			running.Wait()
		}
	})
}
