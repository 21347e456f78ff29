// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/quota"
	"github.com/zk/zk/cmd/zkctl/internal/zkdata"
	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/util/zkpath"
)

// copy replaces the ensemble's tree with the contents of this member's
// ZooKeeper files, and verifies the result. No member serves clients yet, so
// copy can safely be repeated after any failure.
//
// A client of the stopped ZooKeeper may rely on its lock until its session
// times out. Before it returns, copy therefore waits until the longest timeout
// of the sessions with ephemeral znodes has passed since the copy began.
func (g *Gate) copy(ctx context.Context, s sight) error {
	began := time.Now()
	g.report.Notef("copying ZooKeeper's znodes from %s, up to zxid %v", strings.Join(g.Dirs, ", "), g.position.Zxid)
	if err := g.restore(ctx, s); err != nil {
		return fmt.Errorf("copying ZooKeeper's znodes: %w", err)
	}
	files, err := g.read() // read the files again, to detect a ZooKeeper that is still writing
	var list []*backup.Record
	if err == nil {
		list, err = files.Records("/")
	}
	if err == nil {
		err = verify(ctx, g.Member, list, files.Limits("/"))
	}
	if err != nil {
		return fmt.Errorf("verifying the copy of ZooKeeper's znodes: %w", err)
	}
	g.report.Notef("copied and verified %d znodes", len(list))
	if left := files.Lease() - time.Since(began); left > 0 {
		g.report.Notef("serving in %v, when the sessions that have ephemeral znodes in ZooKeeper have expired",
			left.Round(time.Second))
		if !wait.Sleep(ctx, left) {
			return ctx.Err()
		}
	}
	g.verified = new(files.Oldest())
	return nil
}

// read loads ZooKeeper's files. It fails with exit.ErrDiffers if their position
// differs from the one that this member has offered, which means that ZooKeeper
// has written to them since.
func (g *Gate) read() (*zkdata.Tree, error) {
	files, _, err := g.load()
	if err != nil {
		return nil, err
	}
	if now := files.Position(); now != *g.position {
		return nil, fmt.Errorf("%w: the files have gone from zxid %v to %v: stop ZooKeeper, and start again",
			exit.ErrDiffers, g.position.Zxid, now.Zxid)
	}
	return files, nil
}

// restore replaces the ensemble's tree in one atomic Member.Restore. The new
// tree has ZooKeeper's znodes and quotas, and keeps the takeover record.
func (g *Gate) restore(ctx context.Context, s sight) error {
	files, err := g.read()
	if err != nil {
		return err
	}
	list, err := files.Records("/")
	if err != nil {
		return err
	}
	// Preserve the version of the record's znode. If the version went back, a
	// slow member's outdated offer could pass its version check and overwrite
	// the record.
	own := backup.ReservedRecord{Path: recordPath, Data: s.bytes(), Version: s.stat.Version}
	reserved := append(quotaRecords(files.Limits("/")), own)
	var snapshot bytes.Buffer
	// Use the record's modification time, which is in the ensemble's time, as
	// the snapshot's time, because this machine's clock may be wrong.
	if err := backup.WriteSnapshot(&snapshot, list, reserved, g.position.Zxid, s.stat.Mtime); err != nil {
		return err
	}
	g.report.Progress(fmt.Sprintf("restoring %d znodes", len(list)))
	err = g.Member.Restore(ctx, &snapshot)
	if errors.Is(err, zk.ErrThrottled) {
		wait.Sleep(ctx, reportInterval) // back off, because each attempt reads all files
		return fmt.Errorf("the ensemble takes up to a minute to drop a copy that was interrupted: %w", err)
	}
	return err
}

// quotaRecords returns the znodes below /zookeeper/quota that represent the
// given quotas, parents first.
func quotaRecords(limits map[string]string) (list []backup.ReservedRecord) {
	made := map[string]bool{}
	for _, path := range slices.Sorted(maps.Keys(limits)) {
		at := quota.Root + path
		for i := len(quota.Root) + 1; i <= len(at); i++ {
			if (i == len(at) || at[i] == '/') && !made[at[:i]] {
				made[at[:i]] = true
				list = append(list, backup.ReservedRecord{Path: at[:i]})
			}
		}
		list = append(list, backup.ReservedRecord{Path: at + "/zookeeper_limits", Data: []byte(limits[path])},
			backup.ReservedRecord{Path: at + "/zookeeper_stats", Data: []byte("count=0,bytes=0")})
	}
	return list
}

// verify checks that the member's tree matches the znodes in want and the
// quotas in limits. If it does not, the error matches exit.ErrDiffers.
func verify(ctx context.Context, m *zk.Member, want []*backup.Record, limits map[string]string) error {
	var saved bytes.Buffer
	if _, err := m.Backup(ctx, &saved); err != nil {
		return err
	}
	b, err := backup.Read(&saved)
	if err != nil {
		return err
	}
	if path := firstDifference(want, b.Records()); path != "" {
		return fmt.Errorf("%w: at %s", exit.ErrDiffers, path)
	}
	return m.View(ctx, func(v *zk.View) error {
		for _, r := range want {
			if z, err := v.Get(r.Path); err == nil && !hasPast(z.Stat, r.Past) {
				return fmt.Errorf("%w: at the versions, times or zxids of %s", exit.ErrDiffers, r.Path)
			}
		}
		for path, text := range limits {
			if z, _ := v.Get(quota.Root + path + "/zookeeper_limits"); z.Data != text {
				return fmt.Errorf("%w: at the quota of %s", exit.ErrDiffers, path)
			}
		}
		return nil
	})
}

// firstDifference compares a sorted list of expected znodes with a sorted list
// of actual znodes. It returns the path of the first znode that differs, or ""
// if the lists match. A container or TTL znode that is missing from the actual
// list is not a difference, because the leader may already have deleted it.
func firstDifference(want, have []*backup.Record) string {
	for _, r := range want {
		switch {
		case len(have) > 0 && have[0].Path == r.Path:
			if !isCopy(have[0], r) {
				return r.Path
			}
			have = have[1:]
		case len(have) > 0 && zkpath.Compare(have[0].Path, r.Path) < 0:
			return have[0].Path
		case !r.Container && r.TTL == 0:
			return r.Path
		}
	}
	if len(have) > 0 {
		return have[0].Path
	}
	return ""
}

func isCopy(c, r *backup.Record) bool {
	return bytes.Equal(c.Data, r.Data) && (c.Data == nil) == (r.Data == nil) && slices.Equal(c.ACL, r.ACL) &&
		c.Container == r.Container && c.TTL == r.TTL && c.Creates >= r.Creates
}

// hasPast reports whether a copied znode has the zxids, times and versions that
// it had in ZooKeeper. Its pzxid may be higher, because the leader may already
// have deleted a child that was a container or a TTL znode.
func hasPast(st zk.Stat, p *backup.Past) bool {
	return st.Czxid == p.Czxid && st.Mzxid == p.Mzxid && st.Pzxid >= p.Pzxid &&
		st.Ctime.UnixMilli() == p.Ctime && st.Mtime.UnixMilli() == p.Mtime &&
		st.Version == p.Version && st.Aversion == p.Aversion
}
