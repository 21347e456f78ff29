// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testkit"
)

type racer interface {
	PutRaced(ctx context.Context, how string, jobs int) error
	Race(ctx context.Context, how string, handle func(job int)) error
}

// The consumers of one release may take places that those of the other ignore.
func TestReleasesRaceForTheSameJobs(t *testing.T) {
	for _, how := range []string{"Work", "Take", "sharded"} {
		run(t, how+" ", "new1 old2 new3", func(e *ensemble) {
			const jobs, consumers = 600, 6
			for _, m := range e.m {
				m.SlowDisk(time.Millisecond)
			}
			testkit.Must(e, e.m["old2"].(racer).PutRaced(e.Context(), how, jobs))
			var mu sync.Mutex
			runs, shares := map[int]int{}, map[string]int{}
			ctx, stop := context.WithTimeout(e.Context(), 10*time.Second)
			defer stop()
			var all sync.WaitGroup
			for id, m := range e.m {
				for range consumers {
					all.Go(func() {
						err := m.(racer).Race(ctx, how, func(job int) {
							time.Sleep(time.Duration(job%100) * time.Millisecond)
							mu.Lock()
							defer mu.Unlock()
							runs[job]++
							shares[id]++
						})
						if ctx.Err() == nil {
							e.Error(err)
						}
					})
				}
			}
			all.Wait()
			for job := range jobs {
				if runs[job] != 1 {
					e.Errorf("job %d has run %d times, want once", job, runs[job])
				}
			}
			if e.Logf("the members ran %v jobs", shares); len(shares) != len(e.ids) {
				e.Error("want some jobs on each member")
			}
		})
	}
}
