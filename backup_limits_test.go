// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
)

// backupOfMiB returns a member's backup with so many MiB of data.
func backupOfMiB(t *testing.T, mibs int) []byte {
	w := newBareState(state.NewestFormat)
	id := w.open()
	for i := range 2 * mibs {
		w.txn(id, OpCreate(fmt.Sprint("/", i), make([]byte, 512<<10), Persistent))
	}
	return written(t, w.State)
}

// With 32 MiB of room, the member does not look at single writes.
func TestLargeBackupIsRefusedDespiteAmpleRoom(t *testing.T) {
	testsize.SkipByDefault(t, "it writes many MiB")
	ctx, m, _ := alone(t, Config{MaxDataBytes: 34 << 20})
	file, before := backupOfMiB(t, 44), m.Applied()
	err := m.Restore(ctx, bytes.NewReader(file))
	if !errors.Is(err, ErrNoSpace) || m.Applied() != before || !strings.Contains(err.Error(), fmt.Sprint(len(file))) {
		t.Errorf("%v at %v, want ErrNoSpace with the size %d at %v", err, m.Applied(), len(file), before)
	}
}

func TestZkctlBackupIsJudgedByItsTree(t *testing.T) {
	ctx, m, _ := alone(t, Config{MaxDataBytes: 10_000})
	for size, want := range map[int]Code{9000: 0, 12_000: ErrNoSpace} {
		var file bytes.Buffer
		list := []*backup.Record{{Path: "/a", Data: make([]byte, size), ACL: state.OpenACL()}}
		testkit.Must(t, backup.Write(&file, backup.Header{Root: "/", Zxid: "1"}, list))
		if _, err := m.readBackup(ctx, &file, m.ensemble.Space.BackupGate(ctx)); CodeOf(err) != want {
			t.Errorf("%d bytes: %v, want code %d", size, err, want)
		}
	}
}

// Ephemerals take a full tree above its limit.
func TestBackupOfAFullTreeIsRestored(t *testing.T) {
	ctx, m, s := alone(t, Config{MaxDataBytes: 100_000, Logger: slog.New(slog.DiscardHandler)})
	_, err := s.Create(ctx, "/a", make([]byte, 98_500), Persistent)
	testkit.Must(t, err)
	for range 4 {
		_, err = s.Create(ctx, "/e", make([]byte, 800), Ephemeral|Sequential)
		testkit.Must(t, err)
	}
	var file bytes.Buffer
	_, err = m.Backup(ctx, &file)
	testkit.Must(t, errors.Join(err, s.Delete(ctx, "/a", AnyVersion)))
	testkit.Must(t, m.Restore(ctx, &file))
}

// GOMEMLIMIT stands for any limit, such as that of a disk which still holds the old directory.
func TestRecoverTakesATreeAboveItsLimit(t *testing.T) {
	testsize.SkipByDefault(t, "it writes many MiB")
	file := filepath.Join(t.TempDir(), "backup")
	testkit.Must(t, os.WriteFile(file, backupOfMiB(t, 38), 0o600))
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(164 << 20)) // for a tree of 32 MiB
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		_, err := Recover(t.Context(), file, Config{ID: "a", Dir: dir, Logger: slog.New(slog.DiscardHandler)})
		testkit.Must(t, err)
	})
}

// heapGauge is an empty reader that notes how much of the heap is in use.
type heapGauge int64

func (g *heapGauge) Read([]byte) (int, error) {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	*g = heapGauge(stats.HeapAlloc)
	return 0, io.EOF
}

func TestRestoreHoldsTheBackupOnce(t *testing.T) {
	testsize.SkipByDefault(t, "it writes many MiB")
	ctx, m, _ := alone(t, Config{})
	file := backupOfMiB(t, 16)
	var before, after heapGauge
	_, err := m.readBackup(ctx, io.MultiReader(&before, bytes.NewReader(file), &after), m.ensemble.Space.BackupGate(ctx))
	if err != nil || int(after-before) > len(file)*3/2 {
		t.Errorf("%v, and %d bytes for a backup of %d; want one copy", err, after-before, len(file))
	}
	runtime.KeepAlive(file)
}
