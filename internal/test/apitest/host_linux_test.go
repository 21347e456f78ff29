// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"log/slog"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
)

// withoutDescriptors affects the whole process, so its test must not be parallel.
func withoutDescriptors(t *testing.T, meanwhile func()) {
	var usual syscall.Rlimit
	must(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &usual))
	must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Max: usual.Max}))
	defer syscall.Setrlimit(syscall.RLIMIT_NOFILE, &usual)
	meanwhile()
}

// This runs in real time, because the log opens files under a mutex.
func TestLackOfDescriptorsIsAStall(t *testing.T) {
	compact := func(ctx context.Context, m *zk.Member) error { return m.Compact(ctx) }
	for name, c := range map[string]struct {
		call  func(context.Context, *zk.Member) error
		lasts time.Duration
		stops bool
	}{
		"log":                {useNewFiles, 300 * time.Millisecond, false},
		"snapshot":           {compact, 100 * time.Millisecond, false},
		"beyond DiskTimeout": {useNewFiles, 30 * time.Second, true},
	} {
		t.Run(name, func(t *testing.T) {
			testsize.LongUnless(t, !c.stops)
			ctx, done := t.Context(), make(chan error, 1)
			cfg := zk.Config{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}
			if c.stops {
				cfg.DiskTimeout = 5 * time.Second
			}
			withoutDescriptors(t, func() {
				if _, err := zk.Open(ctx, cfg); !errors.Is(err, syscall.EMFILE) {
					t.Fatalf("Open: %v, want EMFILE", err)
				}
			})
			m, err := zk.Open(ctx, cfg)
			must(t, err)
			defer m.Close()
			must(t, m.Ready(ctx))
			withoutDescriptors(t, func() {
				go func() { done <- c.call(ctx, m) }()
				select {
				case <-time.After(c.lasts):
				case <-m.Done():
				}
			})
			if err := <-done; (err != nil) != c.stops || (m.Err() != nil) != c.stops {
				t.Errorf("the call: %v; the member: %v; want errors: %v", err, m.Err(), c.stops)
			}
		})
	}
}

func TestCloseEndsTheWaitForDescriptors(t *testing.T) {
	testsize.SkipByDefault(t, "it waits in real time")
	cfg := zk.Config{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}
	m, err := zk.Open(t.Context(), cfg)
	must(t, err)
	must(t, m.Ready(t.Context()))
	withoutDescriptors(t, func() {
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		if useNewFiles(ctx, m) == nil {
			t.Error("the writes have needed no descriptor")
		}
		must(t, m.Close())
	})
	m, err = zk.Open(t.Context(), cfg) // a wait that went on would still hold the lock
	must(t, err)
	must(t, m.Close())
}
