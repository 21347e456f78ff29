// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// PART-L6. The instance that flaps takes no shard, so any that it is given has
// no owner.
func TestPartitionerAssignsWhileAnInstanceFlaps(t *testing.T) {
	for name, flap := range map[string]struct {
		up, down       time.Duration
		newID, crashes bool
	}{
		"faster than Quiet":  {up: 700 * time.Millisecond, down: 700 * time.Millisecond},
		"with new ids":       {up: 700 * time.Millisecond, down: 100 * time.Millisecond, newID: true},
		"slower than Quiet":  {up: 1500 * time.Millisecond, down: 200 * time.Millisecond},
		"leaving its znodes": {up: 1500 * time.Millisecond, crashes: true},
	} {
		t.Run(name, func(t *testing.T) {
			onShardWorld(t, func(t *testing.T, ctx context.Context, w *shardWorld) {
				a, s := w.instance("a"), w.session()
				defer runShards(t, ctx, a, keepItem)()
				stopB := runShards(t, ctx, w.instance("b"), keepItem)
				w.owns(a, 2*time.Second, len(shareOf("a", "b")))
				var over atomic.Bool
				var flapping sync.WaitGroup
				flapping.Go(func() {
					for n := 0; !over.Load(); n++ {
						id := "c"
						if flap.newID {
							id = fmt.Sprint("c", n)
						}
						seat := w.seat(s, id)
						time.Sleep(flap.up)
						if flap.crashes {
							flapping.Go(func() { time.Sleep(shardTimeout); seat.Close() })
						} else {
							seat.Close()
						}
						time.Sleep(flap.down)
					}
				})
				time.Sleep(4 * time.Second)
				stopB()
				w.owns(a, 3100*time.Millisecond, 12)
				for range 50 {
					w.owns(a, 300*time.Millisecond, 12)
				}
				if warned := w.log.Has("is flapping"); warned == flap.newID {
					t.Errorf("warned: %v, want %v", warned, !warned)
				}
				over.Store(true)
				flapping.Wait()
				c := w.instance("c") // it has recovered
				defer runShards(t, ctx, c, keepItem)()
				w.owns(c, shardTimeout+11200*time.Millisecond, len(shareOf("c", "a")))
			})
		})
	}
}

// An instance that restarts soon after its start gets its shards as usual.
func TestPartitionerDoesNotTakeARestartForFlapping(t *testing.T) {
	onShardWorld(t, func(t *testing.T, ctx context.Context, w *shardWorld) {
		b := w.instance("b")
		stop := runShards(t, ctx, b, keepItem)
		time.Sleep(time.Minute)
		defer runShards(t, ctx, w.instance("a"), keepItem)() // it does not know how long b has been here
		for _, pause := range []time.Duration{2 * time.Second, 0, time.Minute} {
			time.Sleep(pause)
			stop()
			stop = runShards(t, ctx, b, keepItem)
			w.owns(b, 1200*time.Millisecond, len(shareOf("b", "a")))
		}
		stop()
	})
}

// The znode that a crash leaves behind is no reason to warn.
func TestPartitionerWarnsOfASharedID(t *testing.T) {
	onShardWorld(t, func(t *testing.T, ctx context.Context, w *shardWorld) {
		crashed := w.seat(w.session(), "a")
		defer runShards(t, ctx, w.instance("a"), keepItem)()
		time.Sleep(shardTimeout)
		must(t, crashed.Close())
		time.Sleep(time.Minute)
		if w.log.Has("share an id") {
			t.Error("it warns after a crash")
		}
		defer runShards(t, ctx, w.instance("a"), keepItem)()
		time.Sleep(2*shardTimeout + time.Second)
		if !w.log.Has("share an id") || !w.log.Has("id=a") {
			t.Error("it does not warn")
		}
	})
}
