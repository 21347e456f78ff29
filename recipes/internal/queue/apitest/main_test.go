// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"runtime/debug"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // ensembles are small and make much garbage: a fifth of the time
	goleak.VerifyTestMain(m)
}
