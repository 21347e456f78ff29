// SPDX-License-Identifier: Apache-2.0

package hosted_test

import (
	"runtime/debug"
	"testing"

	"github.com/zk/zk/internal/testkit"
	"github.com/zk/zk/internal/testkit/rig"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // ensembles are small and make much garbage: a fifth of the time
	goleak.VerifyTestMain(m)
}

// Nearly every test uses these, so they have short names.
var (
	bubble     = rig.Bubble
	session    = rig.Session
	leader     = rig.Leader
	create     = rig.Create
	next       = rig.Next
	must       = testkit.Must
	wants      = rig.Wants
	eventually = rig.Eventually
)
