// SPDX-License-Identifier: Apache-2.0

// Command process is a member or a worker, and is compiled with each release.
//
//	process member ID DIR PORT ID=ADDR...
//	process worker PORT...
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"os/signal"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	run := map[string]func(context.Context, []string) error{"member": member, "worker": worker}[os.Args[1]]
	err := run(ctx, os.Args[2:])
	if stop(); err != nil {
		log.Fatal(err)
	}
}

func member(ctx context.Context, args []string) error {
	cfg := zk.Config{ID: args[0], Dir: args[1]}
	for _, peer := range args[3:] {
		id, addr, _ := strings.Cut(peer, "=")
		cfg.Peers = append(cfg.Peers, zk.Peer{ID: id, Addr: addr})
	}
	m, err := zk.Open(ctx, cfg)
	if err != nil {
		return err
	}
	defer m.Close()
	l, err := net.Listen("tcp", args[2])
	if err != nil {
		return err
	}
	port := &wire.Server{Member: m}
	defer port.Close()
	go port.Serve(l)
	if err := m.Ready(ctx); err != nil {
		return err
	}
	fmt.Println("ready")
	select {
	case <-ctx.Done():
	case <-m.Done():
	}
	return m.Err()
}

// worker prints each job of /jobs that it runs. The job "bad" always fails.
func worker(ctx context.Context, ports []string) error {
	client, err := wire.Open(ctx, wire.ClientConfig{Servers: ports})
	if err != nil {
		return err
	}
	defer client.Close()
	retry := recipes.Retry[string]{Times: 2, After: 10 * time.Millisecond, Failed: recipes.NewQueue[string](client, "/dead")}
	err = recipes.NewQueue[string](client, "/jobs").Work(ctx, 1, retry, func(_ context.Context, m *recipes.Message[string]) error {
		fmt.Println(m.Value + m.OrderKey())
		if m.Value == "bad" {
			return errors.New("bad job")
		}
		return nil
	})
	if recipes.Ended(ctx, err) {
		return nil
	}
	return err
}
