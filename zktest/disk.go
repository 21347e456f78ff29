// SPDX-License-Identifier: Apache-2.0

package zktest

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk"
)

// disk is a member's simulated disk, which is kept in memory. Everything that a
// call has written by the time it returns survives a crash. After a crash, the
// crashed incarnation of the member can no longer write to the disk. While the
// member is paused, its calls to the disk block.
type disk struct {
	mu          sync.Mutex // guards all fields, so that a copy of the disk is consistent
	stored      content
	incarnation int           // identifies the only mount that may use the disk
	paused      chan struct{} // not nil while paused; closed by resume
	slow        time.Duration // how long each write takes
	stallUntil  time.Time     // no write finishes before this time
	changed     chan struct{} // closed and replaced when stallUntil or incarnation changes
	size        int64         // capacity in bytes; 0 for no limit
}

// content is the data that is stored on a disk.
type content struct {
	log    *raft.InmemStore
	values map[string][]byte // the stable store: raft's term and vote, and the member's identity
	snaps  []snapshot        // the two newest complete snapshots, newest first
	made   int               // how many snapshots have been started

	logBytes     int64 // the size of the log
	partialBytes int64 // the size of the incomplete snapshots
}

// used returns the total size of the log and the snapshots, in bytes.
func (c *content) used() int64 {
	n := c.logBytes + c.partialBytes
	for _, s := range c.snaps {
		n += int64(len(s.data))
	}
	return n
}

// entryBytes returns the size of a log entry on the disk, including its index
// and term.
func entryBytes(l *raft.Log) int64 { return int64(len(l.Data)+len(l.Extensions)) + 16 }

type snapshot struct {
	meta raft.SnapshotMeta
	data []byte
}

func newDisk() *disk {
	return &disk{stored: content{log: raft.NewInmemStore(), values: map[string][]byte{}}, changed: make(chan struct{})}
}

// copy returns a copy of c that later writes do not affect. The copy shares the
// bytes of entries, values and snapshots with c, because those are never
// modified.
func (c content) copy() (content, error) {
	c.values, c.snaps = maps.Clone(c.values), slices.Clone(c.snaps)
	from := c.log
	c.log = raft.NewInmemStore()
	first, _ := from.FirstIndex()
	last, _ := from.LastIndex()
	for i := first; i <= last && i > 0; i++ {
		var l raft.Log
		if err := from.GetLog(i, &l); err != nil {
			return c, err
		}
		if err := c.log.StoreLog(&l); err != nil {
			return c, err
		}
	}
	return c, nil
}

func (d *disk) copy() (content, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.stored.copy()
}

// restore replaces the disk's content with a copy of old.
func (d *disk) restore(old content) error {
	now, err := old.copy()
	if err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stored = now
	d.incarnation++ // the earlier incarnation must not write to the restored disk
	return nil
}

func (d *disk) slowDown(by time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.slow = by
}

func (d *disk) stall(length time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stallUntil = time.Now().Add(length)
	d.wakeLocked()
}

func (d *disk) wakeLocked() {
	close(d.changed)
	d.changed = make(chan struct{})
}

func (d *disk) resize(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.size = bytes
}

func (d *disk) used() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.stored.used()
}

// checkSpaceLocked returns ENOSPC, as a real volume would, if the disk has no
// room for the given number of additional bytes.
func (d *disk) checkSpaceLocked(bytes int64) error {
	if d.size > 0 && d.stored.used()+bytes > d.size {
		return fmt.Errorf("zktest: %w", syscall.ENOSPC)
	}
	return nil
}

// open returns the stores for a new incarnation of the member. The stores of
// earlier incarnations stop working.
func (d *disk) open() zk.Storage {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.incarnation++
	d.stored.partialBytes = 0 // a member removes incomplete snapshots when it opens
	m := &mount{disk: d, incarnation: d.incarnation}
	return zk.Storage{Log: m, Stable: m, Snapshots: &mountSnapshots{m}}
}

func (d *disk) crash() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.incarnation++
	d.resumeLocked()
	d.wakeLocked()
}

func (d *disk) pause() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.paused == nil {
		d.paused = make(chan struct{})
	}
}

func (d *disk) resume() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.resumeLocked()
}

func (d *disk) resumeLocked() {
	if d.paused != nil {
		close(d.paused)
		d.paused = nil
	}
}

var errCrashed = errors.New("zktest: the member has crashed")

// mount gives one incarnation of a member access to the disk. It implements
// raft's log store and stable store.
type mount struct {
	disk        *disk
	incarnation int
}

// Paused reports whether the test has paused the member. The member checks this
// so that it does not mistake the blocked calls for a broken disk.
func (m *mount) Paused() bool {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	return m.disk.paused != nil
}

// do waits while the disk is paused, and then calls fn with the disk's content.
// It returns errCrashed instead if this incarnation has crashed.
func (m *mount) do(fn func(*content) error) error {
	d := m.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	for d.incarnation == m.incarnation && d.paused != nil {
		paused := d.paused
		d.mu.Unlock()
		<-paused
		d.mu.Lock()
	}
	if d.incarnation != m.incarnation {
		return errCrashed
	}
	return fn(&d.stored)
}

// write is like do, for calls that modify the disk. It first waits for any
// simulated delay. If the member crashes during that wait, nothing is written.
func (m *mount) write(fn func(*content) error) error {
	m.awaitWrite()
	return m.do(fn)
}

// awaitWrite waits for as long as the disk is slow or stalled, or until a crash.
func (m *mount) awaitWrite() {
	d := m.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	for done := time.Now().Add(d.slow); d.incarnation == m.incarnation; {
		left, changed := max(time.Until(done), time.Until(d.stallUntil)), d.changed
		if left <= 0 {
			return
		}
		d.mu.Unlock()
		select {
		case <-time.After(left):
		case <-changed:
		}
		d.mu.Lock()
	}
}

func (m *mount) FirstIndex() (i uint64, err error) {
	err = m.do(func(c *content) error { i, err = c.log.FirstIndex(); return err })
	return i, err
}

func (m *mount) LastIndex() (i uint64, err error) {
	err = m.do(func(c *content) error { i, err = c.log.LastIndex(); return err })
	return i, err
}

func (m *mount) GetLog(i uint64, l *raft.Log) error {
	return m.do(func(c *content) error { return c.log.GetLog(i, l) })
}

func (m *mount) StoreLog(l *raft.Log) error { return m.StoreLogs([]*raft.Log{l}) }

func (m *mount) StoreLogs(logs []*raft.Log) error {
	var bytes int64
	for _, l := range logs {
		bytes += entryBytes(l)
	}
	return m.write(func(c *content) error {
		if err := m.disk.checkSpaceLocked(bytes); err != nil {
			return err
		}
		c.logBytes += bytes
		return c.log.StoreLogs(logs)
	})
}

func (m *mount) DeleteRange(min, max uint64) error {
	return m.write(func(c *content) error {
		for i := min; i <= max; i++ {
			var l raft.Log
			if c.log.GetLog(i, &l) == nil {
				c.logBytes -= entryBytes(&l)
			}
		}
		return c.log.DeleteRange(min, max)
	})
}

func (m *mount) Set(k, v []byte) error {
	v = bytes.Clone(v)
	return m.write(func(c *content) error {
		c.values[string(k)] = v
		return nil
	})
}

func (m *mount) Get(k []byte) (v []byte, err error) {
	err = m.do(func(c *content) error {
		v = c.values[string(k)]
		return nil
	})
	return v, err
}

func (m *mount) SetUint64(k []byte, v uint64) error {
	return m.Set(k, binary.BigEndian.AppendUint64(nil, v))
}

func (m *mount) GetUint64(k []byte) (uint64, error) {
	b, err := m.Get(k)
	if err != nil || b == nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(b), nil
}

type mountSnapshots struct{ mount *mount }

// Free returns the number of free bytes, and whether the disk has a limited
// capacity. Like a real volume, it responds immediately even while writes are
// blocked.
func (s *mountSnapshots) Free() (bytes int64, ok bool) {
	d := s.mount.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	return max(d.size-d.stored.used(), 0), d.size > 0
}

// Prune removes all snapshots but the newest.
func (s *mountSnapshots) Prune() error {
	return s.mount.write(func(c *content) error {
		c.snaps = c.snaps[:min(1, len(c.snaps))]
		return nil
	})
}

func (s *mountSnapshots) Create(
	v raft.SnapshotVersion, index, term uint64, conf raft.Configuration, at uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	k := &sink{mount: s.mount}
	err := s.mount.do(func(c *content) error {
		c.made++
		k.meta = raft.SnapshotMeta{
			Version: v, ID: fmt.Sprintf("%d-%d-%d", term, index, c.made), Index: index, Term: term,
			Configuration: conf, ConfigurationIndex: at,
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return k, nil
}

func (s *mountSnapshots) List() (metas []*raft.SnapshotMeta, err error) {
	err = s.mount.do(func(c *content) error {
		for _, one := range c.snaps {
			metas = append(metas, &one.meta)
		}
		return nil
	})
	return metas, err
}

func (s *mountSnapshots) Open(id string) (meta *raft.SnapshotMeta, data io.ReadCloser, err error) {
	err = s.mount.do(func(c *content) error {
		for _, one := range c.snaps {
			if one.meta.ID == id {
				meta, data = &one.meta, io.NopCloser(bytes.NewReader(one.data))
				return nil
			}
		}
		return fmt.Errorf("zktest: no snapshot %q", id)
	})
	return meta, data, err
}

// sink collects the data of one snapshot. The snapshot becomes visible when the
// sink is closed.
type sink struct {
	mount *mount
	meta  raft.SnapshotMeta
	data  []byte
	done  bool
}

func (s *sink) Write(p []byte) (int, error) {
	err := s.mount.write(func(c *content) error {
		if err := s.mount.disk.checkSpaceLocked(int64(len(p))); err != nil {
			return err
		}
		c.partialBytes += int64(len(p))
		s.data = append(s.data, p...)
		return nil
	})
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

func (s *sink) Close() error {
	if s.done {
		return nil
	}
	s.done = true
	return s.mount.write(func(c *content) error {
		s.meta.Size = int64(len(s.data))
		c.partialBytes -= s.meta.Size
		c.snaps = append([]snapshot{{s.meta, s.data}}, c.snaps...)
		// An older snapshot may be completed after a newer one.
		slices.SortStableFunc(c.snaps, func(a, b snapshot) int {
			return cmp.Or(cmp.Compare(b.meta.Term, a.meta.Term), cmp.Compare(b.meta.Index, a.meta.Index))
		})
		c.snaps = c.snaps[:min(2, len(c.snaps))]
		return nil
	})
}

func (s *sink) ID() string { return s.meta.ID }

func (s *sink) Cancel() error {
	if s.done {
		return nil
	}
	s.done = true
	d := s.mount.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.incarnation == s.mount.incarnation {
		d.stored.partialBytes -= int64(len(s.data))
	}
	return nil
}
