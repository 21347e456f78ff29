// SPDX-License-Identifier: Apache-2.0

package house

import (
	"go/ast"
	"go/types"
	"strings"
	"testing"
	"unicode/utf8"
)

const (
	maxWideLines   = 20 // in all of the product
	codeColumns    = 120
	commentColumns = 100
)

// TestNoPartHoldsTheWhole checks that no field or parameter in the ensemble's
// packages has the type Ensemble.
func TestNoPartHoldsTheWhole(t *testing.T) {
	m := source(t)
	for _, f := range m.own(func(f *file) bool { return product(f) && under(f.dir, "internal/ensemble") }) {
		ast.Inspect(f.ast, func(n ast.Node) bool {
			var list *ast.FieldList
			switch n := n.(type) {
			case *ast.StructType:
				list = n.Fields
			case *ast.FuncType:
				list = n.Params
			default:
				return true
			}
			for _, field := range list.List {
				if strings.HasSuffix(types.ExprString(field.Type), "Ensemble") {
					t.Errorf("%s: a part takes what it needs, and never the Ensemble", m.at(field))
				}
			}
			return true
		})
	}
}

func TestLineWidths(t *testing.T) {
	wide := 0
	for _, f := range source(t).own(product) {
		for i, line := range strings.Split(string(f.src), "\n") {
			text := strings.TrimSpace(line)
			columns := utf8.RuneCountInString(line) + 3*strings.Count(line, "\t")
			switch {
			case strings.HasPrefix(text, "//go:noinline"):
				t.Errorf("%s:%d: no code is shaped by the size of the binary", f.name, i+1)
			case strings.HasPrefix(text, "// ") && columns > commentColumns:
				t.Errorf("%s:%d: a comment has %d columns: wrap it at 80", f.name, i+1, columns)
			case columns > codeColumns:
				wide++
			}
		}
	}
	if wide > maxWideLines {
		t.Errorf("%d lines are wider than %d columns, of at most %d", wide, codeColumns, maxWideLines)
	}
}
