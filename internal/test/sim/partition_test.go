// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/zk/zk/recipes"
)

// The model treats a shard as a lock: its owner is the holder (PART-S1), and
// the owner's writes are fenced.
var partItems = []string{"a", "b", "c", "d"}

var errShard = errors.New("the shard has failed")

// failShard fails in one of the ways that Retry survives.
func failShard(n int) error {
	if n%2 == 0 {
		panic(errShard)
	}
	return errShard
}

func (r *run) partitionClient(client int, random *rand.Rand) {
	for r.idle(random, 3000) {
		ids := r.members()
		m := r.c.Member(ids[random.IntN(len(ids))])
		if m == nil {
			continue
		}
		r.did("Partitioner")
		id := fmt.Sprint("client-", client)
		if random.IntN(8) == 0 { // by mistake
			id = "client-0"
		}
		p := recipes.NewPartitioner(r.orRemote(m, random), "/part", id, partItems)
		if random.IntN(2) == 0 {
			p.Retry = &recipes.Backoff{}
		}
		p.Quiet = millis(100 + random.IntN(400))
		life := millis(1000 + random.IntN(15000))
		if client == 3 { // it flaps
			life /= 10
		}
		ctx, cancel := context.WithTimeout(r.ctx, life)
		began := r.locks.h.now()
		var mu sync.Mutex
		busy := map[string]bool{}
		err := p.Run(ctx, func(ctx context.Context, item string, held *recipes.Held) error {
			mu.Lock()
			if busy[item] {
				r.t.Errorf("client %d works twice on %s", client, item)
			}
			busy[item] = true
			mu.Unlock()
			random := rand.New(rand.NewPCG(r.seed, uint64(held.Token())))
			fails := p.Retry != nil && random.IntN(3) == 0
			if fails {
				var fail context.CancelFunc
				ctx, fail = context.WithTimeout(ctx, millis(random.IntN(2000)))
				defer fail()
			}
			r.ownShard(ctx, client, "/part/locks/"+item, began, held, random)
			mu.Lock()
			defer mu.Unlock()
			busy[item] = false
			if fails {
				return failShard(random.IntN(2))
			}
			return nil
		})
		cancel()
		if errors.Is(err, errShard) { // PART-L8
			r.t.Errorf("client %d has stopped because of one shard: %v", client, err)
		}
		if left := p.Owned(); len(left) > 0 { // PART-S2
			r.t.Errorf("client %d has returned and owns %q", client, left)
		}
	}
}

// ownShard works on a shard until it must be released, and sometimes a little
// longer.
func (r *run) ownShard(ctx context.Context, client int, path string, began int64, held *recipes.Held, random *rand.Rand) {
	call := r.locks.h.now()
	if !held.Valid() { // the grant has already ended
		call = began
	}
	r.locks.granted(&r.work, client, path, call, held)
	for sleep(ctx, millis(random.IntN(800))) {
		r.locks.look()
		if random.IntN(4) == 0 {
			r.fenced(client, []string{path}, held)
		}
	}
	if random.IntN(3) == 0 { // a holder that continues too long is fenced off
		sleep(context.Background(), time.Duration(random.IntN(2000))*time.Millisecond)
		r.fenced(client, []string{path}, held)
	}
}
