// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"log/slog"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
)

// For ten minutes, a request that is repeated with the same key gets the first
// response and is not executed again.
func TestIdempotencyKeyReplaysResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, err := zk.Open(t.Context(), zk.Config{Logger: slog.New(slog.DiscardHandler)})
		must(t, err)
		defer m.Close()
		h := &Handler{Member: m, Auth: Any(
			Password("alice", "a", Caller{Access: Write}), Local(Write),
		)}
		const at = "/api/v1/znodes/"
		same := func(a, b reply) {
			t.Helper()
			if a.StatusCode != b.StatusCode || a.body != b.body || a.Header.Get("ETag") != b.Header.Get("ETag") || a.Header.Get("Location") != b.Header.Get("Location") || b.Header.Get("Idempotency-Replayed") != "true" {
				t.Errorf("%v %s, and then %v %s, want the same response again, marked as replayed", a.Header, a.body, b.Header, b.body)
			}
		}
		ask(h, "PUT", at+"q?create", "").wants(t, 201, "")
		job := func(key string, headers ...string) reply {
			return ask(h, "POST", at+"q/job-?sequential", "x", append(headers, "Idempotency-Key", key)...).wants(t, 201, "")
		}
		first := job("1")
		before := m.Applied()
		same(first, job("1"))
		if m.Applied() != before {
			t.Error("the applied zxid has changed, want no write")
		}
		if other := job("1", "Authorization", "Basic YWxpY2U6YQ=="); other.body == first.body {
			t.Error("two callers share a key")
		}
		ask(h, "POST", at+"q/job-?sequential", "y", "Idempotency-Key", "1").wants(t, 422, "KeyReused")
		refused := ask(h, "DELETE", at+"none", "", "Idempotency-Key", "2").wants(t, 404, "NoNode")
		ask(h, "PUT", at+"none?create", "").wants(t, 201, "")
		same(refused, ask(h, "DELETE", at+"none", "", "Idempotency-Key", "2"))
		same(ask(h, "POST", "/api/v1/txn", `{"ops":[{"op":"create","path":"/t-","sequential":true}]}`, "Idempotency-Key", "3").wants(t, 200, ""),
			ask(h, "POST", "/api/v1/txn", `{"ops":[{"op":"create","path":"/t-","sequential":true}]}`, "Idempotency-Key", "3"))
		same(ask(h, "POST", "/api/v1/locks/l?ttl=1h", "", "Idempotency-Key", "4").wants(t, 200, ""), ask(h, "POST", "/api/v1/locks/l?ttl=1h", "", "Idempotency-Key", "4"))
		ask(h, "PUT", at+"q", "", "Idempotency-Key", strings.Repeat("x", maxKey+1)).wants(t, 400, "BadRequest")

		time.Sleep(responseTTL - time.Second)
		same(first, job("1"))
		time.Sleep(2 * time.Second)
		if late := job("1"); late.body == first.body || late.Header.Get("Idempotency-Replayed") != "" {
			t.Error("the response is kept forever")
		}
		if n := len(h.responses.given); n != 1 || len(h.responses.of) != 1 || h.responses.bytes != h.responses.given[0].size() {
			t.Errorf("%d responses under %d keys with %d bytes are kept, want one under one key, and its size", n, len(h.responses.of), h.responses.bytes)
		}

		// A caller that disconnects or does not wait gets the same response
		// when it retries.
		var all sync.WaitGroup
		bodies := make([]string, 8)
		for i := range bodies {
			all.Go(func() { bodies[i] = job("5").body })
		}
		all.Wait()
		for _, b := range bodies {
			if b != bodies[0] {
				t.Errorf("%s and %s, want the same body", b, bodies[0])
			}
		}
		ctx, leave := context.WithCancel(t.Context())
		r := httptest.NewRequestWithContext(ctx, "POST", at+"q/job-?sequential", strings.NewReader("x"))
		r.Host, r.RemoteAddr = "localhost", "127.0.0.1:1"
		r.Header.Set("Idempotency-Key", "6")
		leave()
		h.ServeHTTP(httptest.NewRecorder(), r)
		before = m.Applied()
		if again := job("6"); again.Header.Get("Idempotency-Replayed") != "true" || m.Applied() != before {
			t.Error("the request was executed twice")
		}

		h.responses.bytes = maxResponseBytes + 1
		ask(h, "PUT", at+"q", "", "Idempotency-Key", "7").wants(t, 429, "Throttled")
		h.responses.bytes = 0
		must(t, m.Close())
		ask(h, "PUT", at+"q", "", "Idempotency-Key", "8").wants(t, 503, "")
		if h.responses.of[(Caller{Name: "local"}).identity()+" once 8"] != nil {
			t.Error("a later retry gets the same rejection")
		}
	})
}
