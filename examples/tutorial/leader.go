// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"log"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// watchBacklog takes part in a leader election until ctx is canceled. While this
// instance is the leader, it logs the length of the queue once a minute.
func watchBacklog(ctx context.Context, m *zk.Member) error {
	election := recipes.NewElection(m, "/mailer/leader")
	return election.Run(ctx, []byte(m.ID()), func(ctx context.Context, _ *recipes.Leadership) error {
		for {
			if stats, err := mails(m).Stats(ctx); err == nil {
				log.Printf("leading, with %d mails in the queue", stats.Jobs)
			}
			select {
			case <-time.After(time.Minute):
			case <-ctx.Done(): // leadership was lost, or the instance is stopping
				return ctx.Err()
			}
		}
	})
}
