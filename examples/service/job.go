// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"log"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// onOne runs a job on exactly one instance, for as long as the service runs.
// When that instance stops, or is partitioned, the job's context ends and
// another instance takes over.
func onOne(ctx context.Context, m *zk.Member, job func(context.Context) error) error {
	lock := recipes.NewLock(m, "/service/job")
	return recipes.Again(ctx, func(ctx context.Context) error {
		return lock.Do(ctx, func(ctx context.Context, _ *recipes.Held) error { return job(ctx) })
	})
}

func report(ctx context.Context) error {
	log.Print("this instance makes the reports now")
	<-ctx.Done()
	return ctx.Err()
}
