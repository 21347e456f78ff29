// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"errors"
	"net/http"
	"net/http/httptest"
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
