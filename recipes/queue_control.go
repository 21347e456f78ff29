// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/zk/zk"
)

// controls are the limit and the pause of a queue. They are stored in
// PATH/claim-limit as "LIMIT", or as "0 LIMIT" during a pause, because the
// ensemble reads only the first number. Without either there is no znode.
type controls struct {
	limit  int // 0: none
	paused bool
}

func parseControls(z zk.Znode) (c controls, err error) {
	if z.Stat.Czxid == 0 {
		return c, nil
	}
	text, paused := strings.CutPrefix(z.Data, "0 ")
	limit, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		return controls{paused: true}, &DecodeError{z.Path, z.Stat.Mzxid, err}
	}
	return controls{int(limit), paused || limit == 0}, nil
}

func (c controls) encode() []byte {
	if c.paused {
		return fmt.Append(nil, "0 ", c.limit)
	}
	return fmt.Append(nil, c.limit)
}

// SetLimit limits the jobs that are claimed at the same time, by all consumers
// together; 0 removes the limit. Jobs that are running go on. The limit is stored
// with the queue. kazoo and consumers of earlier releases ignore it.
//
// For a queue that has jobs or workers, it works in a full tree too.
//
// It is one write. Errors: [zk.ErrBadArguments] unless the layout is Kazoo and n is
// from 0 to 2^31-1; [zk.ErrUnimplemented] until all members are upgraded; and those
// of every write.
func (q *Queue[T]) SetLimit(ctx context.Context, n int) error {
	if n < 0 || n > math.MaxInt32 {
		return badArgument("set limit", q.Path, "the limit is from 0 to 2147483647")
	}
	return q.changeControls(ctx, "set limit", func(c *controls) { c.limit = n })
}

// SetPaused pauses or resumes the queue. During a pause no job is claimed or
// taken. Jobs that are running go on, and producers can add more. The limit
// stays. Otherwise it is like [Queue.SetLimit].
func (q *Queue[T]) SetPaused(ctx context.Context, paused bool) error {
	return q.changeControls(ctx, "set paused", func(c *controls) { c.paused = paused })
}

func (q *Queue[T]) changeControls(ctx context.Context, op string, edit func(*controls)) error {
	return q.onSession(ctx, op, func(s *zk.Session) error {
		if !q.names().hasClaims() {
			return badArgument(op, q.Path, "only layout Kazoo has a limit and a pause")
		}
		for {
			z, err := peek(ctx, s, q.store().limitPath(), zk.Linearizable)
			if err = cmp.Or(err, q.claimer.require(ctx, s, op, q.Path)); err != nil {
				return preferContextError(ctx, err)
			}
			c, _ := parseControls(z) // invalid data counts as a pause, which this call can end
			edit(&c)
			switch {
			case c != controls{}:
				_, err = replace(ctx, s, z, c.encode())
			case z.Stat.Czxid != 0:
				_, err = s.Txn(ctx, deleteOps(z.Path, zk.Token(z.Stat.Czxid), z.Stat.Version)...)
			}
			if !isConflict(err) {
				return err
			}
		}
	})
}
