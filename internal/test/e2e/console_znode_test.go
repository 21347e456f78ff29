// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/recipes"
)

func wantData(t *testing.T, m *zk.Member, path, want string) {
	t.Helper()
	if data, _, err := recipes.NewTree(m, "/").Get(t.Context(), path); err != nil || string(data) != want {
		t.Errorf("%s has %.50q, %v, want %q", path, data, err, want)
	}
}

// Saving stores exactly the bytes that the editor showed, and a conflict shows
// where the two versions differ.
func TestConsoleEditsExactly(t *testing.T) {
	t.Parallel()
	m, b, proxy := consoleBehindProxy(t)
	const png = "\x89PNG\r\n\x1a\n"
	save := func() {
		t.Helper()
		b.click(".editor button.main")
		b.gone(".editor")
	}
	b.expects("412")
	put(t, m, "/logo", "{}")
	b.open("/write/#/tree/logo")
	b.shows("[aria-selected=true]", "JSON")
	put(t, m, "/logo", "no JSON")
	b.shows(".data pre", "no JSON")
	b.click("[data-edit]")
	save()
	put(t, m, "/logo", png)
	b.shows(".data pre", "89 50 4e 47")
	b.click("[data-edit]")
	save()
	wantData(t, m, "/logo", png)

	long := strings.Repeat("x", 500_000)
	put(t, m, "/logo", long)
	b.shows(".data button", "Show all 500 kB")
	b.click("[data-edit]")
	b.until(`document.querySelector(".editor textarea").value += " my end"`)
	put(t, m, "/logo", long+" their end")
	b.click(".editor button.main")
	b.shows(".sides pre", "their end")
	b.shows(".sides pre", "my end")
	b.shows(".sides", "are the same, and are not shown")
	b.fits("conflict")
	b.click("dialog [type=button]")
	b.gone("dialog")
	put(t, m, "/logo", png)
	b.click(".editor button.main")
	b.shows(".sides pre", "89 50 4e 47")
	b.click("[data-other]")
	b.shows(".data pre", "89 50 4e 47")
	b.click("[data-edit]")
	save()
	wantData(t, m, "/logo", png)

	var writes atomic.Int32
	answer := make(chan struct{})
	proxy.breaks("PUT ", func(w http.ResponseWriter, r *http.Request, member http.Handler) {
		writes.Add(1)
		heldUntil(answer)(w, r, member)
	})
	b.click("[data-edit]")
	b.fill(".editor textarea", "6f 6b")
	b.click(".editor button.main")
	b.click(".editor button.main")
	b.shows(".editor .pending", "Saving")
	close(answer)
	b.shows(".data pre", "ok")
	if n := writes.Load(); n != 1 {
		t.Errorf("a double click made %d writes, want 1", n)
	}
}

// Nothing that was typed is lost without a question.
func TestConsoleKeepsWhatWasTyped(t *testing.T) {
	t.Parallel()
	m, b := consoleOf(t)
	b.expects("Failed to load resource")
	put(t, m, "/app/config", "old")
	keeps := func(field, how string, leave chromedp.Action) {
		t.Helper()
		asked := b.questions.Load()
		b.do(leave)
		waitFor(t, "a question after "+how, func() bool { return b.questions.Load() > asked })
		b.until(`document.querySelector(%q)?.value.includes("draft") && location.hash === "#/tree/app/config"`, field)
	}
	script := func(text string) chromedp.Action { return chromedp.Evaluate("void setTimeout(() => "+text+")", nil) }
	b.keeps.Store(true)
	b.open("/write/#/tree/app/config")
	b.click("[data-edit]")
	b.do(chromedp.SendKeys(".editor textarea", "draft", chromedp.ByQuery))
	b.fits("editor")
	b.shows(".row", "app")
	keeps(".editor textarea", "a click on a row", script(`document.querySelector("[data-key='/app']").click()`))
	keeps(".editor textarea", "another page", script(`location.hash = "#/queues"`))
	keeps(".editor textarea", "a reload", script(`location.reload()`))
	keeps(".editor textarea", "Cancel", script(`document.querySelector(".editor button").click()`))
	b.click(".editor button.main")
	b.gone(".editor")

	put(t, m, "/app/config/taken", "")
	b.click("[data-create]")
	b.fill("dialog [name=name]", "taken")
	b.fill("dialog textarea", "draft")
	b.submit()
	b.shows("dialog .note.bad", "exists")
	b.fits("create-failed")
	keeps("dialog textarea", "Esc", chromedp.KeyEvent(kb.Escape))
	b.fill("dialog [name=name]", "free")
	b.confirm()
	b.shows(".row.now", "free")
	wantData(t, m, "/app/config/free", "draft")

	b.shows(".data pre", "draft")
	b.click("[data-delete]")
	b.shows("dialog", "Delete /app/config/free?")
	b.do(script("history.back()"))
	b.gone("dialog")
}

// A subtree of any name and size is deleted only as it was confirmed.
func TestConsoleDeletesSubtrees(t *testing.T) {
	t.Parallel()
	m, b, proxy := consoleBehindProxy(t)
	b.expects("Failed to load resource")
	exists := func(path string, want bool) {
		t.Helper()
		if _, found, err := recipes.NewTree(m, "/").Exists(t.Context(), path); err != nil || found != want {
			t.Fatalf("%s exists: %v, %v, want %v", path, found, err, want)
		}
	}
	const name = "my-app: größer"
	put(t, m, "/"+name+"/child", "")
	b.open("/write/#/tree/" + name)
	b.click("[data-delete]")
	b.fill("dialog input", "no")
	b.submit()
	b.shows("dialog .note.bad", "To confirm, type "+name)
	put(t, m, "/"+name+"/newer", "")
	b.fill("dialog input", name)
	b.submit()
	b.shows("dialog .note.bad", "it now has 2 znodes below it")
	b.fits("delete-subtree")
	exists("/"+name+"/child", true)
	proxy.breaks("DELETE ", badGateway)
	b.submit()
	b.shows("dialog .note.bad", "The outcome is unknown")
	b.shows("dialog p", "Everything below it will be deleted") // the count no longer limits it
	proxy.heal()
	b.confirm()
	exists("/"+name, false)

	putChildren(t, m, "/large", 20_000)
	b.open("/write/#/tree/large")
	b.click("[data-delete]")
	b.shows("dialog", "20,000 znodes")
	b.fill("dialog input", "large")
	b.confirm()
	exists("/large", false)

	proxy.breaks("/znodes", badGateway)
	b.shows("#old", "502")
	proxy.heal()
	put(t, m, "/leaf", "")
	b.open("/write/#/tree/leaf")
	b.shows(".data", "empty")
	proxy.breaks("/api/", badGateway)
	b.click("[data-delete]")
	b.shows(".toast.bad", "502")
}

// The console says when a new znode has inherited its parent's ACL.
func TestConsoleReportsAnInheritedACL(t *testing.T) {
	t.Parallel()
	m := must(zk.Open(t.Context(), zk.Config{Logger: slog.New(slog.DiscardHandler)}))(t)
	t.Cleanup(func() { m.Close() })
	server := httptest.NewServer(&admin.Handler{Member: m, Auth: func(*http.Request) (admin.Caller, error) {
		return admin.Caller{Access: admin.Write, Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("ada:secret")}}}, nil
	}})
	t.Cleanup(server.Close)
	must(recipes.NewTree(m, "/").Txn(t.Context(), zk.OpCreate("/closed", nil, 0).WithACL(zk.ACL{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("ada:secret")})))(t)
	b := browse(t, server.URL+"/")
	b.open("#/tree/closed")
	b.click("[data-create]")
	b.fill("dialog [name=name]", "child")
	b.confirm()
	b.shows(".toast", "It has inherited the access control list of its parent")
	b.shows(".row.now", "child")
	b.shows(".facts", "digest:ada")
}

// A conflict shows each change of both writers, however far apart they are.
func TestConsoleShowsEveryConflictingChange(t *testing.T) {
	t.Parallel()
	m, b := consoleOf(t)
	b.expects("412")
	var lines strings.Builder
	for i := range 4000 {
		fmt.Fprintf(&lines, "setting.%04d = old\n", i)
	}
	opened := lines.String()
	put(t, m, "/settings", opened)
	b.open("/write/#/tree/settings")
	b.click("[data-edit]")
	b.fill(".editor textarea", strings.Replace(opened, "0001 = old", "0001 = mine", 1))
	put(t, m, "/settings", strings.NewReplacer("0500 = old", "0500 = early", "setting.2000 = old\n", "", "3990 = old", "3990 = late").Replace(opened))
	b.click(".editor button.main")
	b.shows(".sides h3", "Current · 3 changes")
	b.shows(".sides > :first-child ins", "early")
	b.shows(".sides > :first-child del", "2000")
	b.shows(".sides > :first-child ins", "late")
	b.shows(".sides > :last-child ins", "mine")
	b.until(`document.querySelector(".sides").innerText.length < 2000`)
	b.fits("conflict-far-apart")
}

// The console does not offer to discard changes that it is already saving.
func TestConsoleDoesNotPretendToCancelASave(t *testing.T) {
	t.Parallel()
	m, b, proxy := consoleBehindProxy(t)
	put(t, m, "/flag", "old")
	answer := make(chan struct{})
	proxy.breaks("PUT ", heldUntil(answer))
	b.open("/write/#/tree/flag")
	b.click("[data-edit]")
	b.fill(".editor textarea", "new")
	b.click(".editor button.main")
	b.shows(".editor button", "Close")
	b.until(`window.confirm = (question) => (window.asked = question, true), true`)
	b.click(".editor button")
	b.until(`window.asked?.includes("being saved, which cannot be canceled")`)
	b.gone(".editor")
	close(answer)
	b.shows(".toast", "Saved.")
	wantData(t, m, "/flag", "new")
}

// The console shows that a znode will be deleted automatically, and that its
// data has control characters.
func TestConsoleShowsWhatIsSpecialAboutAZnode(t *testing.T) {
	t.Parallel()
	m, b := consoleOf(t)
	must(recipes.NewTree(m, "/").Txn(t.Context(),
		zk.OpCreate("/box", nil, zk.Container), zk.OpCreate("/brief", []byte("a\x00b"), 0).WithTTL(90*time.Minute)))(t)
	b.open("/write/#/tree/box")
	b.shows(".facts", "Container")
	b.lacks(".facts", "Time to live")
	b.open("/write/#/tree/brief")
	b.shows(".facts", "has not changed for 1 h 30 min")
	b.lacks(".facts", "Container")
	b.shows(".data pre", "a␀b")
	b.fits("ttl-and-nul")
	b.click("[data-edit]")
	b.until(`document.querySelector(".editor textarea")?.value === "61 00 62"`)
}

// A subtree can be deleted although the user may not read all of it.
func TestConsoleDeletesUnreadableZnodes(t *testing.T) {
	t.Parallel()
	m, b := consoleOf(t)
	b.expects("409")
	tree := recipes.NewTree(m, "/")
	put(t, m, "/svc/a", "")
	put(t, m, "/deep/vault/password", "")
	must(tree.Txn(t.Context(),
		zk.OpCreate("/svc/password", nil, 0).WithACL(zk.ACL{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("ada:secret")}),
		zk.OpSetACL("/deep/vault", []zk.ACL{{Perm: zk.PermDelete, Scheme: "world", ID: "anyone"}}, zk.AnyVersion)))(t)
	for _, name := range []string{"svc", "deep"} {
		b.open("/write/#/tree/" + name)
		b.click("[data-delete]")
		b.fill("dialog input", name)
		if name == "deep" { // the member cannot delete this subtree with If-Match
			b.submit()
			b.shows("dialog", "has znodes that you may not list")
		}
		b.confirm()
		if _, found, err := tree.Exists(t.Context(), "/"+name); found || err != nil {
			t.Errorf("/%s exists: %v, %v, want false", name, found, err)
		}
	}
}

func TestConsoleDoesNotWrapHex(t *testing.T) {
	t.Parallel()
	m, b := consoleOf(t)
	put(t, m, "/binary", "\xff123456789abcdef")
	b.do(chromedp.EmulateViewport(390, 800))
	b.open("/read/#/tree/binary")
	b.shows(".data pre", "ff 31")
	b.until(`document.querySelector(".data pre").clientHeight < 30`)
	b.fits("hex")
}
