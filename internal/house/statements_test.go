// SPDX-License-Identifier: Apache-2.0

package house

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"testing"
)

// A reader takes a statement in a header for part of the condition.
func TestHeadersHideNoStatement(t *testing.T) {
	m := source(t)
	for _, f := range m.files {
		for n := range ast.Preorder(f.ast) {
			if init, tested := header(n); init != nil && !isPlainHeader(init, tested) {
				t.Errorf("%s: the header has a statement that belongs on its own line", m.fset.Position(init.Pos()))
			}
		}
	}
}

// header returns the statement in the header of an if or a switch, and what that tests.
func header(n ast.Node) (init ast.Stmt, tested []ast.Node) {
	switch s := n.(type) {
	case *ast.IfStmt:
		return s.Init, []ast.Node{s.Cond}
	case *ast.TypeSwitchStmt:
		return s.Init, []ast.Node{s.Assign}
	case *ast.SwitchStmt:
		if s.Tag != nil {
			return s.Init, []ast.Node{s.Tag}
		}
		for _, clause := range s.Body.List {
			for _, e := range clause.(*ast.CaseClause).List {
				tested = append(tested, e)
			}
		}
		return s.Init, tested
	}
	return nil, nil
}

// outcome matches the names of variables that say whether a call has succeeded.
var outcome = regexp.MustCompile(`^(ok|err|\w+Err)$`)

func isPlainHeader(init ast.Stmt, tested []ast.Node) bool {
	s, ok := init.(*ast.AssignStmt)
	if !ok {
		return false
	}
	if s.Tok == token.DEFINE {
		return true
	}
	assigned := s.Lhs
	if !outcome.MatchString(types.ExprString(assigned[len(assigned)-1])) {
		return false
	}
	for _, root := range tested {
		for n := range ast.Preorder(root) {
			e, ok := n.(ast.Expr)
			if ok && slices.ContainsFunc(assigned, func(a ast.Expr) bool { return types.ExprString(a) == types.ExprString(e) }) {
				return true
			}
		}
	}
	return false
}
