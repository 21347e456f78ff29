// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/zk/zk"
)

// FuzzRequests sends malformed requests. None causes an internal error, and no
// GET changes anything.
func FuzzRequests(f *testing.F) {
	for _, r := range routes {
		// These would block.
		if !strings.HasPrefix(r.path, "api/v1/watch") && r.path != "api/v1/locks/*" && r.path != "api/v1/elections/*" {
			f.Add(r.method, strings.Replace(r.path, "*", "a%2Fb", 1), "", `{"ops":[{"op":"set","path":"/","data":"\ud83d\ude00"}]}`)
			for _, name := range r.parameters() {
				f.Add(r.method, strings.Replace(r.path, "*", "a", 1)+"?"+name+"=1", `"1-2-3", W/"4"`, "")
			}
		}
	}
	f.Add("GET", "znodes/v1/%00?view=children&dataformat=utf8", "*-1f", "")
	f.Add("PUT", "api/v1/znodes/?create", `W/"-1"`, "\x00")
	m, err := zk.Open(f.Context(), zk.Config{})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { m.Close() })
	h := &Handler{Member: m, Auth: Local(Write)}
	f.Fuzz(func(t *testing.T, method, target, match, body string) {
		if strings.Contains(target, "watch/") || strings.Contains(target, "locks") || strings.Contains(target, "elections") {
			return
		}
		r, err := http.NewRequestWithContext(t.Context(), method, "http://localhost/"+target, strings.NewReader(body))
		if err != nil {
			return
		}
		r.RequestURI, r.RemoteAddr = r.URL.RequestURI(), "127.0.0.1:1"
		if match != "" {
			r.Header.Set("If-Match", match)
		}
		r.Header.Set("Content-Type", "application/octet-stream")
		before, w := m.WriteTimes().Count, httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code == http.StatusInternalServerError {
			t.Errorf("%s %s: got %s, want no internal error", method, target, w.Body)
		}
		if (method == "GET" || method == "HEAD") && m.WriteTimes().Count != before {
			t.Errorf("%s %s has changed something", method, target)
		}
	})
}
