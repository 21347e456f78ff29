// SPDX-License-Identifier: Apache-2.0

// Member is a member that begins an ensemble, and takes orders from its input. A
// test builds it with an earlier release of zk, so it uses only released API.
//
//	member ADDR DIR
//
// It answers each line "get PATH" or "create PATH" with one line.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/zk/zk"
)

func main() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{ID: "released", Addr: os.Args[1], Dir: os.Args[2]})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()
	s, err := m.Session(ctx)
	if err != nil {
		log.Fatal(err)
	}
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		verb, path, _ := strings.Cut(in.Text(), " ")
		var data []byte
		if verb == "create" {
			_, err = s.Create(ctx, path, []byte("released"), zk.Persistent)
		} else {
			data, _, err = s.Get(ctx, path, zk.Linearizable)
		}
		fmt.Printf("%s, error %v\n", data, err)
	}
}
