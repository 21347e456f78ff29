// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// blockingHandler blocks while its gate is set and not closed.
type blockingHandler struct {
	slog.Handler
	gate atomic.Pointer[chan struct{}]
}

func (h *blockingHandler) WithAttrs([]slog.Attr) slog.Handler { return h }

func (h *blockingHandler) Handle(ctx context.Context, r slog.Record) error {
	if gate := h.gate.Load(); gate != nil {
		<-*gate
	}
	return h.Handler.Handle(ctx, r)
}

func (h *blockingHandler) block() (unblock func()) {
	gate := make(chan struct{})
	h.gate.Store(&gate)
	return func() { close(gate) }
}

func TestMembersWorkWhileTheirLogsBlock(t *testing.T) {
	h := &blockingHandler{Handler: auditTo(new(logLines)).Handler()}
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{Logger: slog.New(h)}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		old := c.Member(rig.Leader(t, ctx, c))
		must(t, c.Quiesce(ctx))
		defer h.block()()
		for i := range 3 {
			rig.Session(t, ctx, c.Member(i)).Logger().Warn("this blocks")
		}
		must(t, old.TransferLeadership(ctx, ""))
		rig.Create(t, ctx, rig.Session(t, ctx, old), "/written", zk.Persistent)
		must(t, old.Close())
	})
}

// The records of a listener's writes and of reaped znodes arise on Raft's goroutines.
func TestBlockedAuditLogHoldsUpOnlyItsWriters(t *testing.T) {
	var log logLines
	h := &blockingHandler{Handler: auditTo(&log).Handler()}
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{Audit: slog.New(h), ReapInterval: time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		leader := c.Member(rig.Leader(t, ctx, c))
		s := rig.Session(t, ctx, leader)
		rig.Create(t, ctx, s, "/box", zk.Container)
		rig.Create(t, ctx, s, "/box/last", zk.Persistent)
		log.take()
		unblock, lease := h.block(), s.Context()
		s.Listener().Go(ctx, nil, zk.OpDelete("/box/last", zk.AnyVersion))
		time.Sleep(time.Second)
		done := make(chan *zk.Call, 1)
		go s.Listener().Go(ctx, done, zk.OpCreate("/later", nil, zk.Persistent))
		time.Sleep(time.Minute)
		rig.Session(t, ctx, leader) // a write without a record
		for _, path := range []string{"/box", "/later"} {
			if _, exists, err := s.Exists(lease, path); exists || err != nil {
				t.Errorf("%s exists: %v, %v, want false", path, exists, err)
			}
		}
		unblock()
		must(t, (<-done).Error)
		got := log.take()
		for _, want := range []string{"/box/last", "reap", "/later"} {
			if strings.Count(got, want) != 1 {
				t.Errorf("the log has\n%s\nwant %s once", got, want)
			}
		}
	})
}

// useNewFiles writes several segments of the log, and a snapshot.
func useNewFiles(ctx context.Context, m *zk.Member) error {
	s, err := m.Session(ctx)
	for i := 0; i < 10 && err == nil; i++ {
		_, err = s.Set(ctx, "/", make([]byte, 900_000), zk.AnyVersion)
	}
	if err != nil {
		return err
	}
	return m.Compact(ctx)
}

func TestRelativeDirSurvivesChdir(t *testing.T) {
	root, link := t.TempDir(), filepath.Join(t.TempDir(), "current")
	release := filepath.Join(root, "release")
	must(t, os.Mkdir(release, 0o700))
	if filepath.Separator != '/' || os.Symlink(release, link) != nil {
		link = release
	}
	t.Chdir(link)
	m, err := zk.Open(t.Context(), zk.Config{Dir: "../data"})
	must(t, err)
	defer m.Close()
	t.Chdir(t.TempDir())
	must(t, useNewFiles(t.Context(), m))
	_, err = os.Stat(filepath.Join(root, "data", "log"))
	must(t, err)
}
