// SPDX-License-Identifier: Apache-2.0

package discover_test

import (
	"context"
	"fmt"
	"log"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/transport/memnet"
)

// All instances get the same function, and bootstrap an ensemble together. Here
// they share a process and an in-memory network.
func ExampleFunc() {
	ctx, network := context.Background(), memnet.New(1)
	addrs := []string{"localhost:7001", "localhost:7002", "localhost:7003"}
	instances := discover.Func(func(context.Context) ([]string, error) { // this would normally query a registry
		return addrs, nil
	})
	var members []*zk.Member
	for _, addr := range addrs {
		m, err := zk.Open(ctx, zk.Config{Transport: network.Host(addr), Discover: instances})
		if err != nil {
			log.Fatal(err)
		}
		defer m.Close()
		members = append(members, m)
	}

	if err := members[0].Ready(ctx); err != nil {
		log.Fatal(err)
	}
	list, err := members[0].Members(ctx)
	fmt.Println(len(list), err)
	// Output:
	// 3 <nil>
}
