// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/recipes"
)

// An operator finds the three unserved shards among 10,000, and sees why they are not served.
func TestConsoleShowsShards(t *testing.T) {
	t.Parallel()
	m := must(zk.Open(t.Context(), zk.Config{Logger: slog.New(slog.DiscardHandler), SessionTimeout: 40 * time.Second}))(t)
	t.Cleanup(func() { m.Close() })
	const markup = "<img src=x onerror=alert(1)>"
	id := "web " + markup + strings.Repeat("0123456789abcdef", 4)
	plan := recipes.Plan{"slow " + markup: {id}, "broken": {id}, "lost": {"absent"}}
	items := []string{"slow " + markup, "broken", "lost"}
	for i := range 9997 {
		items = append(items, fmt.Sprintf("cart-%04d", i))
		if i < 120 {
			plan[items[len(items)-1]] = []string{id}
		}
	}
	p := recipes.NewPartitioner(m, "/shop/carts #1?", id, items)
	p.Addr, p.Retry = "10.0.0.1:8080", &recipes.Backoff{Base: time.Hour, Max: time.Hour}
	p.Planner = func(context.Context, recipes.Fleet) (recipes.Plan, error) { return plan, nil }
	loaded := make(chan struct{})
	p.Load = func(ctx context.Context, shard string, _ *recipes.Held) error {
		switch shard {
		case "broken":
			return errors.New("bad disk")
		case items[0]:
			select {
			case <-loaded:
			case <-ctx.Done():
			}
		}
		return ctx.Err()
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { p.Run(t.Context(), func(context.Context, string, *recipes.Held) error { return nil }) })
	server := httptest.NewServer(&admin.Handler{Member: m, Auth: admin.Local(admin.Read)})
	t.Cleanup(server.Close)

	b := browse(t, server.URL+"/")
	look := func(name string) {
		t.Helper()
		for _, width := range []int64{390, 1280} {
			b.do(chromedp.EmulateViewport(width, 800))
			b.screenshot(fmt.Sprint(name, "-", width))
			const overflow = `Math.max(...[...document.querySelectorAll("html, #page, #nav, #nav a")].map((e) => e.scrollWidth - e.clientWidth))`
			if px := eval[int](b, overflow); px > 0 {
				t.Errorf("%s overflows by %d pixels in a window of %d, want 0", name, px, width)
			}
		}
	}
	b.open("#/shards")
	b.shows("tbody", "10,000 shards on 1 instance, 9,877 left out by the plan, 3 unserved")
	look("partitioners")
	b.click("tbody a.path")
	b.shows("[data-key='cart-0000']", id+" at 10.0.0.1:8080")
	look("shards")
	b.click("[data-turn=next]")
	b.shows("[data-key='cart-0049'] .chip", "serving")
	b.fill("input[type=search]", "cart-9996")
	b.shows("[data-key='cart-9996'] .chip", "left out")

	b.click(".summary a.late")
	b.shows("h1", "Unserved shards of /shop/carts #1?")
	b.until(`document.querySelectorAll("tbody tr").length === 3`)
	b.shows("[data-key=broken]", "Load has failed on "+id)
	b.shows("[data-key=lost]", "absent")
	b.shows("tbody tr:has(.chip.lock)", items[0])
	b.gone("#page img")
	look("shards-unserved")
	close(loaded)
	b.until(`document.querySelectorAll("tbody tr").length === 2`)

	b.open("#/tree/shop/carts%20%231%3F")
	b.shows(".recipe", "2 unserved")
	b.screenshot("shards-tree")
	b.expects("404")
	b.open("#/shards/typo")
	b.shows(".note", "or the path is wrong")
}

// The shards of a Partitioner without a Planner appear on the overview and on their
// own page, but their locks are not among the user's.
func TestConsoleShowsShardsAsShards(t *testing.T) {
	t.Parallel()
	m, b := consoleOf(t)
	must(recipes.NewLock(m, "/shop/report").Acquire(t.Context()))(t)
	var items []string
	for i := range 120 {
		items = append(items, fmt.Sprint(i+1))
	}
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	ids := []string{"web-1", "web-2"}
	for i, id := range ids {
		p := recipes.NewPartitioner(m, "/shop/carts", id, items)
		p.Addr, p.Retry = fmt.Sprintf("10.0.0.%d:8080", i+1), &recipes.Backoff{Base: time.Hour, Max: time.Hour}
		p.Assign = func(_, items []string) map[string]string {
			owners := map[string]string{}
			for _, item := range items {
				owners[item] = ids[len(item)/3]
			}
			return owners
		}
		p.Load = func(_ context.Context, shard string, _ *recipes.Held) error {
			if shard == "7" {
				return errors.New("bad disk")
			}
			return nil
		}
		running.Go(func() {
			p.Run(ctx, func(ctx context.Context, _ string, _ *recipes.Held) error { <-ctx.Done(); return nil })
		})
	}

	b.open("/write/#/")
	b.shows(".hero.bad", "/shop/carts has 1 of 120 shards unserved")
	b.click(".hero a")
	b.rows(1)
	b.shows("[data-key='7']", "Load has failed on web-1")
	b.open("/write/#/recipes")
	b.shows(".summary", "1 lock or election")
	b.shows("tbody", "/shop/report")

	b.open("/write/#/shards/shop/carts")
	b.shows(".instances", "web-1 98")
	b.shows(".instances", "web-2 21")
	b.shows("tbody tr:nth-child(2) td:first-child", "2")
	b.fits("shards-instances")
	b.click("[data-turn=next]")
	b.shows("tbody tr:first-child td:first-child", "51")
	b.fill("input[type=search]", "10.0.0.2:")
	b.rows(21)

	b.expects("404")
	stop()
	running.Wait()
	b.shows("#page .note", "Either all instances of its Partitioner have stopped")
	b.fits("shards-stopped")
}
