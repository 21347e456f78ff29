// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"context"
	"net"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

// This file has the code of docs/clients.md.

func asClient(ctx context.Context, servers []string, runImport func(context.Context, *recipes.Held) error) error {
	client, err := wire.Open(ctx, wire.ClientConfig{Servers: servers}) // such as "a:2181", "b:2181", "c:2181"
	if err != nil {
		return err
	}
	defer client.Close()
	return recipes.NewLock(client, "/locks/import").Do(ctx, runImport)
}

func TestClientsGuideRuns(t *testing.T) {
	m, err := zk.Open(t.Context(), zk.Config{})
	must(t, err)
	defer m.Close()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	server := &wire.Server{Member: m}
	go server.Serve(listener)
	defer server.Close()

	var holders []recipes.Contender
	must(t, asClient(t.Context(), []string{listener.Addr().String()}, func(ctx context.Context, _ *recipes.Held) error {
		holders, err = recipes.NewLock(m, "/locks/import").Contenders(ctx)
		return err
	}))
	if len(holders) != 1 {
		t.Errorf("the member sees %d holders, want 1", len(holders))
	}
}
