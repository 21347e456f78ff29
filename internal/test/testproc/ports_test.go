// SPDX-License-Identifier: Apache-2.0

package testproc

import (
	"fmt"
	"net"
	"testing"
)

// Each port is distinct, unused, and outside the ephemeral range.
func TestFreePortsAreDistinctAndUnused(t *testing.T) {
	given := map[int]bool{}
	for range 200 {
		port, err := FreePort("127.0.0.1")
		if err != nil {
			t.Fatal(err)
		}
		if given[port] {
			t.Errorf("port %d again, want each port once", port)
		}
		given[port] = true
		l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		any, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer any.Close()
		if p := any.Addr().(*net.TCPAddr).Port; p >= firstPort && p < firstPort+portCount {
			t.Errorf("port %d is in the ephemeral range", p)
		}
	}
}

// Each pool stands for a test program. None listens on the ports that it gets.
func TestProgramsShareNoPort(t *testing.T) {
	owners := map[int]int{}
	for program := range 3 {
		var pool portPool
		t.Cleanup(func() {
			for _, l := range pool.blocks {
				l.Close()
			}
		})
		for range portCount {
			port, err := pool.next()
			if err != nil {
				t.Fatal(err)
			}
			if owner, given := owners[port]; given && owner != program {
				t.Fatalf("programs %d and %d both get port %d", owner, program, port)
			}
			owners[port] = program
		}
	}
}
