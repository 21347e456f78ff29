// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
)

func TestBadInputIsRejectedByName(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	h := &Handler{Member: m, Auth: Local(Operate)}
	ask(h, "POST", "/api/v1/znodes/a", "\xff")
	check := func(request, body, name string, status int, headers ...string) {
		t.Helper()
		method, target, _ := strings.Cut(request, " ")
		if target[0] != '/' {
			target = "/api/v1/" + target
		}
		before := m.WriteTimes().Count
		r := ask(h, method, target, body, append(headers, "Content-Type", "application/octet-stream")...)
		if r.StatusCode != status || !strings.Contains(r.body, name) || m.WriteTimes().Count != before {
			t.Errorf("%s %q: status %d and %d writes, want %d, no write and an error that names %q: %s", request, body, r.StatusCode, m.WriteTimes().Count-before, status, name, r.body)
		}
	}
	for request, name := range map[string]string{
		"DELETE znodes/a?verison=3": "verison", "DELETE znodes/a?version=": "version", "PUT znodes/b?create&ttl=1s": "ttl",
		"POST znodes/b?mode=": "mode", "POST locks/l?wait": "wait", "POST sessions?ttl=": "ttl",
		"GET znodes/a?consistancy=linearizable": "consistancy", "GET znodes/a?veiw=acl": "veiw", "GET znodes/a?RAW": "RAW",
		"DELETE /znodes/v1/a?version=": "version", "POST /znodes/v1/?name=b&sequential": "sequential",
		"PUT /znodes/v1/a?session=": "session", "PUT znodes/a?view=acl&create": "create",
	} {
		check(request, "", name, 400)
	}
	for step, name := range map[string]string{
		`"path":"/a"`: "op", `"op":"delete"`: "path", `"op":"setACL","path":"/a"`: "acl",
		`"op":"set","path":"/a","ttl":"1s"`: "ttl", `"op":"check","path":"/a","data":"x"`: "data",
		`"op":"create","path":"/b","version":3`: "version", `"op":"create","path":"/b","acl":[]`: "acl",
		`"op":"delete","path":"/a","parents":true`: "parents", `"op":"set","path":"/a","encoding":"hex"`: "encoding",
		`"op":"delete","path":"/a","version":7,"Version":-1`: "Version",
		`"op":"set","path":"/a","data":"\ud800x"`:            "ud800", `"op":"set","path":"/a","data":"\udc00\ud800"`: "udc00",
		`"op":"set","path":"/a","data":"` + "\xe9" + `"`:                     "UTF-8",
		`"op":"setACL","path":"/a","acl":[{"scheme":"world","id":"anyone"}]`: "perms",
	} {
		check("POST txn", `{"ops":[{`+step+`}]}`, name, 400)
	}
	check("POST txn", `{}`, "ops", 400)
	check("POST txn", `{"ops":[]}}`, "follows", 400)
	check("POST multiread", `{}`, "paths", 400)
	check("POST leader", `null`, "object", 400)
	check("PUT znodes/a?view=acl", `{}`, "acl", 400)
	check("PUT znodes/a?view=acl", `{"version":3,"acl":[]}`, "version", 400)
	check("DELETE znodes/a", `{"version":3}`, "body", 400)
	check("POST sessions", `ttl=60`, "body", 400)
	check("PUT znodes/a", "x", "Content-Encoding", 415, "Content-Encoding", "gzip")
	check("PUT znodes/a", "x", "Content-Range", 400, "Content-Range", "bytes 1-1/2")
	check("PUT znodes/a", "x", "Idempotency-Key", 400, "Idempotency-Key", "")
	check("DELETE sessions/1", "", "Zk-Session", 400, "Zk-Session", "")
	check("GET znodes/a?encoding=utf8", "", "base64", 406)
	check("GET /znodes/v1/a?dataformat=utf8", "", `"data64":"/w=="`, 200)
	ask(h, "PUT", "/api/v1/znodes/a", "a\r\n")
	check("GET /znodes/v1/a?dataformat=utf8", "", "a&#13;\n", 200, "Accept", "application/xml")
}

func TestUsualInputIsAccepted(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	h := &Handler{Member: m, Auth: func(r *http.Request) (Caller, error) {
		if r.URL.Query().Get("token") != "secret" {
			return Caller{}, errNoPassword
		}
		return Caller{Access: Write}, nil
	}}
	// This is how Go encodes a struct without tags.
	ask(h, "POST", "/api/v1/txn?token=secret&_=1", `{"Ops":[{"Op":"create","Path":"/a","Data":"\ud83d\ude00\\ud800\ufffd",
		"Encoding":"","Version":0,"Sequential":false,"TTL":"","ACL":null}]}`).wants(t, 200, "")
	r := ask(h, "GET", "/api/v1/znodes/a?token=secret&t=123", "", "Accept", "application/octet-stream;q=0, */*")
	if got := *as[znodeJSON](t, r).Data; got != "😀\\ud800\ufffd" {
		t.Errorf("got %q, want the emoji, the literal escape and U+FFFD", got)
	}
	ask(h, "DELETE", "/api/v1/znodes/a?token=secret&dry-run", "").wants(t, 400, "BadRequest")
}

// costsNoMore fails if a refused request takes much more memory or time than an
// accepted one. The cheapest of several tries counts. Load on the machine can
// only add cost, so it tries again while the minimum is too high.
func costsNoMore(t *testing.T, refused, accepted func()) {
	t.Helper()
	var bytes [2]uint64
	var took [2]time.Duration
	tooCostly := func() bool { return bytes[0] > 4*bytes[1]+1<<16 || took[0] > 4*took[1] }
	for round := 0; round < 5 || round < 100 && tooCostly(); round++ {
		for i, call := range [...]func(){refused, accepted} {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			began := time.Now()
			call()
			lasted := time.Since(began)
			runtime.ReadMemStats(&after)
			if n := after.TotalAlloc - before.TotalAlloc; round == 0 {
				bytes[i], took[i] = n, lasted
			} else {
				bytes[i], took[i] = min(bytes[i], n), min(took[i], lasted)
			}
		}
	}
	if tooCostly() {
		t.Errorf("refused for %d bytes and %v, accepted for %d and %v, want the refusal to cost at most about four times as much", bytes[0], took[0], bytes[1], took[1])
	}
}

// A request may be as large as the limit. A larger one is not read beyond the
// limit, and changes nothing.
func TestOversizedRequestsAreRefused(t *testing.T) {
	testsize.SkipByDefault(t, "it sends very large requests")
	_, m, _ := single(t, zk.Config{MaxValueSize: maxData})
	h := &Handler{Member: m, Auth: Local(Write)}
	ask(h, "POST", "/api/v1/znodes/d", "").wants(t, 201, "")
	for _, limit := range []struct {
		name      string
		most, far int
		status    int
		code      string
		ready     func(n int) (method, at, body string)
	}{
		{"data", maxData, 64 << 20, 413, "TooLarge", func(n int) (string, string, string) {
			return "PUT", "znodes/d", strings.Repeat("x", n)
		}},
		{"transaction", maxTxn, 64 << 20, 413, "TooLarge", func(n int) (string, string, string) {
			const txn = `{"ops":[{"op":"set","path":"/d"}]}`
			return "POST", "txn", txn + strings.Repeat(" ", n-len(txn))
		}},
		{"children", maxPage, 1 << 30, 400, "BadRequest", func(n int) (string, string, string) {
			return "GET", "znodes/?view=children&limit=" + strconv.Itoa(n), ""
		}},
	} {
		t.Run(limit.name, func(t *testing.T) {
			accepted := func() func() {
				method, at, body := limit.ready(limit.most)
				return func() { ask(h, method, "/api/v1/"+at, body).wants(t, 200, "") }
			}()
			refused := func(n int) func() {
				method, at, body := limit.ready(n)
				return func() {
					before := m.Applied()
					r := ask(h, method, "/api/v1/"+at, body).wants(t, limit.status, limit.code)
					if !strings.Contains(r.body, strconv.Itoa(limit.most)) || len(r.body) > 1000 {
						t.Errorf("%d: got %.1000s, want a short error that names the limit %d", n, r.body, limit.most)
					}
					if now := m.Applied(); now != before {
						t.Errorf("%d: %d zxids, want none", n, now-before)
					}
				}
			}
			costsNoMore(t, refused(limit.most+1), accepted)
			costsNoMore(t, refused(limit.far), accepted)
		})
	}
}
