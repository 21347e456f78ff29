// SPDX-License-Identifier: Apache-2.0

package testproc

import (
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"testing"
)

// These ports are below the ephemeral range. The system could give an ephemeral
// port to a connection before the server listens there.
const (
	firstPort = 20_000
	portCount = 10_000
)

// A port is unused until its server starts, and again while that restarts. So test
// programs reserve ports in blocks, by listening on a block's first port until they exit.
const (
	blockSize = 100
	maxBlocks = 10 // of one program
)

// portPool hands out the ports of the blocks that it has reserved.
type portPool struct {
	mu     sync.Mutex // guards the fields below
	blocks []net.Listener
	given  int
}

var ports portPool

func (p *portPool) next() (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	block, offset := p.given/(blockSize-1)%maxBlocks, 1+p.given%(blockSize-1)
	if block == len(p.blocks) {
		l, err := reserveBlock()
		if err != nil {
			return 0, err
		}
		p.blocks = append(p.blocks, l)
	}
	p.given++
	return p.blocks[block].Addr().(*net.TCPAddr).Port + offset, nil
}

// reserveBlock picks at random, because the servers of a program that has just exited may still be stopping.
func reserveBlock() (l net.Listener, err error) {
	for _, block := range rand.Perm(portCount / blockSize) {
		if l, err = net.Listen("tcp", fmt.Sprint("127.0.0.1:", firstPort+block*blockSize)); err == nil {
			return l, nil
		}
	}
	return nil, fmt.Errorf("no block of ports is free: %w", err)
}

// FreePort returns an unused port of host, for a server that must know its
// address before it starts. No other test program gets that port while this one
// runs. This one gets it again only after hundreds of others.
func FreePort(host string) (port int, err error) {
	for range maxBlocks * blockSize {
		if port, err = ports.next(); err != nil {
			return 0, err
		}
		var l net.Listener
		if l, err = net.Listen("tcp", net.JoinHostPort(host, strconv.Itoa(port))); err == nil {
			return port, l.Close()
		}
	}
	return 0, fmt.Errorf("no port is free: %w", err)
}

// FreeAddr returns a loopback address with a [FreePort].
func FreeAddr(tb testing.TB) string {
	tb.Helper()
	port, err := FreePort("127.0.0.1")
	if err != nil {
		tb.Fatal(err)
	}
	return fmt.Sprint("127.0.0.1:", port)
}
