// SPDX-License-Identifier: Apache-2.0

// Holder connects as a client, takes a lock, says so, and releases it.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

func main() {
	ctx := context.Background()
	client, err := wire.Open(ctx, wire.ClientConfig{Servers: os.Args[1:]})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	if _, err := recipes.NewLock(client, "/holder").Acquire(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println("held")
}
