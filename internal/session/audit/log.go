// SPDX-License-Identifier: Apache-2.0

package audit

import (
	"cmp"
	"context"
	"log/slog"
	"strings"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/logging"
	"github.com/zk/zk/internal/zkerr"
)

// maxQueued is how many records may be queued while the slog handler is stuck.
// New writes block in AwaitQueue during that time, so the queue grows only
// through writes that are already in flight and through znodes that expire.
const maxQueued = 100_000

// Log writes audit records. A nil Log writes none.
type Log struct {
	log    *slog.Logger
	spawn  func(func()) bool
	queued *Log
}

// New returns a Log that writes to log, or nil if log is nil. spawn must run a
// function on a new goroutine and return true, or return false if the member is
// stopping.
func New(log *slog.Logger, spawn func(func()) bool) *Log {
	if log == nil {
		return nil
	}
	return &Log{log, spawn, &Log{log: logging.Queued(log, maxQueued)}}
}

// Queued returns a Log that puts its records in a queue, so that it does not
// block if the slog handler does. It is for use on raft's goroutines, which
// must not be held up by the handler.
func (a *Log) Queued() *Log { return a.queued }

// AwaitQueue applies backpressure, and is called before a write whose audit
// record will be queued. If the slog handler has fallen behind, AwaitQueue
// blocks until the handler has processed the records that are queued now. It
// returns early if ctx is done, or if the given channel is closed, which
// signals the end of the session.
func (a *Log) AwaitQueue(ctx context.Context, ended <-chan struct{}) {
	if a == nil || ctx == nil {
		return
	}
	if handled := logging.Backlog(a.queued.log); handled != nil {
		select {
		case <-handled:
		case <-ctx.Done():
		case <-ended:
		}
	}
}

// Drain waits until the queued records have been handled, the handler is stuck,
// or ctx is done (see [logging.Drain]).
func (a *Log) Drain(ctx context.Context) {
	if a != nil {
		logging.Drain(ctx, a.queued.log)
	}
}

// write writes one audit record. who holds the attributes that identify the
// caller, and is nil if no caller is known.
func (a *Log) write(who []slog.Attr, op string, out state.Outcome, err error, attrs ...slog.Attr) {
	code := cmp.Or(state.CodeOf(err), out.Code)
	result := "success"
	switch {
	case zkerr.MaybeApplied(err):
		result = "unknown"
	case code != 0:
		result = "failure"
	}
	all := append(append(make([]slog.Attr, 0, 10), who...), slog.String("op", op))
	all = append(append(all, attrs...), slog.String("result", result))
	if code != 0 {
		all = append(all, slog.String("err", code.Error()))
	}
	if out.Zxid != 0 {
		all = append(all, slog.String("zxid", out.Zxid.String()))
	}
	a.log.LogAttrs(context.Background(), slog.LevelInfo, "audit", all...)
}

// Admin records an administrative call on the member itself, such as a change
// of membership. name is the user on whose behalf the program acts, or "".
func (a *Log) Admin(name, op string, err error, attrs ...slog.Attr) {
	if a != nil {
		a.write(nameAttrs(name), op, state.Outcome{}, err, attrs...)
	}
}

// Call records a call that a session has made, other than a transaction.
func (a *Log) Call(c Caller, op string, out state.Outcome, err error, attrs ...slog.Attr) {
	if a != nil {
		a.write(c.attrs(), op, out, err, attrs...)
	}
}

// Txn records the outcome of a transaction, unless the transaction consists
// only of checks. The paths in steps must be absolute.
func (a *Log) Txn(c Caller, op string, steps []state.Op, out state.Outcome, err error) {
	switch {
	case a == nil || state.OnlyChecks(steps):
	case len(steps) == 1:
		path := steps[0].Path
		if len(out.Steps) == 1 && out.Code == 0 && out.Steps[0].Path != "" {
			path = out.Steps[0].Path
		}
		a.write(c.attrs(), steps[0].Kind.String(), out, err, stepAttrs(&steps[0], path)...)
	case err != nil || out.Code != 0:
		a.write(c.attrs(), op, out, err)
	default:
		for i := range steps {
			if o := &steps[i]; !o.IsCheck() {
				a.write(c.attrs(), o.Kind.String(), out, nil, stepAttrs(o, out.Steps[i].Path)...)
			}
		}
	}
}

// Ephemerals records that the ephemeral znodes at the given paths were deleted
// because their session ended. Only the member whose request ended the session
// calls Ephemerals, so each deletion is recorded once, even if the leader
// changes.
func (a *Log) Ephemerals(id state.SessionID, gone []string, out state.Outcome) {
	if a == nil {
		return
	}
	for _, path := range gone {
		a.write([]slog.Attr{slog.String("session", id.String())}, "delete ephemeral", out, nil,
			slog.String("path", path))
	}
}

// Sweep records the znodes that were deleted by one of the leader's own
// requests, which expire sessions or remove expired znodes. Sweep runs on
// raft's goroutine. An expired session may have had many ephemeral znodes, so
// their records are written on a separate goroutine.
func (a *Log) Sweep(q *state.Request, gone []string, out state.Outcome) {
	switch {
	case a == nil:
	case q.Kind == state.ReqReap || q.Kind == state.ReqSweep:
		for _, path := range gone {
			a.queued.write(nil, "reap", out, nil, slog.String("path", path))
		}
	case len(gone) > 0:
		id := q.Session
		if !a.spawn(func() { a.Ephemerals(id, gone, out) }) {
			a.queued.Ephemerals(id, gone, out)
		}
	}
}

// Auth records an attempt to add identities to a session. If the attempt
// failed, the credentials have not proven any identity, so only their schemes
// are recorded.
func (a *Log) Auth(c Caller, schemes string, ids []state.Identity, out state.Outcome, err error) {
	if a == nil {
		return
	}
	added := schemes
	if err == nil {
		var list []string
		for _, id := range ids {
			list = append(list, id.Scheme+":"+formatID(id.Scheme, id.ID))
		}
		added = strings.Join(list, ",")
	}
	a.write(c.attrs(), "add auth", out, err, slog.String("auth", added))
}
