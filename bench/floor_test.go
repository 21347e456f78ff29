// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/raftstore"
)

// floor is the least that a replicated write needs: a message to the leader, one
// to each follower and back, a flush of all three logs, and a commit notice. It
// has no state, no elections and no timeouts, and takes one write at a time.
// Process 0 leads.
type floor struct {
	session // has only what a writer calls

	self      int
	log       *raftstore.Segments
	peers     []net.Conn
	flush     chan struct{} // the leader's own log has another entry
	committed chan struct{} // the write of this process

	mu     sync.Mutex // guards the leader's fields below
	last   int
	stored [members]int
	origin byte // of the last write
}

// A message is its kind and the origin of the write. Those with an entry are
// about as long as zk's for a value of 100 bytes.
const (
	floorForward byte = iota
	floorAppend
	floorAck
	floorNotice

	floorMessage = 200
)

func (s setup) openFloor() (place, error) {
	log, err := raftstore.OpenSegments(s.Dir, raft.NewInmemStore())
	if err != nil {
		return nil, err
	}
	f := &floor{self: s.N, log: log, flush: make(chan struct{}, 1<<10), committed: make(chan struct{}, 1)}
	if f.peers, err = s.connectFloor(); err != nil {
		return nil, err
	}
	for i, c := range f.peers {
		go f.serve(i+1, c)
	}
	go func() {
		for range f.flush {
			f.store()
			f.count(0)
		}
	}()
	return f, nil
}

// connectFloor returns the leader's connections to the followers, or a follower's
// to the leader.
func (s setup) connectFloor() (peers []net.Conn, err error) {
	if s.N > 0 {
		for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
			if c, err := net.Dial("tcp", s.Peers[0]); err == nil || time.Since(began) > time.Minute {
				return []net.Conn{c}, err
			}
		}
	}
	l, err := net.Listen("tcp", s.Peers[0])
	if err != nil {
		return nil, err
	}
	defer l.Close()
	peers = make([]net.Conn, members-1)
	for i := 0; i < len(peers) && err == nil; i++ {
		peers[i], err = l.Accept()
	}
	return peers, err
}

// serve handles the messages of a peer until that ends.
func (f *floor) serve(peer int, c net.Conn) {
	for m := make([]byte, floorMessage); ; {
		if _, err := io.ReadFull(c, m); err != nil {
			return
		}
		switch m[0] {
		case floorForward:
			f.propose(m[1])
		case floorAppend:
			f.store()
			f.send(floorAck, 0)
		case floorAck:
			f.count(peer)
		case floorNotice:
			f.notice(m[1])
		}
	}
}

// send ignores errors: the processes end one by one, and a benchmark that loses
// one earlier gets no result.
func (f *floor) send(kind, origin byte) {
	m := [floorMessage]byte{kind, origin}
	for _, c := range f.peers {
		c.Write(m[:])
	}
}

func (f *floor) store() {
	last, _ := f.log.LastIndex()
	if err := f.log.StoreLog(&raft.Log{Index: last + 1, Data: make([]byte, floorMessage)}); err != nil {
		panic(err)
	}
}

func (f *floor) propose(origin byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.last, f.origin = f.last+1, origin
	f.flush <- struct{}{}
	f.send(floorAppend, origin)
}

// count notes that a process has flushed another entry, and commits the last one
// if that makes a majority.
func (f *floor) count(process int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stored[process]++
	have := 0
	for _, index := range f.stored {
		if index == f.last {
			have++
		}
	}
	if f.stored[process] == f.last && have == members/2+1 {
		f.send(floorNotice, f.origin)
		f.notice(f.origin)
	}
}

func (f *floor) notice(origin byte) {
	if int(origin) == f.self {
		f.committed <- struct{}{}
	}
}

func (f *floor) set(string, []byte) error {
	if f.self == 0 {
		f.propose(0)
	} else {
		f.send(floorForward, byte(f.self))
	}
	select {
	case <-f.committed:
		return nil
	case <-time.After(time.Minute):
		return errors.New("the write is not committed")
	}
}

func (f *floor) connect(context.Context, string) (session, error) { return f, nil }
func (f *floor) create(string) error                              { return nil }
func (f *floor) close()                                           {}

// BenchmarkFloor compares a lone caller's writes with the floor, which shows how
// far ahead of ZooKeeper a Go program can be on this machine.
func BenchmarkFloor(b *testing.B) {
	zk, ports := startAll(b, "zk", members)
	floor, _ := startAll(b, "floor", members)
	clients, _ := startAll(b, "", members)
	compare(b, workloads[:1], 12, []*rival{
		{"zk", zk, ports}, {"floor", floor, ports}, {"ZooKeeper", clients, clientAddrs(openZooKeeper(b, members))},
	})
}

func TestFloor(t *testing.T) {
	all, addrs := startAll(t, "floor", members)
	for turn := range members {
		(&rival{"floor", all, addrs}).try(t, workloads[0], turn)
	}
}
