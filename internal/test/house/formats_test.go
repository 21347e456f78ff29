// SPDX-License-Identifier: Apache-2.0

package house

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/zk/zk/internal/state"
)

// This release never leads an ensemble in a format below state.OldestLiveFormat,
// so only the replay of stored data has a reason to tell such formats apart.
func TestOnlyTheStateKnowsOldFormats(t *testing.T) {
	m := source(t)
	isFormat := regexp.MustCompile(`(?i)format(\(\)|\.Load\(\))?$`).MatchString
	isOld := func(e ast.Expr) bool {
		n, err := strconv.Atoi(types.ExprString(e))
		return err == nil && n > 0 && n <= state.OldestLiveFormat
	}
	for _, f := range m.own(product) {
		ast.Inspect(f.ast, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.ValueSpec:
				for i, value := range n.Values {
					name := n.Names[i].Name
					hidden := f.dir == "internal/state" && !ast.IsExported(name)
					// Backups in JSON and the store's files number their formats by themselves.
					unrelated := f.dir == "internal/backup" || f.dir == "internal/raftstore"
					if strings.Contains(strings.ToLower(name), "format") && isOld(value) && !hidden && !unrelated &&
						name != "NewestFormat" && name != "OldestLiveFormat" {
						t.Errorf("%s: %s names an old format: make it an unexported constant of internal/state", m.at(n), name)
					}
				}
			case *ast.BinaryExpr:
				compares := n.Op.Precedence() == token.EQL.Precedence()
				if compares && f.dir != "internal/state" &&
					(isFormat(types.ExprString(n.X)) && isOld(n.Y) || isFormat(types.ExprString(n.Y)) && isOld(n.X)) {
					t.Errorf("%s: %s tests for an old format: leave that to internal/state", m.at(n), types.ExprString(n))
				}
			}
			return true
		})
	}
}
