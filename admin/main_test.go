// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/zktest"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(documentedRun{m}) }

var must = testkit.Must

// single opens a standalone member in memory, with its shared session.
func single(t *testing.T, cfg zk.Config) (context.Context, *zk.Member, *zk.Session) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	m, err := zk.Open(ctx, cfg)
	must(t, err)
	t.Cleanup(func() { m.Close() })
	s, err := m.Session(ctx)
	must(t, err)
	return ctx, m, s
}

var quiet = zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}

// three runs a test in a bubble, with an ensemble of three and the index of its
// leader.
func three(t *testing.T, test func(t *testing.T, c *zktest.Cluster, leader int)) {
	synctest.Test(t, func(t *testing.T) {
		c, err := zktest.Open(t.Context(), 3, quiet)
		must(t, err)
		defer c.Close()
		leader, err := c.Leader(t.Context())
		must(t, err)
		test(t, c, leader)
	})
}

// reply is a response with its body read.
type reply struct {
	*http.Response
	body string
}

// ask sends a request from this host. Headers are pairs of names and values.
// Host and From set the request's host and remote address instead.
func ask(h http.Handler, method, target, body string, headers ...string) reply {
	r := httptest.NewRequest(method, target, strings.NewReader(body))
	r.Host, r.RemoteAddr = "localhost:8080", "127.0.0.1:40000"
	for i := 0; i+1 < len(headers); i += 2 {
		switch headers[i] {
		case "Host":
			r.Host = headers[i+1]
		case "From":
			r.RemoteAddr = headers[i+1]
		default:
			r.Header.Set(headers[i], headers[i+1])
		}
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	result := w.Result()
	result.Request = r
	return read(result)
}

// read reads a response's body, and compares the response with openapi.json.
func read(r *http.Response) reply {
	checkDocumented(r)
	b, _ := io.ReadAll(r.Body)
	r.Body.Close()
	return reply{r, string(b)}
}

// wants checks the status and, for an error, its code.
func (r reply) wants(t *testing.T, status int, code string) reply {
	t.Helper()
	var p problem
	if r.StatusCode != status {
		t.Errorf("status %d, want %d: %s", r.StatusCode, status, r.body)
	} else if code != "" && (json.Unmarshal([]byte(r.body), &p) != nil || p.Code != code || p.Status != status || r.Header.Get("Content-Type") != "application/problem+json") {
		t.Errorf("%s, want code %s", r.body, code)
	}
	return r
}

// as decodes the response's JSON.
func as[T any](t *testing.T, r reply) (v T) {
	t.Helper()
	d := json.NewDecoder(strings.NewReader(r.body))
	if err := d.Decode(&v); err != nil {
		t.Fatalf("decoding %s: %v", r.body, err)
	}
	return v
}
