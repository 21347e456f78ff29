// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"fmt"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
)

// quota is what Redrive knows of the quota on a destination.
type quota struct {
	s            *zk.Session
	root         string // a full path
	count, bytes int64  // the hard limits; -1 for none
	usage        string // "" until it is read
}

// findQuota returns the quota that covers path (DM-73). One that cannot be read has no room.
// Quotas lie outside the prefix of a Sub, so there a client finds none.
func findQuota(ctx context.Context, s *zk.Session, path string) *quota {
	for path = s.FullPath(path); path != "/"; path = zkpath.Parent(path) {
		q := &quota{s: s, root: path}
		limits, err := q.read(ctx, "zookeeper_limits")
		if err == nil {
			q.count, q.bytes = quotaField(limits, "countHardLimit"), quotaField(limits, "byteHardLimit")
		}
		if !noNode(err) {
			return q
		}
	}
	return &quota{count: -1, bytes: -1}
}

// hasRoom reports whether so many more znodes and bytes are known to stay within the hard limits.
func (q *quota) hasRoom(ctx context.Context, count, bytes int) bool {
	fits := func(limit int64, key string, more int) bool {
		if limit < int64(more) {
			return limit < 0
		}
		if q.usage == "" {
			q.usage, _ = q.read(ctx, "zookeeper_stats")
		}
		used := quotaField(q.usage, key)
		return used >= 0 && used <= limit-int64(more)
	}
	return fits(q.count, "count", count) && fits(q.bytes, "bytes", bytes)
}

func (q *quota) read(ctx context.Context, name string) (text string, err error) {
	path := "/zookeeper/quota" + q.root + "/" + name
	if q.s.Member() == nil {
		text, _, err = q.s.GetString(ctx, path)
		return text, err
	}
	err = q.s.Member().View(ctx, func(v *zk.View) error {
		z, err := v.Get(path)
		text = z.Data
		return err
	})
	return text, err
}

// quotaField returns the number of a key in a quota's limits or usage (DM-71), or -1.
func quotaField(text, key string) (n int64) {
	_, rest, _ := strings.Cut(text, key+"=")
	if _, err := fmt.Sscanf(rest, "%d", &n); err != nil {
		return -1
	}
	return n
}
