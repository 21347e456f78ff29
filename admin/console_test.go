// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"io/fs"
	"net/http"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/zk/zk"
)

// The console is one small page with its own files. It loads nothing from other
// sites, and works under any prefix.
func TestConsoleIsSelfContained(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	mux := http.NewServeMux()
	mux.Handle("/any/zk/", http.StripPrefix("/any/zk", &Handler{Member: m, Auth: Local(Read)}))
	page := ask(mux, "GET", "/any/zk/", "").wants(t, 200, "")
	if got := page.Header.Get("Content-Security-Policy"); !strings.Contains(got, "default-src 'self'") || strings.Contains(got, "unsafe") {
		t.Errorf("policy %q, want default-src 'self' and nothing unsafe", got)
	}
	ask(mux, "GET", "/any/zk/", "", "If-None-Match", page.Header.Get("ETag")).wants(t, 304, "")
	if regexp.MustCompile(`(?i)<script>|<style|\son\w+=|style=`).MatchString(page.body) {
		t.Error("the page has inline code or style, which the policy forbids")
	}
	size := 0
	linked := regexp.MustCompile(`(?:src|href)="([^"#]+)"|from "([^"]+)"|src: "([^"]+)"`)
	err := fs.WalkDir(ui, "ui", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := ui.ReadFile(name)
		must(t, err)
		size += len(b)
		at := "/any/zk/" + name
		if path.Base(name) == "index.html" {
			at = "/any/zk/"
		} else if got := ask(mux, "GET", at, "").wants(t, 200, ""); got.body != string(b) || got.Header.Get("Content-Type") == "" {
			t.Errorf("%s is not served unchanged", name)
		}
		for _, l := range linked.FindAllStringSubmatch(string(b), -1) {
			to := l[1] + l[2] + l[3]
			if strings.HasPrefix(to, "/") || strings.Contains(to, ":") {
				t.Errorf("%s links outside the console: %s", name, to)
				continue
			}
			dir := path.Dir(at) + "/"
			if l[2] == "" { // relative to the page, not to the module
				dir = "/any/zk/"
			}
			ask(mux, "GET", path.Join(dir, to), "").wants(t, 200, "")
		}
		return nil
	})
	must(t, err)
	if size < 20_000 || size > 200_000 {
		t.Errorf("the console has %d bytes, want 20,000 to 200,000", size)
	}
	ask(mux, "GET", "/any/zk/ui/nothing.js", "").wants(t, 404, "NoRoute")
	ask(mux, "GET", "/any/zk/ui/%2e%2e/console.go", "").wants(t, 404, "NoRoute")

	// Without a trailing slash its relative links would break.
	plain := http.NewServeMux()
	plain.Handle("/zk", http.StripPrefix("/zk", &Handler{Member: m, Auth: Local(Read)}))
	if got := ask(plain, "GET", "/zk?x", "").wants(t, 307, "").Header.Get("Location"); got != "./zk/" {
		t.Errorf("Location: %s, want ./zk/", got)
	}
}
