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

// Position says how up to date a ZooKeeper server's data is. In any majority of
// an ensemble's voters, the server with the highest Position has every
// acknowledged write.
type Position struct {
	Epoch int64   `json:"epoch"`
	Zxid  zk.Zxid `json:"zxid"`
}

// Compare orders two positions as ZooKeeper's leader election does: by epoch,
// and then by zxid.
func (p Position) Compare(q Position) int {
	return cmp.Or(cmp.Compare(p.Epoch, q.Epoch), cmp.Compare(p.Zxid, q.Zxid))
}

// HasTreeOf reports whether a server at position p has exactly the same writes
// as a snapshot that was taken at position q.
func (p Position) HasTreeOf(q Position) bool {
	if epoch := int64(q.Zxid >> 32); uint32(q.Zxid) == 0 { // q starts an epoch, so no log has an entry for it
		return p.Epoch == epoch && p.Zxid <= q.Zxid
	}
	return p.Zxid == q.Zxid
}

// Position returns how up to date the data in t is.
func (t *Tree) Position() Position { return Position{max(t.epoch, t.zxid>>32), zk.Zxid(t.zxid)} }

// ReadEpoch returns the epoch from ZooKeeper's file currentEpoch in dirs. It
// returns 0 if there is no such file, as on a standalone server.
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

// DataDirs returns the directories that hold the snapshots and logs that [Load]
// would read for dirs, usually their version-2 subdirectories. It only lists
// directories, and reads no file.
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

// Birth holds the zxid and the time at which a znode was created. It is used to
// recognize a ZooKeeper ensemble, which has no ID of its own: if two trees have
// a znode with the same Birth, they come from the same ensemble.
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

// Has reports whether the tree has a znode that a client has created and whose
// Birth is b.
func (t *Tree) Has(b Birth) bool {
	for _, n := range t.nodes {
		if n.birth() == b && b.Zxid != 0 {
			return true
		}
	}
	return false
}

// Lease returns the longest timeout among the sessions that own ephemeral
// znodes. After ZooKeeper has stopped, a client may still rely on its lock for
// this long.
func (t *Tree) Lease() time.Duration {
	var millis int32
	for session, paths := range t.owned {
		if len(paths) > 0 {
			millis = max(millis, t.timeouts[session])
		}
	}
	return time.Duration(millis) * time.Millisecond
}
