// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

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
