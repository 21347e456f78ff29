// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/zookeeper"
)

// links are TCP relays on loopback that delay bytes by half a round trip in each
// direction. They lose nothing, and have no congestion window.
type links struct {
	tb        testing.TB
	ctx       context.Context
	running   sync.WaitGroup
	roundTrip time.Duration
}

// newLinks returns links that close with the test, after the members that were started later.
func newLinks(tb testing.TB, roundTrip time.Duration) *links {
	ctx, cancel := context.WithCancel(context.Background())
	l := &links{tb: tb, ctx: ctx, roundTrip: roundTrip}
	tb.Cleanup(func() {
		cancel()
		l.running.Wait()
	})
	return l
}

// insert puts a relay in front of each member. The setups share their Peers.
func (l *links) insert(setups []setup) {
	for i := range setups {
		s := &setups[i]
		s.Listen = s.Peers[i]
		s.Peers[i] = l.relay(s.Listen)
	}
}

// openZooKeeper starts an ensemble with fsync on. A server listens at the address
// in its own server.N line, so each needs different lines. Elections are not
// measured, and bypass the relays.
func (l *links) openZooKeeper() []*zookeeper.Server {
	var direct, relayed [members]string
	for i := range members {
		quorum := testproc.FreeAddr(l.tb)
		_, election, _ := net.SplitHostPort(testproc.FreeAddr(l.tb))
		direct[i] = fmt.Sprintf("server.%d=%s:%s", i+1, quorum, election)
		relayed[i] = fmt.Sprintf("server.%d=%s:%s", i+1, l.relay(quorum), election)
	}
	ctx, cancel := context.WithTimeout(l.ctx, time.Minute)
	defer cancel()
	servers, errs := make([]*zookeeper.Server, members), make([]error, members)
	var all sync.WaitGroup // each serves once there is a quorum
	for i := range members {
		lines := relayed
		lines[i] = direct[i]
		o := zookeeper.Options{ID: i + 1, Sync: true, Config: append(lines[:], "initLimit=20", "syncLimit=10")}
		all.Go(func() {
			if servers[i], errs[i] = zookeeper.Start(ctx, o); errs[i] == nil {
				l.tb.Cleanup(servers[i].Stop)
			}
		})
	}
	all.Wait()
	if err := errors.Join(errs...); err != nil {
		l.tb.Fatal(err)
	}
	return servers
}

// relay returns an address that leads to target.
func (l *links) relay(target string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		l.tb.Fatal(err)
	}
	context.AfterFunc(l.ctx, func() { listener.Close() })
	l.running.Go(func() {
		for {
			c, err := listener.Accept()
			if err != nil {
				return
			}
			l.running.Go(func() { l.serve(c, target) })
		}
	})
	return listener.Addr().String()
}

func (l *links) serve(near net.Conn, target string) {
	defer near.Close()
	far, err := l.dial(target)
	if err != nil {
		return
	}
	defer context.AfterFunc(l.ctx, func() {
		near.Close()
		far.Close()
	})()
	var both sync.WaitGroup
	both.Go(func() { l.carry(near, far) })
	both.Go(func() { l.carry(far, near) })
	both.Wait()
}

// dial keeps trying for a while, because ZooKeeper's leader listens only after the
// election. A follower retries if it is refused, but the relay has accepted it,
// and a connection that closes sends it into another election.
func (l *links) dial(target string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(l.ctx, 2*time.Second)
	defer cancel()
	for {
		c, err := new(net.Dialer).DialContext(ctx, "tcp", target)
		if err == nil {
			return c, nil
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return nil, err
		}
	}
}

// One direction of a connection holds so many reads of up to so many bytes.
// That is far more than the benchmarks have in flight.
const (
	maxChunks     = 4096
	maxChunkBytes = 256 << 10
)

// carry copies one direction, and then closes its destination. It reads on while
// earlier bytes wait, so that the delay does not limit the bandwidth.
func (l *links) carry(from, to net.Conn) {
	defer to.Close()
	clock, err := newAlarm()
	if err != nil {
		l.tb.Error(err)
		return
	}
	defer clock.close()
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, maxChunks)
	l.running.Go(func() {
		defer close(chunks)
		buf := make([]byte, maxChunkBytes)
		for {
			n, err := from.Read(buf)
			if err != nil {
				return
			}
			due := time.Now().Add(l.roundTrip / 2)
			chunks <- chunk{bytes.Clone(buf[:n]), due}
		}
	})
	for c := range chunks {
		if err := clock.waitUntil(c.due); err != nil {
			l.tb.Error(err)
		}
		if _, err := to.Write(c.data); err != nil {
			from.Close() // that ends the reads, and so this loop
		}
	}
}

func TestRelayDelaysAndKeepsBytes(t *testing.T) {
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var work sync.WaitGroup
	defer work.Wait()
	defer server.Close()
	work.Go(func() {
		if c, err := server.Accept(); err == nil {
			defer c.Close()
			io.Copy(c, c)
		}
	})
	const roundTrip = 50 * time.Millisecond
	c, err := net.Dial("tcp", newLinks(t, roundTrip).relay(server.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(time.Minute))
	random := rand.NewChaCha8([32]byte{})
	for _, size := range []int{1, 100, 4*maxChunkBytes + 1} {
		sent, got := make([]byte, size), make([]byte, size)
		random.Read(sent)
		began := time.Now()
		work.Go(func() { c.Write(sent) }) // if it fails, so does the read
		if _, err := io.ReadFull(c, got); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took < roundTrip {
			t.Errorf("the echo of %d bytes took %v, want at least %v", size, took, roundTrip)
		}
		if !bytes.Equal(got, sent) {
			t.Errorf("the echo of %d bytes differs, want the same bytes", size)
		}
	}
}
