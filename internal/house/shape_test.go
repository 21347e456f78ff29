// SPDX-License-Identifier: Apache-2.0

package house

import (
	"go/ast"
	"go/types"
	"os/exec"
	"strings"
	"testing"
	"unicode/utf8"
)

// These limits keep each part small enough to be read without the others. A type
// that outgrows one has several jobs: divide it, and do not raise the limit.
const (
	maxRootEntries = 45 // and .git
	maxMethods     = 60
	maxWideLines   = 20 // in all of the product
	codeColumns    = 120
	commentColumns = 100
)

// largeTypes have more methods than that, for a reason. They do not grow.
var largeTypes = map[string]int{
	"..Session":                64, // ZooKeeper's requests, which are public API
	"wire.Client":              78, // the same, over the network
	"internal/raftstore.Store": 67, // raft's stores share one lock and one order of writes
}

// coordinators only build parts and route calls to them.
var coordinators = map[string]struct{ methods, fields int }{
	"internal/ensemble.Ensemble": {45, 20},
	"cmd/zkctl/internal/cli.app": {30, 20},
}

func TestRootEntries(t *testing.T) {
	entries := map[string]bool{} // that are checked in, where git can tell
	git := exec.CommandContext(t.Context(), "git", "ls-files", "-z")
	git.Dir = source(t).root
	out, err := git.Output()
	if err != nil {
		t.Skip("not a git checkout: ", err)
	}
	for name := range strings.SplitSeq(strings.TrimSuffix(string(out), "\x00"), "\x00") {
		first, _, _ := strings.Cut(name, "/")
		entries[first] = true
	}
	if len(entries) > maxRootEntries {
		t.Errorf("the root has %d entries, of at most %d", len(entries), maxRootEntries)
	}
}

func TestTypeSizes(t *testing.T) {
	methods, fields := map[string]int{}, map[string]int{}
	for _, f := range source(t).own(product) {
		ast.Inspect(f.ast, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				if n.Recv != nil {
					methods[f.dir+"."+strings.TrimPrefix(types.ExprString(n.Recv.List[0].Type), "*")]++
				}
			case *ast.TypeSpec:
				if s, ok := n.Type.(*ast.StructType); ok {
					fields[f.dir+"."+n.Name.Name] = s.Fields.NumFields()
				}
			}
			return true
		})
	}
	for name, n := range methods {
		if limit := max(maxMethods, largeTypes[name]); n > limit {
			t.Errorf("%s has %d methods, of at most %d", name, n, limit)
		}
	}
	for name, limit := range coordinators {
		if fields[name] == 0 || methods[name] > limit.methods || fields[name] > limit.fields {
			t.Errorf("%s has %d methods and %d fields, of at most %+v", name, methods[name], fields[name], limit)
		}
	}
}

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
