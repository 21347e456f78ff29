// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// This worker is stopped during its last job. A job that keeps failing moves to
// the dead-letter queue.
func ExampleQueue_Work() {
	ctx, stop := context.WithCancel(context.Background())
	m, err := zk.Open(ctx, zk.Config{}) // one member, in memory
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()
	jobs, failed := recipes.NewQueue[string](m, "/jobs"), recipes.NewQueue[string](m, "/failed")
	if err := jobs.PutAll(ctx, "resize cat.jpg", "resize nothing", "resize dog.jpg"); err != nil {
		log.Fatal(err)
	}
	again := recipes.Retry[string]{After: time.Second, Times: 1, Failed: failed}
	err = jobs.Work(ctx, 1, again, func(ctx context.Context, job *recipes.Message[string]) error {
		switch job.Value {
		case "resize nothing":
			return errors.New("no such image")
		case "resize dog.jpg":
			stop() // as SIGTERM does
		}
		fmt.Println(job.Value)
		return nil
	})
	fmt.Println("stopped:", recipes.Ended(ctx, err))
	left, _ := jobs.Len(context.Background())
	aside, _ := failed.Len(context.Background())
	fmt.Println(left, "left,", aside, "put aside")
	// Output:
	// resize cat.jpg
	// resize dog.jpg
	// stopped: true
	// 0 left, 1 put aside
}

// This job resumes after its lock is force-released.
func ExampleAgain() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{}) // one member, in memory
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()
	lock, turns := recipes.NewLock(m, "/report"), 0
	err = recipes.Again(ctx, func(ctx context.Context) error {
		return lock.Do(ctx, func(ctx context.Context, h *recipes.Held) error {
			turns++
			if turns > 1 {
				return nil
			}
			line, err := lock.Contenders(ctx)
			if err == nil {
				err = lock.Break(ctx, line[0]) // an operator force-releases the lock
			}
			<-ctx.Done()
			return err
		})
	})
	fmt.Println(turns, err)
	// Output: 2 <nil>
}

// If an error only says that the program was told to stop, there is nothing to
// log.
func ExampleEnded() {
	ctx, stop := context.WithCancel(context.Background())
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	err = recipes.NewLock(m, "/job").Do(ctx, func(ctx context.Context, h *recipes.Held) error {
		stop()
		return ctx.Err()
	})
	fmt.Println(recipes.Ended(ctx, err))
	fmt.Println(recipes.Ended(ctx, errors.New("disk full")))
	// Output:
	// true
	// false
}

// A tool that shows the tree can find out what a znode is for.
func ExamplePartOf() {
	fmt.Println(recipes.PartOf("_c_0b2e9b1e-5d0a-4a55-b4a8-5f3e0c3c0f0a-lock-0000000003") == recipes.PartLocker)
	fmt.Println(recipes.PartOf("config") == recipes.PartNone)
	// Output:
	// true
	// true
}

// An operator looks at a dead letter, and redrives it once the cause is fixed.
func ExampleQueue_Redrive() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{}) // one member, in memory
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()
	jobs, dead := recipes.NewQueue[string](m, "/mail"), recipes.NewQueue[string](m, "/mail-dead")
	for range 2 {
		added, err := jobs.Enqueue(ctx, "welcome Ada", recipes.EnqueueOptions{Key: "welcome/ada"})
		fmt.Println("added:", added, err)
	}
	working, stop := context.WithCancel(ctx)
	defer stop()
	go func() { // ends the work once there is a dead letter
		defer stop()
		if letter, err := dead.Receive(working); err == nil {
			letter.Close()
		}
	}()
	jobs.Work(working, 1, recipes.Retry[string]{Times: 1, Failed: dead}, func(context.Context, *recipes.Message[string]) error {
		return errors.New("smtp is down")
	})
	for job, err := range dead.Jobs(ctx, "") {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%q from %s, attempt %d: %s\n", job.Value, job.Source, job.Attempts, job.Error)
	}
	moved, err := dead.Redrive(ctx, nil)
	fmt.Println("redriven:", moved, err)
	// Output:
	// added: true <nil>
	// added: false <nil>
	// "welcome Ada" from /mail, attempt 1: smtp is down
	// redriven: 1 <nil>
}

// A job with an id can be followed from any instance, and keeps its result.
func ExampleQueue_Job() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{}) // one member, in memory
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()
	jobs := recipes.NewQueue[string](m, "/jobs")
	if _, err := jobs.Enqueue(ctx, "cat.jpg", recipes.EnqueueOptions{ID: "upload-7", Keep: time.Hour}); err != nil {
		log.Fatal(err)
	}
	job, err := jobs.Job(ctx, "upload-7")
	fmt.Println(job.Status, err)

	working, stop := context.WithCancel(ctx)
	jobs.Work(working, 1, recipes.Retry[string]{}, func(_ context.Context, job *recipes.Message[string]) error {
		job.Result = []byte("small-" + job.Value)
		stop()
		return nil
	})
	job, err = jobs.Job(ctx, "upload-7")
	fmt.Println(job.Status, string(job.Result), err)
	// Output:
	// waiting <nil>
	// done small-cat.jpg <nil>
}
