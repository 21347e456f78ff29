// SPDX-License-Identifier: Apache-2.0

package house

import (
	"go/constant"
	"go/token"
	"go/types"
	"testing"
)

// TestConstantsAgree compares the constants that the state has with those of the API: both are written out, so that either
// package can be read alone.
func TestConstantsAgree(t *testing.T) {
	m := source(t)
	from := m.importer(t, ".", "./internal/state")
	api, err := from.Import(m.path)
	if err != nil {
		t.Fatal(err)
	}
	state, err := from.Import(m.path + "/internal/state")
	if err != nil {
		t.Fatal(err)
	}
	same := 0
	for _, name := range state.Scope().Names() {
		inner, isConst := state.Scope().Lookup(name).(*types.Const)
		outer, shown := api.Scope().Lookup(name).(*types.Const)
		if !isConst || !shown || !inner.Exported() {
			continue
		}
		same++
		if !constant.Compare(inner.Val(), token.EQL, outer.Val()) || !types.Identical(inner.Type(), outer.Type()) {
			t.Errorf("%s is %v in the API and %v in the state", name, outer.Val(), inner.Val())
		}
	}
	if same < 30 {
		t.Errorf("%d constants were compared, want at least 30", same)
	}
}
