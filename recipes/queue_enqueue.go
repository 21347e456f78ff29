// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// EnqueueOptions are the options of [Queue.Enqueue]. They all combine. The zero
// value adds the job at once, without deduplication. Only layout Kazoo has ID,
// Keep, OrderKey and Priority.
type EnqueueOptions struct {
	// Key deduplicates: the job is dropped if another one was enqueued with this
	// key and its Window has not passed. It has at most 512 bytes.
	Key string
	// Window is how long Key is remembered, by the ensemble's clock, whether or
	// not the job is still in the queue. It is between a millisecond and a year;
	// 0 means an hour.
	Window time.Duration
	// Delay is how long the job waits before it can be received. 0 or less means
	// now, so time.Until works for any time: while the clocks agree, no job is
	// early. A local clock that is fast adds at most a second. Layout Curator has
	// no delays.
	Delay time.Duration

	// ID names the job for Queue.Job and Queue.Cancel, in at most 512 bytes. It
	// also deduplicates: the job is dropped while another one with this ID is
	// waiting, running or being retried. So a job cannot Enqueue its successor under
	// its own ID. Pass the result of Queue.EnqueueOps to Message.AckWith instead.
	ID string
	// Keep is how long Queue.Job reports the status, error and result of a job
	// that has ended. It needs ID, and is between a millisecond and a year; 0
	// keeps nothing. A new job with the same ID replaces what was kept.
	Keep time.Duration
	// OrderKey makes the jobs that share it run one at a time, in the order in
	// which they were enqueued. A job that is delayed or retried holds up the later
	// ones, whatever their priority. A dead letter does not, so leave Retry.Times
	// at 0 if no job may overtake another. It has at most 512 bytes. kazoo and
	// consumers of earlier releases ignore it.
	OrderKey string
	// Priority is added to the default of 100, and is from -100 to 899. Lower
	// ones go first.
	Priority int
}

const (
	defaultKeyWindow = time.Hour
	maxKeyWindow     = 366 * 24 * time.Hour
)

func (o EnqueueOptions) check(path string, names queueLayout) error {
	why := ""
	switch {
	case len(o.Key) > maxIDBytes:
		why = fmt.Sprintf("a deduplication key has at most %d bytes", maxIDBytes)
	case o.Window != 0 && o.Key == "":
		why = "a deduplication window needs a key"
	case o.Window != 0 && (o.Window < time.Millisecond || o.Window > maxKeyWindow):
		why = "a deduplication window is between a millisecond and a year"
	case !names.hasJobOptions() && (o.ID != "" || o.OrderKey != "" || o.Priority != 0):
		why = "only layout Kazoo has ID, OrderKey and Priority"
	case max(len(o.ID), len(o.OrderKey)) > maxIDBytes:
		why = fmt.Sprintf("an id and an order key have at most %d bytes", maxIDBytes)
	case o.Keep != 0 && o.ID == "":
		why = "keeping a job's outcome needs an id"
	case o.Keep != 0 && (o.Keep < time.Millisecond || o.Keep > maxKeyWindow):
		why = "an outcome is kept for between a millisecond and a year"
	case o.Priority < -defaultPriority || o.Priority > maxPriority-defaultPriority:
		why = fmt.Sprintf("the priority is from %d to %d", -defaultPriority, maxPriority-defaultPriority)
	default:
		return nil
	}
	return badArgument("enqueue", path, why)
}

func (o EnqueueOptions) placement(now time.Time) placement {
	p := placement{prio: noPriority}
	if o.Priority != 0 {
		p.prio = defaultPriority + o.Priority
	}
	if o.Delay > 0 {
		p.due = now.Add(o.Delay)
	}
	if o.ID != "" || o.OrderKey != "" {
		p.id = layout.JoinID(kazooNames{}.id(o.OrderKey), kazooNames{}.id(o.ID))
	}
	return p
}

// Enqueue adds a job. If the queue is full, it waits for room until ctx is done.
//
// It reports false, and adds nothing, if the job is a duplicate by its Key or its
// ID. Those and the job are stored in one transaction. So with a Key it is safe to
// call Enqueue again when [zk.MaybeApplied] says that the outcome is unknown. An ID
// alone does not make that safe, because the job may have ended meanwhile.
//
// Cost: one write, or none for a duplicate by Key; two if the ID has a kept
// outcome. Each Key is a TTL znode until its window has passed. Errors: those of
// Put; [zk.ErrUnimplemented] for Key or Keep if the ensemble has
// [zk.Config.RefuseTTL], and for OrderKey until all members are upgraded; and
// [*DecodeError] if another program has overwritten the key's znode.
func (q *Queue[T]) Enqueue(ctx context.Context, item T, opt EnqueueOptions) (added bool, err error) {
	s, err := q.session(ctx, "enqueue")
	if err != nil {
		return false, err
	}
	prefix, err := q.entryPrefix(opt, delayStart(s))
	if err != nil {
		return false, err
	}
	ops, err := q.steps(s.Logger(), prefix, q.names().missing(), []T{item})
	if err != nil {
		return false, err
	}
	err = onSession(ctx, q.Session, "enqueue", q.Path, func(s *zk.Session) error {
		if opt.OrderKey != "" {
			if err := q.claimer.require(ctx, s, "enqueue", q.Path); err != nil {
				return err
			}
		}
		added, err = q.insertUnique(ctx, s, opt, prefix, ops)
		return err
	})
	return added, err
}

// CheckEnqueue returns [zk.ErrBadArguments] if Enqueue would refuse opt, or the
// queue's Path, Layout or MaxItems. It needs no session, so you can check a job
// that you store elsewhere and enqueue later.
func (q *Queue[T]) CheckEnqueue(opt EnqueueOptions) error {
	if err := cmp.Or(q.checkFields("enqueue"), zk.ValidPath(q.Path)); err != nil {
		return err
	}
	_, err := q.entryPrefix(opt, time.UnixMilli(0))
	return err
}

// entryPrefix checks opt, and returns the name of a new job's entry without its
// number.
func (q *Queue[T]) entryPrefix(opt EnqueueOptions, now time.Time) (string, error) {
	if err := opt.check(q.Path, q.names()); err != nil {
		return "", err
	}
	prefix, err := q.names().prefix(opt.placement(now), now)
	if err != nil {
		return "", badArgument("enqueue", q.Path, err.Error())
	}
	return prefix, nil
}

// insertUnique runs ops, which create an entry with that prefix, unless the job
// is a duplicate.
func (q *Queue[T]) insertUnique(
	ctx context.Context, s *zk.Session, opt EnqueueOptions, prefix string, ops []zk.Op,
) (added bool, err error) {
	for first := true; ; first = false {
		reserve, duplicate, err := q.store().reserveOps(ctx, s, opt, prefix, first)
		if duplicate || err != nil {
			return false, err
		}
		if err = q.insert(ctx, s, reserve, ops, 1); isConflict(err) {
			continue
		}
		if err == nil && opt.ID != "" {
			q.store().sweepRecords(ctx, s)
		}
		return err == nil, err
	}
}

// reserveOps returns the operations that store a job's key and id.
func (q queueStore) reserveOps(
	ctx context.Context, s *zk.Session, opt EnqueueOptions, prefix string, first bool,
) (ops []zk.Op, duplicate bool, err error) {
	key, duplicate, err := q.reserveKeyOps(ctx, s, opt)
	if opt.ID == "" || duplicate || err != nil {
		return key, duplicate, err
	}
	record, duplicate, err := q.reserveIDOps(ctx, s, q.names.id(opt.ID), prefix, opt.Keep, first)
	return append(key, record...), duplicate, err
}

// reserveKeyOps returns the operations that store a key, and that conflict if
// another producer stores it first. A key's data is its window. The TTL only
// cleans up, because the ensemble reaps expired znodes late.
func (q queueStore) reserveKeyOps(
	ctx context.Context, s *zk.Session, opt EnqueueOptions,
) (ops []zk.Op, duplicate bool, err error) {
	if opt.Key == "" {
		return nil, false, nil
	}
	z, err := peek(ctx, s, q.keyPath(opt.Key))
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
	return append(ops, q.createKeyOp(opt)), false, nil
}

func (q queueStore) keyPath(key string) string {
	return zkpath.Join(q.sideDir(layout.QueueKeys), layout.KeyPrefix+layout.Escape(key))
}

func (q queueStore) createKeyOp(opt EnqueueOptions) zk.Op {
	window := cmp.Or(opt.Window, defaultKeyWindow)
	return zk.OpCreate(q.keyPath(opt.Key), []byte(window.String()), zk.Parents).WithTTL(window)
}
