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

func ExampleDaily() {
	noon := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	fmt.Println(recipes.Daily(2, 30).Next(noon))
	// Output: 2030-01-02 02:30:00 +0000 UTC
}

func ExampleEvery() {
	now := time.Date(2030, 1, 1, 12, 7, 0, 0, time.UTC)
	fmt.Println(recipes.Every(15 * time.Minute).Next(now))
	// Output: 2030-01-01 12:15:00 +0000 UTC
}

// A tool lists a queue without knowing the type of its jobs.
func ExampleOpenQueue() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{}) // one member, in memory
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()
	if err := recipes.NewQueue[[]int](m, "/jobs").Put(ctx, []int{1, 2}); err != nil {
		log.Fatal(err)
	}
	raw, err := recipes.OpenQueue(ctx, m, "/jobs", 0)
	if err != nil {
		log.Fatal(err)
	}
	for job, err := range raw.Jobs(ctx, "") {
		fmt.Println(string(job.Data), err)
	}
	// Output: [1,2] <nil>
}

func ExampleTimings() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{}) // one member, in memory
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()
	err = recipes.NewLock(m, "/users/ann").Do(ctx, func(context.Context, *recipes.Held) error { return nil })
	if err != nil {
		log.Fatal(err)
	}
	for _, t := range recipes.Timings(m) {
		fmt.Println(t.Kind, t.Path, t.Outcome, t.Durations.Count)
	}
	// Output: lock /users ok 1
}
