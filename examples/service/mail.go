// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"fmt"
	"log"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

type mail struct{ To, Text string }

func outbox(s zk.SessionSource) *recipes.Queue[mail] {
	return recipes.NewQueue[mail](s, "/service/mail")
}

// runMail sends mail, four at a time. One that fails three times, or crashes
// its instance as often, becomes a dead letter. List and redrive those in the
// console.
func runMail(ctx context.Context, m *zk.Member, j jobs) error {
	dead := recipes.NewQueue[mail](m, "/service/mail-dead")
	return outbox(m).Work(ctx, 4, recipes.Retry[mail]{Times: 3, Failed: dead}, j.send)
}

func send(_ context.Context, job *recipes.Message[mail]) error {
	if !strings.Contains(job.Value.To, "@") {
		return fmt.Errorf("%q is not an address", job.Value.To)
	}
	log.Printf("mail to %q: %q", job.Value.To, job.Value.Text)
	return nil
}
