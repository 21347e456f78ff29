// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/zookeeper"
)

// bound is how long any step may take before the test fails.
const bound = 60 * time.Second

// ensemble is three servers, each a process.
type ensemble struct {
	members []*server
	peers   []string // the addresses on which zk's members reach each other
}

// server is one of them, alive or killed.
type server struct {
	addr string // of the client port
	run  func(context.Context) (kill func(), err error)
	kill func() // nil while it does not run
}

// open starts an ensemble of the kind that the flag selects. It stops with the
// test.
func open(t *testing.T) *ensemble {
	t.Helper()
	switch *against {
	case "zk":
		members, peers := zkServers(t)
		return openServers(t, members, peers)
	case "apache":
		return openServers(t, apacheServers(t), nil)
	}
	t.Fatalf("-server is zk or apache, not %q", *against)
	return nil
}

// openServers starts servers, which end with the test.
func openServers(t *testing.T, servers []*server, peers []string) *ensemble {
	t.Helper()
	e := &ensemble{members: servers, peers: peers}
	t.Cleanup(func() {
		for _, s := range e.members {
			if s.kill != nil {
				s.kill()
			}
		}
	})
	if err := e.restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	return e
}

// connect is the ensemble's connect string.
func (e *ensemble) connect() string {
	var list []string
	for _, s := range e.members {
		list = append(list, s.addr)
	}
	return strings.Join(list, ",")
}

// restart starts the servers that are down, and returns when all serve.
func (e *ensemble) restart(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, bound)
	defer cancel()
	type started struct {
		s    *server
		kill func()
		err  error
	}
	var waiting int
	results := make(chan started)
	for _, s := range e.members {
		if s.kill == nil {
			waiting++
			go func() {
				kill, err := s.run(ctx)
				results <- started{s, kill, err}
			}()
		}
	}
	var failed error
	for range waiting {
		r := <-results
		if r.err != nil {
			failed = r.err
			continue
		}
		r.s.kill = r.kill
	}
	if failed != nil {
		return failed
	}
	_, err := e.leader(ctx)
	return err
}

// leader returns the leader, once all running servers are ready.
func (e *ensemble) leader(ctx context.Context) (*server, error) {
	ctx, cancel := context.WithTimeout(ctx, bound)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		var leader *server
		modes := map[string]int{}
		for _, s := range e.members {
			if s.kill == nil {
				continue
			}
			mode := s.mode()
			modes[mode]++
			if mode == "leader" {
				leader = s
			}
		}
		if leader != nil && modes["leader"] == 1 && modes[""] == 0 {
			return leader, nil
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("no leader: %v", modes)
		case <-tick.C:
		}
	}
}

// killLeader kills the process that leads and returns its address.
func (e *ensemble) killLeader(ctx context.Context) (string, error) {
	s, err := e.leader(ctx)
	if err != nil {
		return "", err
	}
	s.kill()
	s.kill = nil
	return s.addr, nil
}

// word sends a four-letter word.
func (s *server) word(word string) string {
	c, err := net.DialTimeout("tcp", s.addr, bound)
	if err != nil {
		return ""
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(bound))
	if _, err := io.WriteString(c, word); err != nil {
		return ""
	}
	b, _ := io.ReadAll(c)
	return string(b)
}

// mode returns a server's role, or "" if it is not ready.
func (s *server) mode() string {
	_, mode, _ := strings.Cut(s.word("srvr"), "\nMode: ")
	mode, _, _ = strings.Cut(mode, "\n")
	return mode
}

// sessions counts the connections of clients, without those that only sent a word.
func (s *server) sessions() int { return strings.Count(s.word("cons"), "sid=0x") }

// apacheServers describes three servers of Debian's ZooKeeper.
func apacheServers(t *testing.T) []*server {
	need(t, zookeeper.Installed())
	const n = 3
	var config []string
	for i := range n {
		config = append(config, fmt.Sprintf("server.%d=%s:%d:%d;%s:%d", i+1, host, freePort(t), freePort(t), host, freePort(t)))
	}
	var list []*server
	for i := range n {
		dir := filepath.Join(t.TempDir(), strconv.Itoa(i+1))
		_, addr, _ := strings.Cut(config[i], ";")
		list = append(list, &server{addr: addr, run: func(ctx context.Context) (func(), error) {
			s, err := zookeeper.Start(ctx, zookeeper.Options{Dir: dir, ID: i + 1, Addr: addr, Config: append([]string{"initLimit=20", "syncLimit=10"}, config...)})
			if err != nil {
				return nil, err
			}
			return s.Stop, nil
		}})
	}
	return list
}

// host is the loopback address on which this process's servers listen. Other
// runs on the same machine use other addresses.
var host = fmt.Sprintf("127.%d.%d.%d", 1+os.Getpid()>>16&0x3f, os.Getpid()>>8&0xff, os.Getpid()&0xff)

func freePort(t *testing.T) int {
	t.Helper()
	return must(testproc.FreePort(host))(t)
}
