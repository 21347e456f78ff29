// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"path/filepath"
	"slices"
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

func put(t *testing.T, m *zk.Member, path, data string) {
	t.Helper()
	testkit.Must(t, recipes.NewTree(m, "/").Put(t.Context(), path, []byte(data)))
}

// putChildren creates dir with the children n-00000 and so on.
func putChildren(t *testing.T, m *zk.Member, dir string, n int) {
	t.Helper()
	put(t, m, dir, "")
	var ops []zk.Op
	for i := range n {
		ops = append(ops, zk.OpCreate(fmt.Sprintf("%s/n-%05d", dir, i), nil, 0))
	}
	for some := range slices.Chunk(ops, 1000) {
		must(recipes.NewTree(m, "/").Txn(t.Context(), some...))(t)
	}
}

// The overview calls the ensemble healthy only while it knows that.
func TestConsoleSaysWhenItsDataIsOld(t *testing.T) {
	t.Parallel()
	_, b, proxy := consoleBehindProxy(t)
	b.expects("Failed to load resource")
	answer := make(chan struct{})
	proxy.breaks("/members", heldUntil(answer))
	b.open("/read/#/")
	b.shows(".tiles", "Znodes")
	if !eval[bool](b, `!!document.querySelector(".hero.unknown")`) {
		t.Error("the overview has a verdict before it knows the members")
	}
	close(answer)
	b.shows(".hero", "Healthy")

	for _, outage := range []struct {
		fault fault
		why   string
	}{{badGateway, "HTTP status 502"}, {heldUntil(nil), "did not respond within 12 s"}} {
		proxy.breaks("/api/", outage.fault)
		b.shows(".hero", "The current state is unknown")
		b.shows("#head", "out of date")
		b.shows("#old", outage.why)
		b.fits("overview-old")
		proxy.heal()
		b.shows(".hero", "Healthy")
		b.shows("#head", "ready")
	}
}

// The banner goes soon after an outage, and a hidden tab does not count as one.
func TestConsoleRaisesNoFalseAlarm(t *testing.T) {
	t.Parallel()
	_, b, proxy := consoleBehindProxy(t)
	b.expects("Failed to load resource")
	proxy.breaks("/dead-letters/", badGateway) // which is normally read every 15 s
	b.open("/read/#/queues/mail")
	b.shows("#old", "502")
	proxy.heal()
	healed := time.Now()
	b.gone("#old *")
	if took := time.Since(healed); took > 10*time.Second {
		t.Errorf("the banner stayed for %v after the outage, want about 2s", took)
	}

	const setHidden = `Object.defineProperty(document, "hidden", {value: %t, configurable: true}) && document.dispatchEvent(new Event("visibilitychange"))`
	b.until(setHidden, true)
	b.until(`document.body.matches(".old") && !document.querySelector("#old *")`)
	proxy.breaks("/api/", heldUntil(nil))
	b.until(setHidden, false)
	b.shows("#old", "This member is not responding")
}

// Without a quorum, pages say so, actions fail with a reason, and the tree
// appears once the quorum is back.
func TestConsoleWithoutAQuorum(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	c := must(zktest.Open(ctx, 3, zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}))(t)
	t.Cleanup(func() { c.Close() })
	put(t, c.Member(0), "/app", "one")
	console := func() *browser {
		server := httptest.NewServer(&admin.Handler{Member: c.Member(0), Auth: admin.Local(admin.Operate)})
		t.Cleanup(server.Close)
		b := browse(t, server.URL+"/")
		b.expects("Failed to load resource")
		return b
	}
	b := console()
	b.open("#/tree/app")
	b.click("[data-edit]")
	b.fill(".editor textarea", "two")
	testkit.Must(t, errors.Join(c.Crash(1), c.Crash(2)))
	b.shows("#old", "This member is not ready")
	b.click(".editor button.main")
	b.shows(".editor .pending", "Saving")
	b.until(`/did not respond/.test(document.querySelector(".editor .bad")?.innerText)`)
	b.fits("save-without-quorum")
	b.open("#/")
	b.shows(".hero.bad", "no quorum")
	b.do(chromedp.Navigate("about:blank"))

	testkit.Must(t, errors.Join(c.Crash(0), c.Restart(ctx, 0)))
	b = console()
	downloads := t.TempDir()
	b.do(cdpbrowser.SetDownloadBehavior(cdpbrowser.SetDownloadBehaviorBehaviorAllow).WithDownloadPath(downloads))
	b.open("#/members")
	b.click("[data-backup]")
	b.shows(".toast.pending", "Starting the backup")
	b.shows("dialog", "may lack recent writes")
	b.submit()
	b.shows("dialog .bad", "has no copy to offer")
	b.fits("backup-without-quorum")
	b.do(chromedp.KeyEvent(kb.Escape))
	b.open("#/tree")
	b.shows("#old", "not loaded yet")
	testkit.Must(t, errors.Join(c.Restart(ctx, 1), c.Restart(ctx, 2)))
	b.shows(".row .name", "app")
	b.gone("#old *")
	b.open("#/members")
	b.click("[data-backup]")
	waitFor(t, "a backup file", func() bool { return len(must(filepath.Glob(downloads+"/zk-*.backup"))(t)) == 1 })
}

// The tree follows changes beside and below the selected znode, and its times
// advance.
func TestConsoleTreeIsLive(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	m, b := consoleOf(t)
	b.expects("404")
	put(t, m, "/app/config/mail", "")
	owner := must(m.NewSession(ctx, zk.SessionConfig{}))(t)
	must(owner.Create(ctx, "/app/alive", nil, zk.Ephemeral))(t)
	b.open("/write/#/tree/app/alive")
	b.click("[data-key='/app/config'] .turn")
	b.shows(".row", "mail")
	b.shows("[data-changed]", "ago")
	b.until(`((e) => e && e.innerText !== %q)(document.querySelector("[data-changed]"))`, eval[string](b, `document.querySelector("[data-changed]").innerText`))
	b.fits("tree")
	testkit.Must(t, owner.Close())
	b.shows(".znode", "does not exist")
	b.gone("[data-key='/app/alive']")
	for _, path := range []string{"/top", "/app/beside", "/app/config/below"} {
		put(t, m, path, "")
		b.until(`document.querySelector("[data-key='%s']") !== null`, path)
	}

	b.open("/write/#/tree/zookeeper")
	b.shows(".facts", "with the ensemble")
	b.gone("[data-delete]")
	b.open("/write/#/tree/100%")
	b.shows(".crumbs", "100%")
}

// Scrolling shows every sibling, also while earlier ones are deleted.
func TestConsoleTreeSkipsNoSibling(t *testing.T) {
	t.Parallel()
	m, b := consoleOf(t)
	putChildren(t, m, "/many", 1200)
	b.open("/write/#/tree/many/n-00005")
	b.shows(".row.now", "n-00005")
	// Each step scrolls by exactly one screen, so even a shift by one row would hide a name.
	const scan = `{
		const box = document.querySelector(".scroller"), {top, bottom} = box.getBoundingClientRect();
		const rows = [...box.querySelectorAll(".row")].filter((e) => ((r) => r.bottom > top + 2 && r.top < bottom)(e.getBoundingClientRect()));
		const last = rows.at(-1), drawn = last && last.getBoundingClientRect().bottom >= bottom - 2 && !rows.some((e) => !e.dataset.key);
		window.seen ??= new Set();
		if (drawn) {
			rows.forEach((e) => seen.add(e.dataset.key));
			box.scrollTop = last.offsetTop + last.offsetHeight;
		}
		return seen.has(%q);
	}`
	b.until("(() => "+scan+")()", "/many/n-00050")
	for i := range 3 {
		testkit.Must(t, recipes.NewTree(m, "/many").Delete(t.Context(), fmt.Sprintf("/n-%05d", i), zk.AnyVersion))
	}
	b.until("(() => "+scan+")()", "/many/n-01100")
	const missed = `Array.from({length: 1100}, (_, i) => "/many/n-" + String(i).padStart(5, "0")).filter((path) => !seen.has(path))`
	if names := eval[[]string](b, missed); len(names) > 0 {
		t.Errorf("scrolling has skipped %v", names)
	}
}

// The filter applies to the selected znode even if that is collapsed, and
// survives a reload.
func TestConsoleTreeFiltersTheSelectedZnode(t *testing.T) {
	t.Parallel()
	m, b := consoleOf(t)
	putChildren(t, m, "/many", 600)
	b.open("/write/#/tree/many")
	b.shows(".row.now", "600")
	b.do(chromedp.SendKeys(".side input", "0059"+kb.ArrowDown, chromedp.ByQuery))
	b.shows(".row.more", "11 matches")
	b.click("[data-key='/many/n-00595']")
	b.reload()
	b.shows(".row.more", "11 matches")
	b.shows(".row.now", "n-00595")
}

// The selected row stays in view when the filter is cleared.
func TestConsoleTreeKeepsTheSelectionAfterAFilter(t *testing.T) {
	t.Parallel()
	m, b := consoleOf(t)
	putChildren(t, m, "/many", 1200)
	b.open("/write/#/tree/many/n-00995?in=/many&match=0099")
	b.shows(".row.more", "11 matches")
	b.shows(".row.now", "n-00995")
	b.fill(".side input", "")
	b.shows(".row", "n-01000")
	b.shows(".row.now", "n-00995")
}
