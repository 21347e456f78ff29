// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/zk/zk/zktest"
)

// loseLeaderHosts has one leader after the other vanish without closing a
// connection, while all members write. Raft's random timeouts can split a vote
// now and then, so only the median has a tight bound (D17).
func (e *memberRun) loseLeaderHosts() error {
	var waits []time.Duration
	for range 9 {
		l, err := e.leader()
		if err != nil {
			return err
		}
		e.h.note("the host of %s vanishes", zktest.Name(l))
		e.c.Isolate(l)
		took, err := e.writeThrough(e.any(e.others(l)), 10*time.Second)
		if err != nil {
			return err
		}
		waits = append(waits, took)
		if err := e.heal(); err != nil {
			return err
		}
		sleep(e.whole, e.upTo(time.Second))
	}
	slices.Sort(waits)
	if waits[len(waits)/2] > 1400*time.Millisecond {
		return fmt.Errorf("writes waited for %v", waits)
	}
	return nil
}
