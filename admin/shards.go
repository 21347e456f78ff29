// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"net/http"

	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/bridge/shardjson"
	"github.com/zk/zk/internal/util/zkpath"
)

// listShards responds with a page of a Partitioner's shards.
func listShards(c *call) error {
	path, s, err := c.pathAndSession()
	if err != nil {
		return err
	}
	limit, err := c.number("limit", 500, 10_000)
	if err != nil {
		return err
	}
	page, err := shardjson.List(c.r.Context(), s, path, shardjson.Filter{
		Unserved: c.has("unserved"), Match: c.query.Get("match"), After: c.query.Get("after"), Limit: limit,
	})
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, page)
}

// isPartitioner reports whether dir, whose children have the given names, is the
// path of a Partitioner. If no instance is running, only the plan may be left.
func (f *finder) isPartitioner(dir string, names map[string]bool) bool {
	if names[layout.ShardParty] && (names[layout.ShardLocks] || names[layout.ShardPlan]) {
		return true
	}
	if !names[layout.ShardPlan] {
		return false
	}
	_, err := f.v.Get(zkpath.Join(dir, layout.ShardPlan) + "/" + layout.ShardKeys)
	return err == nil
}

func (f *finder) readPartitioner(ctx context.Context, r *recipe) {
	if page, err := shardjson.List(ctx, f.s, r.Path, shardjson.Filter{Limit: 1}); err == nil {
		r.Shards = &page.Counts
	}
}
