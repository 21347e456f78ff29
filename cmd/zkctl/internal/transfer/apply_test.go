// SPDX-License-Identifier: Apache-2.0

package transfer

import (
	"fmt"
	"strings"
	"testing"

	"github.com/zk/zk"
)

// A transaction for each znode would make a large copy wait for the disk once
// for each.
func TestChangesShareTransactions(t *testing.T) {
	const znodes = 100
	var export strings.Builder
	for i := range znodes {
		fmt.Fprintf(&export, `{"path":"/n%d"}`+"\n", i)
	}
	e := newEnsemble(t)
	must(t, e.importText(export.String()))
	txns := map[zk.Zxid]bool{}
	for i := range znodes {
		_, stat, err := e.super.Get(t.Context(), fmt.Sprint("/n", i))
		must(t, err)
		txns[stat.Czxid] = true
	}
	if len(txns) != 1 {
		t.Errorf("%d transactions have created %d znodes, want one", len(txns), znodes)
	}
}
