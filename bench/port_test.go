// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/zookeeper"
	"github.com/zk/zk/wire"
)

// startPorts starts n servers of a system, "zookeeper" or else zk, each in its
// own process. It returns the addresses of their client ports, and their PIDs.
func startPorts(b *testing.B, system string, n int) (addrs []string, pids []int) {
	b.Helper()
	if system == "zookeeper" {
		servers := openZooKeeper(b, n, "globalOutstandingLimit=10000")
		for _, s := range servers {
			pids = append(pids, s.Pid())
		}
		return clientAddrs(servers), pids
	}
	all, addrs := startAll(b, "zk", n)
	for _, p := range all {
		pids = append(pids, p.Pid())
	}
	return addrs, pids
}

// mode asks a server for its role, such as "leader". It returns "" if the
// server does not serve.
func mode(addr string) string {
	text, _ := (&zookeeper.Server{Addr: addr}).Word("srvr")
	_, text, _ = strings.Cut(text, "Mode: ")
	text, _, _ = strings.Cut(text, "\n")
	return text
}

// BenchmarkPort drives the ZooKeeper port and a real ZooKeeper with the same
// client program. The connections are spread over the members. Each has one
// request in flight, with values of 128 bytes.
func BenchmarkPort(b *testing.B) {
	for _, members := range []int{1, 3} {
		b.Run(fmt.Sprint("members=", members), func(b *testing.B) {
			for _, server := range []string{"zk", "zookeeper"} {
				b.Run(server, func(b *testing.B) {
					addrs, _ := startPorts(b, server, members)
					warmUpPorts(b, server, addrs)
					for _, conns := range []int{1, 64, 512} {
						clients := dialAll(b, addrs, conns)
						for _, kind := range []string{"read", "write"} {
							b.Run(fmt.Sprintf("%s/conns=%d", kind, conns), func(b *testing.B) { drivePort(b, clients, kind) })
						}
						for _, c := range clients {
							c.Close()
						}
					}
				})
			}
		})
	}
}

// warmUpPorts reads and writes for a while, and for a minute if Java's JIT
// compiler needs it.
func warmUpPorts(b *testing.B, system string, addrs []string) {
	b.Helper()
	end := time.Now().Add(3 * time.Second)
	if system == "zookeeper" {
		end = time.Now().Add(time.Minute)
	}
	clients, value := dialAll(b, addrs, 64), make([]byte, valueSize)
	err := repeat(len(clients), func(int) bool { return time.Now().Before(end) }, func(c, _ int) error {
		path := fmt.Sprint("/bench-", c)
		_, _, err := clients[c].Get(b.Context(), path)
		if err == nil {
			_, err = clients[c].Set(b.Context(), path, value, zk.AnyVersion)
		}
		return err
	})
	for _, c := range clients {
		c.Close()
	}
	if err != nil {
		b.Fatal(err)
	}
}

func dialAll(b *testing.B, addrs []string, n int) (clients []*wire.Client) {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), time.Minute)
	defer cancel()
	for i := range n {
		c, err := wire.Dial(ctx, wire.ClientConfig{Servers: addrs[i%len(addrs) : i%len(addrs)+1], Timeout: 20 * time.Second})
		if err != nil {
			b.Fatal(err)
		}
		clients = append(clients, c)
	}
	for i, c := range clients {
		if _, err := c.Create(ctx, fmt.Sprint("/bench-", i), make([]byte, valueSize), zk.Persistent); err != nil && !errors.Is(err, zk.ErrNodeExists) {
			b.Fatal(err)
		}
	}
	return clients
}

func drivePort(b *testing.B, clients []*wire.Client, kind string) {
	value := make([]byte, valueSize)
	paths := make([]string, len(clients))
	for i := range paths {
		paths[i] = fmt.Sprint("/bench-", i)
	}
	driveTimed(b, len(clients), "ops/s", func(c int) (err error) {
		if kind == "read" {
			_, _, err = clients[c].Get(b.Context(), paths[c])
		} else {
			_, err = clients[c].Set(b.Context(), paths[c], value, zk.AnyVersion)
		}
		return err
	})
}
