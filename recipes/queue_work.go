// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/zk/zk"
)

// Retry says what happens to an item whose function has failed in Queue.Work.
// The zero value tries again for ever, the first time after a second.
type Retry[T any] struct {
	// After is the delay before the item is received again; 0 means a second.
	// It doubles with each delivery, up to an hour.
	After  time.Duration
	Times  int       // deliveries before it goes to Failed; 0: no limit
	Failed *Queue[T] // the dead-letter queue, on the same ensemble; needed with Times
}

// maxRetryDelay bounds the time after which an item that has failed is received again.
const maxRetryDelay = time.Hour

func (r *Retry[T]) after(deliveries int) time.Duration {
	first := r.After
	if first == 0 {
		first = time.Second
	}
	return Backoff{Base: first, Max: maxRetryDelay}.bound(deliveries - 1)
}

// Work receives items until ctx ends, n at a time, and calls do for each. If do
// returns nil, the item is acknowledged, even if ctx has ended. If do fails,
// the item is received again, as retry says, by any consumer that has time.
// do's context ends when ctx does, or when the claim is lost. If do returns an
// error because of that, the item is given back at once. do may acknowledge the
// item itself with Message.AckWith, so that its effect is stored if, and only
// if, the item is gone.
//
// If Session is a *zk.Member, Work goes on after a session has ended. It
// returns ctx's error when ctx ends, which Ended recognises. If do panics, Work
// panics with the same value. It also returns an error that would only come
// again, such as zk.ErrNoAuth. By then all calls of do have returned. Work does
// not return the errors of do, so let do report them. It logs items that go to
// retry.Failed, and those that cannot be decoded.
//
// Cost: that of Receive and Ack, and n goroutines. Layout Curator has no
// delays. So there an item that has failed stays claimed for that time, and
// takes up one of the n.
func (q *Queue[T]) Work(
	ctx context.Context, n int, retry Retry[T], do func(ctx context.Context, m *Message[T]) error,
) error {
	if _, err := q.session(ctx, "work"); err != nil {
		return err
	}
	if n < 1 || do == nil || retry.After < 0 || retry.Times < 0 || retry.Times > 0 != (retry.Failed != nil) {
		return badArgument("work", q.Path, "less than one at a time, a nil function, or a Retry that makes no sense")
	}
	some, stop := context.WithCancel(ctx)
	defer stop()
	ends := make(chan workerExit, n)
	for range n {
		go func() {
			end := workerExit{err: errors.New("recipes: the item's function has ended its goroutine")}
			defer func() {
				if end.panicked = recover(); end.panicked != nil {
					end.err = nil
				}
				ends <- end
			}()
			end.err = Again(some, func(ctx context.Context) error { return q.work(ctx, retry, do) })
		}()
	}
	var first workerExit
	for i := range n {
		if end := <-ends; i == 0 {
			first = end
			stop()
		} else if first.panicked == nil {
			first.panicked = end.panicked
		}
	}
	if first.panicked != nil {
		panic(first.panicked)
	}
	return first.err
}

// work is the loop of one worker, on one session.
func (q *Queue[T]) work(ctx context.Context, retry Retry[T], do func(ctx context.Context, m *Message[T]) error) error {
	for m, err := range q.Messages(ctx) {
		if _, bad := errors.AsType[*DecodeError](err); bad {
			slog.Error("an item cannot be decoded and stays where it is", "err", err)
			continue
		}
		if err == nil {
			err = q.handle(ctx, m, retry, do)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// handle runs do on one message, and acknowledges or retries it. A lost claim
// is not an error, because another consumer gets the item.
func (q *Queue[T]) handle(
	ctx context.Context, m *Message[T], retry Retry[T], do func(ctx context.Context, m *Message[T]) error,
) error {
	returned := false
	defer func() {
		if !returned {
			m.Close()
		}
	}()
	under, cancel := m.Context(ctx)
	defer cancel()
	failure := do(under, m)
	returned = true
	err := withTimeout(m.Session().Timeout(), func(rest context.Context) error {
		switch {
		case failure == nil:
			return m.Ack(rest)
		case Ended(ctx, failure):
			return m.Nack(rest, 0)
		case retry.Times > 0 && m.Deliveries() >= retry.Times:
			steps, err := retry.Failed.PutOps(m.Value)
			if err == nil {
				err = m.AckWith(rest, steps...)
			}
			if err == nil || m.Err() != nil {
				slog.Warn("an item has failed too often",
					"queue", q.Path, "now in", retry.Failed.Path, "deliveries", m.Deliveries(), "err", failure)
				return err
			}
			slog.Error("an item that has failed too often stays where it is", "queue", q.Path, "err", err)
		}
		wait := retry.after(m.Deliveries())
		if q.Layout == Curator || m.stored.rest != nil {
			select {
			case <-time.After(wait):
			case <-under.Done():
			}
			return m.Close()
		}
		return m.Nack(rest, wait)
	})
	if m.Err() != nil || errors.Is(err, ErrBroken) || errors.Is(err, zk.ErrUnavailable) {
		return nil
	}
	if err != nil {
		m.Close() // another consumer may have the permission
	}
	return err
}
