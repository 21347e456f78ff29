// SPDX-License-Identifier: Apache-2.0

package server

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/zoocfg"
)

// checkDir fails if --dir is the data directory of an Apache ZooKeeper and no
// member has run there yet. A new member cannot use ZooKeeper's files in place,
// so it would serve an empty tree instead of that data. If a member has already
// run in the directory, checkDir only adds a warning.
func (f *Config) checkDir() error {
	if f.Dir == "" {
		return nil
	}
	start, migrate := "a new --dir and --from-dir "+f.Dir, "zkctl migrate --from-dir "+f.Dir
	if slices.ContainsFunc(f.zooDirs, zoocfg.HasData) {
		start, migrate = "a new --dir", "zkctl migrate --from-config "+f.ZooCfg
	}
	switch {
	case !f.sharesDirWithZooKeeper():
	case !f.hasMemberData():
		return exit.Usagef("%s belongs to an Apache ZooKeeper, whose files a member cannot serve: "+
			"start with %s, which takes over its znodes; %s copies them into a running ensemble", f.Dir, start, migrate)
	default:
		f.warnings = append(f.warnings,
			fmt.Sprintf("the files of Apache ZooKeeper in %s are not served: %s copies their znodes", f.Dir, migrate))
	}
	return nil
}

// sharesDirWithZooKeeper reports whether --dir is a data directory of an Apache
// ZooKeeper. If --dir is the dataDir of zoo.cfg, it also looks for files in
// dataLogDir, because ZooKeeper may not have written anything to dataDir yet.
func (f *Config) sharesDirWithZooKeeper() bool {
	return zoocfg.HasData(f.Dir) ||
		len(f.zooDirs) > 1 && filepath.Clean(f.Dir) == filepath.Clean(f.zooDirs[0]) && zoocfg.HasData(f.zooDirs[1])
}

// hasMemberData reports whether a member has run in --dir before. It looks for
// the file raft.db, in which every release stores the member's votes.
func (f *Config) hasMemberData() bool {
	dir := f.Dir
	if f.DevCluster > 0 {
		dir = filepath.Join(dir, "m1")
	}
	_, err := os.Stat(filepath.Join(dir, "raft.db"))
	return err == nil
}
