// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// shards spreads users over the instances.
type shards struct {
	*recipes.Partitioner
	settings *recipes.Live[settings]
}

// openShards sets up the shards. It blocks until it can read the settings,
// which contain the number of shards.
func openShards(ctx context.Context, m *zk.Member, addr string) (shards, error) {
	live, err := storedSettings(m).Live(ctx)
	if err != nil {
		return shards{}, err
	}
	p := recipes.NewPartitioner(m, "/service/shards", m.ID(), shardNames(live.Get().Shards))
	p.Addr, p.Quiet = addr, 200*time.Millisecond // requests wait about this long while a shard moves
	// Without Retry, a shard that cannot be loaded would stop its owner, move
	// to the next instance, and stop that instance too, until none is left.
	p.Retry = &recipes.Backoff{Base: time.Second, Max: time.Minute}
	return shards{p, live}, nil
}

func shardNames(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint("shard-", i))
	}
	return names
}

func (s shards) run(ctx context.Context) error {
	return s.Run(ctx, func(ctx context.Context, shard string, _ *recipes.Held) error {
		return nil // a shard with state would load it here, wait for ctx, and save it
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
		answer = fmt.Sprintf("%s, %s, from %s at %s\n", s.settings.Get().Greeting, user, shard, s.Addr)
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
