// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// runReports makes a report for each tick, on one of the instances. If that one
// crashes, another makes the report again. The tick is the mail's key, so it is
// queued once all the same. In the console you can pause the job, or run it now.
func runReports(ctx context.Context, m *zk.Member, j jobs) error {
	reports := recipes.NewCron(m, "/service/report", j.schedule)
	return reports.Run(ctx, func(ctx context.Context, tick *recipes.Tick) error {
		text, err := j.report(ctx, tick)
		if err != nil {
			return err
		}
		once := recipes.EnqueueOptions{Key: "report " + tick.Time.String()}
		_, err = outbox(tick.Fenced()).Enqueue(ctx, mail{To: "ops@example.com", Text: text}, once)
		return err
	})
}

func makeReport(_ context.Context, tick *recipes.Tick) (string, error) {
	return "All is well at " + tick.Time.Format(time.DateTime), nil
}
