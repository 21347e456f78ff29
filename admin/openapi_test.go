// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"encoding/json"
	"fmt"
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/zk/zk"
)

// The OpenAPI file lists exactly the handler's routes.
func TestOpenAPIListsEveryRoute(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	doc := as[struct {
		Paths map[string]map[string]struct {
			Description string
			Responses   map[string]any
			Parameters  []struct{ Name, In string }
		}
	}](t, ask(&Handler{Member: m, Auth: Local(Read)}, "GET", "/api/v1/openapi.json", "").wants(t, 200, ""))
	documented := map[string]string{} // the access that each route needs
	for path, methods := range doc.Paths {
		for method, op := range methods {
			documented[strings.ToUpper(method)+" "+path] = strings.TrimSuffix(strings.TrimPrefix(op.Description, "Access: "), ".")
			if strings.Contains(path, "{") && !slices.ContainsFunc(op.Parameters, func(p struct{ Name, In string }) bool {
				return p.In == "path" && strings.Contains(path, "{"+p.Name+"}")
			}) {
				t.Errorf("%s %s has no parameter for its path", method, path)
			}
			if len(op.Responses) < 2 {
				t.Errorf("%s %s has no responses", method, path)
			}
		}
	}
	served := map[string]bool{}
	for _, r := range routes {
		if !strings.HasPrefix(r.path, "api/v1") {
			continue
		}
		name := openAPIName(r)
		if served[name] {
			t.Errorf("routes in handler.go has %s twice", name)
		} else if access, ok := documented[name]; !ok {
			t.Errorf("openapi.json lacks %s", name)
		} else if access != r.needs.String() {
			t.Errorf("%s needs the access %q in openapi.json, and %q in routes", name, access, r.needs)
		}
		served[name] = true
	}
	for name := range documented {
		if !served[name] {
			t.Errorf("routes in handler.go lacks %s, which openapi.json has", name)
		}
	}
}

// openAPIName returns a route's method and path as openapi.json has them.
func openAPIName(r route) string {
	path, argument := strings.TrimPrefix(r.path, "api/v1"), "{path}"
	if strings.HasPrefix(path, "/sessions") || strings.HasPrefix(path, "/members") {
		argument = "{id}"
	}
	return r.method + " " + strings.Replace(path, "*", argument, 1)
}

func TestOpenAPIListsEveryParameter(t *testing.T) {
	var api struct {
		Paths map[string]map[string]struct{ Parameters []struct{ Name, In string } }
	}
	must(t, json.Unmarshal(openapi, &api))
	taken := map[string][]string{}
	for _, r := range routes {
		taken[openAPIName(r)] = slices.Sorted(slices.Values(r.parameters()))
	}
	for path, methods := range api.Paths {
		for method, op := range methods {
			var names []string
			for _, p := range op.Parameters {
				if p.In == "query" && p.Name != "consistency" {
					names = append(names, p.Name)
				}
			}
			name := strings.ToUpper(method) + " " + path
			slices.Sort(names)
			if !slices.Equal(names, taken[name]) {
				t.Errorf("%s takes %v in openapi.json, and %v in routes", name, names, taken[name])
			}
		}
	}
}

// documentedResponses returns the responses in openapi.json, by path, method
// and status.
var documentedResponses = sync.OnceValue(func() map[string]map[string]documentedOperation {
	var api struct {
		Paths map[string]map[string]documentedOperation
	}
	if err := json.Unmarshal(openapi, &api); err != nil {
		panic(err)
	}
	return api.Paths
})

type documentedOperation struct {
	Responses map[string]struct{ Content map[string]any }
}

// undocumented has a key for each kind of response that a test has received,
// and that openapi.json does not list.
var undocumented sync.Map

// checkDocumented records r in undocumented, unless openapi.json lists its
// status and its media type.
func checkDocumented(r *http.Response) {
	if r.Request == nil || r.Header.Get("Referrer-Policy") == "" { // a router has answered, and not a Handler
		return
	}
	_, path, _ := strings.Cut(r.Request.URL.EscapedPath(), "/api/v1/")
	c := &call{r: r.Request}
	if c.match("api/v1/" + path); c.route == nil {
		return
	}
	method, path, _ := strings.Cut(openAPIName(*c.route), " ")
	listed, ok := documentedResponses()[path][strings.ToLower(method)].Responses[strconv.Itoa(r.StatusCode)]
	media, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	switch {
	case !ok: // the default response
		ok = r.StatusCode >= 400 && media == "application/problem+json"
	case len(listed.Content) == 0:
		ok = media == ""
	default:
		_, ok = listed.Content[media]
	}
	if !ok {
		undocumented.Store(fmt.Sprintf("status %d with the media type %q for %s %s", r.StatusCode, media, method, path), nil)
	}
}

// documentedRun runs the tests, and fails if any of them has received a response
// that openapi.json does not list.
type documentedRun struct{ *testing.M }

func (m documentedRun) Run() int {
	code := m.M.Run()
	for response := range undocumented.Range {
		fmt.Println("FAIL: openapi.json lacks", response)
		code = 1
	}
	return code
}
