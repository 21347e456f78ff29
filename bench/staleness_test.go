// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/wire"
)

// endpoint is a member, to write through or to read on.
type endpoint struct {
	leads bool
	set   func(value string) error
	get   func() (string, error)
}

// BenchmarkSeen writes through one member, and reads on another as soon as the
// write is acknowledged. It measures callers inside the members' process,
// clients of the ZooKeeper port, and the same clients on ZooKeeper. It prints
// the percentage of stale reads, and the 99th percentile of the time until a
// write is visible.
func BenchmarkSeen(b *testing.B) {
	ctx := b.Context()
	b.Run("inside", func(b *testing.B) {
		members := openZK(b, 3)
		l := awaitLeader(b, members)
		_, err := openSession(b, members[l]).Create(ctx, "/seen", nil, zk.Persistent)
		if err != nil {
			b.Fatal(err)
		}
		var endpoints []endpoint
		for i, m := range members {
			s := openSession(b, m)
			endpoints = append(endpoints, endpoint{i == l,
				func(v string) error { _, err := s.Set(ctx, "/seen", []byte(v), zk.AnyVersion); return err },
				func() (string, error) { v, _, err := s.GetString(ctx, "/seen"); return v, err }})
		}
		measureStaleness(b, endpoints)
	})
	for _, server := range []string{"port", "zookeeper"} {
		b.Run(server, func(b *testing.B) {
			addrs, _ := startPorts(b, server, 3)
			warmUpPorts(b, server, addrs)
			var endpoints []endpoint
			for i, c := range dialAll(b, addrs, 3) {
				defer c.Close()
				role := mode(addrs[i])
				if role == "" {
					b.Fatalf("%s does not serve", addrs[i])
				}
				endpoints = append(endpoints, endpoint{role == "leader", setter(ctx, c), getter(ctx, c)})
			}
			measureStaleness(b, endpoints)
		})
	}
}

func setter(ctx context.Context, c *wire.Client) func(string) error {
	return func(v string) error { _, err := c.Set(ctx, "/bench-0", []byte(v), zk.AnyVersion); return err }
}

func getter(ctx context.Context, c *wire.Client) func() (string, error) {
	return func() (string, error) { v, _, err := c.Get(ctx, "/bench-0"); return string(v), err }
}

// measureStaleness measures every pair of endpoints.
func measureStaleness(b *testing.B, endpoints []endpoint) {
	name := map[bool]string{true: "leader", false: "follower"}
	stale, all := map[string]int{}, map[string]int{}
	var took time.Duration
	var shown []time.Duration
	n := 0
	b.ResetTimer()
	for range b.N {
		for i, w := range endpoints {
			for k, r := range endpoints {
				if i == k {
					continue
				}
				n++
				value, pair := fmt.Sprint(n), name[w.leads]+"-"+name[r.leads]
				began := time.Now()
				if err := w.set(value); err != nil {
					b.Fatal(err)
				}
				acked := time.Now()
				took += acked.Sub(began)
				all[pair]++
				for first := true; ; first = false {
					got, err := r.get()
					if err != nil {
						b.Fatal(err)
					}
					if got == value {
						break
					}
					if first {
						stale[pair]++
					}
					runtime.Gosched() // an in-process read never blocks, and would hog the processor
				}
				shown = append(shown, time.Since(acked))
			}
		}
	}
	for pair, n := range all {
		b.ReportMetric(100*float64(stale[pair])/float64(n), pair+"-%")
	}
	b.ReportMetric(percentile(shown, 99), "shown-p99-ms")
	b.ReportMetric(millis(took)/float64(n), "write-ms")
}
