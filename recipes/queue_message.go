// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/logging"
)

// Message is a job that was received. It is claimed until Ack or Nack, or until
// the claim is lost: then another consumer may receive it. Releasing it returns
// it to the queue at once.
//
// Layout: the claim is the ephemeral znode at Path. The job itself stays where
// it was put until Ack. See Queue.
//
// Cost: claiming it took one write. Ack, [Message.AckWith], Nack and Release are one
// write each, however long the queue is, and on a member all reads are local.
// While it is claimed, it costs what every Held costs: no message and no
// goroutine.
//
// A job may have been received before, and its work may be done already. A
// consumer that dies, or is partitioned for longer than its lease, loses its
// claims without knowing in time. So put effects into AckWith, or send the
// claim's Token with them. Deliveries is a hint. A message that you neither
// acknowledge nor release stays claimed as long as the session lives. All
// methods are safe for concurrent use. If there are several Acks and Nacks at
// the same time, one counts.
type Message[T any] struct {
	Value T
	// Result is stored by the Ack, if the job was enqueued with Keep. Queue.Job
	// returns it. It may take about 3/4 of zk.Config.MaxValueSize. If a full tree
	// or a quota leaves no room for it, the job ends without it, and that is logged.
	Result []byte
	*Held

	queue      *Queue[T]
	entry      entry
	stored     storedEntry
	origin     claimOrigin
	deadLetter *failureRecord // nil unless the job is one
	deliveries int
	attempts   int           // the deliveries that were not refunded
	decoded    bool          // Value is set
	inWork     bool          // Work has passed it to its function
	failure    string        // of this attempt, to be stored with a delay
	kind       string        // for the log; see JobPolicy
	postponed  postponements // including this delivery; zero if the job could be decoded

	fromBacklog bool                    // it had waited for a worker, so there may be more
	lose        context.CancelCauseFunc // ends the grant of a prefetched job
	exists      context.Context         // if not nil, it ends when the entry is deleted

	delayed   atomic.Bool // a Nack has asked for a delay
	undelayed atomic.Bool // a limit has made a Nack return the job without its delay

	mu      sync.Mutex
	pending *ack // an Ack whose outcome is still unknown, or nil
}

// ack is an acknowledgement whose caller stopped waiting.
type ack struct {
	done chan struct{}
	err  error
}

// ID returns the job's [EnqueueOptions.ID], or "" if it has none. A dead letter has
// the one from its source queue.
func (m *Message[T]) ID() string {
	id, _ := m.idAndOrderKey()
	return id
}

// cancelable reports whether Cancel can find the job. Only the name tells: a Cancel
// between two reads leaves a worker with the entry and without its record.
func (m *Message[T]) cancelable() bool {
	_, id := m.entry.keyAndID()
	return id != ""
}

// OrderKey returns the job's [EnqueueOptions.OrderKey], or "" if it has none. A dead
// letter has the one from its source queue, but does not wait for others with it.
func (m *Message[T]) OrderKey() string {
	_, key := m.idAndOrderKey()
	return key
}

func (m *Message[T]) idAndOrderKey() (id, orderKey string) {
	if m.deadLetter != nil {
		id, orderKey, _ = m.deadLetter.options()
		return id, orderKey
	}
	orderKey, id = m.entry.keyAndID()
	return unescape(id), unescape(orderKey)
}

// LastError returns the error that has made the job a dead letter, or else its last
// error, which only layout Kazoo stores. It is cut as [Job.Error] is, and is "" if there
// is none.
func (m *Message[T]) LastError() string {
	if m.deadLetter != nil {
		return m.deadLetter.Error
	}
	return m.stored.lastError()
}

// logArgs returns the attributes of a log record about the job.
func (m *Message[T]) logArgs(more ...any) []any {
	return m.withKind(append([]any{"job", m.entry.name}, more...)...)
}

func (m *Message[T]) withKind(args ...any) []any {
	if m.kind == "" {
		return args
	}
	return append(args, "kind", m.kind)
}

// Attempt returns the number of this attempt, from 1, as [Retry.Times] counts it.
// Unlike Deliveries it leaves out snoozes and graceful shutdowns. A job keeps at
// most 100 attempts through a delay.
func (m *Message[T]) Attempt() int { return m.attempts }

// Redelivered reports whether the job was claimed before by a consumer that did
// not acknowledge it. It is only a hint, as Deliveries is.
//
// Deprecated: Use [Message.Deliveries], which is then above 1.
func (m *Message[T]) Redelivered() bool { return m.deliveries > 1 }

// Deliveries returns how often the job was claimed, including this time. It is
// only a hint. Claims of kazoo's and Curator's consumers leave no trace and are
// not counted, so one of those may have done the work even if it is 1. A Nack
// with a delay keeps the count, except for jobs that Curator has put into one
// entry with others. It then counts up to 100, and no further. With [Retry.Prefetch]
// it also counts each time that the job was returned from a buffer.
func (m *Message[T]) Deliveries() int { return m.deliveries }

// Ack removes the job permanently. Errors: [ErrLost] if the claim was lost, so
// that the job will be received again, or has been; [ErrBroken] if the job was
// canceled, or another client has deleted its entry; [zk.ErrTooLarge] if Result is
// too large, and then the claim stays; and ctx's, with [zk.MaybeApplied] set if the
// outcome is unknown: call Ack again to find out. If ctx is already done, as
// during shutdown, Ack still tries for one second.
func (m *Message[T]) Ack(ctx context.Context) error { return m.AckWith(ctx) }

// AckWith is [Message.Ack] together with further operations, in one transaction: the job
// is removed if, and only if, they are done. If one of them fails, the claim
// stays as it is, and the error is that of a transaction with only those
// operations. Result counts towards the size of the transaction.
func (m *Message[T]) AckWith(ctx context.Context, steps ...zk.Op) error {
	if ctx == nil {
		return badArgument("ack", m.Path(), "nil context")
	}
	return m.end(ctx, m.succeeded(), noRoom, steps...)
}

func (m *Message[T]) succeeded() outcome {
	return outcome{Status: JobDone, Attempts: m.attempts, Result: m.Result}
}

// end removes the job and its claim, together with steps. While tooBig is true of
// the error, it tries again with a smaller outcome, and at last with none.
func (m *Message[T]) end(ctx context.Context, end outcome, tooBig func(error) bool, steps ...zk.Op) error {
	return writeWhatFits(m.stored.outcomes(end), tooBig, func(end outcome, refusal error) error {
		if refusal != nil && end.Error == noRoomForResult {
			end.Error = errorText(fmt.Errorf("%s: %w", noRoomForResult, refusal))
		}
		_, err := m.finish(ctx, m.stored.endOps(zk.AnyVersion, end), false, steps...)
		if err == nil && refusal != nil {
			logging.Direct(m.Session().Logger()).Error("job's result or outcome cannot be stored",
				m.withKind("queue", m.queue.Path, "job", m.entry.name, "err", refusal)...)
		}
		return err
	})
}

// finish applies onJob and deletes the claim, together with steps. With next, the
// same transaction asks for another job, and returns that ticket.
func (m *Message[T]) finish(ctx context.Context, onJob []zk.Op, next bool, steps ...zk.Op) (ticket, error) {
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	if done, err := m.awaitPending(ctx); done {
		return ticket{}, err
	}
	if err := m.Err(); err != nil {
		return ticket{}, err
	}
	r := m.grant
	own := m.appendFinishOps(make([]zk.Op, 0, len(onJob)+len(steps)+3), onJob)
	if next {
		steps = append(steps, zk.OpClaim(m.queue.Path, labelOf(r.s)))
	}
	late := &ack{done: make(chan struct{})}
	r.acking.Store(true)
	results, err := r.s.TxnLate(ctx, func(results []zk.Result, err error) {
		if err != nil {
			r.acking.Store(false)
		} else {
			r.freeDeleted()
		}
		late.err = err
		close(late.done)
		if err == nil && next {
			m.queue.store().discard(ticketOf(r.s, results))
		}
	}, append(own, steps...)...)
	switch {
	case err == nil:
		r.freeDeleted()
		if next {
			return ticketOf(r.s, results), nil
		}
		return ticket{}, nil
	case zk.MaybeApplied(err) && ctx.Err() != nil:
		if !awaitRelease(ctx, r.s, late.done) {
			m.mu.Lock()
			m.pending = late
			m.mu.Unlock()
			return ticket{}, err
		}
		err = late.err
		if err == nil {
			return ticket{}, nil
		}
	}
	r.acking.Store(false)
	return ticket{}, m.ackError(err, len(own))
}

// appendFinishOps appends the claim's guard, onJob, and the claim's deletion.
func (m *Message[T]) appendFinishOps(ops, onJob []zk.Op) []zk.Op {
	ops = append(ops, m.grant.guard())
	ops = append(ops, onJob...)
	return append(ops, zk.OpDelete(m.grant.path, zk.AnyVersion))
}

// awaitPending waits for an earlier acknowledgement whose outcome is unknown. It
// reports false if there is none, or if that has failed.
func (m *Message[T]) awaitPending(ctx context.Context) (done bool, err error) {
	m.mu.Lock()
	pending := m.pending
	m.mu.Unlock()
	if pending == nil {
		return false, nil
	}
	select {
	case <-pending.done:
	case <-ctx.Done():
		return true, unknownOutcome(ctx, "ack", m.Path())
	}
	m.mu.Lock()
	m.pending = nil
	m.mu.Unlock()
	return pending.err == nil, nil
}

// ackError turns the error of a failed acknowledgement into the one for the
// caller. own is the number of operations that precede the caller's.
func (m *Message[T]) ackError(err error, own int) error {
	txn, ok := errors.AsType[*zk.TxnError](err)
	switch {
	case zk.MaybeApplied(err): // the outcome is unknown, so the error must not say that the claim was lost
		return err
	case !ok:
		if lost := m.Err(); lost != nil {
			return lost
		}
		return err
	case txn.Index == 0:
		return fmt.Errorf("%w: %w", ErrLost, zk.ErrNoNode)
	case txn.Index < own && (isConflict(err) || noNode(err)):
		m.grant.free()
		return ErrBroken
	case txn.Index < own:
		return err
	}
	e, _ := errors.AsType[*zk.Error](err)
	return &zk.Error{
		Op:   e.Op,
		Path: e.Path,
		Code: e.Code,
		Err:  &zk.TxnError{Index: txn.Index - own, Steps: txn.Steps[own:]},
	}
}
