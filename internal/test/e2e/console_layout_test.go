// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/recipes"
)

// Whatever the window's width and the length of a member's id, a job has room,
// and nothing is pushed out of the window.
func TestConsoleFitsItsWindow(t *testing.T) {
	t.Parallel()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	id := strings.Repeat("0123456789abcdef", 8)
	m, err := zk.Open(t.Context(), zk.Config{ID: id, Logger: slog.New(slog.DiscardHandler), SessionTimeout: 40 * time.Second})
	ok(err)
	t.Cleanup(func() { m.Close() })
	jobs, dead := recipes.NewQueue[string](m, "/jobs"), recipes.NewQueue[string](m, "/dead")
	_, err = jobs.Enqueue(t.Context(), "charge the card of acme for invoice 1001", recipes.EnqueueOptions{ID: "inv-1001", OrderKey: "acme"})
	ok(err)
	go jobs.Work(t.Context(), 1, recipes.Retry[string]{Failed: dead},
		func(context.Context, *recipes.Message[string]) error { return recipes.ErrGiveUp })
	go recipes.NewCron(m, "/nightly", recipes.Every(time.Second)).Run(t.Context(),
		func(context.Context, *recipes.Tick) error { return nil })
	server := httptest.NewServer(&admin.Handler{Member: m, Auth: func(*http.Request) (admin.Caller, error) {
		return admin.Caller{Access: admin.Write}, nil
	}})
	t.Cleanup(server.Close)

	b := browse(t, server.URL+"/")
	b.expects("404") // the dead-letter queue may not exist yet
	for _, page := range []struct{ name, text string }{
		{"schedules", id}, {"members", id}, {"sessions", id}, {"queues/dead", "id inv-1001, order key acme"},
	} {
		b.open("#/" + page.name)
		b.shows("#page", page.text)
		for _, width := range []int64{390, 820, 1120, 1280} {
			b.do(chromedp.EmulateViewport(width, 700))
			b.screenshot(fmt.Sprint(path.Base(page.name), "-", width))
			const overflow = `Math.max(...[...document.querySelectorAll("#page, #page .card")].map((e) => e.scrollWidth - e.clientWidth))`
			if px := eval[int](b, overflow); px > 0 {
				t.Errorf("%s overflows by %d pixels in a window of %d, want 0", page.name, px, width)
			}
			if px := eval[int](b, `document.querySelector("td:has(.job)")?.clientWidth ?? innerWidth`); px < 160 {
				t.Errorf("a job has %d pixels in a window of %d, want at least 160", px, width)
			}
		}
	}

	b.do(chromedp.SetValue("select[name=status]", "running"))
	b.shows("#page", "Nothing matches the filter.")
	b.do(chromedp.SendKeys("[role=search] input", "inv-1001\r"))
	b.shows(".found", "dead letter")
	b.screenshot("dead-found")
	b.click(".found [data-redrive]")
	b.shows("dialog", "It returns to /jobs")
}
