// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// shards spreads users over the instances. Each shard has a state in its
// owner's memory, which here is only the number of visits since it was loaded.
type shards struct {
	*recipes.Partitioner
	settings *recipes.Live[settings]
	visits   *sync.Map // an *atomic.Int64 for each shard that is loaded
}

// openShards sets up the shards. It blocks until it can read the settings,
// which contain the number of shards.
func openShards(ctx context.Context, m *zk.Member, addr string) (shards, error) {
	live, err := storedSettings(m).Live(ctx)
	if err != nil {
		return shards{}, err
	}
	p := recipes.NewPartitioner(m, "/service/shards", m.ID(), shardNames(live.Get().Shards))
	s := shards{p, live, new(sync.Map)}
	p.Addr, p.Load = addr, s.load
	p.Planner = recipes.Even(50)     // equal shares, and at most 50 shards on the move
	p.Quiet = 200 * time.Millisecond // the first plan waits this long for other instances
	// Without Retry, an error of one shard's function would stop the instance.
	p.Retry = &recipes.Backoff{Base: time.Second, Max: time.Minute}
	return s, nil
}

func shardNames(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint("shard-", i))
	}
	return names
}

// load runs under the shard's lock, before Do serves the shard. If it fails,
// Even moves the shard to another instance.
func (s shards) load(_ context.Context, shard string, _ *recipes.Held) error {
	s.visits.Store(shard, new(atomic.Int64)) // a real service would read the shard's state from its database
	return nil
}

func (s shards) run(ctx context.Context) error {
	return s.Run(ctx, func(ctx context.Context, shard string, _ *recipes.Held) error {
		<-ctx.Done() // the shard has moved or is lost, or this instance is stopping
		s.visits.Delete(shard)
		return nil
	})
}

// followSettings updates the number of shards whenever the settings change.
func (s shards) followSettings(ctx context.Context) error {
	for {
		changed := s.settings.Changed()
		if err := s.SetItems(shardNames(s.settings.Get().Shards)); err != nil {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// hello forwards a request to the instance that owns the user's shard.
func (s shards) hello(r *http.Request) (answer string, err error) {
	user := r.FormValue("user")
	err = s.Route(r.Context(), user, func(ctx context.Context, owner recipes.Owner) error {
		answer, err = get(ctx, "http://"+owner.Addr+"/owned?user="+url.QueryEscape(user))
		if err != nil { // the request changes nothing, so it is safe to repeat after any error
			return fmt.Errorf("%w: %w", recipes.ErrNotOwner, err)
		}
		return nil
	})
	return answer, err
}

// owned handles a request that hello has forwarded. The call to Do keeps the
// shard on this instance until the answer is ready.
func (s shards) owned(r *http.Request) (answer string, err error) {
	user := r.FormValue("user")
	err = s.Do(r.Context(), user, func(_ context.Context, shard string, _ *recipes.Held) error {
		state, ok := s.visits.Load(shard)
		if !ok { // the shard's lock has been lost during this call
			return recipes.ErrNotOwner
		}
		n := state.(*atomic.Int64).Add(1)
		answer = fmt.Sprintf("%s, %s, from %s (visit %d) at %s\n", s.settings.Get().Greeting, user, shard, n, s.Addr)
		return nil
	})
	return answer, err
}

func get(ctx context.Context, url string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, "GET", url, nil)
	if err != nil {
		return "", err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, body)
	}
	return string(body), err
}
