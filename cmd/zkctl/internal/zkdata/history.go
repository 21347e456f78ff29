// SPDX-License-Identifier: Apache-2.0

package zkdata

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
)

// Position says how new a server's data is. In any majority of an ensemble's
// voters, the one with the highest position has every acknowledged write.
type Position struct {
	Epoch int64   `json:"epoch"`
	Zxid  zk.Zxid `json:"zxid"`
}

// Compare orders positions as ZooKeeper's election does.
func (p Position) Compare(q Position) int {
	return cmp.Or(cmp.Compare(p.Epoch, q.Epoch), cmp.Compare(p.Zxid, q.Zxid))
}

// HasTreeOf reports whether a server at p has the same writes as a snapshot at q.
func (p Position) HasTreeOf(q Position) bool {
	if epoch := int64(q.Zxid >> 32); uint32(q.Zxid) == 0 { // it begins an epoch, and no log has it
		return p.Epoch == epoch && p.Zxid <= q.Zxid
	}
	return p.Zxid == q.Zxid
}

// Position returns how new the server's data is.
func (t *Tree) Position() Position { return Position{max(t.epoch, t.zxid>>32), zk.Zxid(t.zxid)} }

// ReadEpoch reads the file currentEpoch, which only servers of an ensemble have.
func ReadEpoch(dirs []string) (int64, error) {
	for _, dir := range dirs {
		name := filepath.Join(versionDir(dir), "currentEpoch")
		text, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return 0, exit.AsUsage(err)
		}
		epoch, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
		if err != nil {
			return 0, exit.Usagef("%s is damaged: it has no number", name)
		}
		return epoch, nil
	}
	return 0, nil
}

// NewestLog returns the zxid in the name of the newest log file, or 0 if none
// can be found. It reads no file.
func NewestLog(dirs []string) int64 {
	logs, _ := listFiles(dirs, "log")
	if len(logs) == 0 {
		return 0
	}
	return logs[len(logs)-1].zxid
}

// DataDirs returns the directories that hold the snapshots and logs which Load would
// read for dirs. It reads no file.
func DataDirs(dirs []string) (list []string) {
	for _, dir := range dirs {
		if _, isSnapshot := parseName(dir, "snapshot"); isSnapshot {
			dir = filepath.Dir(dir)
		}
		snapshots, _ := listFiles([]string{dir}, "snapshot")
		logs, _ := listFiles([]string{dir}, "log")
		if len(snapshots)+len(logs) > 0 {
			list = append(list, versionDir(dir))
		}
	}
	return list
}

// Birth is when a znode was created. ZooKeeper's ensembles have no id, but only
// the servers of one have znodes of the same birth.
type Birth struct {
	Zxid int64 `json:"zxid"`
	Time int64 `json:"time"` // in milliseconds
}

// Oldest returns the birth of the oldest znode that a client has created, or
// the zero Birth if there is none.
func (t *Tree) Oldest() (oldest Birth) {
	for _, n := range t.nodes {
		if b := n.birth(); b.Zxid != 0 && (oldest.Zxid == 0 || b.Zxid < oldest.Zxid) {
			oldest = b
		}
	}
	return oldest
}

// Has reports whether a client has created one of the znodes at b.
func (t *Tree) Has(b Birth) bool {
	for _, n := range t.nodes {
		if n.birth() == b && b.Zxid != 0 {
			return true
		}
	}
	return false
}

// Lease returns the longest timeout of the sessions that own ephemeral znodes.
// For so long after the server has stopped, a client may rely on its lock.
func (t *Tree) Lease() time.Duration {
	var millis int32
	for session, paths := range t.owned {
		if len(paths) > 0 {
			millis = max(millis, t.timeouts[session])
		}
	}
	return time.Duration(millis) * time.Millisecond
}
