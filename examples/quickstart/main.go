// SPDX-License-Identifier: Apache-2.0

// Command quickstart is the first program in README.md. It opens a single
// member that stores its data on disk, and creates a sequential znode. Run it
// twice, and the number in the znode's name goes up:
//
//	go run ./examples/quickstart
//
// The member keeps its data in ./data.
package main

import (
	"context"
	"fmt"
	"log"

	"github.com/zk/zk"
)

func main() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{Dir: "data"})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()
	s, err := m.Session(ctx)
	if err != nil {
		log.Fatal(err)
	}
	z, err := s.Create(ctx, "/runs/run-", []byte("hello"), zk.Sequential|zk.Parents)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("created", z.Path)
}
