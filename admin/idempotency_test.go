// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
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
		same(ask(h, "POST", "/api/v1/locks/l?ttl=2m", "", "Idempotency-Key", "4").wants(t, 200, ""), ask(h, "POST", "/api/v1/locks/l?ttl=2m", "", "Idempotency-Key", "4"))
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

// asUser accepts every request, from the user in its User header.
func asUser(r *http.Request) (Caller, error) {
	return Caller{Access: Write, Auth: []zk.Auth{{Scheme: "digest", Cred: []byte(r.Header.Get("User"))}}}, nil
}

func TestEnqueueRetriedOnAnotherMemberAddsOneJob(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, _ int) {
		post := func(member int, query, job, user string, want int) {
			t.Helper()
			h := &Handler{Member: c.Member(member), Auth: asUser} // a new Handler remembers no response
			ask(h, "POST", "/api/v1/queues/pay"+query, job, "Idempotency-Key", "1", "User", user).wants(t, want, "")
		}
		post(0, "", "7", "alice:a", 201)
		must(t, c.Crash(0))
		post(1, "", "7", "alice:a", 200)
		post(2, "?_=1", "7", "alice:new", 200)
		if n, err := recipes.NewQueue[int](c.Member(1), "/pay").Len(t.Context()); n != 1 || err != nil {
			t.Errorf("got %d jobs (%v), want 1", n, err)
		}

		// None of these is a retry.
		post(1, "", "7", "bob:b", 201)
		post(1, "", "8", "alice:a", 201)
		post(1, "?priority=1", "7", "alice:a", 201)
		post(1, "?key=own", "7", "alice:a", 201)
		post(1, "?key=own", "8", "alice:a", 200)
		time.Sleep(responseTTL + time.Second)
		post(2, "", "7", "alice:a", 201)
	})
}

func TestJobKeyIsTheSameInEveryRelease(t *testing.T) {
	c := &call{r: httptest.NewRequest("POST", "/", nil), query: url.Values{"id": {"x"}}}
	c.match("api/v1/queues/pay")
	c.r.Header.Set("Idempotency-Key", "1")
	c.caller = Caller{Name: "alice", Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("alice:a")}}}
	if got, want := jobKey(c, "/pay", []byte("7")), "98da3349c0a1de7f44dcd3910f8d57d0"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestIdempotencyKeyMakesNoEnqueueFail(t *testing.T) {
	owner := []zk.Auth{{Scheme: "sasl", Cred: []byte("app")}}
	quota := func(acl ...zk.ACL) []zk.Op {
		return []zk.Op{
			opPut("/shop", ""), opPut("/zookeeper/quota/shop", ""),
			opPut("/zookeeper/quota/shop/zookeeper_limits", "count=-1,bytes=-1=;countHardLimit=15").WithACL(acl...),
			opPut("/zookeeper/quota/shop/zookeeper_stats", "count=0,bytes=0"),
		}
	}
	for name, row := range map[string]struct {
		cfg   zk.Config
		setup []zk.Op
		query string
	}{
		"no TTL znodes":    {cfg: zk.Config{RefuseTTL: true}},
		"Curator's layout": {query: "?layout=curator"},
		"quota":            {cfg: zk.Config{EnforceQuota: true}, setup: quota(zk.OpenACL()...)},
		"unreadable quota": {cfg: zk.Config{EnforceQuota: true, Auth: owner}, setup: quota(zk.CreatorACL()...)},
		"only jobs may be created": {cfg: zk.Config{Auth: owner}, setup: []zk.Op{
			opPut("/shop/mail/entries", ""), opPut("/shop/mail/taken", ""),
			zk.OpSetACL("/shop/mail", append(zk.CreatorACL(), zk.ReadACL()...), zk.AnyVersion),
		}},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, m, s := single(t, row.cfg)
			commit(t, ctx, s, row.setup...)
			h := &Handler{Member: m, Auth: Local(Write)}
			for i := range 10 {
				ask(h, "POST", "/api/v1/queues/shop/mail"+row.query, "7", "Idempotency-Key", strconv.Itoa(i)).wants(t, 201, "")
			}
		})
	}
}

func TestOnlyAnEnforcedQuotaKeepsTheKeyFromBeingStored(t *testing.T) {
	const soft, hard = "count=1000,bytes=-1", "count=-1,bytes=-1=;countHardLimit=1000"
	for _, row := range []struct {
		limits  string
		enforce bool
		jobs    int
	}{{soft, true, 1}, {hard, false, 1}, {hard, true, 2}} {
		ctx, m, s := single(t, zk.Config{EnforceQuota: row.enforce})
		_, err := s.Txn(ctx, zk.OpCreate("/shop", nil, zk.Persistent), zk.OpCreate("/zookeeper/quota/shop", nil, zk.Persistent),
			zk.OpCreate("/zookeeper/quota/shop/zookeeper_limits", []byte(row.limits), zk.Persistent),
			zk.OpCreate("/zookeeper/quota/shop/zookeeper_stats", []byte("count=0,bytes=0"), zk.Persistent))
		must(t, err)
		for range 2 { // a new handler remembers no response, like that of another member
			ask(&Handler{Member: m, Auth: Local(Write)}, "POST", "/api/v1/queues/shop/mail", "1", "Idempotency-Key", "k")
		}
		if n, err := recipes.NewQueue[int](m, "/shop/mail").Len(ctx); n != row.jobs {
			t.Errorf("%+v: got %d jobs, %v", row, n, err)
		}
	}
}
