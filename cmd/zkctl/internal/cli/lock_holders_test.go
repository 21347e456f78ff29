// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/cmd/zkctl/internal/lock"
	"github.com/zk/zk/recipes"
)

// admin and zkctl name the same holders and waiters of any lock. A recipe lists only
// the names that it waits for.
func TestWhoHoldsALock(t *testing.T) {
	const id = "_c_f8e2c4a0-3b1d-4e5f-8a9b-0c1d2e3f4a5b"
	prefixes := map[string]string{
		"lock": id + "-lock-", "read": id + "-__READ__", "write": id + "-__WRIT__", "latch": id + "-latch-",
		"unit": id + "-lease-", "kazoo": "f8e2c4a03b1d4e5f8a9b0c1d2e3f4a5b__lock__", "plain": "lock-", "other": "x-",
	}
	m, addr := embed(t)
	useServers(t, addr)
	ctx := t.Context()
	s, err := m.Session(ctx)
	if err != nil {
		t.Fatal(err)
	}
	// A result has a letter for each znode: it holds, waits, or is not listed.
	for i, c := range []struct{ queue, recipes, tools string }{
		{"lock lock kazoo", "hww", "hww"},
		{"other lock", "-h", "-h"},
		{"read read write read", "hhww", "hhww"},
		{"write read", "hw", "hw"},
		{"read lock read", "hww", "hww"},
		{"latch lock", "hw", "hw"},
		{"unit lock", "-h", "-h"},
		{"plain lock", "-h", "hw"},
		{"plain plain", "--", "hw"},
		{"stray-lock lock", "ww", "ww"},
		{"stray-read read write", "whw", "whw"},
	} {
		dir := fmt.Sprint("/locks/", i)
		var paths []string
		for word := range strings.FieldsSeq(c.queue) {
			kind, stray := strings.CutPrefix(word, "stray-")
			mode := zk.Sequential | zk.Parents
			if !stray {
				mode |= zk.Ephemeral
			}
			made, err := s.Create(ctx, dir+"/"+prefixes[kind], nil, mode)
			if err != nil {
				t.Fatal(err)
			}
			paths = append(paths, made.Path)
		}
		holds := map[string]bool{}
		check := func(who, want string, err error) {
			t.Helper()
			got := ""
			for _, path := range paths {
				switch holding, listed := holds[path]; {
				case holding:
					got += "h"
				case listed:
					got += "w"
				default:
					got += "-"
				}
			}
			if got != want || err != nil {
				t.Errorf("%s shows %q as %s (error %v), want %s", who, c.queue, got, err, want)
			}
			clear(holds)
		}

		list, err := recipes.NewLock(s, dir).Contenders(ctx)
		for _, one := range list {
			holds[one.Path] = one.Holding
		}
		check("Lock", c.recipes, err)

		list, err = recipes.NewRWLock(s, dir).Contenders(ctx)
		for _, one := range list {
			holds[one.Path] = one.Holding
		}
		check("RWLock", c.recipes, err)

		w, r := httptest.NewRecorder(), httptest.NewRequest("GET", "http://localhost/api/v1/locks"+dir, nil)
		r.RemoteAddr = "127.0.0.1:1"
		(&admin.Handler{Member: m, Auth: admin.Local(admin.Read)}).ServeHTTP(w, r)
		var page struct{ Holders, Waiting []struct{ Path string } }
		err = json.Unmarshal(w.Body.Bytes(), &page)
		for i, one := range append(page.Holders, page.Waiting...) {
			holds[one.Path] = i < len(page.Holders)
		}
		check("admin", c.tools, err)

		var shown []lock.Contender
		err = json.Unmarshal([]byte(zkctl(t, "", "lock", "-o", "json", dir).out), &shown)
		for _, one := range shown {
			holds[dir+"/"+one.Name] = one.Holds
		}
		check("zkctl", c.tools, err)
	}
}
