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

// Tests take their ports from this range, which is below the range of ephemeral
// ports. If a test chose an ephemeral port, the operating system could give
// that port to an outgoing connection before the test's server listens on it.
const (
	firstPort = 20_000
	portCount = 10_000
)

// A test's port is unused until its server starts, and again while the server
// restarts, so another test binary could take it. To prevent that, each test
// binary reserves whole blocks of ports. It reserves a block by listening on
// the block's first port until the binary exits.
const (
	blockSize = 100
	maxBlocks = 10 // the most blocks that one test binary reserves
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

// reserveBlock reserves a free block of ports, and returns the listener on the
// block's first port. It tries the blocks in random order, because the servers
// of a test binary that has just exited may still be using that binary's ports.
func reserveBlock() (l net.Listener, err error) {
	for _, block := range rand.Perm(portCount / blockSize) {
		if l, err = net.Listen("tcp", fmt.Sprint("127.0.0.1:", firstPort+block*blockSize)); err == nil {
			return l, nil
		}
	}
	return nil, fmt.Errorf("no block of ports is free: %w", err)
}

// FreePort returns a port that is unused on host, for a server that must know
// its address before it starts. While the calling test binary runs, FreePort
// does not give the same port to any other test binary. It returns the port to
// the same binary again only after hundreds of other ports.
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
