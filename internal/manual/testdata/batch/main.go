// SPDX-License-Identifier: Apache-2.0

// Batch is one of three processes that work off a queue, and exit. It has the
// snippets of "Run a program that finishes" in docs/deploy.md.
//
//	batch DIR ADDR ADDRS RUN JOBS
//
// It adds that many jobs, if there are any, and prints each job that it has done.
package main

import (
	"cmp"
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
	err = errors.Join(err, server.Shutdown(grace)) // if you serve clients
	return errors.Join(err, m.Shutdown(grace))
}

func drain(ctx context.Context, m *zk.Member, run string, send func(context.Context, *recipes.Message[string]) error) error {
	mail := recipes.NewQueue[string](m, "/app/mail")
	filled := recipes.NewLatch(m, "/app/filled/"+run, 1) // the producer counts down after its last job
	empty := errors.New("the queue is empty")
	working, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	go func() {
		err := filled.Wait(working)
		for left := 1; left > 0 && err == nil; left, err = mail.Len(working) {
			time.Sleep(100 * time.Millisecond)
		}
		stop(cmp.Or(err, empty))
	}()
	if err := mail.Work(working, 8, recipes.Retry[string]{}, send); !errors.Is(err, empty) {
		return err
	}
	return nil
}

func produce(ctx context.Context, m *zk.Member, run string, jobs int) error {
	for i := range jobs {
		if err := recipes.NewQueue[string](m, "/app/mail").Put(ctx, fmt.Sprint(run, i)); err != nil {
			return err
		}
	}
	_, err := recipes.NewLatch(m, "/app/filled/"+run, 1).CountDown(ctx)
	return err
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
			check(produce(ctx, m, run, jobs))
		}
		return drain(ctx, m, run, func(_ context.Context, job *recipes.Message[string]) error {
			fmt.Println(job.Value)
			return nil
		})
	}))
}
