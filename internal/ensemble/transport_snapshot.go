// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Raft sends a snapshot to all members that need one at once. When a fleet grows,
// they would fill the leader's link and processors, and all arrive late. So
// observers wait for a slot (D57). Voters do not, since a quorum may need them.

const (
	// maxSnapshotSends is how many observers get a snapshot at a time.
	maxSnapshotSends = 2

	// minSendRate is how many bytes an observer must take in a second to keep its
	// slot. A slower one gets the rest without a slot: it costs the leader little,
	// and would hold up the others.
	minSendRate = 1 << 20
)

var errNotOpened = errors.New("the snapshot is read before it has a slot")

// sendableSnapshots is the store of snapshots as raft sees it. A leader opens a
// snapshot only to send it, and that is put off until the receiver has a slot. By then
// there may be a newer one, and the log may no longer continue the older.
type sendableSnapshots struct {
	raft.SnapshotStore
	node *node
}

// Open returns a deferredSnapshot on a leader.
func (s sendableSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if s.node.life.booting() || s.node.raft.State() != raft.Leader {
		return s.SnapshotStore.Open(id)
	}
	d := &deferredSnapshot{store: s.SnapshotStore}
	return &d.meta, d, nil
}

// deferredSnapshot stands for whichever snapshot is the newest when open is called.
type deferredSnapshot struct {
	store raft.SnapshotStore
	meta  raft.SnapshotMeta // raft reads from it what was sent
	data  io.ReadCloser     // nil unless it is open
}

// open opens the newest snapshot, and makes args describe it.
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

// Close may be called twice.
func (d *deferredSnapshot) Close() error {
	data := d.data
	d.data = nil
	if data == nil {
		return nil
	}
	return data.Close()
}

// InstallSnapshot sends a snapshot once the member has a slot.
func (t *transport) InstallSnapshot(
	id raft.ServerID, addr raft.ServerAddress,
	args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	deferred, ok := data.(*deferredSnapshot)
	if !ok {
		// Only a leader gets a deferredSnapshot. So this member no longer led
		// when raft opened the snapshot.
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
	defer deferred.Close()                // raft would close it only after the next member has got the slot
	if t.node.store.Term() != args.Term { // the snapshot may be another leader's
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

// awaitSlot waits for as long as id is an observer that this member leads in term.
// end may be called more than once.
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

// pacedReader puts off a timer by a second for each minSendRate bytes that are read.
type pacedReader struct {
	r       io.Reader
	sent    func(bytes int)
	tooSlow *time.Timer
	read    int // since the timer was last set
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
