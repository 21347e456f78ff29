// SPDX-License-Identifier: Apache-2.0

package logging

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

const (
	maxWait    = 100 * time.Millisecond // once a record has waited this long, callers go on
	stuckAfter = time.Second            // in one call of the handler
	maxFlush   = 2 * time.Second

	// MaxRecords is how many records of a log may wait for its handler.
	MaxRecords = 10_000
)

// Queued returns a logger that does not block when l's handler does (D75). The handler
// gets the records in order, and as a rule before the call that logs returns. Only if
// it is stuck while limit records wait are further ones dropped, and counted.
// A logger that is nil, or queued already, is returned as it is.
func Queued(l *slog.Logger, limit int) *slog.Logger {
	if l == nil || queueOf(l) != nil {
		return l
	}
	return slog.New(queued{l.Handler(), &queue{root: l.Handler(), limit: limit}})
}

// Flush waits a little for the records that a Queued logger still has.
func Flush(l *slog.Logger) {
	if q := queueOf(l); q != nil {
		q.mu.Lock()
		defer q.mu.Unlock()
		for end := time.Now().Add(maxFlush); len(q.entries) > 0; {
			if !q.awaitProgress(time.Until(end)) {
				return
			}
		}
	}
}

// Backlog returns nil if the handler of a Queued logger keeps up. Otherwise the
// channel is closed once it has got the records so far.
func Backlog(l *slog.Logger) <-chan struct{} {
	q := queueOf(l)
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.entries) == 0 || time.Since(q.entries[0].added) < maxWait {
		return nil
	}
	return q.entries[len(q.entries)-1].done
}

func queueOf(l *slog.Logger) *queue {
	if l == nil {
		return nil
	}
	h, _ := l.Handler().(queued)
	return h.queue
}

type queued struct {
	slog.Handler

	queue *queue
}

func (h queued) WithAttrs(a []slog.Attr) slog.Handler { return queued{h.Handler.WithAttrs(a), h.queue} }

func (h queued) WithGroup(name string) slog.Handler {
	return queued{h.Handler.WithGroup(name), h.queue}
}

func (h queued) Handle(ctx context.Context, r slog.Record) error {
	e := newEntry(ctx, h.Handler, r.Clone())
	patience, ok := h.queue.add(e)
	if !ok {
		return nil
	}
	select {
	case <-e.done:
		return e.err
	case <-time.After(patience):
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.record = snapshot(r)
	return nil
}

type entry struct {
	ctx     context.Context
	handler slog.Handler
	added   time.Time
	done    chan struct{}
	err     error // of the handler, once done is closed

	mu     sync.Mutex // guards record
	record slog.Record
}

func newEntry(ctx context.Context, h slog.Handler, r slog.Record) *entry {
	return &entry{ctx: ctx, handler: h, record: r, added: time.Now(), done: make(chan struct{})}
}

// queue has a goroutine only while it has entries, so nobody needs to close it.
type queue struct {
	root  slog.Handler
	limit int

	mu      sync.Mutex // guards the fields below
	entries []*entry   // the handler has the first
	began   time.Time  // when it got that
	dropped int
}

// add returns how long the caller should wait for e, or false if it has dropped e.
func (q *queue) add(e *entry) (patience time.Duration, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.entries) >= q.limit {
		if !q.awaitProgress(stuckAfter) && len(q.entries) >= q.limit {
			q.dropped++
			return 0, false
		}
	}
	q.entries = append(q.entries, e)
	if len(q.entries) == 1 {
		q.startFirst()
	}
	return maxWait - time.Since(q.entries[0].added), true
}

// awaitProgress unlocks q until the handler has returned. It reports false if that is
// stuck, or after limit.
func (q *queue) awaitProgress(limit time.Duration) bool {
	first, left := q.entries[0], min(limit, stuckAfter-time.Since(q.began))
	q.mu.Unlock()
	defer q.mu.Lock()
	select {
	case <-first.done:
		return true
	case <-time.After(left):
		return false
	}
}

func (q *queue) startFirst() {
	e := q.entries[0]
	q.began = time.Now()
	go func() {
		defer q.finishFirst()
		defer func() { _ = recover() }() // There is no other log to report it to.
		e.mu.Lock()
		r := e.record
		e.mu.Unlock()
		e.err = e.handler.Handle(e.ctx, r)
	}()
}

func (q *queue) finishFirst() {
	q.mu.Lock()
	defer q.mu.Unlock()
	close(q.entries[0].done)
	q.entries[0] = nil
	q.entries = q.entries[1:]
	if q.dropped > 0 {
		r := slog.NewRecord(time.Now(), slog.LevelError, "log records were dropped: the handler was blocked", 0)
		r.AddAttrs(slog.Int("records", q.dropped))
		q.entries, q.dropped = append(q.entries, newEntry(context.Background(), q.root, r)), 0
	}
	if len(q.entries) > 0 {
		q.startFirst()
	}
}
