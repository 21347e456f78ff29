// SPDX-License-Identifier: Apache-2.0

package logging

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

// Quiet returns the logger that a member uses, given the logger l that the user
// has configured. If l is nil, the result passes only warnings and errors to
// slog.Default. In both cases, the result is wrapped with [Queued].
func Quiet(l *slog.Logger) *slog.Logger {
	if l == nil {
		l = slog.New(&warnings{})
	}
	return Queued(l, MaxRecords)
}

// warnings is a slog.Handler that drops records below warning level, and passes
// the others to slog.Default. It looks up the default logger for each record,
// so it follows later calls of slog.SetDefault.
type warnings struct {
	with func(slog.Handler) slog.Handler
}

func (w *warnings) handler() slog.Handler { return w.wrap(slog.Default().Handler()) }

func (w *warnings) Enabled(ctx context.Context, l slog.Level) bool {
	return l >= slog.LevelWarn && w.handler().Enabled(ctx, l)
}

func (w *warnings) Handle(ctx context.Context, r slog.Record) error {
	return w.handler().Handle(ctx, r)
}

func (w *warnings) WithAttrs(a []slog.Attr) slog.Handler {
	return &warnings{func(h slog.Handler) slog.Handler { return w.wrap(h).WithAttrs(a) }}
}

func (w *warnings) WithGroup(name string) slog.Handler {
	return &warnings{func(h slog.Handler) slog.Handler { return w.wrap(h).WithGroup(name) }}
}

func (w *warnings) wrap(h slog.Handler) slog.Handler {
	if w.with != nil {
		return w.with(h)
	}
	return h
}

// Every is the minimum interval between two warnings about the same kind of
// problem.
const Every = 10 * time.Second

// Limit rate-limits a warning. The zero value is ready to use.
type Limit struct {
	mu    sync.Mutex
	last  time.Time
	quiet int
}

// Allow reports whether the warning should be logged now. It allows the warning
// at most once in each interval of length [Every]. When it does, it also
// returns how many warnings it has suppressed since it last allowed one.
func (s *Limit) Allow() (quiet int, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.last.IsZero() && time.Since(s.last) < Every {
		s.quiet++
		return 0, false
	}
	quiet, s.last, s.quiet = s.quiet, time.Now(), 0
	return quiet, true
}

// raftLog adapts a slog.Logger to the logger interface that raft uses. It logs
// raft's warnings and errors at debug level, because they occur in every normal
// election and whenever a peer restarts. zk logs messages of its own for the
// events that matter.
type raftLog struct {
	hclog.Logger // a null logger, which supplies the methods that raft does not call

	log *slog.Logger
}

var _ hclog.Logger = (*raftLog)(nil)

// ForRaft returns a logger for raft that writes to l, at debug level or below.
func ForRaft(l *slog.Logger) hclog.Logger {
	return &raftLog{hclog.NewNullLogger(), l.With("component", "raft")}
}

func (r *raftLog) write(level slog.Level, msg string, args []any) {
	r.log.Log(context.Background(), level, msg, args...)
}

// Debug implements hclog.Logger.
func (r *raftLog) Debug(msg string, args ...any) { r.write(slog.LevelDebug-4, msg, args) }

// Info implements hclog.Logger.
func (r *raftLog) Info(msg string, args ...any) { r.write(slog.LevelDebug, msg, args) }

// Warn implements hclog.Logger.
func (r *raftLog) Warn(msg string, args ...any) { r.write(slog.LevelDebug, msg, args) }

// Error implements hclog.Logger.
func (r *raftLog) Error(msg string, args ...any) { r.write(slog.LevelDebug, msg, args) }

// With implements hclog.Logger.
func (r *raftLog) With(args ...any) hclog.Logger { return &raftLog{r.Logger, r.log.With(args...)} }
