// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport/memnet"
)

// bloat replaces the snapshot of a member by one of format 5 with more than 16
// MiB of departed members in its first block, and returns its bytes.
func bloat(t *testing.T, dir string) []byte {
	t.Helper()
	files, err := raftstore.OpenFiles(filepath.Join(dir, "snapshots"), slog.New(slog.DiscardHandler))
	must(t, err)
	list, err := files.List()
	must(t, err)
	meta, r, err := files.Open(list[0].ID)
	must(t, err)
	st, err := state.ReadSnapshot(r)
	must(t, err)
	must(t, r.Close())
	must(t, os.Remove(filepath.Join(dir, "snapshots", meta.ID)))

	st.ToFormat(5)
	var gone state.Epoch
	for i := range 300 {
		gone.Members = append(gone.Members, state.Member{ID: fmt.Sprint("pod-", i), Addr: strings.Repeat("h", 60_000), Removed: true})
	}
	st.OpenEpoch(gone, state.Stamp{})
	var b bytes.Buffer
	_, err = st.Freeze().Write(&b, func(read func()) { read() })
	must(t, err)
	sink, err := files.Create(meta.Version, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, nil)
	must(t, err)
	_, err = sink.Write(b.Bytes())
	must(t, err)
	must(t, sink.Close())
	return b.Bytes()
}

// Releases before format 6 write snapshots and backups that they refuse to
// read.
func TestOversizeSnapshotOpens(t *testing.T) {
	testsize.SkipByDefault(t, "it writes much")
	synctest.Test(t, openOversizeSnapshot) // a recovery waits for a session's timeout
}

func openOversizeSnapshot(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	network, dir, quiet := memnet.New(1), t.TempDir(), slog.New(slog.DiscardHandler)
	open := func(cfg zk.Config) *zk.Member {
		t.Helper()
		cfg.Transport, cfg.Logger = network.Host(cfg.ID), quiet
		m, err := zk.Open(ctx, cfg)
		must(t, err)
		t.Cleanup(func() { m.Close() })
		must(t, m.Ready(ctx))
		return m
	}
	whole := func(what string, m *zk.Member) {
		t.Helper()
		if _, ok, err := rig.Session(t, ctx, m).Exists(ctx, "/keep"); !ok || err != nil {
			t.Errorf("%s: the znode is missing: %v", what, err)
		}
	}
	a := open(zk.Config{ID: "a", Dir: dir})
	s, err := a.Session(ctx)
	must(t, err)
	rig.Create(t, ctx, s, "/keep", zk.Persistent)
	for range 130 { // so that the log no longer begins at its first entry
		_, err := s.Set(ctx, "/keep", nil, zk.AnyVersion)
		must(t, err)
	}
	must(t, a.Compact(ctx))
	must(t, a.Close())
	backup := bloat(t, dir)

	if in, err := zk.Inspect(ctx, dir, nil); err != nil || in.First == 1 || in.Snapshots[0].Bytes <= 16<<20 {
		t.Fatalf("inspected: %+v, %v; want a compacted log and a snapshot of more than 16 MiB", in, err)
	}
	recovered := zk.Config{ID: "r", Dir: t.TempDir(), Logger: quiet}
	_, err = zk.Recover(ctx, dir, recovered)
	must(t, err)
	r := open(recovered)
	whole("recovered", r)
	must(t, rig.Session(t, ctx, r).Delete(ctx, "/keep", zk.AnyVersion))
	must(t, r.Restore(ctx, bytes.NewReader(backup)))
	whole("restored", r)

	a = open(zk.Config{ID: "a", Dir: dir})
	whole("from a peer", open(zk.Config{ID: "b", Join: []string{"a"}, NonVoter: true}))
	whole("opened", a)
	var b bytes.Buffer
	if _, err := a.Backup(ctx, &b); err != nil || b.Len() > 64<<10 {
		t.Errorf("the state still has %d bytes, want at most 64 KiB: %v", b.Len(), err)
	}
}
