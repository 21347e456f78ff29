// SPDX-License-Identifier: Apache-2.0

package shards

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/transport"
)

var (
	instances = flag.Int("shards.instances", 100, "the number of instances after the rebalance")
	counts    = flag.String("shards.counts", "1000,10000", "the numbers of shards")
	moves     = flag.Int("shards.moves", 32, "the argument of Even")
)

// BenchmarkRebalance starts nine tenths of the instances, adds the last tenth,
// and stops one instance while its shards get requests.
func BenchmarkRebalance(b *testing.B) {
	fmt.Print("\n| shards | step | time | moves | writes | writes per move | bytes per move | longest wait |\n")
	fmt.Println("|--:|---|--:|--:|--:|--:|--:|--:|")
	for field := range strings.SplitSeq(*counts, ",") {
		shards, err := strconv.Atoi(field)
		if err != nil || *instances < 10 || shards < *instances {
			b.Fatalf("%q shards on %d instances, want at least 10 instances and a shard for each", field, *instances)
		}
		rebalance(b, shards)
	}
}

func rebalance(b *testing.B, shards int) {
	f := &fleet{B: b}
	for i := range shards {
		f.items = append(f.items, fmt.Sprintf("shard-%05d", i))
	}
	defer f.close()
	f.openMembers()
	added := *instances / 10
	f.measure(fmt.Sprintf("%d instances start", *instances-added), func() string { return f.add(*instances - added) })
	f.measure(fmt.Sprintf("%d more join", added), func() string { return f.add(added) })
	f.measure("one stops gracefully", f.stopOne)
}

// fleet is three members with their own files and TCP ports, and instances that
// each have a session on one of them.
type fleet struct {
	*testing.B
	members []*zk.Member
	items   []string
	running []*instance
	byID    sync.Map // *instance
	loads   atomic.Int64
}

type instance struct {
	*recipes.Partitioner
	stop   context.CancelFunc
	done   chan struct{}
	serves atomic.Int64 // the number of its shards
}

func (f *fleet) openMembers() {
	var peers []zk.Peer
	var configs []zk.Config
	for i := range 3 {
		tr, err := transport.TCP("127.0.0.1:0")
		if err != nil {
			f.Fatal(err)
		}
		peers = append(peers, zk.Peer{ID: fmt.Sprint("m", i), Addr: tr.Addr(), Voter: true})
		configs = append(configs, zk.Config{ID: peers[i].ID, Dir: f.TempDir(), Transport: tr, Logger: slog.New(slog.DiscardHandler)})
	}
	f.members = make([]*zk.Member, len(configs))
	errs := make([]error, len(configs))
	var opening sync.WaitGroup
	for i, cfg := range configs {
		cfg.Peers = peers
		opening.Go(func() {
			if f.members[i], errs[i] = zk.Open(f.Context(), cfg); errs[i] == nil {
				errs[i] = f.members[i].Ready(f.Context())
			}
		})
	}
	opening.Wait()
	if err := errors.Join(errs...); err != nil {
		f.Fatal(err)
	}
}

// close does not wait for the instances to hand their shards over.
func (f *fleet) close() {
	for _, in := range f.running {
		in.stop()
	}
	for _, m := range f.members {
		if m != nil {
			m.Close()
		}
	}
	for _, in := range f.running {
		<-in.done
	}
}

// add starts n instances. Its result is the table's last column.
func (f *fleet) add(n int) string {
	var added []*instance
	for i := len(f.running); len(added) < n; i++ {
		s, err := f.members[i%len(f.members)].NewSession(f.Context(), zk.SessionConfig{Timeout: 40 * time.Second})
		if err != nil {
			f.Fatal(err)
		}
		in := &instance{Partitioner: recipes.NewPartitioner(s, "/shards", fmt.Sprintf("instance-%03d", i), f.items)}
		in.Addr, in.Planner, in.done = in.ID+":8080", recipes.Even(*moves), make(chan struct{})
		in.Load = func(context.Context, string, *recipes.Held) error {
			f.loads.Add(1)
			return nil
		}
		f.byID.Store(in.ID, in)
		added = append(added, in)
	}
	for _, in := range added {
		ctx, stop := context.WithCancel(f.Context())
		in.stop, f.running = stop, append(f.running, in)
		go func() {
			defer close(in.done)
			err := in.Run(ctx, func(ctx context.Context, _ string, _ *recipes.Held) error {
				in.serves.Add(1)
				defer in.serves.Add(-1)
				<-ctx.Done()
				return nil
			})
			if ctx.Err() == nil {
				f.Errorf("%s has stopped: %v", in.ID, err)
			}
		}()
	}
	return ""
}

// stopOne stops an instance, and returns the longest wait of the requests that
// each of its shards gets every 10 ms.
func (f *fleet) stopOne() string {
	leaving, via := f.running[0], f.running[1]
	f.running = f.running[1:]
	shards := leaving.Owned()
	waits := make([]time.Duration, len(shards))
	var requests sync.WaitGroup
	for i, shard := range shards {
		requests.Go(func() {
			for moved := false; !moved && !f.Failed(); time.Sleep(10 * time.Millisecond) {
				began := time.Now()
				err := via.Route(f.Context(), shard, func(ctx context.Context, o recipes.Owner) error {
					owner, _ := f.byID.Load(o.ID)
					moved = owner != leaving
					return owner.(*instance).Do(ctx, shard, func(context.Context, string, *recipes.Held) error { return nil })
				})
				if err != nil {
					f.Error(err)
				}
				waits[i] = max(waits[i], time.Since(began))
			}
		})
	}
	leaving.stop()
	requests.Wait()
	<-leaving.done
	return slices.Max(waits).Round(time.Millisecond).String()
}

// balanced reports whether all shards are served, in equal shares.
func (f *fleet) balanced() bool {
	var sum int64
	share := int64(len(f.items) / len(f.running))
	for _, in := range f.running {
		n := in.serves.Load()
		if n != share && n != share+1 {
			return false
		}
		sum += n
	}
	return sum == int64(len(f.items))
}

// totals returns the writes so far, and their size in the Raft log.
func (f *fleet) totals() (writes, bytes int64) {
	for _, m := range f.members {
		st := m.Stats()
		writes, bytes = writes+st.Writes, bytes+st.Proposals.Sum
	}
	return writes, bytes
}

// measure prints a row for the time from the start of change until the shards
// are balanced.
func (f *fleet) measure(step string, change func() (wait string)) {
	writes, bytes := f.totals()
	f.loads.Store(0)
	began := time.Now()
	wait := change()
	for !f.balanced() {
		time.Sleep(5 * time.Millisecond)
		if f.Failed() || time.Since(began) > 10*time.Minute {
			f.Fatalf("%s: the shards are not balanced after %v and %d moves", step, time.Since(began), f.loads.Load())
		}
	}
	took := time.Since(began)
	writesNow, bytesNow := f.totals()
	n := f.loads.Load()
	fmt.Printf("| %d | %s | %v | %d | %d | %.1f | %d | %s |\n", len(f.items), step, took.Round(time.Millisecond), n,
		writesNow-writes, float64(writesNow-writes)/float64(n), (bytesNow-bytes)/n, wait)
	f.awaitViews()
}

// awaitViews waits until every instance has seen that all shards are served, so
// that one step's work does not count for the next.
func (f *fleet) awaitViews() {
	for _, in := range f.running {
		for fleet, _ := in.Fleet(); len(fleet.Serving) < len(f.items) && !f.Failed(); fleet, _ = in.Fleet() {
			time.Sleep(100 * time.Millisecond)
		}
	}
}
