// SPDX-License-Identifier: Apache-2.0

package logging

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

const (
	// maxWait is how long one call of the handler may take before the
	// goroutines that log stop waiting for their records to be handled.
	maxWait = 100 * time.Millisecond

	// stuckAfter is how long one call of the handler may take before the
	// handler counts as stuck.
	stuckAfter = time.Second

	maxFlush = 2 * time.Second

	// MaxRecords is how many records of a member's logger may be queued for the
	// handler.
	MaxRecords = 10_000
)

// Queued returns a logger that passes records to l's handler through a queue,
// so that a blocked handler does not block the goroutines that log (D75). If l
// is nil or already has a queue, Queued returns l unchanged.
//
// The handler receives the records in order, and normally before the call that
// logs a record returns. The limit argument is the queue's capacity, in
// records. A record is dropped only if the queue is full and the handler is
// stuck. The number of dropped records is logged once the handler recovers.
//
// A goroutine that logs normally waits for the handler because a crash would
// otherwise lose the last records.
func Queued(l *slog.Logger, limit int) *slog.Logger {
	if l == nil || queueOf(l) != nil {
		return l
	}
	return slog.New(queued{l.Handler(), &queue{root: l.Handler(), limit: limit}})
}

// Direct returns a logger that calls l's handler on the caller's goroutine,
// bypassing the queue if l was returned by [Queued]. It is meant for job
// workers, which can log a great many records. If they shared the member's log
// queue, they would delay each other and the member.
//
// The returned logger blocks whenever the handler blocks, so use it only on
// goroutines that nothing else waits for.
func Direct(l *slog.Logger) *slog.Logger {
	h := l.Handler()
	if q, ok := h.(queued); ok {
		h = q.Handler
	}
	return slog.New(queued{Handler: h})
}

// Flush is like [Drain], but waits for at most 2 s.
func Flush(l *slog.Logger) {
	ctx, cancel := context.WithTimeout(context.Background(), maxFlush)
	defer cancel()
	Drain(ctx, l)
}

// Drain waits until the records that are now in l's queue have been handled. It
// returns early if the handler is stuck or ctx is done. If l was not returned
// by [Queued], Drain does nothing.
func Drain(ctx context.Context, l *slog.Logger) {
	if q := queueOf(l); q != nil {
		if _, last := q.ends(); last != nil {
			q.await(last, stuckAfter, ctx.Done())
		}
	}
}

// Backlog reports whether the handler of l, which must have been returned by
// [Queued], has fallen behind. It returns nil if the handler is keeping up.
// Otherwise it returns a channel that is closed once the records that are now
// in the queue have been handled.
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

	queue *queue // nil in a logger that Direct has returned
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

// handle passes r to h, and recovers from any panic, so that a faulty handler
// does not crash the host. The panic is discarded, because there is no other
// log to report it to.
func handle(ctx context.Context, h slog.Handler, r slog.Record) error {
	defer func() { _ = recover() }()
	return h.Handle(ctx, r)
}

type entry struct {
	ctx     context.Context
	handler slog.Handler
	added   time.Time
	done    chan struct{}
	err     error // the handler's result, valid once done is closed

	mu     sync.Mutex // guards record
	record slog.Record
}

func newEntry(ctx context.Context, h slog.Handler, r slog.Record) *entry {
	return &entry{ctx: ctx, handler: h, record: r, added: time.Now(), done: make(chan struct{})}
}

// queue holds the records that are waiting for a handler, and passes them to
// the handler one at a time. It runs a goroutine only while it has entries, so
// it does not need to be closed.
type queue struct {
	root  slog.Handler
	limit int

	mu      sync.Mutex // guards the fields below
	entries []*entry   // the first entry is the one that is being handled
	began   time.Time  // when the handler was called with the first entry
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

// add appends e to the queue, and waits for room if the queue is full. If the
// queue is full and the handler is stuck, add drops e and returns false.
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

// await waits until the handler has finished with e, and then returns true. It
// returns false if the stop channel is closed or the handler is too slow. The
// patience argument is the time limit for each single call of the handler,
// whether that call is for e or for an earlier entry.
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
