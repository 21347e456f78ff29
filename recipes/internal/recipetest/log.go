// SPDX-License-Identifier: Apache-2.0

package recipetest

import (
	"io"
	"log/slog"
	"strings"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// Log collects a log.
type Log struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

// String returns all that has been logged.
func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// Has reports whether the log contains part.
func (l *Log) Has(part string) bool { return strings.Contains(l.String(), part) }

// Count returns how often the log contains part.
func (l *Log) Count(part string) int { return strings.Count(l.String(), part) }

// LinesWith returns the lines of the log that contain part.
func (l *Log) LinesWith(part string) (lines []string) {
	for line := range strings.Lines(l.String()) {
		if strings.Contains(line, part) {
			lines = append(lines, line)
		}
	}
	return lines
}

// LogTo configures members that write their warnings and errors to w.
func LogTo(w io.Writer) zktest.Config {
	handler := slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelWarn})
	return zktest.Config{Base: zk.Config{Logger: slog.New(handler)}}
}
