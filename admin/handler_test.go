// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/zk/zk"
)

// disconnectedWriter is the ResponseWriter of a client that has disconnected.
// That only shows once the header has been sent.
type disconnectedWriter struct {
	http.ResponseWriter
	answers int // how often a status was written
}

func (w *disconnectedWriter) WriteHeader(int) { w.answers++ }

func (w *disconnectedWriter) Write([]byte) (int, error) {
	w.answers = max(w.answers, 1)
	return 0, errors.New("connection reset by peer")
}

// No error is sent to a disconnected client once the response has begun,
// because the HTTP server would log a complaint.
func TestDisconnectedClientGetsOneStatus(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	h := &Handler{Member: m, Auth: Local(Operate)}
	for _, path := range []string{"", "metrics", "readyz", "api/v1/openapi.json", "api/v1/status", "api/v1/members", "api/v1/sessions", "api/v1/recipes/", "api/v1/znodes/", "api/v1/znodes/?children", "znodes/v1/"} {
		r := httptest.NewRequest("GET", "/"+path, nil)
		r.Host, r.RemoteAddr = "localhost:8080", "127.0.0.1:40000"
		w := &disconnectedWriter{ResponseWriter: httptest.NewRecorder()}
		h.ServeHTTP(w, r)
		if w.answers != 1 {
			t.Errorf("/%s wrote a status %d times, want once", path, w.answers)
		}
	}
}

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
