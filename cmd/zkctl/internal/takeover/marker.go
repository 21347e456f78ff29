// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/zkdata"
)

// ZooKeeper's files stay behind after a takeover, and grow older with every write
// to the members. A marker beside them says so, because the member's own directory
// may be missing one day. ZooKeeper ignores files of that name.
const (
	markerFile = "zkctl-took-over"
	markerText = "zkctl serve has taken over from these files, after log.%x\n"
)

// CheckMarker fails if a member with another directory has served in place of the
// files in dirs. A marker expires when ZooKeeper writes again, because the operator
// has then gone back to it.
func (m *Memo) CheckMarker(dirs []string) error {
	if _, own := m.lastLog(); own {
		return nil
	}
	for _, dir := range zkdata.DataDirs(dirs) {
		file := filepath.Join(dir, markerFile)
		text, err := os.ReadFile(file)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return exit.Usagef("cannot tell whether they were taken over before: %w: let this user read it", err)
		}
		if lastLog, ok := scan(string(text), markerText); !ok || zkdata.NewestLog(dirs) <= lastLog {
			return exit.Usagef("they were taken over before, and lack what clients have written since. "+
				"Start with the --dir that has the data: is its volume mounted? "+
				"Only if that data is lost or unwanted, delete %s on every server to take over again", file)
		}
	}
	return nil
}

// Mark puts a marker beside the files in dirs, if the memo says that the ensemble
// serves in their place. A failure is only worth a warning, because the files may
// be on a read-only volume.
func (m *Memo) Mark(dirs []string) error {
	lastLog, ok := m.lastLog()
	if !ok || m.file == "" { // without a directory, every start is meant to begin anew
		return nil
	}
	want := fmt.Sprintf(markerText, lastLog)
	var failed error
	for _, dir := range zkdata.DataDirs(dirs) {
		file := filepath.Join(dir, markerFile)
		if text, _ := os.ReadFile(file); string(text) == want {
			return nil
		}
		if failed = writeText(file, want); failed == nil {
			return nil
		}
	}
	if failed == nil {
		return nil
	}
	return fmt.Errorf("ZooKeeper's files cannot be marked as taken over, so a start with an empty --dir would "+
		"serve them again: move them away once you will not go back to them (%w)", failed)
}
