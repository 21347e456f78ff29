// SPDX-License-Identifier: Apache-2.0

package zktest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/zk/zk"
)

const (
	// transportPatience is the time limit for checking one requirement.
	transportPatience = 20 * time.Second

	// transportSettle is how long a check pauses to let the transport's
	// goroutines react to the previous step.
	transportSettle = 50 * time.Millisecond

	// largestWrite is the most bytes that zk passes to a single Write on a
	// connection that is not a socket.
	largestWrite = 32 << 10

	// refusedOnWindows is WSAECONNREFUSED, which zk treats as ECONNREFUSED.
	refusedOnWindows = syscall.Errno(10061)
)

// The dialer sends one of these values as the first byte of a connection, to
// tell the accepting end how to behave.
const (
	peerEchoes = iota
	peerStalls
	peerSends
	peerReceives
)

// TestTransport checks that a custom transport meets the requirements of
// [zk.Transport]. It returns an error that names the first requirement that is
// not met. A call that hangs fails the check after 20 s.
//
// a and b stand for the transports of two members. They must be newly created,
// and each must be able to dial the other's Addr. TestTransport closes both.
//
//	if err := zktest.TestTransport(newTransport(t), newTransport(t)); err != nil {
//		t.Fatal(err)
//	}
func TestTransport(a, b zk.Transport) error {
	if a == nil || b == nil {
		return errors.New("zktest: TestTransport needs two transports")
	}
	ctx, cancel := context.WithCancel(context.Background())
	c := &transportCheck{
		ctx: ctx, a: a, b: b, closeB: sync.OnceValue(b.Close),
		accepted: make(chan error, 1), received: make(chan error, 1),
	}
	defer awaitTransport(a.Close)
	defer awaitTransport(c.closeB)
	defer cancel()
	go c.accept(a)
	go func() { c.accepted <- c.accept(b) }()
	for _, demand := range []struct {
		text  string
		check func() error
	}{
		{"Dial must reach the Accept of the transport at that Addr", c.connects},
		{"a connection must outlive the context of its Dial", c.outlivesDial},
		{"Dial must return early when its context is done", c.heedsContext},
		{"bytes must arrive whole and in order, whatever the size of a Read", c.carries},
		{"a connection that is not read must not hold up the others", c.independent},
		{"after a connection's Close, the peer must read what was written, and then an error", c.flushes},
		{"Close must return, and make Accept return net.ErrClosed", c.closes},
		{"if nothing listens, Dial must time out or fail with syscall.ECONNREFUSED", c.refuses},
	} {
		if err := awaitTransport(demand.check); err != nil {
			return fmt.Errorf("zktest: %s: %w", demand.text, err)
		}
	}
	return nil
}

// awaitTransport runs fn, and waits at most transportPatience for its result.
// If fn hangs, its goroutine is abandoned. It cannot be interrupted, because
// the connections under test need not support deadlines.
func awaitTransport(fn func() error) error {
	done := make(chan error, 1)
	go func() { done <- fn() }()
	select {
	case err := <-done:
		return err
	case <-time.After(transportPatience):
		return fmt.Errorf("still waiting after %v", transportPatience)
	}
}

type transportCheck struct {
	ctx      context.Context // canceled when the check ends, which closes its connections
	a, b     zk.Transport
	closeB   func() error
	accepted chan error // the error that ended b's accept loop
	received chan error // the result of a connection in the role peerReceives
}

func (c *transportCheck) accept(t zk.Transport) error {
	for {
		conn, err := t.Accept()
		if err != nil {
			return err
		}
		go c.serve(c.own(conn))
	}
}

// checkedConn is a connection under test. Its close function does not block,
// and closes the underlying connection only once.
type checkedConn struct {
	io.ReadWriter
	close context.CancelFunc
}

func (c *transportCheck) own(conn net.Conn) checkedConn {
	ctx, cancel := context.WithCancel(c.ctx)
	context.AfterFunc(ctx, func() { conn.Close() })
	return checkedConn{conn, cancel}
}

func (c *transportCheck) serve(conn checkedConn) {
	defer conn.close()
	var role [1]byte
	if _, err := io.ReadFull(conn, role[:]); err != nil {
		return
	}
	switch role[0] {
	case peerEchoes:
		io.Copy(conn, conn)
	case peerStalls:
		<-c.ctx.Done()
	case peerSends:
		sendPattern(conn, largestWrite)
	case peerReceives:
		c.received <- receiveLast(conn)
	}
}

// dial opens a connection and sends the role byte. The dialer writes first, as
// members do, because some transports announce a connection to the peer only at
// the first write.
func (c *transportCheck) dial(ctx context.Context, from, to zk.Transport, role byte) (checkedConn, error) {
	conn, err := from.Dial(ctx, to.Addr())
	if err != nil {
		return checkedConn{}, err
	}
	owned := c.own(conn)
	_, err = owned.Write([]byte{role})
	return owned, err
}

func (c *transportCheck) dialAndEcho(from, to zk.Transport, size int) error {
	conn, err := c.dial(c.ctx, from, to, peerEchoes)
	if err != nil {
		return err
	}
	return echoPattern(conn, size)
}

func (c *transportCheck) connects() error {
	err := cmp.Or(c.dialAndEcho(c.a, c.b, 1), c.dialAndEcho(c.b, c.a, 1))
	// Suggest a likely cause. transport.Wrap cancels the context as soon as the
	// dial returns, which breaks a connection that is tied to that context.
	if err != nil {
		return fmt.Errorf("%w (is the connection tied to the context of its Dial?)", err)
	}
	return nil
}

func (c *transportCheck) outlivesDial() error {
	ctx, cancel := context.WithCancel(c.ctx)
	conn, err := c.dial(ctx, c.a, c.b, peerEchoes)
	cancel()
	if err != nil {
		return err
	}
	<-time.After(transportSettle)
	return echoPattern(conn, 1)
}

func (c *transportCheck) heedsContext() error {
	ctx, cancel := context.WithCancel(c.ctx)
	cancel()
	if _, err := c.dial(ctx, c.a, c.b, peerEchoes); err == nil {
		return errors.New("it has connected with a canceled one")
	}
	return nil
}

func (c *transportCheck) carries() error { return c.dialAndEcho(c.a, c.b, 5<<20) }

func (c *transportCheck) independent() error {
	conn, err := c.dial(c.ctx, c.a, c.b, peerStalls)
	if err != nil {
		return err
	}
	go sendPattern(conn, 8<<20)
	<-time.After(transportSettle)
	errs := make([]error, 16)
	var all sync.WaitGroup
	for i := range errs {
		all.Go(func() { errs[i] = c.dialAndEcho(c.a, c.b, 1000+i) })
	}
	all.Wait()
	return cmp.Or(errs...)
}

func (c *transportCheck) flushes() error {
	conn, err := c.dial(c.ctx, c.a, c.b, peerReceives)
	if err != nil {
		return err
	}
	err = sendPattern(conn, largestWrite)
	conn.close()
	if err = cmp.Or(err, <-c.received); err != nil {
		return err
	}
	if conn, err = c.dial(c.ctx, c.a, c.b, peerSends); err != nil {
		return err
	}
	return receiveLast(conn)
}

func (c *transportCheck) closes() error {
	c.closeB() // ignore the error, as a member does
	if err := <-c.accepted; !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// refuses checks what happens to a dial after the target transport has been
// closed. If the dial fails, it must fail with a timeout or a refused
// connection. The dial may also succeed, because a port that is shared with
// other protocols stays open.
func (c *transportCheck) refuses() error {
	<-time.After(transportSettle)
	ctx, cancel := context.WithTimeout(c.ctx, time.Second)
	defer cancel()
	conn, err := c.a.Dial(ctx, c.b.Addr())
	if err == nil {
		c.own(conn)
	}
	refused := errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, refusedOnWindows)
	if refused || ctx.Err() != nil || os.IsTimeout(err) {
		return nil
	}
	return err
}

// pattern returns size pseudo-random bytes. The same size always gives the same
// bytes.
func pattern(size int) []byte {
	b := make([]byte, size)
	rand.NewChaCha8([32]byte{byte(size)}).Read(b)
	return b
}

// sendPattern writes pattern(size) to w. It overwrites its buffer after each
// Write, to detect a Write that keeps a reference to the buffer.
func sendPattern(w io.Writer, size int) error {
	var buf []byte
	for chunk := range slices.Chunk(pattern(size), largestWrite) {
		buf = append(buf[:0], chunk...)
		if n, err := w.Write(buf); err != nil || n != len(buf) {
			return cmp.Or(err, io.ErrShortWrite)
		}
		clear(buf)
	}
	return nil
}

// receivePattern checks that r yields pattern(size). It reads in smaller pieces
// than sendPattern writes.
func receivePattern(r io.Reader, size int) error {
	buf := make([]byte, 3000)
	for want := range slices.Chunk(pattern(size), len(buf)) {
		if _, err := io.ReadFull(r, buf[:len(want)]); err != nil {
			return err
		}
		if !bytes.Equal(buf[:len(want)], want) {
			return errors.New("other bytes were read than written")
		}
	}
	return nil
}

func receiveLast(r io.Reader) error {
	if err := receivePattern(r, largestWrite); err != nil {
		return err
	}
	if n, _ := io.ReadFull(r, make([]byte, 1)); n > 0 {
		return errors.New("more bytes were read than written")
	}
	return nil
}

func echoPattern(conn checkedConn, size int) error {
	defer conn.close()
	done := make(chan error, 2)
	go func() { done <- sendPattern(conn, size) }()
	go func() { done <- receivePattern(conn, size) }()
	if err := <-done; err != nil {
		return err
	}
	return <-done
}
