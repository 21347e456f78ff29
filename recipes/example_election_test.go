// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// Run lets one process at a time do a job. It calls lead in the process that is
// elected, with a context that ends when the leadership is lost.
func ExampleElection_Run() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	m, err := zk.Open(ctx, zk.Config{}) // volatile, an ensemble of one
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	enough := errors.New("enough")
	scheduler := recipes.NewElection(m, "/app/scheduler")
	err = scheduler.Run(ctx, []byte("host-1:8080"), func(ctx context.Context, l *recipes.Leadership) error {
		who, err := scheduler.Leader(ctx)
		if err != nil {
			return err
		}
		fmt.Printf("%s leads\n", who.Value)
		// A fenced write succeeds only while this process leads.
		if err := recipes.NewValue[string](l.Fenced(), "/app/schedule").Set(ctx, "daily"); err != nil {
			return err
		}
		return enough // nil, or the loss of the leadership, would mean to campaign again
	})
	fmt.Println(err)

	// Output:
	// host-1:8080 leads
	// enough
}

// Campaign returns the leadership itself, for programs that do not put their
// work into one function.
func ExampleElection_Campaign() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	election := recipes.NewElection(m, "/app/leader")
	l, err := election.Campaign(ctx, []byte("starting"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("leads:", l.Valid())
	if err := l.Proclaim(ctx, []byte("ready")); err != nil {
		log.Fatal(err)
	}
	who, err := election.Leader(ctx)
	fmt.Printf("%s %v\n", who.Value, err)
	if err := l.Resign(ctx); err != nil {
		log.Fatal(err)
	}
	_, err = election.Leader(ctx)
	fmt.Println(err)

	// Output:
	// leads: true
	// ready <nil>
	// recipes: no leader
}

// Observe tells every process who leads, so that it can send its requests
// there.
func ExampleElection_Observe() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	election := recipes.NewElection(m, "/app/leader")
	var l *recipes.Leadership
	for leader, err := range election.Observe(ctx) {
		switch {
		case err != nil:
			log.Print(err) // the loop ends by itself if the error is final
		case leader.Token == 0 && l == nil:
			fmt.Println("nobody leads")
			if l, err = election.Campaign(ctx, []byte("host-1:8080")); err != nil {
				log.Fatal(err)
			}
		case leader.Token != 0:
			fmt.Printf("%s leads\n", leader.Value)
			if err := l.Resign(ctx); err != nil {
				log.Fatal(err)
			}
		default:
			fmt.Println("nobody leads any more")
			return
		}
	}

	// Output:
	// nobody leads
	// host-1:8080 leads
	// nobody leads any more
}
