// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func TestStuckJobIsLoggedAndCounted(t *testing.T) {
	const limit = 10 * time.Second
	for name, row := range map[string]struct {
		retry         recipes.Retry[string]
		shutdown, ack bool
		cause         string // "" if the job is not stuck
	}{
		"timeout":           {retry: recipes.Retry[string]{Timeout: limit}, cause: "context deadline exceeded"},
		"shutdown":          {retry: recipes.Retry[string]{Grace: limit}, shutdown: true, cause: "context canceled"},
		"both":              {retry: recipes.Retry[string]{Timeout: limit, Grace: time.Hour}, shutdown: true, cause: "context deadline exceeded"},
		"a long job":        {},
		"after its own Ack": {ack: true},
	} {
		t.Run(name, func(t *testing.T) {
			log := &logged{}
			bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				m := c.Member(0)
				jobs, began, finish := recipes.NewQueue[string](m, "/mail"), make(chan struct{}), make(chan struct{})
				enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: "ada"}, true)
				working, shutDown := context.WithCancel(ctx)
				defer shutDown()
				done := started(1, func(int) error {
					return jobs.Work(working, 2, row.retry, func(ctx context.Context, job *textMessage) (err error) {
						if row.ack {
							err = job.Ack(ctx)
						}
						close(began)
						<-finish
						return err
					})
				})
				soon(t, "the job does not start", began)
				if row.shutdown {
					shutDown()
				}
				wantStuck := func(when string, counted, logged bool) {
					t.Helper()
					synctest.Wait()
					got := recipes.StuckJobs(m)
					if (got["/mail"] == 1) != counted || (len(got) > 0) != counted || log.Has("job is stuck") != logged {
						t.Errorf("%s: got %v and the log %q, want it counted: %v, and logged: %v", when, got, log.String(), counted, logged)
					}
				}
				time.Sleep(limit + 4*time.Second)
				wantStuck("while it may clean up", false, false)
				time.Sleep(2 * time.Second)
				stuck := row.cause != ""
				wantStuck("after that", stuck, stuck)
				if stuck && !(log.Has("queue=/mail") && log.Has("ada") && log.Has(row.cause)) {
					t.Errorf("got the log %q, want the queue, the id and %q", log.String(), row.cause)
				}
				close(finish)
				shutDown()
				wants(t, soon(t, "Work does not return", done), context.Canceled)
				wantStuck("after it has returned", false, stuck)
			})
		})
	}
}
