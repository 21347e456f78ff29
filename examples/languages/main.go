// SPDX-License-Identifier: Apache-2.0

// Command languages increments a shared counter together with a Python program
// and a Java program. Each of the three reads the number, adds one and writes
// it back, which is safe only because all of them use the same lock.
//
//	go run ./examples/languages
//	python3 examples/languages/count.py                  # with kazoo
//	java -cp "$CLASSPATH" examples/languages/Count.java  # with Curator
//
// The Go program serves ZooKeeper's protocol at the address in $ZK_SERVERS, or
// at 127.0.0.1:2181 by default, and the other two programs connect to it. It
// keeps counting until it is interrupted.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, cmp.Or(os.Getenv("ZK_SERVERS"), "127.0.0.1:2181")); !recipes.Ended(ctx, err) {
		log.Fatal(err)
	}
}

func run(ctx context.Context, addr string) error {
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		return err
	}
	defer m.Close()
	tree := recipes.NewTree(m, "/")
	if err := tree.Put(ctx, "/count", []byte("0")); err != nil {
		return err
	}
	port, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	server := &wire.Server{Member: m}
	defer server.Close()
	go server.Serve(port)
	fmt.Println("counting with any client that connects to", port.Addr())

	mine, sum := 0, 0
	lock := recipes.NewLock(m, "/count/lock")
	for err == nil {
		err = lock.Do(ctx, func(ctx context.Context, _ *recipes.Held) error {
			text, _, err := tree.Get(ctx, "/count")
			if err != nil {
				return err
			}
			if sum, err = strconv.Atoi(string(text)); err != nil {
				return err
			}
			// Without the lock, this pause would be long enough for two
			// programs to read the same number.
			time.Sleep(time.Millisecond)
			if err := tree.Put(ctx, "/count", []byte(strconv.Itoa(sum+1))); err != nil {
				return err
			}
			mine, sum = mine+1, sum+1
			return nil
		})
	}
	fmt.Println("counted", mine, "of", sum)
	return err
}
