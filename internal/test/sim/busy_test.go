// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk/zktest"
)

// loseBusyMembers has every member write from several goroutines without a
// pause, so that the leader holds entries back for its rounds (D9). Meanwhile
// members are partitioned or killed, the leader among them.
func (e *memberRun) loseBusyMembers() error {
	for fault := range 4 {
		victim, err := e.leader()
		if err != nil {
			return err
		}
		if fault >= 2 {
			victim = e.any(e.others(victim))
		}
		var callers sync.WaitGroup
		ctx, stop := context.WithTimeout(e.whole, 10*time.Second)
		for _, i := range e.members() {
			e.c.SlowDisk(i, 5*time.Millisecond)
			s, err := e.session(ctx, i)
			for range 6 {
				callers.Go(func() {
					for n, err := 0, err; n < 12 && err == nil; n++ {
						err = e.writes.one(ctx, s, "/"+zktest.Name(i))
					}
				})
			}
		}
		sleep(ctx, 10*time.Millisecond+e.upTo(30*time.Millisecond))
		if fault%2 == 0 {
			e.h.note("%s is partitioned while all are busy", zktest.Name(victim))
			e.c.Isolate(victim)
		} else {
			e.h.note("%s is killed while all are busy", zktest.Name(victim))
			err = e.c.Crash(victim)
		}
		if err == nil {
			_, err = e.writeThrough(e.any(e.others(victim)), 10*time.Second)
		}
		stop()
		callers.Wait()
		if err == nil {
			err = e.heal()
		}
		if err != nil {
			return err
		}
	}
	return nil
}
