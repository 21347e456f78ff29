// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/zkdata"
)

// ZooKeeper's files stay behind after a takeover, and grow older with every write
// to the members. A marker beside them says so, because the member's own directory
// may be missing one day. ZooKeeper ignores files of that name.
const (
	markerFile = "zkctl-took-over"
	markerText = "zkctl serve has taken over from these files, after log.%x\n"
	markerZxid = "they ended at zxid %x\n" // a second line, if the member has read them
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
		if !hasExpired(string(text), dirs) {
			return exit.Usagef("they were taken over before, and lack what clients have written since. "+
				"Start with the --dir that has the data: is its volume mounted? "+
				"Only if that data is lost or unwanted, delete %s on every server to take over again", file)
		}
	}
	return nil
}

// hasExpired reports whether ZooKeeper has written to dirs since a marker was made.
// One that has kept running, as beside a rehearsal, begins no new log file for that.
func hasExpired(marker string, dirs []string) bool {
	lastLog, ok := scan(marker, markerText)
	if ok && zkdata.NewestLog(dirs) > lastLog {
		return true
	}
	_, second, _ := strings.Cut(marker, "\n")
	zxid, ok := scan(second, markerZxid)
	if !ok {
		return false
	}
	files, err := zkdata.Load(dirs, &reporter{log: slog.New(slog.DiscardHandler)})
	return err == nil && int64(files.Position().Zxid) > zxid
}

// Mark puts a marker beside the files in dirs, if the memo says that the ensemble
// serves in their place. A failure is only worth a warning, because the files may
// be on a read-only volume.
func (m *Memo) Mark(dirs []string) error { return m.mark(dirs, nil) }

// mark is Mark for a member that may know where the files end.
func (m *Memo) mark(dirs []string, end *zkdata.Position) error {
	lastLog, ok := m.lastLog()
	if !ok || m.file == "" { // without a directory, every start is meant to begin anew
		return nil
	}
	want := fmt.Sprintf(markerText, lastLog)
	if end != nil {
		want += fmt.Sprintf(markerZxid, int64(end.Zxid))
	}
	var failed error
	for _, dir := range zkdata.DataDirs(dirs) {
		file := filepath.Join(dir, markerFile)
		if text, _ := os.ReadFile(file); strings.HasPrefix(string(text), want) {
			return nil
		}
		failed = writeText(file, want)
		if failed == nil {
			return nil
		}
	}
	if failed == nil {
		return nil
	}
	return fmt.Errorf("ZooKeeper's files cannot be marked as taken over, so a start with an empty --dir would "+
		"serve them again: move them away once you will not go back to them (%w)", failed)
}
