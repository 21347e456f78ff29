// SPDX-License-Identifier: Apache-2.0

// Command primitives runs the code shown in docs/primitives.md: a list of live
// members, a barrier and a queue, all built directly on a session, without
// package recipes. Three goroutines play the part of three instances, and the
// tree is kept in memory:
//
//	go run ./examples/primitives
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync"

	"github.com/zk/zk"
)

var workers = []string{"a", "b", "c"}

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		return err
	}
	defer m.Close()
	s, err := m.Session(ctx)
	if err != nil {
		return err
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var all sync.WaitGroup
	for _, name := range workers {
		all.Go(func() {
			work := func(ctx context.Context) error { return consume(ctx, s, name) }
			if err := join(ctx, s, "/live/"+name, work); err != nil {
				fail(err)
			}
		})
	}
	if err := produce(ctx, s); err != nil {
		fail(err)
	}
	all.Wait()
	return context.Cause(ctx)
}

// produce waits until all workers are live, and then enqueues one item for each
// worker.
func produce(ctx context.Context, s *zk.Session) error {
	following, stop := context.WithCancel(ctx)
	defer stop()
	err := follow(following, s, "/live", func(names []string) {
		if len(names) == len(workers) {
			fmt.Println("live:", names)
			stop()
		}
	})
	if !errors.Is(err, context.Canceled) {
		return err
	}
	q, err := openQueue(ctx, s, "/items")
	for i := 0; i < len(workers) && err == nil; i++ {
		err = q.put(ctx, fmt.Append(nil, "item ", i))
	}
	return err
}

// consume takes one item from the queue, and then waits at a barrier until
// every other worker has taken an item too.
func consume(ctx context.Context, s *zk.Session, name string) error {
	q, err := openQueue(ctx, s, "/items")
	if err != nil {
		return err
	}
	item, err := q.take(ctx)
	if err != nil {
		return err
	}
	fmt.Printf("took %s\n", item)
	if err := meet(ctx, s, "/done", name, len(workers)); err != nil {
		return err
	}
	fmt.Println(name, "has passed the barrier")
	return nil
}
