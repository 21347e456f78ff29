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

// storedFile is a snapshot or a file of the log. Its name has a zxid.
type storedFile struct {
	path string
	zxid int64
}

// parseName returns the file at path, if its name is one of that kind.
func parseName(path, kind string) (storedFile, bool) {
	name, ok := strings.CutPrefix(filepath.Base(path), kind+".")
	number, _, _ := strings.Cut(name, ".") // a suffix names the compression
	zxid, err := strconv.ParseInt(number, 16, 64)
	return storedFile{path, zxid}, ok && err == nil
}

// versionDir returns the subdirectory version-2, or dir if it has none.
func versionDir(dir string) string {
	if _, err := os.Stat(filepath.Join(dir, "version-2")); err == nil {
		return filepath.Join(dir, "version-2")
	}
	return dir
}

// listFiles lists the files of one kind in dirs or their version-2
// subdirectories, oldest first.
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

// UnloggedError is the error of Load for a server of an ensemble whose log ends
// before its newest snapshot. That is normal for a follower that has caught up by
// a snapshot, but it looks the same if the user has left out dataLogDir.
type UnloggedError struct {
	error
	Tree *Tree // of the snapshot
}

// Unwrap returns the error that says what to do.
func (e *UnloggedError) Unwrap() error { return e.error }

// Load reads the tree from a server's directories. If a snapshot is damaged, it
// reports that and uses an older one, with more of the log.
//
// A snapshot lacks the writes that followed it, so Load refuses directories
// without the log. A user who has nothing else names the snapshot's file.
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
	// Early servers wrote no snapshot before they had something. A log that
	// begins in a later epoch may have lost its beginning.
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
			continue // all of it is in the snapshot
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
	// The zxid that begins an epoch has a snapshot, but no entry in the log.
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
