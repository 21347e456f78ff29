// SPDX-License-Identifier: Apache-2.0

package zkdata

import (
	"testing"

	"github.com/zk/zk/internal/test/testkit"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var must = testkit.Must
