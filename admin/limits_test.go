// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
)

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
