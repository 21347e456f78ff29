// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"fmt"
	"sync"

	"github.com/hashicorp/raft"
	"github.com/zk/zk"
)

// moment is a step of a snapshot's installation, or of the entries behind it,
// as the member's disk sees it.
type moment int

const (
	snapshotBegun moment = iota
	snapshotPart
	snapshotStored
	firstEntries
	moreEntries
	moments int = iota
)

func (m moment) String() string {
	return [...]string{"the snapshot is begun", "a part of it is stored", "it is stored", "the first entries behind it are stored", "more entries are stored"}[m]
}

// taps report when a member's disk reaches a moment.
type taps struct {
	mu   sync.Mutex
	open map[int]*tap
}

// tap waits for one member's disk to reach a moment. The member does not reply
// to the leader until do returns.
type tap struct {
	at      moment
	do      func()
	reached chan struct{}
	stored  int // appends after the snapshot; -1: it is not installed yet
}

func newTaps() *taps { return &taps{open: map[int]*tap{}} }

// await has do run at a moment of the next snapshot that member i receives. It
// closes the returned channel then.
func (t *taps) await(i int, at moment, do func()) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open[i] = &tap{at: at, do: do, reached: make(chan struct{}), stored: -1}
	return t.open[i].reached
}

// saw notes that a member's disk has done something.
func (t *taps) saw(i int, what moment) {
	t.mu.Lock()
	p := t.open[i]
	hit := p != nil && p.isLocked(what)
	if hit {
		delete(t.open, i)
	}
	t.mu.Unlock()
	if hit {
		p.do()
		close(p.reached)
	}
}

func (p *tap) isLocked(what moment) bool {
	switch {
	case what == snapshotStored:
		p.stored = 0
	case what == firstEntries && p.stored < 0: // they do not follow a snapshot
		return false
	case what == firstEntries:
		p.stored++
		if p.stored > 1 {
			what = moreEntries
		}
	}
	return what == p.at
}

func (t *taps) configure(i int, cfg *zk.Config) {
	saw := func(what moment) { t.saw(i, what) }
	cfg.Storage.Log = tappedLog{cfg.Storage.Log, saw}
	cfg.Storage.Snapshots = tappedSnapshots{cfg.Storage.Snapshots, saw}
}

type tappedLog struct {
	raft.LogStore
	saw func(moment)
}

func (l tappedLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

func (l tappedLog) StoreLogs(es []*raft.Log) error {
	err := l.LogStore.StoreLogs(es)
	l.saw(firstEntries)
	return err
}

type tappedSnapshots struct {
	raft.SnapshotStore
	saw func(moment)
}

func (s tappedSnapshots) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, t raft.Transport) (raft.SnapshotSink, error) {
	k, err := s.SnapshotStore.Create(v, index, term, c, at, t)
	if err != nil {
		return nil, fmt.Errorf("tapped: %w", err)
	}
	s.saw(snapshotBegun)
	return tappedSink{k, s.saw}, nil
}

type tappedSink struct {
	raft.SnapshotSink
	saw func(moment)
}

func (k tappedSink) Write(p []byte) (int, error) {
	n, err := k.SnapshotSink.Write(p)
	k.saw(snapshotPart)
	return n, err
}

func (k tappedSink) Close() error {
	err := k.SnapshotSink.Close()
	k.saw(snapshotStored)
	return err
}
