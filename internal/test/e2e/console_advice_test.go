// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	cdpbrowser "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// lacks checks that the element that a selector finds does not show a text.
func (b *browser) lacks(selector, text string) {
	b.Helper()
	b.until(`document.querySelector(%q)?.innerText.includes(%q) === false`, selector, text)
}

// While one member after another fails, each action that cannot succeed ends,
// and says what to do.
func TestConsoleAdvisesOnFailingMembers(t *testing.T) {
	t.Parallel()
	c := must(zktest.Open(t.Context(), 3, zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}))(t)
	t.Cleanup(func() { c.Close() })
	leader := must(c.Leader(t.Context()))(t)
	dead, other := (leader+1)%3, (leader+2)%3
	card := func(i int) string { return ".member[data-key=" + zktest.Name(i) + "] " }
	put(t, c.Member(leader), "/app", "one")
	handler := &admin.Handler{Member: c.Member(leader), Auth: admin.Local(admin.Operate)}
	var transferring atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/leader") {
			transferring.Store(true)
			defer transferring.Store(false)
			if err := c.Crash(dead); err != nil {
				t.Error(err)
			}
		}
		handler.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	b := browse(t, server.URL+"/")
	b.expects("Failed to load resource")

	b.open("#/members")
	b.click(".bar button:last-child")
	b.fill("dialog [name=id]", "d")
	b.fill("dialog [name=addr]", "nowhere:7000")
	b.submit()
	b.shows("dialog .bad", "Check that d is running")
	b.lacks("dialog", "no quorum")
	b.fits("add-unreachable")
	b.do(chromedp.KeyEvent(kb.Escape))
	b.gone("dialog")

	b.click(card(dead) + "button:not(.danger)")
	b.shows(".toast.bad", "has been given up")
	givenUp := time.Now()
	waitFor(t, "the end of the transfer", func() bool { return !transferring.Load() })
	if took := time.Since(givenUp); took > 10*time.Second {
		t.Errorf("the member tried the transfer for another %v, want it to stop", took)
	}
	b.fits("transfer-given-up")

	b.click(card(leader) + "button.danger")
	b.shows("dialog .note", "serves this console")
	b.fits("remove-this-member")
	b.dismiss()
	b.click(card(other) + "button.danger")
	b.lacks("dialog", "this console")
	b.submit()
	b.shows("dialog .bad", "restart or remove the unreachable ones first")
	b.lacks("dialog", "force")
	b.fits("remove-refused")

	testkit.Must(t, c.Crash(other))
	b.open("#/")
	b.shows(".hero li:first-child", "no quorum")
	b.shows("#old", "It has no leader")
	b.lacks("body", "no leader is known")
	b.fits("overview-without-quorum")
	b.click("#old summary")
	b.shows("#old", "no leader is known")

	downloads := t.TempDir()
	b.do(cdpbrowser.SetDownloadBehavior(cdpbrowser.SetDownloadBehaviorBehaviorAllow).WithDownloadPath(downloads))
	b.open("#/members")
	b.click("[data-backup]")
	b.shows("dialog", "may lack recent writes")
	b.fits("backup-own-copy")
	b.confirm()
	waitFor(t, "a backup file", func() bool { return len(must(filepath.Glob(downloads+"/zk-*-maybe-stale.backup"))(t)) == 1 })
	b.shows(".toast.bad", "may lack recent writes")
}

// A save or an enqueue that cannot succeed says what to do, and a path that the
// browser would resolve is not requested.
func TestConsoleAdvisesOnFailedWrites(t *testing.T) {
	t.Parallel()
	m, b := consoleOf(t)
	b.expects("Failed to load resource")
	put(t, m, "/gone", "old")
	b.open("/write/#/tree/gone")
	b.click("[data-edit]")
	b.fill(".editor textarea", "draft")
	testkit.Must(t, recipes.NewTree(m, "/").Delete(t.Context(), "/gone", zk.AnyVersion))
	b.click(".editor button.main")
	b.shows(".editor .bad", "the znode has been deleted. To keep your text")
	b.fits("save-deleted")
	b.click(".editor button")

	must(recipes.NewQueue[string](m, "/mail").Enqueue(t.Context(), "a", recipes.EnqueueOptions{ID: "7", Tenant: "acme"}))(t)
	b.open("/write/#/queues/mail")
	b.click("[data-enqueue]")
	for name, value := range map[string]string{"job": `"b"`, "id": "7", "tenant": "globex"} {
		b.fill("dialog [name="+name+"]", value)
	}
	b.submit()
	b.shows("dialog .bad", "Choose another id")
	b.lacks("dialog", "znode")
	b.fits("enqueue-id-taken")
	b.do(chromedp.KeyEvent(kb.Escape))
	b.gone("dialog")

	for _, page := range []string{"tree", "queues", "recipes"} {
		b.open("/write/#/" + page + "/../status")
		b.shows("#page", "A path cannot have")
		b.gone("#old *")
	}
}

// A page offers only the actions that can succeed, also when that changes while
// the page is open.
func TestConsoleOffersOnlyPossibleActions(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	m := must(zk.Open(ctx, zk.Config{Logger: slog.New(slog.DiscardHandler), SessionTimeout: 40 * time.Second}))(t)
	t.Cleanup(func() { m.Close() })
	var access atomic.Value
	access.Store(admin.Operate)
	server := httptest.NewServer(&admin.Handler{Member: m, Auth: func(*http.Request) (admin.Caller, error) {
		return admin.Caller{Access: access.Load().(admin.Access)}, nil
	}})
	t.Cleanup(server.Close)
	b := browse(t, server.URL+"/")

	for _, page := range []struct{ hash, button string }{{"#/members", "[data-backup]"}, {"#/queues", "[data-enqueue]:not([hidden])"}} {
		b.open(page.hash)
		b.shows(page.button, "")
		access.Store(admin.Read)
		b.gone(page.button)
		access.Store(admin.Operate)
		b.shows(page.button, "")
	}

	b.open("#/tree/zookeeper/config")
	b.shows(".facts", "r world:anyone")
	b.gone("[data-edit], [data-create]")
	b.open("#/tree/zookeeper/quota")
	b.click("[data-edit]")
	b.click(".editor button.main")
	b.shows(".toast", "Saved.")

	owner := must(m.NewSession(ctx, zk.SessionConfig{}))(t)
	must(owner.Create(ctx, "/alive", []byte("old"), zk.Ephemeral))(t)
	b.open("#/tree/alive")
	b.shows("[data-delete]", "Delete")
	b.gone("[data-create]")
	b.click("[data-edit]")
	b.fill(".editor textarea", "draft")
	access.Store(admin.Read)
	b.shows(".who", "read only")
	b.until(`document.querySelector(".editor textarea")?.value === "draft"`)
	access.Store(admin.Operate)
	b.click(".editor button")

	b.open("#/sessions/" + owner.ID().String())
	b.click(".bar button.danger")
	b.confirm()
	b.shows(".bar .chip", "expiring")
	b.gone(".bar button")
}

// A single write appears in the latency chart, and its number is not shown as
// the current latency for long.
func TestConsoleChartsOccasionalWrites(t *testing.T) {
	t.Parallel()
	m, b := consoleOf(t)
	const chart = ".chart:nth-child(3) "
	b.open("/read/#/")
	b.shows(".hero", "Healthy")
	put(t, m, "/once", "")
	b.until(`document.querySelector(%q)?.getBoundingClientRect().width > 0 && document.querySelector(%q).innerText.endsWith("s")`, chart+":is(.point, .curve)", chart+"strong")
	b.shows(chart+"strong", "–")
	b.fits("chart-single-write")
}

// The labels of the navigation do not overlap on the narrowest phones.
func TestConsoleNavigationFits320Pixels(t *testing.T) {
	t.Parallel()
	_, b := consoleOf(t)
	b.do(chromedp.EmulateViewport(320, 600))
	b.open("/read/#/schedules")
	b.shows("#nav [aria-current]", "Schedules")
	b.screenshot("navigation-320")
	b.until(`[...document.querySelectorAll("#nav a")].every((a) => a.lastChild.offsetWidth < a.offsetWidth && a.offsetTop === a.parentNode.firstChild.offsetTop)`)

	// A browser's setting for large text overrules the size of the font.
	b.do(chromedp.Evaluate(`document.querySelectorAll("#nav a").forEach((a) => a.style.fontSize = "18px")`, nil))
	b.screenshot("navigation-320-large")
	b.until(`[...document.querySelectorAll("#nav a")].every((a) => a.lastChild.offsetWidth < a.offsetWidth)`)
}

// An operator backs up both sides of a split brain, and is told which side this is.
func TestConsoleOffersTheCopyOfAMemberThatHasYielded(t *testing.T) {
	t.Parallel()
	m := must(zk.Open(t.Context(), zk.Config{Logger: slog.New(slog.DiscardHandler)}))(t)
	t.Cleanup(func() { m.Close() })
	handler := &admin.Handler{Member: m, Auth: admin.Local(admin.Operate)}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.RequestURI() == "/api/v1/backup" {
			http.Error(w, `{"status": 409, "code": "ClusterMismatch", "title": "another ensemble"}`, http.StatusConflict)
			return
		}
		handler.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	b := browse(t, server.URL+"/")
	b.expects("409")
	b.do(cdpbrowser.SetDownloadBehavior(cdpbrowser.SetDownloadBehaviorBehaviorDeny))
	b.open("#/members")
	b.click("[data-backup]")
	b.shows("dialog", "has yielded to a separate ensemble")
	b.confirm()
	b.shows(".toast.bad", "maybe-stale.backup")
}
