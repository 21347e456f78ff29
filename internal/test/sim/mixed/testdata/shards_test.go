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

type partitioner = interface {
	Owned() []string
	Serve(ctx context.Context, key string, fn func(shard string)) error
}

// keyOwners checks that no key is served in two places at once.
type keyOwners struct {
	mu     sync.Mutex
	inside map[string]string // the instance and shard that is serving each key
	shards map[string]bool   // those that have served a key
}

// serve keeps asking one instance for a key, until ctx is done.
func (k *keyOwners) serve(ctx context.Context, e *ensemble, id string, p partitioner, key string) {
	for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
		p.Serve(ctx, key, func(shard string) {
			k.mu.Lock()
			if other := k.inside[key]; other != "" {
				e.Errorf("%s is served by %s in %s, and by %s", key, id, shard, other)
			}
			k.inside[key], k.shards[shard] = id+" in "+shard, true
			k.mu.Unlock()
			time.Sleep(700 * time.Millisecond)
			k.mu.Lock()
			defer k.mu.Unlock()
			delete(k.inside, key)
		})
	}
}

// Three instances are upgraded one by one, and rolled back. After each step, each
// shard has one owner, and each instance has an even share. No key ever has two
// owners, even if the new release also changes the list.
func TestReleasesShareShards(t *testing.T) {
	var items []string
	for i := range 30 {
		items = append(items, fmt.Sprint("shard-", i))
	}
	for name, added := range map[string][]string{"same list ": nil, "longer list ": {"added"}} {
		run(t, name, "old1 new1 new2", func(e *ensemble) {
			ids := []string{"a", "b", "c"}
			all, stops := map[string]partitioner{}, map[string]func(){}
			keys := &keyOwners{inside: map[string]string{}, shards: map[string]bool{}}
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
				serving, stopped := context.WithCancel(e.Context())
				for n := range 100 {
					running.Go(func() { keys.serve(serving, e, id, p, fmt.Sprint("key-", n)) })
				}
				running.Go(func() {
					defer stopped()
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
			keys.mu.Lock()
			defer keys.mu.Unlock()
			if added != nil && !keys.shards["added"] {
				e.Errorf("no key has moved to the added shard")
			}
		})
	}
}
