// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// go doc shows an example for every recipe, and for what most programs need of the other packages.
func TestCommonAPIHasExamples(t *testing.T) {
	for _, pkg := range []struct {
		dir    string
		wanted []string // nil means every function and type
	}{
		{"../../..", []string{"Open", "Member", "Session", "MaybeApplied"}},
		{"../../../recipes", nil},
		{"../../../wire", []string{"Server", "Dial"}},
		{"../../../admin", []string{"Handler"}},
	} {
		names, err := filepath.Glob(pkg.dir + "/*.go")
		must(t, err)
		wanted, shown := slices.Clone(pkg.wanted), map[string]bool{}
		for _, name := range names {
			file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
			must(t, err)
			for _, d := range file.Decls {
				fn, ok := d.(*ast.FuncDecl)
				if !ok || fn.Recv != nil {
					continue
				}
				if example, ok := strings.CutPrefix(fn.Name.Name, "Example"); ok {
					of, _, _ := strings.Cut(example, "_")
					shown[of] = true
				} else if pkg.wanted == nil && fn.Name.IsExported() && !strings.HasSuffix(name, "_test.go") {
					wanted = append(wanted, strings.TrimPrefix(fn.Name.Name, "New"))
				}
			}
		}
		if len(wanted) == 0 {
			t.Errorf("%s has nothing to show", pkg.dir)
		}
		for _, name := range wanted {
			if !shown[name] {
				t.Errorf("%s has no example of %s", pkg.dir, name)
			}
		}
	}
}
