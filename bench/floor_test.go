// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"net"
	"sync"
	"testing"

	"github.com/zk/zk/internal/util/codec"
)

// floor is a process of a minimal program that replicates writes: it sends a
// batch to the leader and on to each follower, flushes three logs, sends commit
// notices, and stores the values. It has no sessions, watches, change feed,
// snapshots, elections or timeouts. Process 0 leads.
//
// It also knows how many callers there are, so every batch is full at once.
type floor struct {
	self   int
	order  ordering
	peers  []*floorConn // the leader's followers, or a follower's leader
	leader *floorConn   // for a follower's batches

	gathering sync.Mutex // guards the leader's next entry
	entry     []byte
	origins   int // a bit for each process that has a batch in entry

	mu      sync.Mutex // guards the fields below
	job     *floorSession
	pending []chan struct{} // of this process's batches, the oldest first
	values  floorStore
	locks   map[string]*floorLock
}

// floorLock is a lock whose contenders get it in order.
type floorLock struct {
	line  []int           // the process of each contender
	local []chan struct{} // of this process's contenders that wait
}

// The requests of a batch.
const (
	floorSet byte = iota
	floorAcquire
	floorRelease
)

// floorOverlap is the size above which overlapping batches is faster than
// sharing an entry.
const floorOverlap = 32 << 10

// submit sends a batch, and closes done once this process has applied it. With
// share, the leader waits for a batch of every process.
func (f *floor) submit(batch []byte, share bool, done chan struct{}) {
	f.mu.Lock()
	f.pending = append(f.pending, done)
	f.mu.Unlock()
	head := codec.AppendUvarint([]byte{byte(f.self)}, uint64(len(batch)))
	if f.self == 0 {
		f.gather(append(head, batch...), share)
	} else {
		f.leader.send(floorForward, codec.AppendBool(nil, share), head, batch)
	}
}

// gather adds a batch to the leader's next entry, and proposes that if it is full.
func (f *floor) gather(batch []byte, share bool) {
	f.gathering.Lock()
	defer f.gathering.Unlock()
	f.origins |= 1 << batch[0]
	if f.entry == nil {
		f.entry = batch
	} else {
		f.entry = append(f.entry, batch...)
	}
	if !share || f.origins == 1<<members-1 {
		f.order.propose(f.entry)
		f.entry, f.origins = nil, 0
	}
}

// apply applies a committed entry.
func (f *floor) apply(index uint64, entry []byte) {
	if f.self == 0 {
		for _, p := range f.peers {
			p.send(floorNotice, codec.AppendUvarint(nil, index))
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for batches := codec.NewReader(entry); batches.Len() > 0; {
		origin := int(batches.Byte())
		for r := codec.NewReader(batches.Bytes()); r.Len() > 0; {
			if kind, request := r.Byte(), r.Bytes(); kind == floorSet {
				f.values.apply(request)
			} else {
				f.lockAt(string(request)).apply(kind, origin, f.self)
			}
		}
		if origin == f.self {
			close(f.pending[0])
			f.pending = f.pending[1:]
		}
	}
}

// apply adds a contender of origin to the wait queue, or removes the holder.
func (l *floorLock) apply(kind byte, origin, self int) {
	if kind == floorAcquire {
		l.line = append(l.line, origin)
	} else {
		l.line = l.line[1:]
	}
	if moved := kind == floorRelease || len(l.line) == 1; moved && len(l.line) > 0 && l.line[0] == self {
		close(l.local[0])
		l.local = l.local[1:]
	}
}

// lockAt returns the lock of a path. The caller holds mu.
func (f *floor) lockAt(path string) *floorLock {
	if f.locks[path] == nil {
		f.locks[path] = &floorLock{}
	}
	return f.locks[path]
}

// connect returns the same session to all callers of a job.
func (f *floor) connect(ctx context.Context, _ string) (session, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.job == nil || f.job.ctx != ctx {
		f.job = newFloorSession(ctx, f)
	}
	return f.job, nil
}

func (f *floor) close()      {}
func (f *floor) leads() bool { return f.self == 0 }

// floorSession packs the requests of its callers into batches.
type floorSession struct {
	session // has no queue

	ctx     context.Context
	f       *floor
	writers int // each has created a znode

	mu       sync.Mutex // guards the next batch
	batch    []byte
	requests int
	done     chan struct{}
}

func newFloorSession(ctx context.Context, f *floor) *floorSession {
	return &floorSession{ctx: ctx, f: f, done: make(chan struct{})}
}

// request returns once this process has applied a request. The last writer to
// come sends the batch.
func (s *floorSession) request(kind byte, request []byte) error {
	s.mu.Lock()
	done := s.done
	s.batch = codec.AppendBytes(append(s.batch, kind), request)
	s.requests++
	if s.requests >= s.writers {
		s.f.submit(s.batch, s.requests > 1 && len(s.batch) < floorOverlap, done)
		s.batch, s.requests, s.done = s.batch[:0], 0, make(chan struct{})
	}
	s.mu.Unlock()
	return s.await(done)
}

func (s *floorSession) await(done chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
}

func (s *floorSession) close()              {}
func (s *floorSession) create(string) error { s.writers++; return nil }

func (s *floorSession) set(path string, value []byte) error {
	return s.request(floorSet, s.f.values.encode(path, value))
}

func (s *floorSession) lock(path string) func() error {
	return func() error {
		granted := make(chan struct{})
		s.f.mu.Lock()
		l := s.f.lockAt(path)
		l.local = append(l.local, granted)
		s.f.mu.Unlock()
		if err := s.request(floorAcquire, []byte(path)); err != nil {
			return err
		}
		if err := s.await(granted); err != nil {
			return err
		}
		return s.request(floorRelease, []byte(path))
	}
}

// floorClients is a process whose lone caller writes through a floor's port.
type floorClients struct{}

func (floorClients) close() {}

func (floorClients) connect(_ context.Context, addr string) (session, error) {
	c, err := net.Dial("tcp", addr)
	return floorClient{conn: newFloorConn(c)}, err
}

type floorClient struct {
	session // only writes
	conn    *floorConn
}

func (c floorClient) close()              { c.conn.Close() }
func (c floorClient) create(string) error { return nil }

func (c floorClient) set(path string, value []byte) error {
	c.conn.send(floorWrite, codec.AppendString(nil, path), value)
	_, _, err := c.conn.receive()
	return err
}

// BenchmarkFloor shows what raft and the tree cost the floor. "floor without tree"
// keeps its values in a map, and "floor without raft" has neither.
func BenchmarkFloor(b *testing.B) {
	compare(b, workloads[:6], 12, startContestants(b, "zk", "floor", "floor without tree", "floor without raft", "ZooKeeper"))
}

func TestFloor(t *testing.T) {
	for _, r := range startContestants(t, "floor", "floor without tree", "floor without raft", "floor's clients") {
		for turn, w := range workloads {
			if r.can(w) {
				r.try(t, w, turn)
			}
		}
	}
}
