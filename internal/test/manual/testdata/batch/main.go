// SPDX-License-Identifier: Apache-2.0

// Batch is one of three processes that work off a queue, and exit. It has the
// snippets of "Run a program that finishes" in docs/deploy.md.
//
//	batch DIR ADDR ADDRS RUN JOBS
//
// It adds that many jobs, if there are any, and prints each job that it has done.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"strconv"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

func finish(ctx context.Context, m *zk.Member, server *wire.Server, run string, work func(context.Context) error) error {
	err := recipes.NewDoubleBarrier(m, "/app/round/"+run, 3).Do(ctx, work) // returns when all three are done
	grace, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	err = errors.Join(err, server.Shutdown(grace)) // the port first, if you have one
	return errors.Join(err, m.Shutdown(grace))
}

func drain(ctx context.Context, m *zk.Member, run string, send func(context.Context, *recipes.Message[string]) error) error {
	mail := recipes.NewQueue[string](m, "/app/mail")
	filled := recipes.NewLatch(m, "/app/filled/"+run, 1) // the producer counts down at its end, also if it fails
	empty := errors.New("the queue is empty")
	working, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	go func() {
		err := filled.Wait(working)
		for err == nil {
			time.Sleep(100 * time.Millisecond)
			var left int
			if left, err = mail.Len(working); err == nil && left == 0 {
				err = empty
			}
		}
		stop(err)
	}()
	if err := mail.Work(working, 8, recipes.Retry[string]{}, send); !errors.Is(err, empty) {
		return err
	}
	return nil
}

func produce(ctx context.Context, m *zk.Member, run string, jobs int) (err error) {
	for i := 0; i < jobs && err == nil; i++ {
		err = recipes.NewQueue[string](m, "/app/mail").Put(ctx, fmt.Sprint(run, i))
	}
	_, counted := recipes.NewLatch(m, "/app/filled/"+run, 1).CountDown(ctx)
	return errors.Join(err, counted)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	ctx, run := context.Background(), os.Args[4]
	jobs, err := strconv.Atoi(os.Args[5])
	check(err)
	m, err := zk.Open(ctx, zk.Config{Dir: os.Args[1], Addr: os.Args[2], Discover: discover.Names(os.Args[3])})
	check(err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	server := &wire.Server{Member: m}
	go server.Serve(listener)
	check(finish(ctx, m, server, run, func(ctx context.Context) error {
		if jobs > 0 {
			if err := produce(ctx, m, run, jobs); err != nil {
				return err
			}
		}
		return drain(ctx, m, run, func(_ context.Context, job *recipes.Message[string]) error {
			fmt.Println(job.Value)
			return nil
		})
	}))
}
