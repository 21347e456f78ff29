// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"log"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// watchBacklog logs the queue's depth on one instance, until ctx is canceled.
func watchBacklog(ctx context.Context, m *zk.Member) error {
	election := recipes.NewElection(m, "/mailer/leader")
	return election.Run(ctx, []byte(m.ID()), func(ctx context.Context, _ *recipes.Leadership) error {
		for {
			if stats, err := mails(m).Stats(ctx); err == nil {
				log.Printf("leading, with %d mails in the queue", stats.Jobs)
			}
			select {
			case <-time.After(time.Minute):
			case <-ctx.Done(): // the leadership is lost, or the instance stops
				return ctx.Err()
			}
		}
	})
}
