// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

type mail struct{ To, Text string }

// sender delivers a mail. The test has its own.
type sender func(context.Context, mail) error

func mails(s zk.SessionSource) *recipes.Queue[mail] {
	return recipes.NewQueue[mail](s, "/mailer/mail")
}

// sendMails works on four jobs at a time, until ctx is canceled.
func sendMails(ctx context.Context, m *zk.Member, send sender) error {
	live, err := storedSettings(m).Live(ctx) // waits for a quorum
	if err != nil {
		return err
	}
	retry := recipes.Retry[mail]{
		Times:   12, // attempts, which span about 35 minutes
		Failed:  recipes.NewQueue[mail](m, "/mailer/dead"),
		Timeout: time.Minute,     // for each attempt
		Grace:   5 * time.Second, // to finish at shutdown
	}
	return mails(m).Work(ctx, 4, retry, func(ctx context.Context, job *recipes.Message[mail]) error {
		return send(ctx, mail{To: job.Value.To, Text: live.Get().Greeting + ", " + job.Value.Text})
	})
}
