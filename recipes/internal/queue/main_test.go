// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"flag"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	flag.Set("rapid.seed", "1")
	goleak.VerifyTestMain(m)
}
