// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// sendReports enqueues a report every day at 02:30 UTC, until ctx is canceled.
func sendReports(ctx context.Context, m *zk.Member) error {
	nightly := recipes.NewCron(m, "/mailer/report", recipes.Daily(2, 30))
	return nightly.Run(ctx, func(ctx context.Context, tick *recipes.Tick) error {
		once := recipes.EnqueueOptions{Key: "report " + tick.Time.String()}
		_, err := mails(tick.Fenced()).Enqueue(ctx, mail{To: "ops", Text: "all is well"}, once)
		return err
	})
}
