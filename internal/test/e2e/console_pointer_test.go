// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"fmt"
	"testing"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/zk/zk/internal/test/testkit"
)

// pointAt returns a function that clicks where an element is now, whatever is there
// by then. The function's argument is 2 for the second click of a double click.
func (b *browser) pointAt(selector string) (click func(count int)) {
	b.Helper()
	b.shows(selector, "")
	at := eval[[2]float64](b, fmt.Sprintf(`((r) => [r.x + r.width / 2, r.y + r.height / 2])(document.querySelector(%q).getBoundingClientRect())`, selector))
	return func(count int) {
		b.Helper()
		b.do(chromedp.MouseClickXY(at[0], at[1], chromedp.ClickCount(count)))
	}
}

// The first click removes a row, so that the next row's button is under the pointer.
func TestConsoleIgnoresTheSecondClick(t *testing.T) {
	t.Parallel()
	h := openHooks(t)
	for _, tenant := range []string{"a", "b", "c"} {
		testkit.Must(t, h.q.Tenant(tenant).SetPaused(t.Context(), true))
	}
	h.open("/write/#/queues/hooks?view=tenants&show=stopped")
	h.rows(3)
	click := h.pointAt("[data-resume-tenant]")
	click(1)
	h.rows(2)
	click(2)
	h.offersNo(".toast.pending")
	if !h.stats("b").Paused {
		t.Error("a double click has resumed two tenants")
	}
	click(1)
	h.shows(".toast", "Resumed the tenant b")

	// Enter opens a dialog, which must not be confirmed because the key is still down.
	h.rows(1)
	h.do(chromedp.Focus("[data-limit-tenant]", chromedp.ByQuery))
	enter := input.DispatchKeyEvent(input.KeyDown).WithKey("Enter").WithText("\r").WithWindowsVirtualKeyCode(13)
	h.do(enter)
	h.shows("dialog", "Limit the tenant c")
	h.do(enter.WithAutoRepeat(true))
	h.shows("dialog[open]", "Cancel")
	h.dismiss()

	// Paging changes nothing, so it may be quick.
	h.add("d", 120, 0)
	h.open("/write/#/queues/hooks?tenant=d")
	click = h.pointAt("[data-turn=next]")
	for n := 1; n <= 2; n++ {
		click(n)
		h.shows(".pager", fmt.Sprint("Page ", n+1))
	}
}

// If an action removes its own button, the focus stays nearby, but not on a button.
func TestConsoleKeepsTheFocusAfterAnAction(t *testing.T) {
	t.Parallel()
	h := openHooks(t)
	h.bury("acme", "acme")
	h.add("acme", 1, 0)
	h.open("/write/#/queues/hooks?view=tenants")
	h.pointAt("[data-pause-tenant]")(1)
	h.confirm()
	h.shows("[data-resume-tenant]", "")
	h.until(`document.activeElement.matches("td.actions")`)
	h.pointAt("[data-resume-tenant]")(1)
	h.shows("[data-pause-tenant]", "")
	h.add("acme", 1, 0)
	h.shows("[data-label=jobs]", "2")
	h.until(`document.activeElement.matches("td.actions")`)

	h.open("/write/#/queues/hooks-dead")
	h.rows(2)
	h.pointAt("tbody [data-redrive]")(1)
	h.shows("dialog", "Redrive")
	must(h.dead.Take(t.Context()))(t) // the row goes while the dialog is open
	h.rows(1)
	h.confirm()
	h.until(`document.activeElement.matches("tbody")`)
}
