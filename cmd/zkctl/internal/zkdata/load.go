// SPDX-License-Identifier: Apache-2.0

package zkdata

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/transfer"
)

// storedFile is one of ZooKeeper's snapshot or log files, together with the
// zxid from its name.
type storedFile struct {
	path string
	zxid int64
}

// parseName parses the name of a ZooKeeper data file, such as log.1a2b. kind is
// "snapshot" or "log". The second result is false if path does not name a file
// of that kind.
func parseName(path, kind string) (storedFile, bool) {
	name, ok := strings.CutPrefix(filepath.Base(path), kind+".")
	number, _, _ := strings.Cut(name, ".") // drop a compression suffix such as .gz
	zxid, err := strconv.ParseInt(number, 16, 64)
	return storedFile{path, zxid}, ok && err == nil
}

// versionDir returns the subdirectory version-2 of dir, in which ZooKeeper
// keeps its files. If there is no such subdirectory, it returns dir.
func versionDir(dir string) string {
	if _, err := os.Stat(filepath.Join(dir, "version-2")); err == nil {
		return filepath.Join(dir, "version-2")
	}
	return dir
}

// listFiles returns the files of one kind, "snapshot" or "log", in dirs or in
// their version-2 subdirectories, oldest first.
func listFiles(dirs []string, kind string) (list []storedFile, err error) {
	for _, dir := range dirs {
		if dir == "" {
			return nil, exit.Usagef("the directory name is empty")
		}
		dir = versionDir(dir)
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, exit.AsUsage(err)
		}
		for _, e := range entries {
			if f, ok := parseName(filepath.Join(dir, e.Name()), kind); ok {
				list = append(list, f)
			}
		}
	}
	slices.SortFunc(list, func(a, b storedFile) int { return cmp.Compare(a.zxid, b.zxid) })
	return list, nil
}

func (f storedFile) read() ([]byte, error) {
	b, err := os.ReadFile(f.path)
	if err != nil {
		return nil, err
	}
	switch filepath.Ext(f.path) {
	case ".snappy":
		return nil, errors.New("it is compressed with snappy, which zkctl cannot read: " +
			"start the server once without snapshot.compression.method, or migrate while it runs")
	case ".gz":
		z, err := gzip.NewReader(bytes.NewReader(b))
		if err != nil {
			return nil, err
		}
		return io.ReadAll(z)
	}
	return b, nil
}

// UnloggedError is returned by [Load] if the server belongs to an ensemble and
// its log ends before its newest snapshot. That is normal for a follower that
// has just caught up from a snapshot. However, the files look the same if the
// user has forgotten to name dataLogDir, in which case writes may be missing.
type UnloggedError struct {
	error
	Tree *Tree // the contents of the snapshot
}

// Unwrap returns the underlying error, whose message tells the user what to do.
func (e *UnloggedError) Unwrap() error { return e.error }

// Load reads the tree from the data directories of a ZooKeeper server. It loads
// the newest snapshot, and then replays the log. If a snapshot is damaged, Load
// reports that, falls back to an older snapshot, and replays more of the log.
//
// Load fails if the directories lack the log, because the writes after the
// snapshot would be missing. To load a snapshot without a log, pass the path of
// the snapshot file as the only element of dirs.
func Load(dirs []string, report transfer.Reporter) (*Tree, error) {
	if len(dirs) == 1 {
		f, ok := parseName(dirs[0], "snapshot")
		if info, err := os.Stat(f.path); ok && err == nil && !info.IsDir() {
			report.Notef("%s is read without a log: writes after zxid 0x%x are missing", f.path, f.zxid)
			t, err := f.readSnapshot()
			if err != nil {
				return nil, exit.Usagef("%s: %w", f.path, err)
			}
			return t, nil
		}
	}
	snapshots, err := listFiles(dirs, "snapshot")
	if err != nil {
		return nil, err
	}
	logs, err := listFiles(dirs, "log")
	if err != nil {
		return nil, err
	}
	var t *Tree
	// Early ZooKeeper releases wrote no initial snapshot, so a log without a
	// snapshot is replayed onto an empty tree. Do that only if the log starts
	// in epoch 0 or 1, because a log that starts later may have lost its
	// beginning.
	if len(snapshots) == 0 && len(logs) > 0 && logs[0].zxid>>32 <= 1 {
		t = newStoredTree()
		t.nodes[""] = &storedNode{acl: zk.OpenACL()}
	}
	for _, f := range slices.Backward(snapshots) {
		if t, err = f.readSnapshot(); err == nil {
			break
		}
		report.Notef("%s is skipped: %v", f.path, err)
	}
	if t == nil {
		return nil, exit.Usagef("%s: no complete ZooKeeper snapshot found", strings.Join(dirs, ", "))
	}
	for i, f := range logs {
		if i+1 < len(logs) && logs[i+1].zxid <= t.zxid+1 {
			t.logged = max(t.logged, logs[i+1].zxid-1)
			continue // the snapshot already includes all entries of this file
		}
		b, err := f.read()
		if err == nil {
			err = t.readLog(b)
		}
		if err != nil {
			return nil, exit.Usagef("%s: %w", f.path, err)
		}
		report.Progress(fmt.Sprintf("%d znodes read, up to zxid 0x%x", len(t.nodes), t.zxid))
	}
	report.Progress("")
	if t.epoch, err = ReadEpoch(dirs); err != nil {
		return nil, err
	}
	if len(snapshots) == 0 {
		return t, nil
	}
	// If the log ends before the zxid of the newest snapshot, later writes may
	// be missing. This check is skipped for a snapshot that was taken at the
	// very start of an epoch, because no log entry has that snapshot's zxid.
	newest := snapshots[len(snapshots)-1]
	problem := "there is no transaction log"
	if len(logs) > 0 {
		if t.logged >= newest.zxid || uint32(newest.zxid) == 0 {
			return t, nil
		}
		problem = fmt.Sprintf("the transaction log ends at zxid 0x%x, before the newest snapshot", t.logged)
	}
	err = exit.Usagef("%s: %s, so writes may be missing: name the server's dataLogDir with a second "+
		"--from-dir, or copy the snapshot alone with --from-dir %s", strings.Join(dirs, ", "), problem, newest.path)
	if t.epoch > 0 && t.zxid == newest.zxid {
		return nil, &UnloggedError{err, t}
	}
	return nil, err
}

func (f storedFile) readSnapshot() (*Tree, error) {
	b, err := f.read()
	if err != nil {
		return nil, err
	}
	t, err := readSnapshot(b)
	if err == nil {
		t.zxid = f.zxid
	}
	return t, err
}
