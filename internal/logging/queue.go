// SPDX-License-Identifier: Apache-2.0

package logging

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

const (
	maxWait    = 100 * time.Millisecond // once a call of the handler has taken this long, callers go on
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

// Direct returns a logger that calls l's handler on the caller's goroutine, even if l is
// Queued. It is for workers, whose many records would hold up each other and the member
// in a queue. It blocks when the handler does, so nothing else may wait for its caller.
func Direct(l *slog.Logger) *slog.Logger {
	h := l.Handler()
	if q, ok := h.(queued); ok {
		h = q.Handler
	}
	return slog.New(queued{Handler: h})
}

// Flush waits a little for the records that a Queued logger still has.
func Flush(l *slog.Logger) {
	ctx, cancel := context.WithTimeout(context.Background(), maxFlush)
	defer cancel()
	Drain(ctx, l)
}

// Drain waits for them until the handler is stuck, or ctx is done.
func Drain(ctx context.Context, l *slog.Logger) {
	if q := queueOf(l); q != nil {
		if _, last := q.ends(); last != nil {
			q.await(last, stuckAfter, ctx.Done())
		}
	}
}

// Backlog returns nil if the handler of a Queued logger keeps up. Otherwise the
// channel is closed once it has got the records so far.
func Backlog(l *slog.Logger) <-chan struct{} {
	first, last := queueOf(l).ends()
	if first == nil || time.Since(first.added) < maxWait {
		return nil
	}
	return last.done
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

	queue *queue // nil in a Direct logger
}

func (h queued) WithAttrs(a []slog.Attr) slog.Handler { return queued{h.Handler.WithAttrs(a), h.queue} }

func (h queued) WithGroup(name string) slog.Handler {
	return queued{h.Handler.WithGroup(name), h.queue}
}

func (h queued) Handle(ctx context.Context, r slog.Record) error {
	if h.queue == nil {
		return handle(ctx, h.Handler, r)
	}
	e := newEntry(ctx, h.Handler, r.Clone())
	if !h.queue.add(e) {
		return nil
	}
	if h.queue.await(e, maxWait, nil) {
		return e.err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.record = snapshot(r)
	return nil
}

// handle keeps a handler's panic from the host. There is no other log to report it to.
func handle(ctx context.Context, h slog.Handler, r slog.Record) error {
	defer func() { _ = recover() }()
	return h.Handle(ctx, r)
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

func (q *queue) ends() (first, last *entry) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.entries) == 0 {
		return nil, nil
	}
	return q.entries[0], q.entries[len(q.entries)-1]
}

// add returns false if it has dropped e.
func (q *queue) add(e *entry) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.entries) >= q.limit {
		first := q.entries[0]
		q.mu.Unlock()
		handled := q.await(first, stuckAfter, nil)
		q.mu.Lock()
		if !handled && len(q.entries) >= q.limit {
			q.dropped++
			return false
		}
	}
	q.entries = append(q.entries, e)
	if len(q.entries) == 1 {
		q.startFirst()
	}
	return true
}

// await reports whether the handler has returned from e. It gives up once a single call of the
// handler has taken longer than patience, or stop is closed.
func (q *queue) await(e *entry, patience time.Duration, stop <-chan struct{}) bool {
	for {
		q.mu.Lock()
		left := patience - time.Since(q.began)
		q.mu.Unlock()
		if left <= 0 {
			return false
		}
		select {
		case <-e.done:
			return true
		case <-stop:
			return false
		case <-time.After(left):
		}
	}
}

func (q *queue) startFirst() {
	e := q.entries[0]
	q.began = time.Now()
	go func() {
		defer q.finishFirst()
		e.mu.Lock()
		r := e.record
		e.mu.Unlock()
		e.err = handle(e.ctx, e.handler, r)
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
