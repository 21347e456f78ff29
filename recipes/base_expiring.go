// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/zk/zk"
)

const (
	// lingerTime is how long the znode of a TimedLease or a Rate outlasts the time
	// that it stores. It covers the difference between Session.Now and the
	// timestamp of a write.
	lingerTime = time.Minute

	// longestTTL is below the ensemble's limit.
	longestTTL = 30 * 365 * 24 * time.Hour
)

// ttlFor returns the time to live of a znode that is needed for d after each write.
func ttlFor(d time.Duration) time.Duration { return min(d, longestTTL) + lingerTime }

// txnExpiring is Txn, and gives the create at index i a time to live. If the
// leader has zk.Config.RefuseTTL, the znode gets none, and expires is false.
func txnExpiring(
	ctx context.Context, s *zk.Session, steps []zk.Op, i int, ttl time.Duration,
) (results []zk.Result, expires bool, err error) {
	timed := slices.Clone(steps)
	timed[i] = timed[i].WithTTL(ttl)
	results, err = s.Txn(ctx, timed...)
	expires = !errors.Is(err, zk.ErrUnimplemented)
	if !expires {
		results, err = s.Txn(ctx, steps...)
	}
	return results, expires, err
}
