// SPDX-License-Identifier: Apache-2.0

// Command lock runs a job on exactly one of three instances, under a
// distributed lock. Start it in three terminals:
//
//	go run ./examples/lock -port 7001
//	go run ./examples/lock -port 7002
//	go run ./examples/lock -port 7003
//
// If you stop the instance that runs the job, another instance takes over. If
// you stop the instances cleanly, each of the three exits within 2 s. If you
// kill two of them instead, the third has no quorum, which it needs to release
// the lock. When you stop it, it waits about 12 s for a quorum before it exits.
//
// Each instance keeps its data in ./data-PORT.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/recipes"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	port := flag.String("port", "7001", "7001, 7002 or 7003")
	flag.Parse()
	m, err := zk.Open(ctx, zk.Config{
		Dir: "data-" + *port, Addr: "127.0.0.1:" + *port,
		Discover: discover.Names("127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003"),
	})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Shutdown(context.Background())

	lock := recipes.NewLock(m, "/jobs/report")
	err = recipes.Again(ctx, func(ctx context.Context) error {
		return lock.Do(ctx, func(ctx context.Context, _ *recipes.Held) error {
			fmt.Println(*port, "runs the job")
			<-ctx.Done() // the work goes here: ctx ends when the lock is lost, or the program is told to stop
			return ctx.Err()
		})
	})
	if !recipes.Ended(ctx, err) {
		log.Print(err)
	}
}
