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

// checkDir keeps a new member from serving an empty tree in place of the data
// of a ZooKeeper. A member that already lives beside such data still starts.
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

// sharesDirWithZooKeeper reports whether --dir is a ZooKeeper's directory. With
// dataLogDir, ZooKeeper may have written nothing to dataDir yet.
func (f *Config) sharesDirWithZooKeeper() bool {
	return zoocfg.HasData(f.Dir) ||
		len(f.zooDirs) > 1 && filepath.Clean(f.Dir) == filepath.Clean(f.zooDirs[0]) && zoocfg.HasData(f.zooDirs[1])
}

// hasMemberData reports whether a member has run on --dir. Every release keeps
// its votes in raft.db.
func (f *Config) hasMemberData() bool {
	dir := f.Dir
	if f.DevCluster > 0 {
		dir = filepath.Join(dir, "m1")
	}
	_, err := os.Stat(filepath.Join(dir, "raft.db"))
	return err == nil
}
