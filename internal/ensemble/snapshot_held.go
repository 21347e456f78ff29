// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/state"
)

// A member without a disk needs a snapshot only when it has to send one to a
// peer, so it does not encode its snapshots in advance. Instead, it stores an
// empty snapshot for raft, and holds on to the frozen state in memory. This is
// called a held snapshot.
//
// A held snapshot is cheap, because it shares all unchanged data with the live
// tree. The member therefore takes one often, and keeps only a short log (D31).

const (
	// heldLogBytes is how much memory the log may take, by default, before the
	// next held snapshot is due.
	heldLogBytes = 4 << 20

	// These constants limit the memory of the recent log entries that are kept
	// after a snapshot. busyTrailingBytes applies while the log is growing, and
	// idleTrailingBytes once it has stopped growing.
	busyTrailingBytes = 32 << 20
	idleTrailingBytes = 1 << 20
)

var errSuperseded = errors.New("a newer snapshot has been installed")

// heldSnapshots is the snapshot store of a member without a disk. For the
// member's own snapshots, it keeps an empty placeholder in the underlying
// store, and the frozen state in the map held. A snapshot that is received from
// a leader is stored in encoded form, until the member's next own snapshot
// replaces it.
//
// Invariant: every empty snapshot in the underlying store has an entry in held.
type heldSnapshots struct {
	raft.SnapshotStore
	node *node
	log  raftstore.Retention

	mu    sync.Mutex           // guards the fields below
	held  map[string]*snapshot // by snapshot ID; only the newest one, except while hold runs
	index uint64               // the last log index that the newest held snapshot covers
}

func newHeldSnapshots(n *node) *heldSnapshots {
	return &heldSnapshots{
		SnapshotStore: n.store.Snapshots, node: n, log: raftstore.Retention{Store: n.store.Store},
		held: map[string]*snapshot{},
	}
}

// hold closes sink without writing to it, which stores an empty snapshot, and
// records s as the real content of that snapshot. It then releases the older
// snapshots.
func (h *heldSnapshots) hold(s *snapshot, sink raft.SnapshotSink) error {
	s.users.Add(1)
	h.mu.Lock()
	h.held[sink.ID()] = s
	h.mu.Unlock()
	if err := errors.Join(sink.Close(), h.node.store.Prune()); err != nil {
		return err
	}
	stored, err := h.List()
	if err != nil {
		return err
	}
	for _, old := range h.keepOnly(stored[0]) {
		old.Release()
	}
	if stored[0].ID != sink.ID() { // a newer snapshot was installed, so raft must not treat this one as the newest
		return errSuperseded
	}
	return nil
}

// keepOnly removes all held snapshots other than newest from h.held, and
// returns them so that the caller can release them.
func (h *heldSnapshots) keepOnly(newest *raft.SnapshotMeta) (others []*snapshot) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, s := range h.held {
		if id == newest.ID {
			h.index = newest.Index
		} else {
			delete(h.held, id)
			others = append(others, s)
		}
	}
	return others
}

// acquire returns the held snapshot with the given ID, or nil if there is none.
// The caller must call Release on the result.
func (h *heldSnapshots) acquire(id string) *snapshot {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.held[id]
	if s != nil {
		s.users.Add(1)
	}
	return s
}

// Open returns a reader for a snapshot. A held snapshot is encoded while it is
// being read. Raft announces a snapshot's size before sending it, so the first
// Open of a held snapshot encodes it one extra time to measure the size.
func (h *heldSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s := h.acquire(id)
	if s == nil {
		return h.SnapshotStore.Open(id)
	}
	meta, empty, err := h.SnapshotStore.Open(id)
	if err == nil {
		empty.Close()
		meta.Size, err = s.size()
	}
	if err != nil {
		s.Release()
		return nil, nil, err
	}
	r, w := io.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer s.Release()
		w.CloseWithError(raftstore.Protect(func() error { _, err := s.encode(w); return err }))
	}()
	return meta, &encoding{r, done}, nil
}

// encoding is the reader of a held snapshot, which a goroutine encodes into a
// pipe.
type encoding struct {
	*io.PipeReader
	done <-chan struct{}
}

// Close closes the pipe, and waits for the encoding goroutine to finish.
func (e *encoding) Close() error {
	err := e.PipeReader.Close()
	<-e.done
	return err
}

// due reports whether it is time for a new held snapshot, which is so in two
// cases:
//
//   - A new snapshot would free more bytes than the given limit. These are
//     either bytes of log, or bytes of old data that only the previous snapshot
//     still refers to.
//   - The newest snapshot came from a leader, and so is stored in encoded form.
func (h *heldSnapshots) due(limit int64) bool {
	n, covered := h.node, h.node.store.Covered()
	h.mu.Lock()
	received := covered > h.index
	var frozen *state.Frozen
	for _, s := range h.held {
		frozen = s.frozen
	}
	h.mu.Unlock()
	if received || n.applied.Load() <= covered {
		return received
	}
	var old int64
	if frozen != nil {
		n.machine.ReadAny(func(st *state.State) { old = frozen.Retained(st) })
	}
	return old > limit || h.log.Tail(covered+1, limit) > covered+1
}

// trim deletes the log entries that the newest snapshot covers, with two
// exceptions:
//
//   - Every member keeps up to trailingBytes of the most recent entries, in
//     case it becomes the leader.
//   - A leader keeps up to lagBytes of log for members that are behind. A
//     member that is installing a snapshot can then continue with the entries
//     that follow the snapshot.
func (h *heldSnapshots) trim(trailingBytes, lagBytes int64) error {
	n := h.node
	last, _ := n.store.LastIndex()
	trailing := h.log.Tail(last-min(last, trailingLogs)+1, trailingBytes)
	lacked := h.log.Tail(max(h.log.Replicated(), 1), lagBytes)
	return n.store.DeleteRange(0, min(trailing-1, lacked-1, n.store.Covered(), n.applied.Load()))
}

// runHeld is the main loop that replaces Snapshotter.run on a member without a
// disk.
func (s *Snapshotter) runHeld() {
	n, limit := s.node, s.node.cfg.SnapshotBytes
	if limit == 0 {
		limit = heldLogBytes
	}
	tick := time.NewTicker(time.Second)
	for appended := int64(0); ; {
		trailingBytes := int64(busyTrailingBytes)
		select {
		case <-tick.C:
			before := appended
			appended = n.store.AppendedBytes()
			if appended == before {
				trailingBytes = idleTrailingBytes
			}
		case <-s.held.log.Grown():
		case <-n.life.done():
			return
		}
		if s.held.due(limit) {
			s.Take() // the error is ignored, because Take logs it
		}
		done := trailingBytes == idleTrailingBytes && s.held.log.Replicated() >= n.applied.Load()
		s.space.compacting.lock()
		s.held.trim(trailingBytes, s.lagBytes()) // the error is ignored, because a failure stops the member
		s.space.compacting.unlock()
		if done {
			s.awaitApplied()
		}
	}
}
