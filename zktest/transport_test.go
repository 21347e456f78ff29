// SPDX-License-Identifier: Apache-2.0

package zktest_test

import (
	"context"
	"io"
	"io/fs"
	"net"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/transport/httpport"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/zktest"
)

func TestOurTransportsPassTheCheck(t *testing.T) {
	network, secret := memnet.New(1), transport.NewSecret()
	for name, open := range map[string]func(id string) (zk.Transport, error){
		"memnet": func(id string) (zk.Transport, error) { return network.Host(id), nil },
		"TCP":    func(string) (zk.Transport, error) { return transport.TCP(":0") },
		"TLS":    func(id string) (zk.Transport, error) { return secret.Listen(id, ":0") },
		"httpport": func(id string) (zk.Transport, error) {
			port := &httpport.Port{Secret: secret}
			server := httptest.NewServer(port)
			t.Cleanup(server.Close)
			return port.Listen(id, server.Listener.Addr().String())
		},
	} {
		t.Run(name, func(t *testing.T) {
			testsize.LongUnless(t, name == "TCP")
			a, err := open("a")
			testkit.Must(t, err)
			b, err := open("b")
			testkit.Must(t, err)
			testkit.Must(t, zktest.TestTransport(a, b))
		})
	}
}

// flawedTransport is a host of memnet with one mistake.
type flawedTransport struct {
	*memnet.Host
	flaw    string
	writing chan struct{}
}

func (f flawedTransport) Dial(ctx context.Context, addr string) (net.Conn, error) {
	switch f.flaw {
	case "wrong address":
		addr += "x"
	case "ignores the context":
		ctx = context.Background()
	}
	c, err := f.Host.Dial(ctx, addr)
	switch {
	case err != nil && f.flaw == "hides a refusal":
		return nil, fs.ErrNotExist
	case err != nil:
		return nil, err
	case f.flaw == "tied to the context":
		context.AfterFunc(ctx, func() { c.Close() })
	case f.flaw == "bare":
		done, cancel := context.WithCancel(ctx)
		cancel()
		return testkit.BareConn{Conn: c, Until: done}, nil
	}
	return flawedConn{c, f}, nil
}

func (f flawedTransport) Accept() (net.Conn, error) {
	c, err := f.Host.Accept()
	if err != nil && f.flaw == "own error" {
		err = io.EOF
	}
	return c, err
}

type flawedConn struct {
	net.Conn
	of flawedTransport
}

func (c flawedConn) Read(p []byte) (int, error) {
	if c.of.flaw != "drops the rest of a message" {
		return c.Conn.Read(p)
	}
	message := make([]byte, 1<<16)
	n, err := c.Conn.Read(message)
	return copy(p, message[:n]), err
}

func (c flawedConn) Write(p []byte) (int, error) {
	if c.of.flaw == "one write at a time" {
		c.of.writing <- struct{}{}
		defer func() { <-c.of.writing }()
	}
	return c.Conn.Write(p)
}

func (c flawedConn) Close() error {
	if c.of.flaw == "never closes" {
		return nil
	}
	return c.Conn.Close()
}

func TestTransportCheckNamesTheDemand(t *testing.T) {
	for flaw, want := range map[string]string{
		"bare":                        "",
		"wrong address":               "must reach",
		"tied to the context":         "must outlive the context",
		"ignores the context":         "must return early",
		"drops the rest of a message": "whole and in order",
		"one write at a time":         "must not hold up",
		"never closes":                "and then an error",
		"own error":                   "net.ErrClosed",
		"hides a refusal":             "ECONNREFUSED",
	} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New(1)
			open := func(id string) zk.Transport { return flawedTransport{network.Host(id), flaw, make(chan struct{}, 1)} }
			err := zktest.TestTransport(open("a"), open("b"))
			if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want %q", flaw, err, want)
			}
		})
	}
}
