// SPDX-License-Identifier: Apache-2.0

package feed

import (
	"flag"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	flag.Set("rapid.seed", "1")
	flag.Set("rapid.checks", "300")
	goleak.VerifyTestMain(m)
}
