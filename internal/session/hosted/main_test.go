// SPDX-License-Identifier: Apache-2.0

package hosted_test

import (
	"runtime/debug"
	"testing"

	"github.com/zk/zk/internal/test/testkit"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // ensembles are small and make much garbage: a fifth of the time
	goleak.VerifyTestMain(m)
}

var must = testkit.Must
