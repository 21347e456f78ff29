// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/test/testkit"
)

func barePipe(t *testing.T) (near, far net.Conn) {
	near, far = net.Pipe()
	t.Cleanup(func() { far.Close() })
	return testkit.BareConn{Conn: near, Until: t.Context()}, far
}

func TestGuardEndsCallsThatWait(t *testing.T) {
	for _, call := range []string{"read", "write", "handshake"} {
		for _, want := range []error{os.ErrDeadlineExceeded, net.ErrClosed} {
			synctest.Test(t, func(t *testing.T) {
				c, _ := barePipe(t)
				if call == "handshake" {
					c = tls.Server(c, new(tls.Config))
				}
				c = Guard(c)
				began := time.Now()
				c.SetDeadline(began.Add(time.Second))
				time.AfterFunc(time.Second/2, func() { c.SetDeadline(time.Time{}) })
				time.AfterFunc(time.Minute, func() {
					if want == net.ErrClosed {
						c.Close()
					}
					c.SetDeadline(began)
				})
				var err error
				if s, ok := AsTLS(c); ok {
					err = s.HandshakeContext(context.Background())
				} else if call == "read" {
					_, err = c.Read([]byte{0})
				} else {
					_, err = c.Write([]byte{0})
				}
				if !errors.Is(err, want) || time.Since(began) != time.Minute {
					t.Errorf("%s: %v after %v, want %v after a minute", call, err, time.Since(began), want)
				}
			})
		}
	}
}

func TestGuardReadsOnButWritesNoMoreAfterATimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := barePipe(t)
		c, left := Guard(near), make([]byte, 100)
		c.SetDeadline(time.Now().Add(time.Second))
		c.Read(left)
		c.SetDeadline(time.Now().Add(time.Second))
		c.Write(left)
		c.SetDeadline(time.Time{})
		if _, err := c.Write(left); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("the next write got %v, want the timeout", err)
		}
		sent := bytes.Repeat([]byte("abcdefg"), maxCall)
		go func() {
			Guard(far).Write(sent)
			far.Close()
		}()
		got, err := io.ReadAll(io.MultiReader(iotest.OneByteReader(io.LimitReader(c, 200)), c))
		if err != nil || !bytes.Equal(got, sent) || left[0] != 0 {
			t.Errorf("%d bytes, %v, %q in the old buffer; want the %d sent, and none there", len(got), err, left[0], len(sent))
		}
	})
}

func TestIdleGuardKeepsASmallBuffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := barePipe(t)
		g := Guard(near).(*guard)
		defer g.Close()
		for _, size := range []int{maxCall, idleRead} {
			go far.Write([]byte("x"))
			if n, err := g.Read(make([]byte, size)); n != 1 || err != nil || cap(g.in.buf) != size {
				t.Errorf("read %d bytes, %v, with a buffer of %d; want 1, with %d", n, err, cap(g.in.buf), size)
			}
		}
	})
}

func TestGuardReturnsAPanicAsAnError(t *testing.T) {
	if _, err := Guard(testkit.BareConn{}).Read([]byte{0}); err == nil || !strings.Contains(err.Error(), "panic") {
		t.Errorf("got %v, want the panic", err)
	}
}

func TestSocketsGetNoGuard(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.Must(t, err)
	defer l.Close()
	tcp, err := Dial(t.Context(), l.Addr().String())
	testkit.Must(t, err)
	defer tcp.Close()
	for _, c := range []net.Conn{tcp, tls.Client(tcp, nil), Guard(struct{ net.Conn }{tcp})} {
		if Guard(c) != c {
			t.Errorf("%T is wrapped, want it as it is", c)
		}
	}
}
