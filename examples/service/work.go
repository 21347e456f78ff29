// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"log"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

func queue(m *zk.Member) *recipes.Queue[string] { return recipes.NewQueue[string](m, "/service/work") }

// work processes the queue, four jobs at a time. Another instance takes over
// the jobs of one that has crashed, and a failed job is retried after ten
// seconds.
func work(ctx context.Context, m *zk.Member, do func(context.Context, string) error) error {
	return queue(m).Work(ctx, 4, recipes.Retry[string]{After: 10 * time.Second},
		func(ctx context.Context, job *recipes.Message[string]) error {
			return do(ctx, job.Value)
		})
}

func resize(_ context.Context, picture string) error {
	log.Print("resized ", picture)
	return nil
}
