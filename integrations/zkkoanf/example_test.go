// SPDX-License-Identifier: Apache-2.0

package zkkoanf_test

import (
	"context"
	"fmt"
	"log"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkkoanf"
	"github.com/zk/zk/recipes"
)

// k.Load(config, nil) calls Read.
func ExampleSubtree() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	config, err := zkkoanf.Subtree(ctx, m, "/app/config")
	if err != nil {
		log.Fatal(err)
	}
	defer config.Close()
	changed := make(chan error)
	config.Watch(func(_ any, err error) { changed <- err })

	if err := recipes.NewTree(m, "/app/config").Put(ctx, "/db/host", []byte("db1")); err != nil {
		log.Fatal(err)
	}
	<-changed
	fmt.Println(config.Read())
	// Output: map[db:map[host:db1]] <nil>
}
