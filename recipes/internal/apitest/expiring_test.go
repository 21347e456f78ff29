// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

func TestLeaseAndRateWorkWithoutTTLs(t *testing.T) {
	bubble(t, 1, zktest.Config{Base: zk.Config{RefuseTTL: true}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for _, name := range []string{"NewTimedLease", "NewRate"} {
			must(t, uses()[name](ctx, session(t, ctx, c.Member(0)), "/"+name))
		}
	})
}
