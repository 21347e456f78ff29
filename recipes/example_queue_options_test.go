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

// Jobs with a delay arrive when they are due, in whatever order they were put.
func ExampleQueue_Enqueue_delay() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	jobs := recipes.NewQueue[string](m, "/jobs")
	if _, err := jobs.Enqueue(ctx, "tomorrow", recipes.EnqueueOptions{Delay: 24 * time.Hour}); err != nil {
		log.Fatal(err)
	}
	if _, err := jobs.Enqueue(ctx, "soon", recipes.EnqueueOptions{Delay: 10 * time.Millisecond}); err != nil {
		log.Fatal(err)
	}
	job, err := jobs.Take(ctx) // waits until one is due
	fmt.Println(job, err)
	_, ok, err := jobs.TryTake(ctx)
	n, _ := jobs.Len(ctx)
	fmt.Println(ok, err, n)

	// Output:
	// soon <nil>
	// false <nil> 1
}

// You can remove a job by its id, as long as nobody has received it.
func ExampleQueue_PutID() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	orders := recipes.NewQueue[string](m, "/orders")
	err = errors.Join(
		orders.PutID(ctx, "two apples", "order-1"),
		orders.PutID(ctx, "a pear", "order-2"),
		orders.PutID(ctx, "and a plum", "order-1"), // ids need not be unique
	)
	if err != nil {
		log.Fatal(err)
	}
	removed, err := orders.Remove(ctx, "order-1")
	fmt.Println(removed, err)
	order, err := orders.Take(ctx)
	fmt.Println(order, err)

	// Output:
	// 2 <nil>
	// a pear <nil>
}

// PutAll puts several jobs next to each other, or none.
func ExampleQueue_PutAll() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	steps := recipes.NewQueue[string](m, "/steps")
	if err := steps.PutAll(ctx, "wash", "cut", "cook"); err != nil {
		log.Fatal(err)
	}
	for range 3 {
		step, err := steps.Take(ctx)
		fmt.Println(step, err)
	}

	// Output:
	// wash <nil>
	// cut <nil>
	// cook <nil>
}

// A queue with MaxItems never has more entries. Producers wait for room.
func ExampleQueue_maxItems() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	jobs := recipes.NewQueue[string](m, "/jobs")
	jobs.MaxItems = 2
	if err := jobs.PutAll(ctx, "a", "b"); err != nil {
		log.Fatal(err)
	}
	short, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
	defer cancel()
	err = jobs.Put(short, "c")
	fmt.Println(errors.Is(err, context.DeadlineExceeded))

	if _, err := jobs.Take(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println(jobs.Put(ctx, "c"))

	// Output:
	// true
	// <nil>
}

// Take removes a job before it returns it. You need not acknowledge it, and
// nobody gets it again.
func ExampleQueue_Take() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	jobs := recipes.NewQueue[string](m, "/jobs")
	if err := jobs.PutAll(ctx, "a", "b"); err != nil {
		log.Fatal(err)
	}
	next, ok, err := jobs.Peek(ctx) // it stays where it is
	fmt.Println(next, ok, err)
	next, err = jobs.Take(ctx)
	fmt.Println(next, err)
	next, ok, err = jobs.TryTake(ctx)
	fmt.Println(next, ok, err)
	_, ok, err = jobs.TryTake(ctx) // Take would wait here
	fmt.Println(ok, err)

	// Output:
	// a true <nil>
	// a <nil>
	// b true <nil>
	// false <nil>
}
