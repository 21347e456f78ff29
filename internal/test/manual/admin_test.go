// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

func mounted(m *zk.Member) http.Handler {
	mux := http.NewServeMux()
	auth := admin.Password("root", os.Getenv("ROOT"), admin.Caller{Access: admin.Read})
	mux.Handle("/zk/", &admin.Handler{Member: m, Auth: auth})
	return mux
}

func forAlice(m *zk.Member) http.Handler {
	return &admin.Handler{Member: m, Auth: admin.Any(
		admin.Password("root", os.Getenv("ROOT"), admin.Caller{Access: admin.Operate}),
		admin.Password("alice", os.Getenv("ALICE"), admin.Caller{Access: admin.Write, Auth: []zk.Auth{{Scheme: "sasl", Cred: []byte("alice")}}}),
	)}
}

func asZooKeeper(m *zk.Member) http.Handler {
	return &admin.Handler{Member: m, ZooKeeper: &wire.Server{Member: m}, Auth: admin.Local(admin.Read)}
}

func TestAdminGuideRuns(t *testing.T) {
	t.Setenv("ROOT", "secret of root")
	t.Setenv("ALICE", "secret of alice")
	m, err := zk.Open(t.Context(), zk.Config{})
	must(t, err)
	defer m.Close()
	for _, row := range []struct {
		handler      http.Handler
		method, path string
		user, from   string
		status       int
		says         string
	}{
		{mounted(m), "GET", "/zk/api/v1/status", "root", "127.0.0.1:1", 200, m.ID()},
		{mounted(m), "PUT", "/zk/api/v1/znodes/a?create", "root", "127.0.0.1:1", 403, ""},
		{forAlice(m), "PUT", "/api/v1/znodes/a?create", "alice", "192.0.2.1:1", 201, ""},
		{forAlice(m), "PUT", "/api/v1/znodes/b?create", "", "192.0.2.1:1", 401, ""},
		{forAlice(m), "GET", "/api/v1/backup", "", "127.0.0.1:1", 401, ""}, // as from a proxy that adds no header
		{forAlice(m), "GET", "/api/v1/backup", "root", "127.0.0.1:1", 200, ""},
		{asZooKeeper(m), "GET", "/commands/ruok", "", "127.0.0.1:1", 200, "ruok"},
	} {
		r := httptest.NewRequest(row.method, "http://127.0.0.1"+row.path, strings.NewReader("x"))
		r.RemoteAddr = row.from
		if row.user != "" {
			r.SetBasicAuth(row.user, "secret of "+row.user)
		}
		w := httptest.NewRecorder()
		row.handler.ServeHTTP(w, r)
		if w.Code != row.status || !strings.Contains(w.Body.String(), row.says) {
			t.Errorf("%s %s: %d, want %d: %s", row.method, row.path, w.Code, row.status, w.Body)
		}
	}
}

// Every command in docs/admin.md succeeds.
func TestCurlCommandsSucceed(t *testing.T) {
	testsize.LongOnly(t, "it starts many processes")
	for _, tool := range []string{"sh", "curl", "jq"} {
		_, err := exec.LookPath(tool)
		testkit.Need(t, err)
	}
	m, err := zk.Open(t.Context(), zk.Config{})
	must(t, err)
	defer m.Close()
	s, err := m.Session(t.Context())
	must(t, err)
	for path, version := range map[string]int{"/a": 1, "/app/config": 2} { // as the commands expect them
		_, err := s.Create(t.Context(), path, nil, zk.Persistent|zk.Parents)
		must(t, err)
		for range version {
			_, err := s.Set(t.Context(), path, nil, zk.AnyVersion)
			must(t, err)
		}
	}
	once, ran := context.WithCancel(t.Context())
	defer ran()
	recipes.NewCron(m, "/shop/report", recipes.Every(time.Millisecond)).
		Run(once, func(context.Context, *recipes.Tick) error { ran(); return nil })
	owning, owned := context.WithCancel(t.Context())
	defer owned()
	carts := recipes.NewPartitioner(m, "/shop/carts", "web-2", []string{"cart-0"})
	carts.Quiet, carts.Planner = time.Millisecond, recipes.Even(1) // the plan of a Planner outlives Run
	carts.Run(owning, func(context.Context, string, *recipes.Held) error { owned(); return nil })
	mux := http.NewServeMux()
	mux.Handle("/zk/", &admin.Handler{Member: m, Auth: admin.Local(admin.Operate)})
	server := httptest.NewServer(mux)
	defer server.Close()

	busy, stop := context.WithCancel(t.Context()) // so that there is something to watch
	stopped := make(chan error)
	go func() {
		for {
			_, err := s.Create(busy, "/app/busy-", nil, zk.Sequential|zk.Parents)
			if err != nil {
				stopped <- err
				return
			}
		}
	}()
	defer func() {
		stop()
		if err := <-stopped; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	}()

	home := t.TempDir()
	must(t, os.WriteFile(filepath.Join(home, ".curlrc"), []byte("fail\nsilent\nshow-error\n"), 0o600))
	script := "set -ev\n"
	for _, b := range blocks(t) {
		if b.page == "docs/admin.md" && b.language == "sh" {
			script += b.text
		}
	}
	script = strings.ReplaceAll(script, "http://localhost:8080", server.URL)
	endless := regexp.MustCompile(`(?m)^curl -N ([^#\n]*).*$`)
	if !endless.MatchString(script) {
		t.Error("the page follows no changes")
	}
	script = endless.ReplaceAllString(script, "curl -N --max-time 1 $1 || test $$? = 28")
	cmd := exec.Command("sh", "-c", script)
	cmd.Dir, cmd.Env = home, append(os.Environ(), "HOME="+home)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
