// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

// The handler works under the pattern of a ServeMux, and under any prefix that the caller strips.
func TestHandlerWorksUnderAnyPrefix(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	h := &Handler{Member: m}
	mux := http.NewServeMux()
	mux.Handle("/zk/", h)
	mux.Handle("/stripped/zk/", http.StripPrefix("/stripped/zk", h))
	mux.Handle("/ui/zk/", http.StripPrefix("/ui/zk", h))
	mux.Handle("GET /all/{tenant}/zk/", h)
	mux.Handle("example.com/", h)
	for _, at := range []string{"/zk/", "/stripped/zk/", "/ui/zk/", "/all/some one/zk/", "http://example.com/"} {
		at = strings.ReplaceAll(at, " ", "%20")
		ask(mux, "GET", at+"livez", "", "Host", strings.TrimSuffix(strings.TrimPrefix(at, "http://"), "/")).wants(t, 200, "")
		ask(mux, "GET", at+"nothing", "", "Host", strings.TrimSuffix(strings.TrimPrefix(at, "http://"), "/")).wants(t, 404, "NoRoute")
		ask(mux, "GET", at+"x/livez", "", "Host", strings.TrimSuffix(strings.TrimPrefix(at, "http://"), "/")).wants(t, 404, "NoRoute")
	}
	if got := ask(mux, "POST", "/zk/livez", "").wants(t, 405, "MethodNotAllowed").Header.Get("Allow"); got != "GET, HEAD" {
		t.Errorf("Allow: %s, want GET, HEAD", got)
	}
}

// A request from this machine may come from a proxy, so it is not trusted either.
func TestWithoutAuthOnlyHealthAndMetricsAreServed(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	h := &Handler{Member: m}
	open := []string{"livez", "readyz", "healthz", "startupz", "joinedz", "metrics"}
	for _, r := range routes {
		got := ask(h, r.method, "/"+strings.Replace(r.path, "*", "a", 1), "")
		if slices.Contains(open, r.path) {
			got.wants(t, 200, "")
		} else if got.StatusCode != 403 || !strings.Contains(got.body, "set Handler.Auth") {
			t.Errorf("%s %s: got %d %s, want 403 and the remedy", r.method, r.path, got.StatusCode, got.body)
		}
	}
}

// Local admits only this host, and only under a host name that no other site
// can use.
func TestLocalAdmitsOnlyThisHost(t *testing.T) {
	let := Local(Write)
	for _, row := range []struct {
		from, host, header string
		in                 bool
	}{
		{"127.0.0.1:40000", "localhost:8080", "", true},
		{"127.0.0.1:40000", "127.0.0.1", "", true},
		{"[::1]:40000", "[::1]:8080", "", true},
		{"[::ffff:127.0.0.1]:40000", "zk.localhost", "", true},
		{"10.0.0.7:40000", "localhost", "", false},
		{"127.0.0.1:40000", "attacker.example:8080", "", false}, // a foreign name that resolves to this host
		{"127.0.0.1:40000", "localhost.attacker.example", "", false},
		{"127.0.0.1:40000", "localhost", "X-Forwarded-For", false}, // a proxy on this host
		{"", "localhost", "", false},
	} {
		r, err := http.NewRequest("GET", "http://"+row.host+"/", nil)
		must(t, err)
		r.RemoteAddr = row.from
		if row.header != "" {
			r.Header.Set(row.header, "10.0.0.7")
		}
		c, err := let(r)
		if row.in != (err == nil) || row.in && c.Access != Write || !row.in && !errors.Is(err, zk.ErrNoAuth) {
			t.Errorf("%+v: got %+v, %v, want Write access if the row is let in, and ErrNoAuth otherwise", row, c, err)
		}
	}
}

// A caller with the password is admitted. Everyone else is asked for it.
func TestPasswordIsRequired(t *testing.T) {
	let := Any(Local(Read), Password("alice", "secret", Caller{Access: Operate}))
	for _, row := range []struct {
		from, name, password string
		access               Access
		err                  error
	}{
		{"10.0.0.7:1", "alice", "secret", Operate, nil},
		{"10.0.0.7:1", "alice", "wrong", 0, zk.ErrAuthFailed},
		{"10.0.0.7:1", "bob", "secret", 0, zk.ErrAuthFailed},
		{"10.0.0.7:1", "", "", 0, zk.ErrAuthFailed},
		{"127.0.0.1:1", "", "", Read, nil},
	} {
		r, err := http.NewRequest("GET", "http://localhost/", nil)
		must(t, err)
		r.RemoteAddr = row.from
		if row.name != "" {
			r.SetBasicAuth(row.name, row.password)
		}
		c, err := let(r)
		if c.Access != row.access || (row.err == nil) != (err == nil) || row.err != nil && !errors.Is(err, row.err) {
			t.Errorf("%+v: got %+v, %v, want the row's access and error", row, c, err)
		}
	}
	r, err := http.NewRequest("GET", "http://localhost/", nil)
	must(t, err)
	r.SetBasicAuth("alice", "")
	if _, err := Password("alice", "", Caller{})(r); err == nil {
		t.Error("an empty password is accepted")
	}
}

func TestPasswordFromAFileIsAcceptedAsTyped(t *testing.T) {
	for _, row := range []struct {
		set, given string
		ok         bool
	}{
		{"secret\n", "secret", true},
		{"\ufeffsecret\r\n", "secret", true},
		{"secret\n", "secret\n", true},
		{"secret \n", "secret", false},
		{"\n", "", false},
		{"\ufeff", "", false},
	} {
		r, err := http.NewRequest("GET", "http://localhost/", nil)
		must(t, err)
		r.SetBasicAuth("alice", row.given)
		if _, err := Password("alice", row.set, Caller{})(r); (err == nil) != row.ok {
			t.Errorf("%q for %q: %v, want accepted: %t", row.given, row.set, err, row.ok)
		}
	}
}

func TestMetricsNeedALoginFromAPublicAddress(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	h := &Handler{Member: m, Auth: Password("scraper", "password", Caller{})}
	for header, public := range map[string]bool{
		"From: 203.0.113.7:4000":                      false, // no proxy
		"X-Forwarded-For: 10.0.0.9":                   false,
		"X-Forwarded-For: 100.64.3.4, 127.0.0.1":      false,
		"X-Forwarded-For: ::ffff:100.64.3.4, fd00::1": false,
		"Forwarded: for=10.0.0.9;by=203.0.113.1":      false,
		"X-Forwarded-For: 203.0.113.7":                true,
		"X-Forwarded-For: 10.0.0.9, 203.0.113.7:4000": true,
		"X-Forwarded-For: 2001:db8::7, 10.0.0.9":      true,
		"X-Real-IP: 203.0.113.7":                      true,
		`Forwarded: for=_a, For="[2001:db8::7]:4000"`: true,
		`Forwarded: proto=https;for="[2001:db8::7]"`:  true,
	} {
		t.Run(header, func(t *testing.T) {
			name, value, _ := strings.Cut(header, ": ")
			ask(h, "GET", "/readyz", "", name, value).wants(t, 200, "")
			ask(h, "GET", "/metrics", "", name, value, "Authorization", "Basic c2NyYXBlcjpwYXNzd29yZA==").wants(t, 200, "")
			r, withoutAuth := ask(h, "GET", "/metrics", "", name, value), ask(&Handler{Member: m}, "GET", "/metrics", "", name, value)
			if !public {
				r.wants(t, 200, "")
				withoutAuth.wants(t, 200, "")
				return
			}
			for _, r := range []reply{r.wants(t, 401, "AuthFailed"), withoutAuth.wants(t, 403, "NoAuth")} {
				if !strings.Contains(r.body, "give the scraper a login") {
					t.Errorf("got %s, want the remedy", r.body)
				}
			}
		})
	}
}

func TestForwardedScrapeNeedsALoginForPaths(t *testing.T) {
	ctx, m, s := single(t, zk.Config{})
	server := &wire.Server{Member: m}
	defer server.Close()
	must(t, server.Ready(ctx))
	must(t, recipes.NewQueue[int](m, "/acme/mail").Put(ctx, 1))
	must(t, recipes.NewLock(m, "/acme/lock").Do(ctx, func(context.Context, *recipes.Held) error { return nil }))
	_, err := s.Create(ctx, "/zookeeper/quota/acme/zookeeper_limits", []byte("count=50"), zk.Parents)
	must(t, err)
	h := &Handler{Member: m, ZooKeeper: server, Auth: Password("scraper", "password", Caller{})}
	check := func(hidden bool, headers ...string) {
		t.Helper()
		body := ask(h, "GET", "/metrics", "", headers...).wants(t, 200, "").body
		got := series(t, body)
		if strings.Contains(body, "acme") == hidden || (got[`zk_warning{about="proxy"}`] == "1") != hidden ||
			got["zk_znodes"] == "" || got["znode_count"] == "" {
			t.Errorf("%q: want a warning instead of the paths: %v, got:\n%s", headers, hidden, body)
		}
	}
	check(false, "From", "10.0.0.9:4000")
	for _, name := range []string{"X-Forwarded-For", "X-Real-IP", "Forwarded"} {
		check(true, name, "10.0.0.9")
		check(true, name, "unknown", "Authorization", "Basic c2NyYXBlcjp3cm9uZw==")
		check(false, name, "10.0.0.9", "Authorization", "Basic c2NyYXBlcjpwYXNzd29yZA==")
	}
}

func TestForwardedScrapeOutlastsAHangingAuth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, m, _ := single(t, zk.Config{})
		h := &Handler{Member: m, Auth: func(r *http.Request) (Caller, error) {
			select {
			case <-r.Context().Done():
			case <-time.After(time.Minute):
			}
			return Caller{}, errors.New("the database does not answer")
		}}
		began := time.Now()
		ask(h, "GET", "/metrics", "", "X-Forwarded-For", "10.0.0.9").wants(t, 200, "")
		if took := time.Since(began); took > 2*scraperAuthTime {
			t.Errorf("the scrape took %v, want about %v", took, scraperAuthTime)
		}
	})
}

func TestAllowListsEachMethodOnce(t *testing.T) {
	for path, want := range map[string]string{"/commands": "GET, HEAD, POST", "/api/v1/txn": "POST"} {
		if got := ask(&Handler{}, "PATCH", path, "").wants(t, 405, "MethodNotAllowed").Header.Get("Allow"); got != want {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
}
