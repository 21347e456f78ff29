// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"iter"

	"github.com/zk/zk"
)

// consumerKind is the call that wants an entry.
type consumerKind uint8

const (
	forPeek consumerKind = iota // It only reads the entry, as Job and Jobs do too.
	forReceive
	forTake
	forTryTake
	forWork           // Work has no dead-letter queue.
	forWorkWithFailed // Work has one, so it also races for entries that it cannot decode.
)

func (k consumerKind) inWork() bool { return k == forWork || k == forWorkWithFailed }

// consumer describes the call that waits for a job.
type consumer struct {
	kind consumerKind
	idle *idleLoops // the loops that it shares a waiter with
	slot *loopSlot  // nil outside Work
	// eager says that its last job came from a backlog. It then asks for the next
	// one itself, because a poller claims only one job in each commit.
	eager bool
}

// loneConsumer returns a consumer that shares its waiter with no other.
func loneConsumer(kind consumerKind) consumer { return consumer{kind: kind, idle: new(idleLoops)} }

// Receive waits for an item and claims it. Errors: ctx's; that of a [*zk.Session]
// if it ends; [*DecodeError] for an entry that cannot be decoded, or whose claim
// no session owns, so that it would never be released ([ErrMismatch]); and those
// of every write.
//
// Each such entry is reported once and then skipped. A queue with order keys or a
// limit cannot skip it: there it is postponed, and reported each time. After an
// error no claim is left.
func (q *Queue[T]) Receive(ctx context.Context) (*Message[T], error) {
	return q.receive(ctx, loneConsumer(forReceive))
}

func (q *Queue[T]) receive(ctx context.Context, by consumer) (m *Message[T], err error) {
	err = q.onSession(ctx, "receive", func(s *zk.Session) error {
		claim := func() (done bool, err error) {
			m, err = q.claimNext(ctx, s, ticket{}, by)
			return m != nil, err
		}
		race := func() (done bool, err error) {
			e, err := q.scanner.next(ctx, s, q.store(), by.kind)
			if err == nil {
				m, err = q.claimMarked(ctx, s, e, by, &q.scanner.idle)
			}
			return m != nil, err
		}
		err := q.obtain(ctx, s, by.kind, claim, race)
		return repeatable(endOfWait(ctx, s, err)) // a claim ends with its session, so a retry is safe
	})
	return m, err
}

// Messages yields what Receive returns, until ctx is done or there is an
// error. After a [*DecodeError] it continues. If a full tree, a quota or a session's
// limit refuses a claim, it logs that, waits and tries again.
func (q *Queue[T]) Messages(ctx context.Context) iter.Seq2[*Message[T], error] {
	return func(yield func(*Message[T], error) bool) {
		for {
			var m *Message[T]
			err := outlastLimits(ctx, q.Session, noRoomToClaim, q.Path, func() (err error) {
				m, err = q.Receive(ctx)
				return err
			})
			_, bad := errors.AsType[*DecodeError](err)
			if !yield(m, err) || err != nil && !bad {
				return
			}
		}
	}
}

// Take waits for an item, removes it and returns it. If [zk.MaybeApplied] is true
// for the error, the item may be gone: this is why Take delivers at most once.
// Other errors are as for [Queue.Receive].
func (q *Queue[T]) Take(ctx context.Context) (item T, err error) {
	err = q.onSession(ctx, "take", func(s *zk.Session) error {
		claim := func() (done bool, err error) {
			m, err := q.claimNext(ctx, s, ticket{}, loneConsumer(forTake))
			if m != nil {
				item, done, err = m.take(ctx)
			}
			return done, err
		}
		race := func() (done bool, err error) {
			e, err := q.scanner.next(ctx, s, q.store(), forTake)
			if err == nil {
				item, done, err = q.raceToTake(ctx, s, e)
			}
			return done, err
		}
		return endOfWait(ctx, s, q.obtain(ctx, s, forTake, claim, race))
	})
	return item, err
}

// TryTake is [Queue.Take] without waiting for an item. It is false if there is no item
// that is due, anywhere in the ensemble.
func (q *Queue[T]) TryTake(ctx context.Context) (item T, ok bool, err error) {
	err = q.onSession(ctx, "take", func(s *zk.Session) error {
		claim := func() (done bool, err error) {
			item = *new(T) // a failed race may have left its item here
			t, _, err := q.claimer.ask(ctx, s, q.store(), ticket{}, false, forTryTake)
			if err != nil {
				return false, err
			}
			if !t.isClaim() {
				t.drop()
				return true, nil
			}
			m, err := q.claimNext(ctx, s, t, loneConsumer(forTryTake))
			if m != nil {
				item, ok, err = m.take(ctx)
			}
			return ok, err
		}
		race := func() (done bool, err error) {
			e, _, err := q.scanner.pick(ctx, s, q.store(), forTryTake)
			if err != nil || e.name == "" {
				return true, preferContextError(ctx, err)
			}
			item, ok, err = q.raceToTake(ctx, s, e)
			return ok, err
		}
		return q.obtain(ctx, s, forTryTake, claim, race)
	})
	return item, ok, err
}

// take acknowledges m for Take. ok is false if the claim was lost.
func (m *Message[T]) take(ctx context.Context) (item T, ok bool, err error) {
	defer m.grant.free()
	switch err = m.Ack(ctx); {
	case err == nil:
		return m.Value, true, nil
	case errors.Is(err, ErrLost), errors.Is(err, ErrBroken):
		return item, false, nil
	}
	return item, false, err
}
