// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// writeCounter is a connection that takes all bytes at once, and counts the calls.
type writeCounter struct {
	net.Conn
	writes atomic.Int32
}

func (w *writeCounter) Write(b []byte) (int, error) {
	w.writes.Add(1)
	return len(b), nil
}

// Requests wait for woken callers and share a write, but only few, and not for long.
// A renewal never waits.
func TestWhatWaitsForWokenCallers(t *testing.T) {
	for name, end := range map[string]func(*Conn){
		"the last caller runs": (*Conn).arrive,
		"it takes too long":    func(*Conn) { time.Sleep(maxGather) },
		"much is queued":       func(c *Conn) { c.Send(&Request{Path: strings.Repeat("x", maxGathered)}) },
		"a renewal is due":     func(c *Conn) { c.SendAhead(&Request{Kind: KindRenew}) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				near, _ := net.Pipe()
				nc := &writeCounter{Conn: near}
				c := NewConn(nc)
				defer c.Close()
				c.Pace(time.Minute)
				var writes []int32
				note := func() {
					synctest.Wait()
					writes = append(writes, nc.writes.Load())
				}
				for range 3 {
					c.expect()
				}
				for range 2 {
					c.arrive()
					c.Send(&Request{Kind: KindGet})
					note()
				}
				end(c)
				note()
				if want := []int32{0, 0, 1}; !slices.Equal(writes, want) {
					t.Errorf("writes after each step: %v, want %v", writes, want)
				}
			})
		})
	}
}

// With the first renewal after a burst, each end of a connection has only a small buffer left.
func TestIdleConnectionKeepsOneSmallBuffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		var readers sync.WaitGroup
		conns, arrived := []*Conn{NewConn(near), NewConn(far)}, make(chan int, 200)
		for _, c := range conns {
			c.Pace(time.Minute)
			readers.Go(func() {
				for b, err := c.Read(MaxReply); err == nil; b, err = c.Read(MaxReply) {
					arrived <- len(b)
				}
			})
		}
		for i := range cap(arrived) - len(conns) {
			conns[i%2].Send(&Request{Path: strings.Repeat("x", i*i*10)})
		}
		synctest.Wait()
		for _, c := range conns {
			c.SendAhead(&Request{Kind: KindRenew})
		}
		synctest.Wait()
		if len(arrived) != cap(arrived) {
			t.Errorf("%d messages have arrived, want %d", len(arrived), cap(arrived))
		}
		for _, c := range conns {
			kept := 0
			for _, f := range []buffer{c.in, c.long, c.queued} {
				if kept += cap(f.b); f.borrowed != nil {
					kept += cap(*f.borrowed) - cap(f.b)
				}
			}
			if kept != idleBuffer {
				t.Errorf("an idle connection keeps %d bytes, want %d", kept, idleBuffer)
			}
		}
		for _, c := range conns {
			c.Close()
		}
		readers.Wait()
	})
}
