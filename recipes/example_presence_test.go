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

// This znode says that the process is there. If somebody deletes it, it comes
// back with the newest data.
func ExamplePresence() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{}) // volatile, an ensemble of one
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	p := recipes.NewPresence(m, "/app/workers/host-a", []byte("starting"))
	if err := p.Start(ctx); err != nil {
		log.Fatal(err)
	}
	if err := p.Set(ctx, []byte("ready")); err != nil {
		log.Fatal(err)
	}
	<-p.Published() // it is there

	s, err := m.Session(ctx)
	if err != nil {
		log.Fatal(err)
	}
	if err := s.Delete(ctx, "/app/workers/host-a", zk.AnyVersion); err != nil { // an operator
		log.Fatal(err)
	}
	for there := range p.Published() {
		if there {
			break
		}
	}
	data, _, err := s.Get(ctx, "/app/workers/host-a")
	fmt.Printf("%s %v\n", data, err)

	err = p.Stop(ctx)
	_, there, _ := s.Exists(ctx, "/app/workers/host-a")
	fmt.Println("stopped:", err, there)

	// Output:
	// ready <nil>
	// stopped: <nil> false
}

// This znode outlives a restart of its process. If the process does not return,
// the znode expires.
func ExampleTTLPresence() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	p := recipes.NewTTLPresence(m, "/app/leased/10.0.0.7", 10*time.Minute)
	p.Data = []byte("host-a")
	if err := p.Start(ctx); err != nil {
		log.Fatal(err)
	}
	if err := p.Stop(ctx); err != nil { // the process restarts within the time to live
		log.Fatal(err)
	}
	s, err := m.Session(ctx)
	if err != nil {
		log.Fatal(err)
	}
	data, _, err := s.Get(ctx, "/app/leased/10.0.0.7")
	fmt.Printf("%s %v\n", data, err)

	// Output:
	// host-a <nil>
}

// A group shows who is there, and what they say about themselves.
func ExampleGroup() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	g := recipes.NewGroup(m, "/app/chat")
	ann, err := g.Join(ctx, "ann", []byte("here"))
	if err != nil {
		log.Fatal(err)
	}
	bob, err := g.Join(ctx, "bob", []byte("away"))
	if err != nil {
		log.Fatal(err)
	}
	for members, err := range g.Watch(ctx) {
		if err != nil {
			log.Print(err) // the loop ends by itself if the error is final
			continue
		}
		for _, member := range members {
			fmt.Printf("%s is %s\n", member.ID, member.Data)
		}
		break // or continue: each change is yielded
	}
	if err := errors.Join(ann.Stop(ctx), bob.Stop(ctx)); err != nil {
		log.Fatal(err)
	}
	members, err := g.Members(ctx)
	fmt.Println(len(members), err)

	// Output:
	// ann is here
	// bob is away
	// 0 <nil>
}

// The members share the shards. Here there is only one member, so it has them
// all.
func ExamplePartitioner() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	p := recipes.NewPartitioner(m, "/app/mailboxes", "host-a", []string{"inbox", "sent"})
	p.Quiet = 10 * time.Millisecond
	working := make(chan string)
	go func() {
		for range 2 {
			<-working
		}
		fmt.Println(p.Owned())
		cancel()
	}()
	err = p.Run(ctx, func(ctx context.Context, item string, h *recipes.Held) error {
		working <- item
		<-ctx.Done() // until the shard moves, or Run stops
		return nil
	})
	fmt.Println(err, p.Owned())

	// Output:
	// [inbox sent]
	// context canceled []
}

// Even is an ordinary function, so your own Planner can call it, and so can a
// test. Here host-b has just joined, and Even(1) moves one shard at a time.
func ExampleEven() {
	fleet := recipes.Fleet{
		Items:   []string{"s1", "s2", "s3", "s4"},
		Hosts:   map[string]recipes.Host{"host-a": {}, "host-b": {}},
		Plan:    recipes.Plan{},
		Serving: map[string]string{},
	}
	for _, shard := range fleet.Items {
		fleet.Plan[shard], fleet.Serving[shard] = []string{"host-a"}, "host-a"
	}
	plan, err := recipes.Even(1)(context.Background(), fleet)
	if err != nil {
		log.Fatal(err)
	}
	shares := map[string]int{}
	for _, shard := range fleet.Items {
		shares[plan.Owner(shard)]++
	}
	fmt.Println(shares)

	// Output:
	// map[host-a:3 host-b:1]
}

// An instance registers its service, and others find it by its name.
func ExampleRegistry() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	type meta struct{ Zone string }
	r := recipes.NewRegistry[meta](m, "/services")
	reg, err := r.Register(ctx, recipes.Instance[meta]{
		Name: "billing", ID: "host-a", Address: "10.0.0.7", Port: 8080, Payload: meta{"east"}, Enabled: true,
	})
	if err != nil {
		log.Fatal(err)
	}
	instances, err := r.Instances(ctx, "billing")
	if err != nil {
		log.Fatal(err)
	}
	for _, in := range instances {
		fmt.Printf("%s at %s:%d in %s\n", in.ID, in.Address, in.Port, in.Payload.Zone)
	}
	if err := reg.Deregister(ctx); err != nil {
		log.Fatal(err)
	}
	services, err := r.Services(ctx)
	fmt.Println(len(services), err)

	// Output:
	// host-a at 10.0.0.7:8080 in east
	// 0 <nil>
}

// A provider picks an instance for each call, and skips one that keeps failing.
func ExampleProvider() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	r := recipes.NewRegistry[struct{}](m, "/services")
	for _, id := range []string{"a", "b"} {
		reg, err := r.Register(ctx, recipes.Instance[struct{}]{Name: "billing", ID: id, Enabled: true})
		if err != nil {
			log.Fatal(err)
		}
		defer reg.Deregister(ctx)
	}
	p := r.Provider("billing", recipes.RoundRobin[struct{}]())
	defer p.Close()
	for range 6 {
		in, err := p.Pick(ctx)
		if err != nil {
			log.Fatal(err)
		}
		if in.ID == "a" { // the call fails
			p.NoteError(in)
		}
		fmt.Print(in.ID, " ")
	}
	fmt.Println()

	// Output:
	// a b a b b b
}
