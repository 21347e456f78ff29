// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/util/codec"
)

// The messages of a floor.
const (
	floorForward byte = iota // a follower's batch
	floorAppend              // entries for a follower
	floorAck                 // the last index that a follower has flushed
	floorNotice              // the last index that is committed
	floorWrite               // a client's request, and its response
)

// floorConn carries messages: a kind, a length and a body.
type floorConn struct {
	net.Conn
	in *bufio.Reader
}

func newFloorConn(c net.Conn) *floorConn { return &floorConn{c, bufio.NewReader(c)} }

// send writes a message without copying its parts. It ignores errors: the
// processes end one by one, and a benchmark that loses one earlier gets no result.
func (c *floorConn) send(kind byte, parts ...[]byte) {
	size := 0
	for _, p := range parts {
		size += len(p)
	}
	message := append(net.Buffers{binary.BigEndian.AppendUint32([]byte{kind}, uint32(size))}, parts...)
	message.WriteTo(c.Conn)
}

func (c *floorConn) receive() (kind byte, body []byte, err error) {
	var head [5]byte
	if _, err := io.ReadFull(c.in, head[:]); err != nil {
		return 0, nil, err
	}
	body = make([]byte, binary.BigEndian.Uint32(head[1:]))
	_, err = io.ReadFull(c.in, body)
	return head[0], body, err
}

func (c *floorConn) sendEntries(logs ...*raft.Log) {
	var parts [][]byte
	for _, l := range logs {
		head := codec.AppendUvarint(codec.AppendUvarint([]byte{byte(l.Type)}, l.Index), l.Term)
		parts = append(parts, codec.AppendUvarint(head, uint64(len(l.Data))), l.Data)
	}
	c.send(floorAppend, parts...)
}

func (s setup) openFloor(newOrdering func(*floor, *floorLog) (ordering, error), values floorStore) (place, error) {
	f := &floor{self: s.N, values: values, locks: map[string]*floorLock{}}
	port, err := net.Listen("tcp", s.Clients[s.N])
	if err != nil {
		return nil, err
	}
	if s.N == 0 {
		err = f.acceptFollowers(s.Peers[0])
	} else {
		err = f.dialLeader(s.Peers[0], s.Clients[0])
	}
	if err != nil {
		return nil, err
	}
	log, err := openFloorLog(s.Dir)
	if err != nil {
		return nil, err
	}
	if f.order, err = newOrdering(f, log); err != nil {
		return nil, err
	}
	for i, p := range f.peers {
		go f.serve(i+1, p)
	}
	go func() {
		for c, err := port.Accept(); err == nil; c, err = port.Accept() {
			go f.serve(0, newFloorConn(c))
		}
	}()
	return f, nil
}

func (f *floor) acceptFollowers(addr string) error {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	defer l.Close()
	for range members - 1 {
		c, err := l.Accept()
		if err != nil {
			return err
		}
		f.peers = append(f.peers, newFloorConn(c))
	}
	return nil
}

// dialLeader gives batches a connection of their own, so that no
// acknowledgement waits behind one.
func (f *floor) dialLeader(addr, port string) error {
	c, err := net.Dial("tcp", addr)
	for began := time.Now(); err != nil && time.Since(began) < time.Minute; {
		time.Sleep(10 * time.Millisecond)
		c, err = net.Dial("tcp", addr)
	}
	if err != nil {
		return err
	}
	f.peers = []*floorConn{newFloorConn(c)}
	c, err = net.Dial("tcp", port)
	f.leader = newFloorConn(c)
	return err
}

// serve handles the messages of a connection until that ends. On the leader, peer
// is the number of the follower that acknowledges on it.
func (f *floor) serve(peer int, c *floorConn) {
	defer c.Close()
	client := newFloorSession(context.Background(), f)
	for kind, body, err := c.receive(); err == nil; kind, body, err = c.receive() {
		switch r := codec.NewReader(body); kind {
		case floorForward:
			f.gather(body[1:], r.Bool())
		case floorAppend:
			var logs []*raft.Log
			for r.Len() > 0 {
				l := raft.Log{Type: raft.LogType(r.Byte()), Index: r.Uvarint(), Term: r.Uvarint(), Data: r.Bytes()}
				logs = append(logs, &l)
			}
			f.order.append(logs)
			c.send(floorAck, codec.AppendUvarint(nil, logs[len(logs)-1].Index))
		case floorAck:
			f.order.acked(peer, r.Uvarint())
		case floorNotice:
			f.order.commit(r.Uvarint())
		case floorWrite:
			path := r.String()
			client.set(path, body[len(body)-r.Len():])
			c.send(floorWrite)
		}
	}
}
