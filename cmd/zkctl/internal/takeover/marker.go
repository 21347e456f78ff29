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

// After a takeover, ZooKeeper's files remain on disk, and become more outdated
// with every write to the ensemble. If a member later starts without its data
// directory, for example because a volume is not mounted, it must not take over
// from those files again. A marker file next to ZooKeeper's files therefore
// records the takeover. ZooKeeper ignores a file of this name.
const (
	markerFile = "zkctl-took-over"
	markerText = "zkctl serve has taken over from these files, after log.%x\n"
	markerZxid = "they ended at zxid %x\n" // a second line, if the member has read them
)

// CheckMarker returns an error if a marker file shows that ZooKeeper's files in
// dirs have already been taken over by a member with a different data
// directory. The marker is ignored if ZooKeeper has written to the files since,
// because the operator has then gone back to ZooKeeper.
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

// hasExpired reports whether ZooKeeper has written to dirs since the given
// marker text was stored. That is certain if dirs has a log file that is newer
// than the one named in the marker.
//
// Otherwise hasExpired compares the last zxid in the files with the zxid in the
// marker. This catches a ZooKeeper that has kept running, for example during a
// rehearsal of the takeover, and has appended to its existing log file.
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

// Mark writes a marker file next to ZooKeeper's files in dirs, if the memo says
// that the ensemble has replaced those files. The caller should treat an error
// as a warning only, because the files may be on a read-only volume.
func (m *Memo) Mark(dirs []string) error { return m.mark(dirs, nil) }

// mark implements Mark. If end is not nil, it also records the last zxid of
// ZooKeeper's files in the marker.
func (m *Memo) mark(dirs []string, end *zkdata.Position) error {
	lastLog, ok := m.lastLog()
	if !ok || m.file == "" { // a member without a directory is meant to take over at every start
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
