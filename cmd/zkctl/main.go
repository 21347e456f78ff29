// SPDX-License-Identifier: Apache-2.0

// Command zkctl works with ensembles of package zk, and of Apache ZooKeeper,
// through ZooKeeper's client protocol: as commands for scripts, and as a shell.
// zkctl serve runs a member with that protocol on a port. See docs/zkctl.md and
// docs/zookeeper/serve.md.
package main

import (
	"os"

	"github.com/zk/zk/cmd/zkctl/internal/cli"
)

func main() { os.Exit(cli.Main(os.Args[1:])) }
