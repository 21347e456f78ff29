// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"flag"
	"fmt"
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/zk/zk/internal/test/testproc"
)

var against = flag.String("server", "zk", `what the clients talk to: "zk", or "apache" for Debian's ZooKeeper`)

// TestMain lets the test binary also run as a member, and prints the table of
// results.
func TestMain(m *testing.M) {
	testproc.RunRole()
	before := goleak.IgnoreCurrent()
	flag.Parse()
	code := m.Run()
	if err := goleak.Find(before); code == 0 && err != nil {
		fmt.Println(err)
		code = 1
	}
	printTable(os.Stdout)
	if code == 0 && *against == "zk" && flag.Lookup("test.run").Value.String() == "" {
		if err := compareTable("../../../docs/zookeeper/compatibility.md"); err != nil {
			fmt.Println(err)
			code = 1
		}
	}
	os.Exit(code)
}
