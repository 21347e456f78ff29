// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"bytes"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/zk/zk"
)

// Protocol violations cause a bounded number of log lines, and all of them are
// counted (D20).
func TestViolationLogIsRateLimited(t *testing.T) {
	m := member(t, zk.Config{})
	var log lockedBuffer
	s := &Server{Member: m, Logger: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))}
	addr := serve(t, s)
	const n = 200
	for range n {
		c := dial(t, addr)
		c.write([]byte("xxxx"))
		c.wantClosed()
	}
	eventually(t, "all counted", func() bool { return s.Stats().RuleBreakers == n })
	if lines := strings.Count(log.String(), "\n"); lines == 0 || lines > n/2 {
		t.Errorf("%d lines for %d clients, want 1 to %d", lines, n, n/2)
	}
}

// Without a logger, warnings go to slog.Default and the rest is dropped (D20).
func TestDefaultLoggerGetsOnlyWarnings(t *testing.T) {
	var log lockedBuffer
	before := slog.Default()
	defer slog.SetDefault(before)
	logOf := func(l *slog.Logger) *slog.Logger {
		s := &Server{Logger: l}
		must(t, s.Close())
		return s.log
	}
	l := logOf(nil)
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug})))
	l.Info("nothing")
	l.Debug("nothing")
	if log.String() != "" {
		t.Errorf("logged %q, want none", log.String())
	}
	l.Warn("something")
	if !strings.Contains(log.String(), "something") {
		t.Error("a warning was lost")
	}
	logOf(slog.Default()).Info("given")
	if !strings.Contains(log.String(), "given") {
		t.Error("a logger that was given is not used")
	}
}

type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}
