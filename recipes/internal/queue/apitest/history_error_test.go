// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// In an outage every job of a backlog stores its error.
func TestRetryStoresLittleOfItsError(t *testing.T) {
	for _, row := range []struct {
		name, id, text string
		kept           int // bytes
	}{
		{"at the limit", "", strings.Repeat("x", 256), 256},
		{"one more", "", strings.Repeat("x", 257), 256},
		{"escapes count", "", strings.Repeat("<", 5000), 256 / len(`\u003c`)},
		{"no rune is split", "", strings.Repeat("€", 5000), 255},
		{"a job with an id", "a", strings.Repeat("<", 5000), 4096},
	} {
		t.Run(row.name, func(t *testing.T) {
			log := &logged{}
			bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				q := recipes.NewQueue[string](session(t, ctx, c.Member(0)), "/jobs")
				enqueue(t, ctx, q, "x", recipes.EnqueueOptions{ID: row.id}, true)
				fail := func(context.Context, *textMessage) error { return errors.New(row.text) }
				defer startWork(t, ctx, q, 1, recipes.Retry[string]{After: time.Hour}, fail)()
				var got string
				eventually(t, "no error is stored", func() bool {
					for _, job := range listJobs(t, ctx, q) {
						got = job.Error
					}
					return got != ""
				})
				if got != row.text[:row.kept] {
					t.Errorf("got %d bytes: %.20q, want the first %d", len(got), got, row.kept)
				}
				eventually(t, "the log lacks the whole error", func() bool { return log.Has(row.text) })
			})
		})
	}
}
