// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"fmt"
	"log"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// You see at once when an instance comes, goes or changes.
func ExampleRegistry_Watch() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	r := recipes.NewRegistry[struct{}](m, "/services")
	here, err := r.Register(ctx, recipes.Instance[struct{}]{Name: "search", ID: "a", Address: "10.0.0.7", Enabled: true})
	if err != nil {
		log.Fatal(err)
	}
	for instances, err := range r.Watch(ctx, "search") {
		if err != nil {
			log.Print(err) // the loop ends by itself if the error is final
			continue
		}
		if len(instances) == 0 {
			fmt.Println("nobody")
			break
		}
		fmt.Println(instances[0].ID, instances[0].Enabled)
		if instances[0].Enabled {
			err = here.Update(ctx, recipes.Instance[struct{}]{Address: "10.0.0.7"}) // a Provider picks it no more
		} else {
			err = here.Deregister(ctx)
		}
		if err != nil {
			log.Fatal(err)
		}
	}

	// Output:
	// a true
	// a false
	// nobody
}

// Sticky stays with one instance for as long as it can.
func ExampleSticky() {
	a, b, c := recipes.Instance[struct{}]{ID: "a"}, recipes.Instance[struct{}]{ID: "b"}, recipes.Instance[struct{}]{ID: "c"}
	pick := recipes.Sticky(recipes.RoundRobin[struct{}]())
	for _, there := range [][]recipes.Instance[struct{}]{{a, b}, {c, a}, {b, c}, {a, b, c}} {
		fmt.Print(there[pick(there)].ID, " ")
	}
	fmt.Println()

	// Output:
	// a a c c
}

// With Random, many processes spread their calls without talking to each other.
func ExampleRandom() {
	there := []recipes.Instance[struct{}]{{ID: "a"}, {ID: "b"}}
	pick := recipes.Random[struct{}]()
	picked := map[string]bool{}
	for len(picked) < 2 {
		picked[there[pick(there)].ID] = true
	}
	fmt.Println(picked)

	// Output:
	// map[a:true b:true]
}

// RoundRobin picks the instances in turn.
func ExampleRoundRobin() {
	there := []recipes.Instance[struct{}]{{ID: "a"}, {ID: "b"}}
	pick := recipes.RoundRobin[struct{}]()
	for range 4 {
		fmt.Print(there[pick(there)].ID, " ")
	}
	fmt.Println()

	// Output:
	// a b a b
}
