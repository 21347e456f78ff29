// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

type mail struct{ To, Text string }

// sender delivers a mail. It is a parameter so that the test can replace it.
type sender func(context.Context, mail) error

func mails(s zk.SessionSource) *recipes.Queue[mail] {
	return recipes.NewQueue[mail](s, "/mailer/mail")
}

// sendMails sends the mails in the queue, up to four at a time, until ctx is
// canceled.
func sendMails(ctx context.Context, m *zk.Member, send sender) error {
	live, err := storedSettings(m).Live(ctx) // follows the settings until ctx is canceled
	if err != nil {
		return err
	}
	retry := recipes.Retry[mail]{
		Times:   12, // 12 attempts in all, spread over about 35 minutes
		Failed:  recipes.NewQueue[mail](m, "/mailer/dead"),
		Timeout: time.Minute,     // time limit for each attempt
		Grace:   5 * time.Second, // time for running jobs to finish at shutdown
	}
	return mails(m).Work(ctx, 4, retry, func(ctx context.Context, job *recipes.Message[mail]) error {
		return send(ctx, mail{To: job.Value.To, Text: live.Get().Greeting + ", " + job.Value.Text})
	})
}
