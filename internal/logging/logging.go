// SPDX-License-Identifier: Apache-2.0

package logging

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

// Quiet is the logger of a member: the user's, or slog.Default for warnings and errors alone.
// It is Queued.
func Quiet(l *slog.Logger) *slog.Logger {
	if l == nil {
		l = slog.New(&warnings{})
	}
	return Queued(l, MaxRecords)
}

// warnings hands warnings and errors to whatever is the default logger at that time.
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

// Every is how often a member warns of the same kind of trouble.
const Every = 10 * time.Second

// Limit rate-limits a warning. The zero value is ready to use.
type Limit struct {
	mu    sync.Mutex
	last  time.Time
	quiet int
}

// Allow reports true at most once per Every. quiet counts the calls that were
// suppressed since the last time.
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

// raftLog lets raft write to slog. What raft calls a warning or an error
// happens in every election and at every restart of a peer, so it is a debug
// record here; the engine reports what matters in its own words.
type raftLog struct {
	hclog.Logger // A null logger has the methods that raft does not call.

	log *slog.Logger
}

var _ hclog.Logger = (*raftLog)(nil)

// ForRaft is the logger that raft writes to.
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
