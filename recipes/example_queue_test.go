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

// A job stays in the queue until a handler has returned nil for it.
func ExampleQueue() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	type mail struct{ To, Text string }
	outbox := recipes.NewQueue[mail](m, "/outbox")
	add := func(job mail, opt recipes.EnqueueOptions) {
		if _, err := outbox.Enqueue(ctx, job, opt); err != nil {
			log.Fatal(err)
		}
	}
	add(mail{"ann", "hello"}, recipes.EnqueueOptions{})
	add(mail{"bob", "urgent"}, recipes.EnqueueOptions{Priority: -1}) // lower values run first
	add(mail{"cat", "bye"}, recipes.EnqueueOptions{})

	// Work runs until its context is done. This example stops at the last job.
	working, stop := context.WithCancel(ctx)
	defer stop()
	err = outbox.Work(working, 1, recipes.Retry[mail]{}, func(_ context.Context, job *recipes.Message[mail]) error {
		fmt.Println(job.Value.To, job.Value.Text)
		if job.Value.Text == "bye" {
			stop()
		}
		return nil // an error would retry the job
	})
	if !recipes.Ended(working, err) {
		log.Fatal(err)
	}
	// Output:
	// bob urgent
	// ann hello
	// cat bye
}

// The result is stored if, and only if, the job is removed.
func ExampleMessage_AckWith() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	jobs := recipes.NewQueue[string](m, "/jobs")
	if err := jobs.Put(ctx, "job 1"); err != nil {
		log.Fatal(err)
	}
	msg, err := jobs.Receive(ctx)
	if err != nil {
		log.Fatal(err)
	}
	// The result is stored if and only if the job is acknowledged, whatever fails.
	if err := msg.AckWith(ctx, zk.OpCreate("/result", []byte("done"), zk.Persistent)); err != nil {
		log.Fatal(err)
	}
	data, _, err := msg.Session().Get(ctx, "/result")
	_, left, _ := jobs.TryTake(ctx)
	fmt.Println(string(data), err, left)
	// Output: done <nil> false
}
