// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/zktest"
)

// The overview stays open while all members stop, and one of them starts long before
// the others.
func TestConsoleShowsNoPartialTree(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	c := must(zktest.Open(ctx, 3, zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}))(t)
	t.Cleanup(func() { c.Close() })
	putChildren(t, c.Member(0), "/many", 20_000)
	var handler atomic.Pointer[admin.Handler]
	serve := func() { handler.Store(&admin.Handler{Member: c.Member(0), Auth: admin.Local(admin.Operate)}) }
	serve()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := handler.Load()
		if h == nil {
			panic(http.ErrAbortHandler) // as if the process were down
		}
		h.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	b := browse(t, server.URL+"/")
	b.expects("Failed to load resource")
	const znodes, whole = ".tiles dd", "20,005"
	b.open("#/")
	b.shows(znodes, whole)
	b.do(chromedp.Evaluate(`window.seen = new Set(); new MutationObserver(() => seen.add(document.querySelector("`+znodes+`").innerText))
		.observe(document.querySelector("#page"), {subtree: true, childList: true, characterData: true})`, nil))

	handler.Store(nil)
	testkit.Must(t, errors.Join(c.Crash(0), c.Crash(1), c.Crash(2)))
	b.until(`performance.clearResourceTimings() || true`)
	b.until(`performance.getEntriesByType("resource").some((r) => r.name.includes("/recipes/") && !r.responseStatus)`)
	b.shows("#old", "This member is unreachable")
	testkit.Must(t, c.Restart(ctx, 0))
	serve()
	b.shows("#page", "The totals appear once this member has caught up")
	b.shows("#head", "not ready")
	text := eval[string](b, `document.body.innerText`)
	for _, wrong := range []string{"This member is unreachable", "no leader is known", "not bootstrapped"} {
		if strings.Contains(text, wrong) {
			t.Errorf("the page says %q:\n%s", wrong, text)
		}
	}
	b.shows("#old", "It has no leader")
	b.shows("#old summary", "Details")
	b.shows(".hero.bad", "no quorum")
	b.fits("overview-restarted")

	members := browse(t, server.URL+"/")
	members.open("#/members")
	members.shows(".members .note", "no quorum")
	members.offersNo(".member button")
	members.lacks(".bar", "Add a member")
	members.fits("members-restarted")

	testkit.Must(t, errors.Join(c.Restart(ctx, 1), c.Restart(ctx, 2)))
	b.shows(".hero", "Healthy")
	members.shows(".member button", "Transfer leadership")
	if got := eval[string](b, `[...seen].sort().join(" ")`); got != whole+" –" {
		t.Errorf("the overview has shown the counts %s, want only %s and a dash", got, whole)
	}
}

func TestConsoleTakesAgesFromTheMembersClock(t *testing.T) {
	t.Parallel()
	m, b := consoleOf(t)
	s := must(m.NewSession(t.Context(), zk.SessionConfig{}))(t)
	b.open("/read/#/")
	b.until(`((now) => Date.now = () => now() + 3600e3)(Date.now) && (location.hash = "#/sessions") !== ""`)
	b.until(`/^\d+ m?s$/.test(document.querySelector("[data-label=for]")?.innerText)`)
	b.click("[data-key='" + s.ID().String() + "'] a")
	b.until(`/ for \d+ m?s, with/.test(document.querySelector("#page").innerText)`)
}
