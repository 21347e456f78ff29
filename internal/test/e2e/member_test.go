// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/wire"

	"github.com/zk/zk/internal/test/testproc"
)

var memberCommand = testproc.Role("member", serveMember)

// memberSpec configures a member's process.
type memberSpec struct {
	ID, Dir string
	Peers   []zk.Peer
	Client  string // address of the ZooKeeper port
	TLS     string // directory with certificates; "" means plain connections only
}

// serveMember runs a member until its input is closed.
func serveMember(spec memberSpec) error {
	cfg := zk.Config{ID: spec.ID, Dir: spec.Dir, Peers: spec.Peers, ReapInterval: 2 * time.Second}
	for _, p := range spec.Peers {
		if p.ID == spec.ID {
			cfg.Addr = p.Addr
		}
	}
	m, err := zk.Open(context.Background(), cfg)
	if err != nil {
		return err
	}
	defer m.Close()
	l, err := net.Listen("tcp", spec.Client)
	if err != nil {
		return err
	}
	s := &wire.Server{Member: m, Words: []string{"*"}, Limits: wire.Limits{PerAddress: -1}}
	if spec.TLS != "" {
		s.OnePort = true
		if s.TLS, err = serverTLS(spec.TLS); err != nil {
			return err
		}
	}
	go func() {
		io.Copy(io.Discard, os.Stdin)
		s.Close()
	}()
	if err := s.Serve(l); !errors.Is(err, wire.ErrServerClosed) {
		return err
	}
	return nil
}

// zkServers describes three members of one ensemble and their peer addresses.
// Each is a process of this test binary.
func zkServers(t *testing.T) (list []*server, addrs []string) {
	t.Helper()
	return zkServersWith(t, "")
}

// zkServersWith is zkServers with optional TLS for clients, using a directory
// that certificates has filled.
func zkServersWith(t *testing.T, certificates string) (list []*server, addrs []string) {
	t.Helper()
	const n = 3
	var peers []zk.Peer
	for i := range n {
		peers = append(peers, zk.Peer{ID: fmt.Sprintf("m%d", i+1), Addr: loopback(freePort(t)), Voter: true})
		addrs = append(addrs, peers[i].Addr)
	}
	for i := range n {
		spec := memberSpec{ID: peers[i].ID, Dir: filepath.Join(t.TempDir(), peers[i].ID), Peers: peers, Client: loopback(freePort(t)), TLS: certificates}
		list = append(list, &server{addr: spec.Client, run: func(ctx context.Context) (func(), error) {
			return runServer(ctx, t, memberCommand(spec), spec.Client)
		}})
	}
	return list, addrs
}

func loopback(port int) string { return net.JoinHostPort(host, strconv.Itoa(port)) }

// runServer starts a server's process and waits until its client port serves.
func runServer(ctx context.Context, t *testing.T, cmd *exec.Cmd, addr string) (kill func(), err error) {
	p, err := testproc.Launch(cmd)
	if err != nil {
		return nil, err
	}
	if err := p.Await(ctx, func() bool { return (&server{addr: addr}).mode() != "" }); err != nil {
		p.Kill()
		return nil, fmt.Errorf("%s does not serve: %w", addr, err)
	}
	return func() {
		p.Kill()
		if text := p.Stdout() + p.Stderr(); text != "" {
			t.Logf("the server at %s said:\n%s", addr, text)
		}
	}, nil
}
