// SPDX-License-Identifier: Apache-2.0

package clock

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/zk/zk"
)

const (
	// LingerTime is a safety margin in the TTL of a TimedLease's or a Rate's
	// znode. The znode is kept for this long beyond the time that is stored in
	// it, to cover the difference between Session.Now and the timestamp that
	// the ensemble gives a write.
	LingerTime = time.Minute

	// LongestTTL caps the duration that TTLFor accepts, so that the resulting
	// TTL is below the ensemble's maximum.
	LongestTTL = 30 * 365 * 24 * time.Hour
)

// TTLFor returns the time to live of a znode that is needed for d after each write.
func TTLFor(d time.Duration) time.Duration { return min(d, LongestTTL) + LingerTime }

// TxnExpiring runs steps as a transaction, and gives the znode that steps[i]
// creates a TTL. If the leader rejects TTLs because of zk.Config.RefuseTTL,
// TxnExpiring creates the znode without a TTL, and returns false for expires.
func TxnExpiring(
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
