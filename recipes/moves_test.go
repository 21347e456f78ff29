// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
)

// exactWork matches the fields and methods by which a test counts work or time, or
// strikes with a fault at a chosen moment. A move adds work, and shifts that
// moment. The simulator has moves and faults together.
var exactWork = regexp.MustCompile(`^(Applied|Writes|Frames|Reads|LinearReads|Scanned|ReadMemStats|AllocsPerRun|` +
	`Since|Sub|Crash|Pause|Isolate|Partition|Cut|Stall|Hold|Drop|Slow)$`)

// onSteadyClients has the other tests that a move would mislead, and says why.
var onSteadyClients = map[string]*regexp.Regexp{
	"it checks each read of a View, or how often a function runs": regexp.MustCompile(
		`^TestAtomically(CommitsAllOrNothing|KeepsInvariants|Model|ObeysPrefixAndACLs|RetriesOnlyAfterConflict)$`),
	"it expects each change of a cache by itself and at once": regexp.MustCompile(
		`^TestCache(OmitsUnreadableZnodes|ReportsEachChangeOnce)$`),
	"its table has faults": regexp.MustCompile(`Survives?(Faults|LostReplies)$|(Faults|Reactions|Events|AtEachStep)$`),
}

// movesClients reports whether the connections of t's clients keep breaking.
func movesClients(t *testing.T) bool {
	if !*onClients {
		return false
	}
	test, _, _ := strings.Cut(t.Name(), "/")
	for _, tests := range onSteadyClients {
		if tests.MatchString(test) {
			return false
		}
	}
	uses, err := namesInTests()
	must(t, err)
	return !isExact(test, uses, map[string]bool{})
}

// isExact reports whether the declaration called name leads to exactWork.
func isExact(name string, uses map[string][]string, seen map[string]bool) bool {
	if seen[name] {
		return false
	}
	seen[name] = true
	for _, used := range uses[name] {
		if exactWork.MatchString(used) || !token.IsExported(used) && isExact(used, uses, seen) {
			return true
		}
	}
	return false
}

// namesInTests returns, for each function, method and variable of the tests, what
// it calls, the tables that it ranges over, and the exported fields that it uses.
var namesInTests = sync.OnceValues(func() (map[string][]string, error) {
	uses := map[string][]string{}
	files, _ := filepath.Glob("*_test.go")
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				uses[n.Name.Name] = append(uses[n.Name.Name], namesIn(n)...)
			case *ast.ValueSpec:
				uses[n.Names[0].Name] = append(uses[n.Names[0].Name], namesIn(n)...)
			default:
				return true
			}
			return false
		})
	}
	return uses, nil
})

func namesIn(decl ast.Node) (names []string) {
	ast.Inspect(decl, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.SelectorExpr:
			if pkg, ok := n.X.(*ast.Ident); n.Sel.IsExported() && !(ok && pkg.Name == "strings") { // which has a Cut too
				names = append(names, n.Sel.Name)
			}
		case *ast.CallExpr:
			switch fun := n.Fun.(type) {
			case *ast.Ident:
				names = append(names, fun.Name)
			case *ast.SelectorExpr:
				if !fun.Sel.IsExported() {
					names = append(names, fun.Sel.Name)
				}
			}
		case *ast.RangeStmt:
			if table, ok := n.X.(*ast.Ident); ok {
				names = append(names, table.Name)
			}
		}
		return true
	})
	return names
}
