// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"fmt"
	"log/slog"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/recipes"
)

// The overview names the size limit while the tree is near it. A lock shows its
// token as a program prints it.
func TestConsoleShowsSizeLimitAndDecimalTokens(t *testing.T) {
	t.Parallel()
	m := must(zk.Open(t.Context(), zk.Config{MaxDataBytes: 100_000, Logger: slog.New(slog.DiscardHandler)}))(t)
	t.Cleanup(func() { m.Close() })
	server := httptest.NewServer(&admin.Handler{Member: m, Auth: admin.Local(admin.Read)})
	t.Cleanup(server.Close)
	s := must(m.Session(t.Context()))(t)
	held := must(recipes.NewLock(s, "/lock").Acquire(t.Context()))(t)
	must(s.Set(t.Context(), "/", make([]byte, 90_000), zk.AnyVersion))(t)

	b := browse(t, server.URL+"/")
	b.open("#/")
	b.shows(".hero.bad", "its size limit is 100000, set by Config.MaxDataBytes")
	b.shows(".tiles", "Size limit 100 kB")
	b.screenshot("full")
	must(s.Set(t.Context(), "/", nil, zk.AnyVersion))(t)
	b.shows(".hero", "Healthy")
	b.open("#/recipes")
	b.shows(".holders", "on "+m.ID())
	if text := eval[string](b, `document.querySelector(".holders").innerText`); strings.Contains(text, "shared") {
		t.Errorf("the holder of an exclusive lock reads %q, want only its member and the time", text)
	}
	if title := eval[string](b, `document.querySelector(".holders a").title`); !strings.HasSuffix(title, fmt.Sprint("token ", held.Token())) {
		t.Errorf("got the title %q, want the token %d", title, held.Token())
	}
}

// A watch that has overflowed once is no reason for an operator to act.
func TestConsoleIsHealthyAfterABurst(t *testing.T) {
	t.Parallel()
	m := must(zk.Open(t.Context(), zk.Config{Logger: slog.New(slog.DiscardHandler)}))(t)
	t.Cleanup(func() { m.Close() })
	server := httptest.NewServer(&admin.Handler{Member: m, Auth: admin.Local(admin.Read)})
	t.Cleanup(server.Close)
	s := must(m.Session(t.Context()))(t)
	must(s.Watch(t.Context(), "/", zk.WatchSubtree))(t)
	must(s.Txn(t.Context(), slices.Repeat([]zk.Op{zk.OpCreate("/flag-", nil, zk.Sequential)}, 500)...))(t)
	if n := m.Stats().WatchOverflows; n != 1 {
		t.Fatalf("got %d overflows, want 1", n)
	}
	b := browse(t, server.URL+"/")
	b.open("#/")
	b.shows(".hero", "Healthy")
	b.screenshot("burst")
}
