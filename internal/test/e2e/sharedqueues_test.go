// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"

	"github.com/zk/zk/internal/test/testproc"
)

// text is a codec that stores strings as they are, as the program does.
type text struct{}

func (text) Encode(s string) ([]byte, error) { return []byte(s), nil }
func (text) Decode(b []byte) (string, error) { return string(b), nil }

// peer is a program that works on the same queues with another library.
type peer struct {
	t    *testing.T
	proc *testproc.Process
	got  []string // messages that arrived before a response
}

// run runs a subtest, and records it in row.
func (p *peer) run(row inProcessSuite, name string, f func(*testing.T)) {
	outer := p.t
	defer func() { p.t = outer }()
	row.run(name, func(t *testing.T) {
		p.t = t
		f(t)
	})
}

// does sends the program a command, and returns its response.
func (p *peer) does(words ...any) string {
	p.t.Helper()
	fmt.Fprintln(p.proc.Stdin, words...)
	for {
		line := p.proc.Line(p.t)
		if message, ok := strings.CutPrefix(line, "got "); ok {
			p.got = append(p.got, message)
			continue
		}
		answer, ok := strings.CutPrefix(line, "done ")
		if !ok {
			p.t.Fatalf("%v: got %q, want a line that begins with \"done\"", words, line)
		}
		return answer
	}
}

// consumed returns the next n messages that the program has received.
func (p *peer) consumed(n int) (list []string) {
	p.t.Helper()
	for len(p.got) < n {
		p.got = append(p.got, strings.TrimPrefix(p.proc.Line(p.t), "got "))
	}
	list, p.got = p.got[:n], p.got[n:]
	return list
}

// awaitReaper creates a znode with a time to live, and waits until it is
// reaped. By then the reaper has also visited every other expired znode and
// empty container.
func awaitReaper(t *testing.T, ctx context.Context, m *zk.Member, ttl time.Duration) {
	t.Helper()
	s, err := m.Session(ctx)
	done(t, err)
	witness, err := s.Do(ctx, zk.OpCreate("/witness-", nil, zk.Persistent|zk.Sequential).WithTTL(ttl))
	done(t, err)
	eventually(t, func() error {
		if _, ok, err := s.Exists(ctx, witness.Path); ok || err != nil {
			return fmt.Errorf("the witness is still there, %v", err)
		}
		return nil
	})
}

// shared opens a member in this process, and starts a program that connects to
// its port.
func shared(t *testing.T, cmd ...string) (context.Context, *zk.Member, *peer) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 3*time.Minute) // the program ends by itself
	t.Cleanup(cancel)
	m, err := zk.Open(ctx, zk.Config{ReapInterval: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	port := &wire.Server{Member: m}
	go port.Serve(l)
	t.Cleanup(func() { port.Close() })

	p := &peer{t: t, proc: testproc.Start(t, exec.CommandContext(ctx, cmd[0], append(cmd[1:], l.Addr().String())...))}
	t.Cleanup(func() {
		p.proc.Stdin.Close()
		if p.proc.Wait(t) != 0 {
			t.Log(p.proc)
		}
	})
	return ctx, m, p
}

type receiver interface {
	Receive(context.Context) (*recipes.Message[string], error)
}

// receive receives and acknowledges n items.
func receive(t *testing.T, ctx context.Context, q receiver, n int) (list []string) {
	t.Helper()
	for range n {
		msg, err := q.Receive(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if err := msg.Ack(ctx); err != nil {
			t.Fatal(err)
		}
		list = append(list, msg.Value)
	}
	return list
}

func done(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func same(t *testing.T, what string, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s: %q, want %q", what, got, want)
	}
}

// Curator's queues work with ours on the same paths. Each receives what the
// other enqueues, in all of Curator's variants.
func TestQueuesWorkWithCurator(t *testing.T) {
	t.Parallel()
	path, version := curatorPath(t)
	ctx, m, p := shared(t, java(t, "QueuePeer", path, "java/QueuePeer.java")...)
	row := inProcessSuite{t, newRow(t, 6, "queues, by priority, by time, by id and in shards, beside ours on the same paths")}
	row.row.client, row.row.version = "Curator", version
	queue := func(path string, layout recipes.Layout) *recipes.Queue[string] {
		return &recipes.Queue[string]{Session: m, Path: path, Layout: layout, Codec: text{}}
	}
	gone := func(t *testing.T, q *recipes.Queue[string]) {
		t.Helper()
		eventually(t, func() error {
			if n, err := q.Len(ctx); err != nil || n != 0 {
				return fmt.Errorf("%d entries are left, %v", n, err)
			}
			return nil
		})
	}

	p.run(row, "in_order", func(t *testing.T) {
		plain := queue("/plain", recipes.Curator)
		p.does("put", "/plain", "a")
		p.does("put", "/plain", "b", "c", "d")
		p.does("put", "/plain", "e")
		same(t, "Curator's items", receive(t, ctx, plain, 5), "a", "b", "c", "d", "e")
		awaitReaper(t, ctx, m, time.Millisecond) // the queue is empty, and would be reaped by now
		p.does("consume", "/plain")
		done(t, plain.Put(ctx, "1"), plain.PutAll(ctx, "2", "3"))
		same(t, "ours", p.consumed(3), "1", "2", "3")
		gone(t, plain)
	})

	p.run(row, "by_priority", func(t *testing.T) {
		prio := queue("/prio", recipes.Curator)
		for _, item := range [][2]any{{7, "seven"}, {-5, "minus five"}, {0, "zero"}, {-2147483648, "least"}, {2147483647, "most"}} {
			p.does("priority", "/prio", item[0], strings.ReplaceAll(item[1].(string), " ", "-"))
		}
		same(t, "Curator's priorities", receive(t, ctx, prio, 5), "least", "minus-five", "zero", "seven", "most")
		done(t, prio.PutPriority(ctx, "late", 900), prio.PutPriority(ctx, "early", 3), prio.PutPriority(ctx, "next", 3))
		p.does("consume-priority", "/prio")
		same(t, "our priorities", p.consumed(3), "early", "next", "late")
		gone(t, prio)
	})

	p.run(row, "by_time", func(t *testing.T) {
		later := queue("/later", recipes.CuratorDelay)
		now := time.Now().Truncate(time.Millisecond) // as in Curator's layout
		p.does("delay", "/later", now.Add(1500*time.Millisecond).UnixMilli(), "second")
		p.does("delay", "/later", 1, "first")
		if got := receive(t, ctx, later, 1); got[0] != "first" {
			t.Errorf("%q is due, want \"first\"", got)
		}
		same(t, "when it is due", receive(t, ctx, later, 1), "second")
		if took := time.Since(now); took < 1500*time.Millisecond {
			t.Errorf("received after %v, want at least 1500ms", took)
		}
		now = time.Now().Truncate(time.Millisecond)
		for value, delay := range map[string]time.Duration{"x": 700 * time.Millisecond, "y": 1500 * time.Millisecond} {
			_, err := later.Enqueue(ctx, value, recipes.EnqueueOptions{Delay: time.Until(now.Add(delay))})
			done(t, err)
		}
		p.does("consume-delay", "/later")
		same(t, "ours, when they are due", p.consumed(2), "x", "y")
		if took := time.Since(now); took < 1500*time.Millisecond {
			t.Errorf("received after %v, want at least 1500ms", took)
		}
		gone(t, later)
	})

	p.run(row, "by_id", func(t *testing.T) {
		ids := queue("/ids", recipes.Curator)
		p.does("id", "/ids", "49123456789", "one")
		p.does("id", "/ids", "x/y", "two")
		p.does("id", "/ids", "zebra", "three")
		p.does("id", "/ids", "ant", "four")
		if n, err := ids.Remove(ctx, "zebra"); n != 1 || err != nil {
			t.Errorf("%d removed, %v; want 1", n, err)
		}
		if n, err := ids.Remove(ctx, "x/y"); n != 1 || err != nil {
			t.Errorf("%d removed, %v; want 1", n, err)
		}
		same(t, "Curator's ids", receive(t, ctx, ids, 2), "one", "four")
		done(t, ids.PutID(ctx, "five", "b"), ids.PutID(ctx, "six", "a"), ids.PutID(ctx, "seven", "b"))
		if n := p.does("remove", "/ids", "b"); n != "2" {
			t.Errorf("Curator removed %s, want %q", n, "2")
		}
		p.does("consume-id", "/ids")
		same(t, "our ids", p.consumed(1), "six")
		gone(t, ids)
	})

	// Curator's consumers ignore the places of ours.
	p.run(row, "in_a_crowd", func(t *testing.T) {
		const path, rounds, round = "/crowd", 5, 200
		s, err := m.Session(ctx)
		done(t, err)
		consuming, stop := context.WithCancel(ctx)
		var consumers sync.WaitGroup
		defer consumers.Wait()
		defer stop()
		var places atomic.Int64
		done(t, s.WatchFunc(consuming, path+"-locks", zk.WatchSubtree, func(ev zk.Event) {
			if ev.Type == zk.EventCreated && strings.Contains(ev.Path, "/place-") {
				places.Add(1)
			}
		}))
		// These places make all of our consumers take places too, and leave at
		// least two jobs of each round to Curator.
		place := zk.OpCreate(path+"-locks/place-", nil, zk.Ephemeral|zk.Sequential)
		_, err = s.Txn(ctx, zk.OpCreate(path+"-locks", nil, zk.Persistent), place, place)
		done(t, err)
		var mu sync.Mutex
		var put, ours []string
		record := func(job string) {
			mu.Lock()
			defer mu.Unlock()
			ours = append(ours, job)
		}
		for range 3 {
			p.does("consume", path)
		}
		for i := range 12 {
			consumers.Go(func() {
				var err error
				for q := queue(path, recipes.Curator); err == nil; {
					var job string
					if i%2 == 0 {
						err = q.Work(consuming, 1, recipes.Retry[string]{}, func(_ context.Context, msg *recipes.Message[string]) error {
							record(msg.Value)
							time.Sleep(time.Millisecond) // leaves some jobs for Curator
							return nil
						})
					} else if job, err = q.Take(consuming); err == nil {
						record(job)
						time.Sleep(time.Millisecond)
					}
				}
				if consuming.Err() == nil {
					t.Error(err)
				}
			})
		}
		q := queue(path, recipes.Curator)
		for range rounds {
			for range round {
				put = append(put, fmt.Sprintf("%06d", len(put)))
			}
			done(t, q.PutAll(ctx, put[len(put)-round:]...))
			gone(t, q)
		}
		p.does("remove", "/ids", "none") // Curator's messages arrive before the response
		stop()
		consumers.Wait()
		t.Logf("Curator got %d of %d jobs, beside %d places", len(p.got), len(put), places.Load())
		if len(p.got) == 0 || places.Load() <= 2 {
			t.Error("want jobs for Curator, and places for our consumers")
		}
		got := append(ours, p.consumed(len(p.got))...)
		slices.Sort(got)
		same(t, "all consumers together", got, put...)
	})

	p.run(row, "in_shards", func(t *testing.T) {
		shards := recipes.NewShardedQueue[string](m, "/shards")
		shards.Codec, shards.Threshold, shards.MaxShards = text{}, 3, 4
		var items []any
		var want []string
		for i := range 12 {
			items, want = append(items, fmt.Sprint("s", i+10)), append(want, fmt.Sprint("s", i+10))
		}
		made := p.does(append([]any{"shard", "/shards"}, items...)...)
		if n, err := strconv.Atoi(made); err != nil || n < 2 {
			t.Errorf("Curator made %s shards, want at least 2", made)
		}
		got := receive(t, ctx, shards, 12)
		slices.Sort(got)
		same(t, "from Curator's shards", got, want...)
		s, err := m.Session(ctx)
		done(t, err)
		before, _, err := s.Children(ctx, "/shards")
		done(t, err)
		for i := range 12 {
			done(t, shards.Put(ctx, fmt.Sprint("s", i+10)))
		}
		// Count before Curator runs again, because its leader may exceed the limit.
		if names, _, err := s.Children(ctx, "/shards"); err != nil || len(names) != max(len(before), 4) {
			t.Errorf("shards %q, %v; want Put to fill up the %d of Curator to 4", names, err, len(before))
		}
		p.does("consume-shards", "/shards")
		got = p.consumed(12)
		slices.Sort(got)
		same(t, "from our shards", got, want...)
	})
}

// kazoo's LockingQueue works with ours on the same path.
func TestQueuesWorkWithKazoo(t *testing.T) {
	t.Parallel()
	needFiles(t, debianPython, "/usr/lib/python3/dist-packages/kazoo")
	ctx, m, p := shared(t, debianPython, "-B", "kazoo/queue_peer.py")
	row := inProcessSuite{t, newRow(t, 2, "LockingQueue, beside ours on the same path")}
	row.row.client, row.row.version = "kazoo", kazooVersion(t)
	q := recipes.NewQueue[string](m, "/queue")
	q.Codec = text{}
	p.does("len", "/queue") // creates persistent directories

	p.run(row, "each_others_items", func(t *testing.T) {
		p.does("put", "/queue", 100, "a", "b")
		p.does("put", "/queue", 5, "urgent")
		same(t, "kazoo's items", receive(t, ctx, q, 3), "urgent", "a", "b")
		awaitReaper(t, ctx, m, time.Millisecond) // the queue is empty, and would be reaped by now
		done(t, q.PutAll(ctx, "c", "d"), q.PutPriority(ctx, "e", 99), q.PutID(ctx, "f", "id"))
		same(t, "ours", []string{p.does("get", "/queue"), p.does("consume", "/queue"), p.does("get", "/queue")}, "e", "True", "c")
	})

	p.run(row, "what_the_other_has_taken", func(t *testing.T) {
		// We cannot receive a job that kazoo has locked, nor kazoo one that we
		// have claimed.
		msg, err := q.Receive(ctx)
		done(t, err)
		if msg.Value != "d" {
			t.Errorf("received %q, want %q", msg.Value, "d")
		}
		same(t, "given back", []string{p.does("release", "/queue"), p.does("get", "/queue")}, "True", "c")
		same(t, "consumed", []string{p.does("consume", "/queue"), p.does("get", "/queue")}, "True", "f")
		done(t, msg.Nack(ctx, 0))
		same(t, "with an id", []string{p.does("consume", "/queue"), p.does("get", "/queue"), p.does("consume", "/queue"), p.does("len", "/queue")}, "True", "d", "True", "0")
	})
}
