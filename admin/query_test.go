// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"encoding/json"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
)

func TestBooleansAcceptUsualSpellings(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	h := &Handler{Member: m, Auth: Local(Write)}
	for status, values := range map[int][]string{
		204: {"", "=", "=true", "=True", "=1", "=yes", "=ON", "=1&recursive=1"},
		409: {"=false", "=False", "=FALSE", "=0", "=no", "=off"},
		400: {"=None", "=null", "=2", "=%20", "=true&recursive=false", "&version=%zz", "&version=1;x"},
	} {
		for _, value := range values {
			ask(h, "PUT", "/api/v1/znodes/app/config?create&parents", "x")
			if r := ask(h, "DELETE", "/api/v1/znodes/app?recursive"+value, ""); r.StatusCode != status {
				t.Errorf("recursive%s: status %d, want %d", value, r.StatusCode, status)
			}
			if gone := ask(h, "GET", "/api/v1/znodes/app/config", "").StatusCode == 404; gone != (status == 204) {
				t.Errorf("recursive%s: deleted is %v, want %v", value, gone, !gone)
			}
		}
	}
	for query, want := range map[string]bool{"verbose=False": false, "verbose&linearizable=True": true} {
		if r := ask(h, "GET", "/readyz?"+query, ""); strings.Contains(r.body, "[+]") != want ||
			strings.Contains(r.body, "linearizable") != want {
			t.Errorf(`%s: got %q, want "linearizable" in it: %v`, query, r.body, want)
		}
	}
	for query, want := range map[string]string{"sequence=True": "/n0", "sequence": `/n"`} {
		r := ask(h, "POST", "/znodes/v1/?name=n&"+query, "", "Content-Type", "application/octet-stream")
		if !strings.Contains(r.body, want) {
			t.Errorf("%s: got %s, want %q in it", query, r.body, want)
		}
	}
}

// Every boolean and enumerated parameter refuses a value that it does not know.
func TestUnknownValuesAreRefused(t *testing.T) {
	requests := []string{
		"GET /livez?verbose", "GET /startupz?verbose", "GET /readyz?linearizable", "GET /healthz?linearizable",
		"GET /znodes/v1/?view", "GET /znodes/v1/?dataformat", "PUT /znodes/v1/a?null", "POST /znodes/v1/?op",
		"POST /znodes/v1/?sequence", "POST /znodes/v1/?ephemeral", "POST /sessions/v1?op",
	}
	listed := len(requests)
	hints := map[string]string{}
	var api struct {
		Paths map[string]map[string]struct {
			Parameters []struct {
				Name   string
				Schema struct {
					Type string
					Enum []string
				}
			}
		}
	}
	b, err := os.ReadFile("openapi.json")
	must(t, err)
	must(t, json.Unmarshal(b, &api))
	for path, methods := range api.Paths {
		path = strings.NewReplacer("{path}", "a", "{id}", "a").Replace(path)
		for method, op := range methods {
			for _, p := range op.Parameters {
				request := strings.ToUpper(method) + " /api/v1" + path + "?" + p.Name
				if p.Schema.Type == "boolean" || p.Schema.Enum != nil {
					requests = append(requests, request)
				}
				if p.Schema.Type == "boolean" {
					hints[request] = ": write " + p.Name + ":bool in its row of routes in handler.go"
				}
			}
		}
	}
	if len(requests) == listed {
		t.Fatal("openapi.json has no such parameters")
	}
	_, m, _ := single(t, zk.Config{})
	h := &Handler{Member: m, Auth: Local(Operate)}
	for _, request := range requests {
		method, target, _ := strings.Cut(request, " ")
		_, name, _ := strings.Cut(target, "?")
		r := ask(h, method, target+"=perhaps", "", "Content-Type", "application/octet-stream")
		if r.StatusCode != 400 || !strings.Contains(r.body, name+" is ") {
			t.Errorf("%s=perhaps: status %d, want 400 and an error that names %s%s\n%s", request, r.StatusCode, name, hints[request], r.body)
		}
	}
}

// The library takes a delay in the past as now.
func TestOnlyADelayMayBeNegative(t *testing.T) {
	for _, text := range []string{"-90s", "-90"} {
		c := &call{query: url.Values{"delay": {text}}}
		if opt, err := readEnqueueOptions(c); opt.Delay != -90*time.Second || err != nil {
			t.Errorf("delay=%s: got %v, %v, want -1m30s", text, opt.Delay, err)
		}
		c.query.Set("keep", text)
		if _, err := readEnqueueOptions(c); err == nil {
			t.Errorf("keep=%s is accepted, want an error", text)
		}
	}
}

func TestAcceptChoosesByWeight(t *testing.T) {
	ctx, m, s := single(t, zk.Config{})
	commit(t, ctx, s, opPut("/a", "x"))
	h := &Handler{Member: m, Auth: Local(Read)}
	const json, xml, bytes = "application/json", "application/xml", "application/octet-stream"
	for _, row := range []struct{ path, accept, want string }{
		{"/api/v1/znodes/a", "*/*", json},
		{"/api/v1/znodes/a", json + ", " + bytes, bytes},
		{"/api/v1/znodes/a", json + ", " + bytes + ";q=0.1", json},
		{"/api/v1/znodes/a", "application/*, " + bytes + ";q=0.1", json},
		{"/api/v1/znodes/a", json + ";q=0.1, " + bytes + ";q=0.5, */*", bytes},
		{"/znodes/v1/a", json + ", " + xml + ";q=0.9", json},
		{"/znodes/v1/a", xml + ", " + bytes + ";q=0.9", xml},
		{"/znodes/v1/a", "text/html, " + xml + ";q=0.9, */*;q=0.8", xml},
		{"/livez", json + ", text/plain, */*", json},
		{"/livez", json + ";q=0.5, text/plain", "text/plain; charset=utf-8"},
	} {
		if got := ask(h, "GET", row.path, "", "Accept", row.accept).wants(t, 200, "").Header.Get("Content-Type"); got != row.want {
			t.Errorf("%s with Accept: %s: got %s, want %s", row.path, row.accept, got, row.want)
		}
	}
}
