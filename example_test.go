// SPDX-License-Identifier: Apache-2.0

package zk_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/transport/memnet"
)

// This is an ensemble of one, in memory. With a Dir it keeps its data on disk,
// and with Peers it is one of several.
func Example() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()
	s, err := m.Session(ctx)
	if err != nil {
		log.Fatal(err)
	}

	z, err := s.Create(ctx, "/jobs/job-", []byte("count"), zk.Sequential|zk.Parents)
	if err != nil {
		log.Fatal(err)
	}
	data, stat, err := s.Get(ctx, z.Path)
	fmt.Println(z.Path, string(data), stat.Version, err)

	_, _, err = s.Get(ctx, "/nothing")
	fmt.Println(errors.Is(err, zk.ErrNoNode), errors.Is(err, fs.ErrNotExist))
	// Output:
	// /jobs/job-0000000000 count 0 <nil>
	// true true
}

// All operations of a transaction succeed, or none. The error says which one
// failed.
func ExampleSession_Txn() {
	ctx := context.Background()
	m, s := alone(ctx)
	defer m.Close()

	_, err := s.Txn(ctx,
		zk.OpCreate("/a", []byte("1"), zk.Persistent),
		zk.OpCheck("/a", 7), // its version is 0
	)
	failed, _ := errors.AsType[*zk.TxnError](err)
	fmt.Println(failed.Index, errors.Is(err, zk.ErrBadVersion), zk.MaybeApplied(err))
	_, exists, err := s.Exists(ctx, "/a")
	fmt.Println(exists, err)
	// Output:
	// 1 true false
	// false <nil>
}

// A one-shot watch is a channel with one event.
func ExampleSession_GetW() {
	ctx := context.Background()
	m, s := alone(ctx)
	defer m.Close()
	if _, err := s.Create(ctx, "/config", []byte("old"), zk.Persistent); err != nil {
		log.Fatal(err)
	}

	data, _, changed, err := s.GetW(ctx, "/config")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(data))
	if _, err := s.Set(ctx, "/config", []byte("new"), zk.AnyVersion); err != nil {
		log.Fatal(err)
	}
	event := <-changed // here before Set has returned
	fmt.Println(event.Type == zk.EventChanged, event.Path)
	_, more := <-changed
	fmt.Println(more)
	// Output:
	// old
	// true /config
	// false
}

// If you only need the newest value, follow it like this.
func ExampleSession_WatchValue() {
	ctx := context.Background()
	m, s := alone(ctx)
	defer m.Close()

	for z, err := range s.WatchValue(ctx, "/limit") {
		if err != nil {
			log.Print(err) // the loop ends by itself if the error is final
			continue
		}
		if z.Stat.Czxid == 0 {
			fmt.Println("absent")
			if _, err := s.Create(ctx, "/limit", []byte("100"), zk.Persistent); err != nil {
				log.Fatal(err)
			}
			continue
		}
		fmt.Println(z.Data)
		break
	}
	// Output:
	// absent
	// 100
}

// A View shows the whole tree as it was at one moment, whatever is written
// meanwhile.
func ExampleSession_View() {
	ctx := context.Background()
	m, s := alone(ctx)
	defer m.Close()
	if _, err := s.Txn(ctx, zk.OpCreate("/a", []byte("1"), zk.Persistent), zk.OpCreate("/b", []byte("1"), zk.Persistent)); err != nil {
		log.Fatal(err)
	}

	err := s.View(ctx, func(v *zk.View) error {
		if _, err := s.Txn(ctx, zk.OpSet("/a", []byte("2"), 0), zk.OpSet("/b", []byte("2"), 0)); err != nil {
			return err
		}
		for _, path := range []string{"/a", "/b"} {
			z, err := v.Get(path)
			if err != nil {
				return err
			}
			fmt.Println(z.Path, z.Data)
		}
		return nil
	})
	fmt.Println(err)
	// Output:
	// /a 1
	// /b 1
	// <nil>
}

// If you only need the names of the children, follow them like this.
func ExampleSession_WatchChildren() {
	ctx := context.Background()
	m, s := alone(ctx)
	defer m.Close()

	for names, err := range s.WatchChildren(ctx, "/hosts") {
		if err != nil {
			log.Print(err) // the loop ends by itself if the error is final
			continue
		}
		fmt.Println(names)
		if len(names) > 0 {
			break
		}
		if _, err := s.Create(ctx, "/hosts/a", nil, zk.Ephemeral|zk.Parents); err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// []
	// [a]
}

// You can read a directory of any size a few names at a time, and begin
// anywhere.
func ExampleSession_ChildrenSeq() {
	ctx := context.Background()
	m, s := alone(ctx)
	defer m.Close()
	for _, name := range []string{"cat", "ann", "bob"} {
		if _, err := s.Create(ctx, "/users/"+name, nil, zk.Persistent|zk.Parents); err != nil {
			log.Fatal(err)
		}
	}

	for name, err := range s.ChildrenSeq(ctx, "/users", "ann") { // those after ann
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(name)
	}
	// Output:
	// bob
	// cat
}

// Walk reads a subtree as it was at one moment, parents first.
func ExampleSession_Walk() {
	ctx := context.Background()
	m, s := alone(ctx)
	defer m.Close()
	for _, path := range []string{"/app/b", "/app/a/x"} {
		if _, err := s.Create(ctx, path, []byte(path[1:]), zk.Persistent|zk.Parents); err != nil {
			log.Fatal(err)
		}
	}

	for z, err := range s.Walk(ctx, "/app") {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s %q\n", z.Path, z.Data)
	}
	// Output:
	// /app ""
	// /app/a ""
	// /app/a/x "app/a/x"
	// /app/b "app/b"
}

// Sub gives a part of a program, or a tenant, a tree of its own on the same
// session.
func ExampleSession_Sub() {
	ctx := context.Background()
	m, s := alone(ctx)
	defer m.Close()

	billing := s.Sub("/billing")
	z, err := billing.Create(ctx, "/limit", []byte("100"), zk.Persistent|zk.Parents)
	fmt.Println(z.Path, err, billing.ID() == s.ID())
	data, _, err := s.GetString(ctx, "/billing/limit")
	fmt.Println(data, err)
	// Output:
	// /limit <nil> true
	// 100 <nil>
}

func alone(ctx context.Context) (*zk.Member, *zk.Session) {
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	s, err := m.Session(ctx)
	if err != nil {
		log.Fatal(err)
	}
	return m, s
}

// These writes depend on a znode: they stop as soon as a new release has
// created it.
func ExampleSession_Guarded() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()
	s, err := m.Session(ctx)
	if err != nil {
		log.Fatal(err)
	}

	before := s.Guarded(nil, zk.OpCheckAbsent("/migrated"))
	_, err = before.Create(ctx, "/old", nil, zk.Persistent)
	fmt.Println(err)
	if _, err := s.Create(ctx, "/migrated", nil, zk.Persistent); err != nil {
		log.Fatal(err)
	}
	_, err = before.Create(ctx, "/older", nil, zk.Persistent)
	fmt.Println(errors.Is(err, zk.ErrRolledBack))
	// Output:
	// <nil>
	// true
}

// Three instances with the same Peers bootstrap an ensemble. Here they share a
// process and a network in memory. On hosts of their own they need no
// Transport, only their addresses in Peers.
func ExampleOpen() {
	ctx, network := context.Background(), memnet.New(1)
	peers := []zk.Peer{{ID: "a", Addr: "a"}, {ID: "b", Addr: "b"}, {ID: "c", Addr: "c"}}
	var members []*zk.Member
	for _, p := range peers {
		m, err := zk.Open(ctx, zk.Config{ID: p.ID, Peers: peers, Transport: network.Host(p.Addr)})
		if err != nil {
			log.Fatal(err)
		}
		defer m.Close()
		members = append(members, m)
	}

	a, err := members[0].Session(ctx)
	if err != nil {
		log.Fatal(err)
	}
	if _, err := a.Create(ctx, "/greeting", []byte("hello"), zk.Persistent); err != nil {
		log.Fatal(err)
	}
	c, err := members[2].Session(ctx)
	if err != nil {
		log.Fatal(err)
	}
	data, _, err := c.Get(ctx, "/greeting", zk.Linearizable)
	fmt.Println(string(data), err)
	// Output:
	// hello <nil>
}

// An ephemeral znode lasts as long as its session.
func ExampleMember_NewSession() {
	ctx := context.Background()
	m, s := alone(ctx)
	defer m.Close()

	worker, err := m.NewSession(ctx, zk.SessionConfig{Name: "worker", Timeout: 5 * time.Second})
	if err != nil {
		log.Fatal(err)
	}
	if _, err := worker.Create(ctx, "/worker", nil, zk.Ephemeral); err != nil {
		log.Fatal(err)
	}
	if err := worker.Close(); err != nil {
		log.Fatal(err)
	}
	_, exists, err := s.Exists(ctx, "/worker")
	fmt.Println(exists, err)
	// Output:
	// false <nil>
}

// A backup is a consistent snapshot of the tree. It can be restored while the
// ensemble runs.
func ExampleMember_Backup() {
	ctx := context.Background()
	m, s := alone(ctx)
	defer m.Close()
	if _, err := s.Create(ctx, "/state", []byte("good"), zk.Persistent); err != nil {
		log.Fatal(err)
	}

	var backup bytes.Buffer // a file, normally
	if _, err := m.Backup(ctx, &backup); err != nil {
		log.Fatal(err)
	}
	if _, err := s.Set(ctx, "/state", []byte("bad"), zk.AnyVersion); err != nil {
		log.Fatal(err)
	}
	if err := m.Restore(ctx, &backup); err != nil {
		log.Fatal(err)
	}
	s, err := m.Session(ctx) // a restore ends all sessions: this is the next one
	if err != nil {
		log.Fatal(err)
	}
	data, _, err := s.Get(ctx, "/state")
	fmt.Println(string(data), err)
	// Output:
	// good <nil>
}

// A watch reports everything that happens to a znode and below it.
func ExampleSession_Watch() {
	ctx := context.Background()
	m, s := alone(ctx)
	defer m.Close()

	w, err := s.Watch(ctx, "/app", zk.WatchSubtree)
	if err != nil {
		log.Fatal(err)
	}
	defer w.Close()
	if _, err := s.Create(ctx, "/app/config", []byte("on"), zk.Parents); err != nil {
		log.Fatal(err)
	}
	if _, err := s.Set(ctx, "/app/config", []byte("off"), zk.AnyVersion); err != nil {
		log.Fatal(err)
	}
	for range 3 {
		event := <-w.Events()
		fmt.Println(event.Type, event.Path)
	}
	// Output:
	// created /app
	// created /app/config
	// changed /app/config
}

// Do takes an operation with options that Create does not have: here a time to
// live, and an access control list.
func ExampleSession_Do() {
	ctx := context.Background()
	m, s := alone(ctx)
	defer m.Close()

	mark := zk.OpCreate("/mark-", []byte("done"), zk.Sequential).WithTTL(time.Hour).WithACL(zk.ReadACL()...)
	result, err := s.Do(ctx, mark)
	fmt.Println(result.Path, err)
	_, err = s.Set(ctx, result.Path, nil, zk.AnyVersion)
	fmt.Println(errors.Is(err, zk.ErrNoAuth))
	// Output:
	// /mark-0000000000 <nil>
	// true
}

// If a write fails, MaybeApplied tells whether it can have happened all the
// same. With a version it is safe to repeat.
func ExampleMaybeApplied() {
	ctx := context.Background()
	m, s := alone(ctx)
	defer m.Close()

	ended, cancel := context.WithCancel(ctx)
	cancel()
	_, err := s.Create(ended, "/order", nil, zk.Persistent)
	fmt.Println(errors.Is(err, context.Canceled), zk.MaybeApplied(err)) // the write had not been sent yet
	// Output:
	// true false
}

// A feed begins with a snapshot, and continues with whole transactions. Keep
// the zxid of the last update to resume from it later, on any member.
func ExampleSession_Feed() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()
	s, err := m.Session(ctx)
	if err != nil {
		log.Fatal(err)
	}
	if _, err := s.Create(ctx, "/flags", []byte("off"), zk.Persistent); err != nil {
		log.Fatal(err)
	}

	feed, err := s.Feed(ctx, "/flags", zk.FeedOptions{Snapshot: true})
	if err != nil {
		log.Fatal(err)
	}
	defer feed.Close()
	_, err = s.Txn(ctx, zk.OpSet("/flags", []byte("on"), 0), zk.OpCreate("/flags/beta", []byte("10%"), zk.Persistent))
	if err != nil {
		log.Fatal(err)
	}
	for range 2 {
		update := <-feed.Updates()
		fmt.Println("snapshot:", update.Snapshot)
		for _, c := range update.Changes {
			fmt.Println(c.Type, c.Path, c.Data)
		}
	}
	// Output:
	// snapshot: true
	// created /flags off
	// snapshot: false
	// changed /flags on
	// created /flags/beta 10%
}
