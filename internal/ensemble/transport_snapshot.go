// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// This file limits how many snapshots the leader sends at a time (D57). Raft
// sends a snapshot simultaneously to all members that need one. When many
// members join, those transfers would saturate the leader's network link and
// CPUs, and would all finish late. An observer must therefore wait for one of a
// few slots before it is sent a snapshot. A voter does not wait, because it may
// be needed for the quorum.

const (
	// maxSnapshotSends is the number of slots, and so of observers that are
	// sent a snapshot at the same time.
	maxSnapshotSends = 2

	// minSendRate is how many bytes per second an observer must receive to keep
	// its slot. A slower observer gives up its slot, and receives the rest of
	// the snapshot without one. Such a transfer costs the leader little, and
	// would otherwise hold up the waiting observers.
	minSendRate = 1 << 20
)

var errNotOpened = errors.New("the snapshot is read before it has a slot")

// sendableSnapshots wraps the snapshot store that raft uses. A leader opens a
// snapshot only to send it, so the wrapper defers the opening until the
// receiver has a slot. By that time there may be a newer snapshot, and the log
// entries that follow the older one may have been compacted.
type sendableSnapshots struct {
	raft.SnapshotStore
	node *node
}

// Open returns a deferredSnapshot if this member is the leader. Otherwise it
// opens the snapshot in the underlying store.
func (s sendableSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if s.node.life.booting() || s.node.raft.State() != raft.Leader {
		return s.SnapshotStore.Open(id)
	}
	d := &deferredSnapshot{store: s.SnapshotStore}
	return &d.meta, d, nil
}

// deferredSnapshot is a snapshot reader that is not yet bound to a snapshot.
// Its open method binds it to whichever snapshot is the newest at that time.
type deferredSnapshot struct {
	store raft.SnapshotStore
	meta  raft.SnapshotMeta // set by open; raft reads it afterwards to learn what was sent
	data  io.ReadCloser     // nil before open and after Close
}

// open opens the newest snapshot, and updates args to describe that snapshot.
func (d *deferredSnapshot) open(args *raft.InstallSnapshotRequest) error {
	stored, err := d.store.List()
	if err != nil || len(stored) == 0 {
		return errors.Join(errors.New("no snapshot to send"), err)
	}
	meta, data, err := d.store.Open(stored[0].ID)
	if err != nil {
		return err
	}
	d.meta, d.data = *meta, data
	args.SnapshotVersion, args.Size = meta.Version, meta.Size
	args.LastLogIndex, args.LastLogTerm = meta.Index, meta.Term
	args.Configuration, args.ConfigurationIndex = raft.EncodeConfiguration(meta.Configuration), meta.ConfigurationIndex
	return nil
}

func (d *deferredSnapshot) Read(p []byte) (int, error) {
	if d.data == nil {
		return 0, errNotOpened
	}
	return d.data.Read(p)
}

// Close closes the snapshot if it is open. It is safe to call Close twice.
func (d *deferredSnapshot) Close() error {
	data := d.data
	d.data = nil
	if data == nil {
		return nil
	}
	return data.Close()
}

// InstallSnapshot sends the newest snapshot to a member. If the member is an
// observer, InstallSnapshot first waits for a free slot.
func (t *transport) InstallSnapshot(
	id raft.ServerID, addr raft.ServerAddress,
	args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	deferred, ok := data.(*deferredSnapshot)
	if !ok {
		// sendableSnapshots returns a deferredSnapshot only on the leader, so
		// this member had already lost its leadership when raft opened the
		// snapshot.
		return errNotLeader
	}
	freeSlot, err := t.awaitSlot(string(id), args.Term)
	if err != nil {
		return err
	}
	defer freeSlot()
	laggards, began := &t.node.laggards, time.Now()
	laggards.advance(string(id), t.node.store.Covered(), began, 0)
	defer func() {
		if !resp.Success || args.LastLogIndex+maxLag >= t.node.raft.LastIndex() {
			laggards.drop(string(id))
		}
	}()
	if err := deferred.open(args); err != nil {
		return err
	}
	defer deferred.Close()                // raft would close it only after the slot has been passed on
	if t.node.store.Term() != args.Term { // the snapshot may have come from a later leader
		return errNotLeader
	}
	paced := &pacedReader{r: deferred, tooSlow: time.AfterFunc(time.Second, freeSlot)}
	paced.sent = func(bytes int) { laggards.advance(string(id), args.LastLogIndex, began, int64(bytes)) }
	defer paced.tooSlow.Stop()
	if err = t.RaftTransport.InstallSnapshot(id, addr, args, resp, paced); err == nil && resp.Success {
		t.stats.SnapshotsSent.Add(1)
	}
	return err
}

// awaitSlot blocks until a slot for sending a snapshot is free, and returns a
// function that frees the slot again. That function may be called more than
// once. A voter needs no slot, so awaitSlot also returns as soon as it finds
// that id is a voter. It returns errNotLeader if this member is no longer the
// leader of id in the given term.
func (t *transport) awaitSlot(id string, term uint64) (end func(), _ error) {
	n := t.node
	for !n.isVoter(id) {
		select {
		case t.slots <- struct{}{}:
			return sync.OnceFunc(func() { <-t.slots }), nil
		case <-time.After(time.Second):
		case <-n.life.done():
			return nil, errNotLeader
		}
		if !n.leads(id, term) {
			return nil, errNotLeader
		}
	}
	return func() {}, nil
}

// pacedReader detects a slow snapshot transfer. It resets the timer tooSlow to
// one second whenever another minSendRate bytes have been read, so the timer
// fires only if the transfer falls below that rate.
type pacedReader struct {
	r       io.Reader
	sent    func(bytes int)
	tooSlow *time.Timer
	read    int // bytes read since the timer was last reset
}

func (p *pacedReader) Read(b []byte) (int, error) {
	k, err := p.r.Read(b)
	p.sent(k)
	p.read += k
	if p.read >= minSendRate {
		p.read = 0
		p.tooSlow.Reset(time.Second)
	}
	return k, err
}
