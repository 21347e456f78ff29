// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"testing"

	cdpbrowser "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"
	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/recipes"
)

// The tutorial and the example service log such a link.
func TestConsoleOpensThroughALinkWithThePassword(t *testing.T) {
	t.Parallel()
	m, err := zk.Open(t.Context(), zk.Config{Logger: slog.New(slog.DiscardHandler)})
	testkit.Must(t, err)
	t.Cleanup(func() { m.Close() })
	put := func(path, data string) { testkit.Must(t, recipes.NewTree(m, "/").Put(t.Context(), path, []byte(data))) }
	put("/flag", "one")
	put("/other", "elsewhere")
	mux := http.NewServeMux()
	mux.Handle("/zk/", &admin.Handler{Member: m, Auth: admin.Password("root", "hush", admin.Caller{Access: admin.Write})})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)

	b := browse(t, "http://") // only some of the page's requests have the password in their URL
	b.base = "http://root:hush@" + server.Listener.Addr().String() + "/zk/"
	b.open("#/tree/flag")
	b.shows(".data pre", "one")
	put("/flag", "streamed")
	b.shows(".data pre", "streamed")
	b.do(chromedp.Click(`//*[contains(@class, "name") and text()="other"]`, chromedp.BySearch))
	b.shows(".data pre", "elsewhere")
}

// The manual deploys the console with a password and a path prefix, behind a
// reverse proxy. Reads, writes and downloads all work there.
func TestConsoleWorksBehindAReverseProxy(t *testing.T) {
	t.Parallel()
	m := must(zk.Open(t.Context(), zk.Config{Logger: slog.New(slog.DiscardHandler)}))(t)
	t.Cleanup(func() { m.Close() })
	put(t, m, "/app/a b%", "one")
	mux := http.NewServeMux()
	mux.Handle("/zk/", &admin.Handler{Member: m, Auth: admin.Password("root", "hush", admin.Caller{Access: admin.Operate})})
	service := httptest.NewServer(mux)
	t.Cleanup(service.Close)
	target := must(url.Parse(service.URL))(t)
	proxy := httptest.NewServer(http.StripPrefix("/shop", &httputil.ReverseProxy{
		ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelError),
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(target)
			r.SetXForwarded()
		},
	}))
	t.Cleanup(proxy.Close)

	b := browse(t, "http://") // only some of the page's requests have the password in their URL
	b.base = "http://root:hush@" + proxy.Listener.Addr().String() + "/shop/zk/"
	b.open("#/tree/app/a%20b%25")
	b.click("[data-edit]")
	b.fill(".editor textarea", "two")
	b.click(".editor button.main")
	b.shows(".data pre", "two")
	wantData(t, m, "/app/a b%", "two")
	b.click("[data-create]")
	b.fill("dialog [name=name]", "child")
	b.confirm()
	b.shows(".crumbs", "child")
	b.click("[data-delete]")
	b.shows("dialog", "Delete /app/a b%/child?")
	b.expects("404")
	b.confirm()

	b.open("#/queues/mail")
	b.click("[data-enqueue]")
	b.fill("[name=job]", `"hello"`)
	b.confirm()
	wantJobs(t, recipes.NewQueue[string](m, "/mail"), "hello")

	downloads := t.TempDir()
	b.do(cdpbrowser.SetDownloadBehavior(cdpbrowser.SetDownloadBehaviorBehaviorAllow).WithDownloadPath(downloads))
	b.open("#/members")
	b.click("[data-backup]")
	waitFor(t, "a backup file", func() bool { return len(must(filepath.Glob(downloads+"/zk-*.backup"))(t)) == 1 })
}
