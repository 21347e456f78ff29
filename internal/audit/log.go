// SPDX-License-Identifier: Apache-2.0

package audit

import (
	"cmp"
	"context"
	"log/slog"
	"strings"

	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// maxQueued is how many records may wait for a handler that is stuck. New writes wait
// meanwhile, so only those under way and expired znodes add to them.
const maxQueued = 100_000

// Log writes audit records. A nil Log writes none.
type Log struct {
	log    *slog.Logger
	spawn  func(func()) bool
	queued *Log
}

// New returns a Log that writes to log, or nil if log is nil. spawn runs a
// function on a goroutine, unless the member is stopping.
func New(log *slog.Logger, spawn func(func()) bool) *Log {
	if log == nil {
		return nil
	}
	return &Log{log, spawn, &Log{log: logging.Queued(log, maxQueued)}}
}

// Queued returns the Log for Raft's goroutines, which must not wait for the handler.
func (a *Log) Queued() *Log { return a.queued }

// AwaitQueue precedes a write whose record will be queued. It waits while the handler
// is behind, unless ctx or the session ends.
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

// Drain is logging.Drain for the queued records.
func (a *Log) Drain(ctx context.Context) {
	if a != nil {
		logging.Drain(ctx, a.queued.log)
	}
}

// write writes one record. who is nil if no caller is known.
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

// Admin records a call on the member itself, such as a change of membership. name is as
// in Caller.
func (a *Log) Admin(name, op string, err error, attrs ...slog.Attr) {
	if a != nil {
		a.write(nameAttrs(name), op, state.Outcome{}, err, attrs...)
	}
}

// Call records a session's call that is not a transaction.
func (a *Log) Call(c Caller, op string, out state.Outcome, err error, attrs ...slog.Attr) {
	if a != nil {
		a.write(c.attrs(), op, out, err, attrs...)
	}
}

// Txn records the outcome of a transaction, unless it has only checks. The
// paths of steps are absolute.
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

// Ephemerals records the ephemerals that were deleted with their session. Only
// the member whose request ended the session calls it, so each is recorded
// once, even if the leader changes.
func (a *Log) Ephemerals(id state.SessionID, gone []string, out state.Outcome) {
	if a == nil {
		return
	}
	for _, path := range gone {
		a.write([]slog.Attr{slog.String("session", id.String())}, "delete ephemeral", out, nil,
			slog.String("path", path))
	}
}

// Sweep records what the leader has expired or reaped. It runs on Raft's
// goroutine, so it spawns another for a session's ephemerals, which may be
// many.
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

// Auth records the identities that were added to a session. Rejected
// credentials prove no identity, so it records only their schemes.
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
