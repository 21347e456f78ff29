// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// runReports makes a report on one of the instances at each scheduled time
// (tick), and queues it as mail. If that instance crashes, another instance
// makes the report again. The mail is still queued only once, because its
// deduplication key is the tick's time. In the console you can pause the
// schedule, or trigger a run.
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
