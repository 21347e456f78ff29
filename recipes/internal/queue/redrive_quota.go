// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"context"
	"fmt"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/fault"
)

// quota holds the limits and the usage of the quota that covers a queue.
type quota struct {
	s            *zk.Session
	root         string // the full path of the znode that has the quota
	count, bytes int64  // the hard limits; -1 means no limit
	usage        string // the text of the quota's usage znode; "" until it has been read
}

// findQuota returns the quota that covers path (DM-73), or an unlimited quota
// if there is none. A quota whose limits cannot be read is treated as full.
//
// A client whose session is confined by Sub never finds a quota, because quotas
// are stored outside the session's subtree.
func findQuota(ctx context.Context, s *zk.Session, path string) *quota {
	for path = s.FullPath(path); path != "/"; path = zkpath.Parent(path) {
		q := &quota{s: s, root: path}
		limits, err := q.read(ctx, "zookeeper_limits")
		if err == nil {
			q.count, q.bytes = quotaField(limits, "countHardLimit"), quotaField(limits, "byteHardLimit")
		}
		if !fault.NoNode(err) {
			return q
		}
	}
	return &quota{count: -1, bytes: -1}
}

// hasRoom reports whether count more znodes and the given number of additional
// bytes are known to fit within the quota's hard limits.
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

// quotaField returns the number that is stored under key in the text of a
// quota's limits or usage (DM-71). It returns -1 if there is no such number.
func quotaField(text, key string) (n int64) {
	_, rest, _ := strings.Cut(text, key+"=")
	if _, err := fmt.Sscanf(rest, "%d", &n); err != nil {
		return -1
	}
	return n
}
