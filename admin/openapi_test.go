// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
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
	}](t, ask(&Handler{Member: m}, "GET", "/api/v1/openapi.json", "").wants(t, 200, ""))
	var documented, served []string
	for path, methods := range doc.Paths {
		for method, op := range methods {
			documented = append(documented, fmt.Sprintf("%s %s %s", strings.ToUpper(method), path, strings.TrimSuffix(strings.TrimPrefix(op.Description, "Access: "), ".")))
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
	for _, r := range routes {
		if path, ok := strings.CutPrefix(r.path, "api/v1"); ok {
			name := "{path}"
			if strings.HasPrefix(path, "/sessions") || strings.HasPrefix(path, "/members") {
				name = "{id}"
			}
			served = append(served, fmt.Sprintf("%s %s %s", r.method, strings.Replace(path, "*", name, 1), r.needs))
		}
	}
	slices.Sort(documented)
	slices.Sort(served)
	if !slices.Equal(documented, served) {
		t.Errorf("the file has\n%s\nand the handler has\n%s", strings.Join(documented, "\n"), strings.Join(served, "\n"))
	}
}

func TestOpenAPIListsEveryParameter(t *testing.T) {
	var api struct {
		Paths map[string]map[string]struct{ Parameters []struct{ Name, In string } }
	}
	must(t, json.Unmarshal(openapi, &api))
	for path, methods := range api.Paths {
		for method, op := range methods {
			var names []string
			for _, p := range op.Parameters {
				if p.In == "query" && p.Name != "consistency" {
					names = append(names, p.Name)
				}
			}
			route := strings.ToUpper(method) + " api/v1" + strings.NewReplacer("{path}", "*", "{id}", "*").Replace(path)
			slices.Sort(names)
			if !slices.Equal(names, slices.Sorted(slices.Values(parameters[route]))) {
				t.Errorf("%s: the file has %v, the handler %v", route, names, parameters[route])
			}
		}
	}
}
