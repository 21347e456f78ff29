// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/zk/zk/recipes"
)

// A handler that has applied a request goes on to another key, which has no
// owner. That says nothing about the owner of the request's own key.
func TestRouteDoesNotRepeatARequestWhoseHandlerMissesAnotherOwner(t *testing.T) {
	onCrew(t, nil, func(t *testing.T, ctx context.Context, c *crew) {
		p, other := c.start("a", 1), recipes.NewPartitioner(c.session(), "/other", "a", itemNames(1))
		route := func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			return c.request(ctx, other, "copy")
		}
		serve := func(goOn func(context.Context) error) (calls int, err error) {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			err = p.Route(ctx, "key", func(ctx context.Context, _ recipes.Owner) error {
				return p.Do(ctx, "key", func(ctx context.Context, _ string, _ *recipes.Held) error {
					calls++
					return goOn(ctx)
				})
			})
			return calls, err
		}
		if calls, err := serve(route); calls != 1 || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("with Route: %d calls and %v, want one call and the handler's timeout", calls, err)
		}
		calls, err := serve(func(ctx context.Context) error { return other.Do(ctx, "copy", keepItem) })
		if calls != 1 || err == nil || errors.Is(err, recipes.ErrNotOwner) {
			t.Errorf("with Do: %d calls and %v, want one call and an error that is not ErrNotOwner", calls, err)
		}
		again := errors.Join(recipes.ErrNotOwner, &net.OpError{Op: "dial", Err: errEnough})
		if calls, _ := serve(func(context.Context) error { return again }); calls < 2 {
			t.Errorf("%d calls of a handler that asks for a retry, want several", calls)
		}
	})
}

// Revoke overwrites the owner's address, so requests wait for the handover.
func TestRouteWaitsWhileARevokedShardIsSaved(t *testing.T) {
	onCrew(t, nil, func(t *testing.T, ctx context.Context, c *crew) {
		a := c.startWith("a", 1, func(ctx context.Context, _ string, _ *recipes.Held) error {
			<-ctx.Done()
			time.Sleep(time.Second)
			return nil
		})
		time.Sleep(2 * time.Second)
		for _, via := range []*recipes.Partitioner{a, routable(c.session(), "router", itemNames(1))} {
			lock := &recipes.Lock{Session: c.session(), Path: "/shards/locks/shard-0", Layout: recipes.Kazoo}
			queue, err := lock.Contenders(ctx)
			must(t, err)
			must(t, recipes.Revoke(ctx, lock.Session, queue[0]))
			time.Sleep(100 * time.Millisecond)
			must(t, via.Route(ctx, "key", func(ctx context.Context, o recipes.Owner) error {
				if o.Addr != a.Addr {
					t.Errorf("%s sends a request to %+v, want the address %s", via.ID, o, a.Addr)
					return nil
				}
				return a.Do(ctx, "key", keepItem)
			}))
		}
	})
}
