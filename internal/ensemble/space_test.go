// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/transport/memnet"
)

// logWithSpares notes how much room it was last asked for.
type logWithSpares struct {
	*raft.InmemStore
	need atomic.Int64
}

func (l *logWithSpares) MakeRoom(need int64) { l.need.Store(need) }

// Even an idle member keeps telling its log how much room the next snapshot needs,
// because another program may fill the volume at any time (D43).
func TestLogIsAskedForRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &logWithSpares{InmemStore: raft.NewInmemStore()}
		m := several(t, t.Context(), memnet.New(1), "a", func(p *plan) { p.disk = log })[0]
		const size = 100_000
		if _, err := m.Writes.Request(t.Context(), "create", filled("/a", size)); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			time.Sleep(2 * time.Second)
			if need := log.need.Swap(0); need < size+scarceBytes {
				t.Errorf("it asks for %d bytes, want at least %d", need, size+scarceBytes)
			}
		}
	})
}
