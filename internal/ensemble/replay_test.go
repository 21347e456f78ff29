// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

// damaged is a snapshot store whose newest snapshots cannot be read.
type damaged struct {
	raft.SnapshotStore
	newest int
	open   *int // snapshots that are being read
}

// reading is a snapshot that is being read.
type reading struct {
	io.Reader
	open *int
}

func (r reading) Close() error {
	*r.open--
	return nil
}

func (d damaged) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	list, err := d.List()
	if err != nil {
		return nil, nil, err
	}
	meta, r, err := d.SnapshotStore.Open(id)
	*d.open++
	for _, m := range list[:d.newest] {
		if m.ID == id {
			return meta, reading{bytes.NewReader([]byte("rubbish")), d.open}, err
		}
	}
	return meta, reading{r, d.open}, err
}

// A store is replayed to its last entry, from the newest readable snapshot that
// the log continues. Without such a snapshot the replay fails.
func TestReplayUsesNewestUsableSnapshot(t *testing.T) {
	m := alone(t, Config{})
	write := func(n int) {
		for range n {
			if err := m.write(t.Context(), "/x-"); err != nil {
				t.Fatal(err)
			}
		}
	}
	replayed := func(what string, snapshots raft.SnapshotStore, want error) {
		t.Helper()
		s := &Store{Store: m.store.Store, Snapshots: snapshots}
		st, term, index, err := Replay(t.Context(), s)
		if !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", what, err, want)
		}
		if want != nil {
			return
		}
		last, _ := s.LastIndex()
		if st.Digest() != m.plainMachine.st.Digest() || st.Zxid != m.plainMachine.st.Zxid || !st.IsServer("m") || index != last || term != m.store.Term() {
			t.Errorf("%s: it is at %v and entry %d in term %d, not at %v and %d", what, st.Zxid, index, term, m.plainMachine.st.Zxid, last)
		}
	}
	snapshots, open := m.plan.snapshots, 0
	write(10)
	replayed("a log", snapshots, nil)
	snapshot := func() {
		if err := m.Snapshots.Take(); err != nil {
			t.Fatal(err)
		}
	}
	snapshot()
	replayed("a snapshot with no entry after it", snapshots, nil)
	write(10)
	replayed("a snapshot and a log", snapshots, nil)
	snapshot()
	write(10)
	replayed("a damaged snapshot, and an older one", damaged{snapshots, 1, &open}, nil)
	replayed("damaged snapshots, and all of the log", damaged{snapshots, 2, &open}, state.ErrDataInconsistency)
	write(2 * trailingLogs)
	snapshot()
	write(1)
	if first, _ := m.store.FirstIndex(); first == 1 {
		t.Fatal("the log is whole: this tests nothing")
	}
	replayed("a snapshot and the rest of the log", snapshots, nil)
	replayed("the snapshot before the rest is damaged", damaged{snapshots, 1, &open}, state.ErrDataInconsistency)
	replayed("no snapshot can be opened", unopenable{snapshots}, state.ErrDataInconsistency)
	replayed("the snapshots cannot be listed", unlisted{snapshots}, errFull)
	replayed("the rest alone", raft.NewInmemSnapshotStore(), state.ErrDataInconsistency)
	if open != 0 {
		t.Errorf("%d snapshots are open still, want 0", open)
	}
	enough, cancel := context.WithCancel(t.Context())
	cancel()
	if _, _, _, err := Replay(enough, &Store{Store: m.store.Store, Snapshots: snapshots}); !errors.Is(err, state.ErrUnavailable) || !errors.Is(err, context.Canceled) {
		t.Errorf("given up: %v, want ErrUnavailable and context.Canceled", err)
	}
	newest, err := snapshots.List()
	if err != nil {
		t.Fatal(err)
	}
	m.Close()
	if err := m.plan.disk.DeleteRange(1, newest[0].Index); err != nil {
		t.Fatal(err)
	}
	rest := (&member{plainMachine: newPlainMachine(), Ensemble: New(new(Counters))}).openStore(t, "m", m.plan.disk, snapshots)
	defer rest.Close()
	if st, _, _, err := Replay(t.Context(), rest); err != nil || st.Digest() != m.plainMachine.st.Digest() {
		t.Errorf("a log that begins where the snapshot ends: %v, want the member's state", err)
	}
	torn := &unreadable{InmemStore: raft.NewInmemStore()}
	worn, err := raftstore.Open(raftstore.Config{
		Log: torn, Stable: torn, CacheBytes: 1,
		Fail: func(error) {}, Wrote: func(time.Duration) {}, Read: func(*raft.Log) {}, Release: func() error { return nil }, Logger: m.log,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer worn.Close()
	if err := worn.StoreLogs([]*raft.Log{{Index: 1, Term: 1, Type: raft.LogNoop}, {Index: 2, Term: 1, Type: raft.LogNoop}}); err != nil {
		t.Fatal(err)
	}
	torn.bad = 1
	if _, _, _, err := Replay(t.Context(), &Store{Store: worn, Snapshots: raft.NewInmemSnapshotStore()}); !errors.Is(err, errFull) {
		t.Errorf("an entry that cannot be read: %v, want errFull", err)
	}
	bad := unstarted(t).store
	if err := bad.StoreLogs([]*raft.Log{{Index: 1, Term: 1, Data: []byte{1}, Extensions: []byte{99}}}); err != nil {
		t.Fatal(err)
	}
	if _, _, _, err := Replay(t.Context(), bad); !errors.Is(err, state.ErrFormat) {
		t.Errorf("an entry of a newer format: %v, want ErrFormat", err)
	}
}

// unreadable is a disk of which one entry cannot be read.
type unreadable struct {
	*raft.InmemStore
	bad uint64
}

func (u *unreadable) GetLog(index uint64, l *raft.Log) error {
	if index == u.bad {
		return errFull
	}
	return u.InmemStore.GetLog(index, l)
}

// unlisted is a snapshot store whose List fails.
type unlisted struct{ raft.SnapshotStore }

func (unlisted) List() ([]*raft.SnapshotMeta, error) { return nil, errFull }

// unopenable is a snapshot store whose Open fails.
type unopenable struct{ raft.SnapshotStore }

func (unopenable) Open(string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	return nil, nil, os.ErrPermission
}

// A snapshot waits for a restore as long as that makes progress. An empty state
// has no snapshot.
func TestSnapshotWaitsForRestore(t *testing.T) {
	told := make(chan SnapshotInfo, 10)
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		alien := openUnlisted(t, network, "alien")
		if err := alien.Snapshots.Take(); err != nil || len(told) > 0 {
			t.Errorf("of nothing: %v, want no error and no snapshot", err)
		}
		part := func(n uint64) {
			t.Helper()
			if _, err := a.Writes.Request(ctx, "part", &state.Request{Kind: state.ReqPart, Restore: 5, Number: n, Data: "x"}); err != nil {
				t.Fatal(err)
			}
		}
		part(0)
		began := time.Now()
		time.AfterFunc(40*time.Second, func() { part(1) })
		if err := a.Snapshots.Take(); err != nil || time.Since(began) < 100*time.Second || time.Since(began) > 104*time.Second {
			t.Errorf("%v after %v, want success after 100s to 104s", err, time.Since(began))
		}
		if i := <-told; i.Err != nil || i.Zxid != a.zxid() || i.Bytes == 0 || i.Took != 0 {
			t.Errorf("the hook got %+v; want a snapshot at %v with a size, in no time", i, a.zxid())
		}
		part(0)
		said := make(chan error, 1)
		go func() { said <- a.Snapshots.Take() }()
		time.Sleep(time.Second)
		a.Close()
		if err := <-said; !errors.Is(err, state.ErrClosed) || len(told) > 0 {
			t.Errorf("as the member stops: %v, want ErrClosed and no snapshot", err)
		}
	}, func(p *plan) { p.Hooks.SnapshotDone = func(i SnapshotInfo) { told <- i } })
}

// The log from before a restart counts towards the next snapshot. Otherwise a
// member that restarts often would never take one.
func TestCompactsAfterRestarts(t *testing.T) {
	told := make(chan SnapshotInfo, 10)
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		grow := func(m *member) {
			for began := m.store.AppendedBytes(); m.store.AppendedBytes()-began < 12_000; {
				if err := m.write(ctx, "/x-"); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(2 * time.Second)
		}
		grow(b)
		if len(told) != 0 {
			t.Errorf("%d snapshots, want 0", len(told))
		}
		b = b.crash(t, network, 0)
		grow(b)
		if len(told) != 1 {
			t.Errorf("%d snapshots after a restart, want 1", len(told))
		}
		grow(b)
		if len(told) != 1 {
			t.Errorf("%d snapshots soon after the first, want 1", len(told))
		}
		grow(b)
		if len(told) != 2 {
			t.Errorf("%d snapshots in the end, want 2", len(told))
		}
	}, func(p *plan) {
		if p.ID == "b" {
			p.SnapshotBytes, p.Hooks.SnapshotDone = 20_000, func(i SnapshotInfo) { told <- i }
		}
	})
}
