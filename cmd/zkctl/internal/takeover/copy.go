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
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkpath"
)

// copy replaces the tree by ZooKeeper's, and verifies it. Nobody serves yet, so
// it can be repeated after any failure.
func (g *Gate) copy(ctx context.Context, s sight) error {
	began := time.Now()
	g.report.Notef("copying ZooKeeper's znodes from %s, up to zxid %v", strings.Join(g.Dirs, ", "), g.position.Zxid)
	if err := g.restore(ctx, s); err != nil {
		return fmt.Errorf("copying ZooKeeper's znodes: %w", err)
	}
	files, err := g.read() // again, to notice a ZooKeeper that still writes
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

// read reads the files, which must be as this member has offered them.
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

// restore puts the znodes, the quotas and the record in place at once.
func (g *Gate) restore(ctx context.Context, s sight) error {
	files, err := g.read()
	if err != nil {
		return err
	}
	list, err := files.Records("/")
	if err != nil {
		return err
	}
	// The version must not go back, or a slow member's offer could replace the record.
	own := backup.ReservedRecord{Path: recordPath, Data: s.bytes(), Version: s.stat.Version}
	reserved := append(quotaRecords(files.Limits("/")), own)
	var snapshot bytes.Buffer
	// The time is the ensemble's, because this host's clock may be wrong.
	if err := backup.WriteSnapshot(&snapshot, list, reserved, g.position.Zxid, s.stat.Mtime); err != nil {
		return err
	}
	g.report.Progress(fmt.Sprintf("restoring %d znodes", len(list)))
	err = g.Member.Restore(ctx, &snapshot)
	if errors.Is(err, zk.ErrThrottled) {
		wait.Sleep(ctx, reportInterval) // each attempt reads all files
		return fmt.Errorf("the ensemble takes up to a minute to drop a copy that was interrupted: %w", err)
	}
	return err
}

// quotaRecords returns the znodes of the quotas, parents first.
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

// verify compares what the member has with the records and limits.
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

// firstDifference compares two sorted lists, and returns a path or "".
// Containers and TTL znodes may be missing, because the leader reaps them.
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

// hasPast allows for a later pzxid, because the leader may have reaped a child.
func hasPast(st zk.Stat, p *backup.Past) bool {
	return st.Czxid == p.Czxid && st.Mzxid == p.Mzxid && st.Pzxid >= p.Pzxid &&
		st.Ctime.UnixMilli() == p.Ctime && st.Mtime.UnixMilli() == p.Mtime &&
		st.Version == p.Version && st.Aversion == p.Aversion
}
