// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// This function's delay grows by a fixed step, and does not double.
func ExampleRetryAfter() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	m, err := zk.Open(ctx, zk.Config{}) // one member, in memory
	if err != nil {
		log.Panic(err)
	}
	defer m.Close()

	mail := recipes.NewQueue[string](m, "/mail")
	if err := mail.Put(ctx, "ada"); err != nil {
		log.Panic(err)
	}
	err = mail.Work(ctx, 1, recipes.Retry[string]{}, func(_ context.Context, job *recipes.Message[string]) error {
		fmt.Println("attempt", job.Attempt())
		if job.Attempt() < 3 {
			return recipes.RetryAfter(time.Duration(job.Attempt())*10*time.Millisecond, "mailbox is busy")
		}
		stop()
		return nil
	})
	if !recipes.Ended(ctx, err) {
		log.Panic(err)
	}
	// Output:
	// attempt 1
	// attempt 2
	// attempt 3
}

// A process without package admin can report its stuck jobs itself.
func ExampleStuckJobs() {
	stuck := recipes.StuckJobs(nil) // those of this process's clients
	fmt.Println(stuck["/mail"], "stuck jobs in /mail")
	// Output: 0 stuck jobs in /mail
}
