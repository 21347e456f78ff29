// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport/memnet"
)

func withoutDisk(p *plan) { p.inMemory = true }

// fill creates znodes of 64 KiB, and waits until the members are idle.
func (m *member) fill(t *testing.T, prefix string, count int) {
	t.Helper()
	for i := range count {
		if _, err := m.Writes.Request(t.Context(), "create", filled(fmt.Sprint(prefix, i), 64<<10)); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(3 * time.Second)
	synctest.Wait() // the snapshotter ticks at this very moment
}

// storedBytes returns the size of the snapshots that a member has in encoded form.
func (m *member) storedBytes(t *testing.T) (bytes int64) {
	t.Helper()
	list, err := m.store.Snapshots.List()
	if err != nil || len(list) == 0 {
		t.Fatalf("%s has %d snapshots, %v; want at least one", m.cfg.ID, len(list), err)
	}
	for _, meta := range list {
		bytes += meta.Size
	}
	return bytes
}

func sameDigests(t *testing.T, members ...*member) {
	t.Helper()
	time.Sleep(10 * time.Second)
	digests := map[uint64][]string{}
	for _, m := range members {
		m.plainMachine.ReadAny(func(st *state.State) { digests[st.Digest()] = append(digests[st.Digest()], m.cfg.ID) })
	}
	if len(digests) != 1 {
		t.Fatalf("the states differ: %v", digests)
	}
}

// A held snapshot reaches a new member, which then holds one in its place, and can pass that on (D31).
func TestHeldSnapshotIsPassedOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		join := func(id string) *member {
			m := open(t, plan{Config: Config{ID: id, Join: []string{"a"}, Transport: network.Host(id)}, inMemory: true})
			time.Sleep(10 * time.Second)
			return m
		}
		a := several(t, t.Context(), network, "a", withoutDisk)[0]
		a.fill(t, "/a", 80)
		b := join("b")
		if err := a.Membership.Transfer(t.Context(), "op", "b"); err != nil {
			t.Fatal(err)
		}
		c := join("c")
		sameDigests(t, a, b, c)
		if a.stats.SnapshotsSent.Load() == 0 || b.stats.SnapshotsSent.Load() == 0 {
			t.Errorf("a has sent %d snapshots, b %d; want at least one each", a.stats.SnapshotsSent.Load(), b.stats.SnapshotsSent.Load())
		}
		for _, m := range []*member{a, b, c} {
			if n := m.storedBytes(t); n != 0 {
				t.Errorf("%s keeps %d bytes of snapshots, want 0", m.cfg.ID, n)
			}
		}
	})
}

// Only the leader keeps the log that a member lacks, and only until that member has it.
func TestLogInMemoryWaitsForMembers(t *testing.T) {
	testsize.SkipByDefault(t, "it writes much")
	synctest.Test(t, func(t *testing.T) {
		const many, short = 2 * trailingLogs, heldLogBytes + idleTrailingBytes
		network := memnet.New(1)
		a, b, c := three(t, t.Context(), network, withoutDisk)
		network.Isolate("c")
		a.fill(t, "/a", many)
		if a.store.LogBytes() < many*64<<10 || b.store.LogBytes() > short {
			t.Errorf("the leader keeps %d bytes, the follower %d; want at least %d and at most %d", a.store.LogBytes(), b.store.LogBytes(), many*64<<10, short)
		}
		network.Heal()
		time.Sleep(10 * time.Second)
		sameDigests(t, a, b, c)
		if sent := a.stats.SnapshotsSent.Load(); sent != 0 {
			t.Errorf("%d snapshots were sent, want 0", sent)
		}
		for _, m := range []*member{a, b, c} {
			if n := m.store.LogBytes(); n > short {
				t.Errorf("%s keeps %d bytes, want at most %d", m.cfg.ID, n, short)
			}
		}
	})
}

// A held snapshot that is being sent stays what it was, even once a newer one has replaced it.
func TestHeldSnapshotOutlivesItsSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := several(t, t.Context(), memnet.New(1), "a", withoutDisk)[0]
		m.fill(t, "/a", 4)
		var want uint64
		m.plainMachine.ReadAny(func(st *state.State) { want = st.Digest() })
		if err := m.Snapshots.Take(); err != nil {
			t.Fatal(err)
		}
		list, _ := m.store.Snapshots.List()
		held := m.Snapshots.held.held[list[0].ID]
		meta, whole, err := m.store.Snapshots.Open(list[0].ID)
		_, unread, err2 := m.store.Snapshots.Open(list[0].ID)
		if err := errors.Join(err, err2); err != nil {
			t.Fatal(err)
		}
		_, err = m.Writes.Request(t.Context(), "delete", request(state.Op{Kind: state.Delete, Path: "/a3", Version: -1}))
		if err := errors.Join(err, m.Snapshots.Take(), unread.Close()); err != nil {
			t.Fatal(err)
		}
		data := &io.LimitedReader{R: whole, N: meta.Size}
		if st, err := state.ReadSnapshot(data); err != nil || st.Digest() != want || data.N != 0 {
			t.Errorf("%v, and %d bytes are missing; want the same state, read to its end", err, data.N)
		}
		if err := whole.Close(); err != nil || held.users.Load() != 0 {
			t.Errorf("%v, and %d users are left; want no error and none", err, held.users.Load())
		}
		if _, _, err := m.store.Snapshots.Open(list[0].ID); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the replaced one is opened: %v, want fs.ErrNotExist", err)
		}
	})
}

// A snapshot that ends before one that was installed meanwhile fails, so that raft does not go back to it.
func TestHeldSnapshotIsSuperseded(t *testing.T) {
	m := unstarted(t)
	h := newHeldSnapshots(m.node)
	begin := func(index uint64) raft.SnapshotSink {
		sink, err := h.Create(raft.SnapshotVersionMax, index, 1, raft.Configuration{}, 0, nil)
		if err != nil {
			t.Fatal(err)
		}
		return sink
	}
	own, received := begin(5), begin(9)
	if _, err := received.Write([]byte("state")); errors.Join(err, received.Close()) != nil {
		t.Fatal(err)
	}
	s := &snapshot{owner: m.Snapshots, frozen: m.plainMachine.Freeze()}
	if err := h.hold(s, own); !errors.Is(err, errSuperseded) || s.users.Load() != 0 {
		t.Errorf("%v, with %d users; want errSuperseded and none", err, s.users.Load())
	}
	if !h.due(heldLogBytes) {
		t.Error("due is false for the installed snapshot, want true")
	}
}
