// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"flag"
	"testing"

	"github.com/zk/zk/internal/test/testproc"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	testproc.RunRole()
	flag.Set("rapid.seed", "1")
	goleak.VerifyTestMain(m)
}
