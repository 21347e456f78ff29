// SPDX-License-Identifier: Apache-2.0

// Command quickstart is the first program of README.md: one durable member, one
// session, one znode. Run it twice, and it knows how often it has run:
//
//	go run ./examples/quickstart
//
// Its data is kept in the directory data below the current one.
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
