// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// increments are the ways to increment a contended counter.
var increments = []struct {
	name string
	make func(m *zk.Member) func(ctx context.Context) error
}{
	{"Counter.Add", func(m *zk.Member) func(ctx context.Context) error {
		c := recipes.NewCounter(m, "/bench/counter")
		return func(ctx context.Context) error { _, _, err := c.Add(ctx, 1); return err }
	}},
	{"Value.Update", func(m *zk.Member) func(ctx context.Context) error {
		v := recipes.NewValue[int](m, "/bench/value")
		return func(ctx context.Context) error {
			_, err := v.Update(ctx, func(n int) (int, error) { return n + 1, nil })
			return err
		}
	}},
	{"Atomically", func(m *zk.Member) func(ctx context.Context) error {
		return func(ctx context.Context) error {
			return recipes.Atomically(ctx, m, func(tx *recipes.Tx) error {
				data, _, err := tx.Get("/bench/number")
				if err != nil {
					return err
				}
				n, err := strconv.Atoi(string(data))
				if err != nil {
					return err
				}
				return tx.Set("/bench/number", strconv.AppendInt(nil, int64(n+1), 10))
			})
		}
	}},
}

// BenchmarkBusy has several loops change the same data. It reports the changes
// per second, and the slowest loop's changes as a percentage of the fastest's.
func BenchmarkBusy(b *testing.B) {
	members := openZK(b, 3)
	if _, err := openSession(b, members[0]).Create(context.Background(), "/bench/number", []byte("0"), zk.Parents); err != nil {
		b.Fatal(err)
	}
	l := awaitLeader(b, members)
	first, second, third := members[l], members[(l+1)%3], members[(l+2)%3]
	for _, inc := range increments {
		for _, who := range []struct {
			name  string
			at    []*zk.Member
			loops int // loops that share a Counter or a Value
		}{
			{"alone", []*zk.Member{second}, 1}, {"one-member", []*zk.Member{second, second, second, second}, 1},
			{"three-members", []*zk.Member{first, second, third}, 1}, {"three-members-8", []*zk.Member{first, second, third}, 8},
		} {
			b.Run(inc.name+"/"+who.name, func(b *testing.B) {
				var counts []func(context.Context) error
				for _, m := range who.at {
					counts = append(counts, inc.make(m))
				}
				done := make([]atomic.Int64, len(who.at))
				drive(b, len(who.at)*who.loops, "changes/s", func(c, _ int) error {
					defer done[c%len(done)].Add(1)
					return counts[c%len(counts)](b.Context())
				})
				var each []int64
				for i := range done {
					each = append(each, done[i].Load())
				}
				b.ReportMetric(100*float64(slices.Min(each))/float64(slices.Max(each)), "least-%")
				b.Logf("%v", each)
			})
		}
	}
}
