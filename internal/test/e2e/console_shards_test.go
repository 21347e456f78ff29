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
	b.shows(".note", "no Partitioner has shards at this path")
}
