// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"time"

	"github.com/zk/zk"
)

// EnqueueOptions are the options of Queue.Enqueue. The zero value adds the job
// at once, without deduplication.
type EnqueueOptions struct {
	// Key deduplicates: the job is dropped if another one was enqueued with this
	// key and its Window has not passed. It has at most 512 bytes.
	Key string
	// Window is how long Key is remembered, by the ensemble's clock, whether or
	// not the job is still in the queue. It is between a millisecond and a year;
	// 0 means an hour.
	Window time.Duration
	// Delay is how long the job waits before it can be received. Layout Curator
	// has no delays.
	Delay time.Duration
}

const (
	defaultKeyWindow = time.Hour
	maxKeyWindow     = 366 * 24 * time.Hour
)

func (o EnqueueOptions) check(path string) error {
	why := ""
	switch {
	case len(o.Key) > maxIDBytes:
		why = fmt.Sprintf("a deduplication key has at most %d bytes", maxIDBytes)
	case o.Window != 0 && o.Key == "":
		why = "a deduplication window needs a key"
	case o.Window != 0 && (o.Window < time.Millisecond || o.Window > maxKeyWindow):
		why = "a deduplication window is between a millisecond and a year"
	case o.Delay < 0:
		why = "the delay cannot be negative"
	default:
		return nil
	}
	return badArgument("enqueue", path, why)
}

// Enqueue is Put with options. It reports false, and adds nothing, if the job
// is a duplicate by its key. The key and the job are stored in one transaction.
// So with a key it is safe to call Enqueue again when zk.MaybeApplied says that
// the outcome is unknown.
//
// Cost: one write, or none for a duplicate. Each key is a TTL znode until its
// window has passed. Errors: those of Put; zk.ErrUnimplemented for a key if the
// ensemble has zk.Config.RefuseTTL; and *DecodeError if another program has
// overwritten the key's znode.
func (q *Queue[T]) Enqueue(ctx context.Context, item T, opt EnqueueOptions) (added bool, err error) {
	s, err := q.session(ctx, "enqueue")
	if err != nil {
		return false, err
	}
	if err := opt.check(q.Path); err != nil {
		return false, err
	}
	p := placement{prio: noPriority}
	if opt.Delay > 0 {
		p.due = s.Now().Add(opt.Delay)
	}
	ops, err := q.placeOps(s, p, item)
	if err != nil {
		return false, err
	}
	err = onSession(ctx, q.Session, "enqueue", q.Path, func(s *zk.Session) error {
		for {
			reserve, duplicate, err := q.reserveKeyOps(ctx, s, opt)
			if duplicate || err != nil {
				return err
			}
			if err = q.insert(ctx, s, reserve, ops, 1); !isConflict(err) {
				added = err == nil
				return err
			}
		}
	})
	return added, err
}

// reserveKeyOps returns the operations that store a key, and that conflict if
// another producer stores it first. A key's data is its window. The TTL only
// cleans up, because the ensemble reaps expired znodes late.
func (q *Queue[T]) reserveKeyOps(
	ctx context.Context, s *zk.Session, opt EnqueueOptions,
) (ops []zk.Op, duplicate bool, err error) {
	if opt.Key == "" {
		return nil, false, nil
	}
	z, err := peek(ctx, s, join(q.sideDir("keys"), "key-"+url.PathEscape(opt.Key)))
	if err != nil {
		return nil, false, preferContextError(ctx, err)
	}
	if z.Stat.Czxid != 0 {
		window, err := time.ParseDuration(z.Data)
		if err != nil {
			return nil, false, &DecodeError{z.Path, z.Stat.Mzxid, err}
		}
		if s.Now().Before(z.Stat.Ctime.Add(window)) {
			return nil, true, nil
		}
		ops = deleteOps(z.Path, zk.Token(z.Stat.Czxid), zk.AnyVersion)
	}
	window := cmp.Or(opt.Window, defaultKeyWindow)
	return append(ops, zk.OpCreate(z.Path, []byte(window.String()), zk.Parents).WithTTL(window)), false, nil
}
