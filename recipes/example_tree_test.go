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

// With a Tree you can read and write znodes, and there is no session to look
// after.
func ExampleTree() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	app := recipes.NewTree(m, "/app")
	if err := app.Put(ctx, "/greeting", []byte("hello")); err != nil {
		log.Fatal(err)
	}
	data, stat, err := app.Get(ctx, "/greeting")
	fmt.Println(string(data), stat.Version, err)
	// Output:
	// hello 0 <nil>
}

// This allows ten calls an hour, in all instances together.
func ExampleRate() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	calls := recipes.NewRate(m, "/calls", 10, time.Hour)
	for range 2 {
		ok, err := calls.Take(ctx, 6)
		fmt.Println(ok, err)
	}
	// Output:
	// true <nil>
	// false <nil>
}

// Allow tells a caller what is left, and when to come back.
func ExampleRate_Allow() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	calls := recipes.NewRate(m, "/plans/free/ann", 2, 24*time.Hour)
	for range 3 {
		got, err := calls.Allow(ctx, 1)
		fmt.Println(got.OK, got.Remaining, got.RetryAfter.Round(time.Hour), err)
	}
	// Output:
	// true 1 0s <nil>
	// true 0 0s <nil>
	// false 0 12h0m0s <nil>
}

// The current configuration is always available, without waiting and without an
// error.
func ExampleValue_Live() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	workers := recipes.NewValue[int](m, "/workers")
	workers.Default = 4
	live, err := workers.Live(ctx)
	if err != nil {
		log.Fatal(err)
	}
	changed := live.Changed()
	fmt.Println(live.Get())
	if err := workers.Set(ctx, 8); err != nil {
		log.Fatal(err)
	}
	<-changed
	fmt.Println(live.Get())
	// Output:
	// 4
	// 8
}

// Do acquires and releases any kind of lock. Here it is a unit of a semaphore.
func ExampleDo() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	downloads := recipes.NewSemaphore(m, "/downloads", 3)
	err = recipes.Do(ctx, downloads.Acquire, func(ctx context.Context, h *recipes.Held) error {
		fmt.Println("downloading", ctx.Err())
		return nil
	})
	fmt.Println(err)
	// Output:
	// downloading <nil>
	// <nil>
}
