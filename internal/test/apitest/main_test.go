// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"flag"
	"runtime/debug"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // ensembles are small and make much garbage: a fifth of the time
	goleak.VerifyTestMain(m)
}

var must = testkit.Must

// hangTimeout bounds a wait in real time. It only catches a hang, so it is far
// longer than a loaded machine needs.
const hangTimeout = 5 * time.Minute

var full = flag.Bool("zk.full", false, "run large tests at their full size; give -timeout too")

// size is how large a large test is: by default, in the long form, and with
// -zk.full.
func size(quick, long, most int) int {
	if *full {
		return most
	}
	return testsize.Pick(quick, long)
}
