// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// Three instances are upgraded one by one, and rolled back. After each step, each
// shard has one owner, and each instance has an even share.
func TestReleasesShareShards(t *testing.T) {
	var items []string
	for i := range 30 {
		items = append(items, fmt.Sprint("shard-", i))
	}
	type partitioner = interface{ Owned() []string }
	for name, added := range map[string][]string{"same list ": nil, "longer list ": {"added"}} {
		run(t, name, "old1 new1 new2", func(e *ensemble) {
			ids := []string{"a", "b", "c"}
			all, stops := map[string]partitioner{}, map[string]func(){}
			start := func(id, release string) {
				ctx, cancel := context.WithCancel(e.Context())
				list := items
				if release == "new1" {
					list = slices.Concat(items, added)
				}
				p, run := e.m[release].(interface {
					Partition(id string, items []string) (partitioner, func(context.Context) error)
				}).Partition(id, list)
				var running sync.WaitGroup
				running.Go(func() {
					if err := run(ctx); ctx.Err() == nil {
						e.Errorf("%s has stopped: %v", id, err)
					}
				})
				all[id], stops[id] = p, func() { cancel(); running.Wait() }
			}
			for _, id := range ids {
				start(id, "old1")
				defer func() { stops[id]() }()
			}
			for step, release := range strings.Fields("new1 new1 new1 old1 old1 old1") {
				time.Sleep(12 * time.Second)
				stops[ids[step%3]]()
				start(ids[step%3], release)
				time.Sleep(3 * time.Second)
				want, owned := items, []string(nil)
				if step < 5 {
					want = slices.Concat(items, added)
				}
				for id, p := range all {
					mine := p.Owned()
					owned = append(owned, mine...)
					if len(mine) != 10 && len(mine) != 10+len(added) {
						e.Errorf("step %d: %s owns %d shards, want an even share", step, id, len(mine))
					}
				}
				slices.Sort(owned)
				if !slices.Equal(owned, slices.Sorted(slices.Values(want))) {
					e.Errorf("step %d: %q are owned, want each shard once", step, owned)
				}
			}
		})
	}
}
