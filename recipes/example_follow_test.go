// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"fmt"
	"log"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// A snapshot comes first, and then each transaction.
func ExampleFollow() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()
	route := recipes.NewValue[string](m, "/route")
	if err := route.Set(ctx, "blue"); err != nil {
		log.Fatal(err)
	}

	for update, err := range recipes.Follow(ctx, m, "/route", zk.FeedOptions{Snapshot: true}) {
		if err != nil {
			log.Fatal(err)
		}
		for _, c := range update.Changes {
			fmt.Println(c.Type, c.Path, c.Data)
		}
		if update.Snapshot {
			if err := route.Set(ctx, "green"); err != nil {
				log.Fatal(err)
			}
		} else if len(update.Changes) > 0 {
			break
		}
	}
	// Output:
	// created /route blue
	// changed /route green
}
