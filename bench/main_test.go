// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/testproc"
	"go.uber.org/goleak"
)

// TestMain looks for goroutines that zk has left behind. It ignores those of
// etcd's embedded servers.
func TestMain(m *testing.M) {
	testproc.RunRole()
	code := m.Run()
	if err := goleak.Find(); err != nil && strings.Contains(err.Error(), "zk/zk") {
		fmt.Println(err)
		code = max(code, 1)
	}
	os.Exit(code)
}
