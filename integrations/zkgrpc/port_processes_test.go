// SPDX-License-Identifier: Apache-2.0

//go:build unix

package zkgrpc_test

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/integrations/zkgrpc"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/transport"
	"google.golang.org/grpc"
)

func TestMain(m *testing.M) {
	testproc.RunRole()
	m.Run()
}

type instanceConfig struct {
	Addr, Dir string
	Secret    transport.Secret
	Join      []string
}

// instanceCommand runs a member on a gRPC server. It answers each line of its input.
var instanceCommand = testproc.Role("instance", func(cfg instanceConfig) error {
	ln, err := net.Listen("tcp", cfg.Addr)
	if err != nil {
		return err
	}
	ctx, server := context.Background(), grpc.NewServer()
	port := zkgrpc.NewPort(server, cfg.Secret, plaintext)
	go server.Serve(ln)
	m, err := zk.Open(ctx, zk.Config{Addr: cfg.Addr, Dir: cfg.Dir, Secret: port, Join: cfg.Join, Logger: slog.Default()})
	if err != nil {
		return err
	}
	if err := m.Ready(ctx); err != nil {
		return err
	}
	s, err := m.Session(ctx)
	if err != nil {
		return err
	}
	lease := s.Context()
	write := func(size int) error {
		data := make([]byte, size)
		rand.Read(data)
		_, err := s.Create(ctx, "/n", data, zk.Sequential)
		return errors.Join(err, lease.Err())
	}
	commands := map[string]func() any{
		"write":      func() any { return write(1) },
		"write 1 MB": func() any { return write(1e6) },
		"compact":    func() any { return m.Compact(ctx) },
		"has sent":   func() any { return m.Stats().SnapshotsSent > 0 },
		"leads three voters": func() any {
			all, _ := m.Members(ctx)
			return m.Role() == zk.RoleLeader && len(all) == 3 && all[0].Voter && all[1].Voter && all[2].Voter
		},
		"GracefulStop": func() any { server.GracefulStop(); return nil },
		"Shutdown":     func() any { return m.Shutdown(ctx) },
	}
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		fmt.Println(commands[in.Text()]())
	}
	return nil
})

type instance struct {
	*testproc.Process
	t   *testing.T
	cfg instanceConfig
}

func startInstance(t *testing.T, secret transport.Secret, join ...string) instance {
	cfg := instanceConfig{testproc.FreeAddr(t), t.TempDir(), secret, join}
	return instance{testproc.Start(t, instanceCommand(cfg)), t, cfg}
}

func (in instance) ask(command string) string {
	fmt.Fprintln(in.Stdin, command)
	return in.Line(in.t)
}

func (in instance) do(commands ...string) instance {
	in.t.Helper()
	for _, command := range commands {
		if got := in.ask(command); got != "<nil>" {
			in.t.Fatalf("%s: %s, want no error", command, got)
		}
	}
	return in
}

func (in instance) invite() instance {
	return startInstance(in.t, in.cfg.Secret, in.cfg.Addr).do("write")
}

func TestPortInProcesses(t *testing.T) {
	testsize.LongOnly(t, "it starts processes")
	await := testkit.Poll(50*time.Millisecond, testproc.Timeout)
	for name, play := range map[string]func(t *testing.T, leader, a, b instance){
		"crashed leader": func(t *testing.T, leader, a, _ instance) {
			leader.Kill()
			a.do("write")
			instance{testproc.Start(t, instanceCommand(leader.cfg)), t, leader.cfg}.do("write")
		},
		"silent leader": func(t *testing.T, leader, a, b instance) {
			must(t, leader.Signal(syscall.SIGSTOP))
			began := time.Now()
			await(t, "a session timeout has not passed", func() bool {
				a.do("write")
				b.do("write")
				return time.Since(began) > 11*time.Second
			})
			a.do("GracefulStop", "Shutdown")
		},
		"large snapshot": func(t *testing.T, leader, _, _ instance) {
			leader.do(slices.Repeat([]string{"write 1 MB"}, 6)...).do(slices.Repeat([]string{"write"}, 200)...)
			leader.do("compact").invite()
			await(t, "no snapshot was sent", func() bool { return leader.ask("has sent") == "true" })
		},
		"wrong secret": func(t *testing.T, leader, _, _ instance) {
			stranger := startInstance(t, transport.NewSecret(), leader.cfg.Addr)
			await(t, "the log does not say why", func() bool { return strings.Contains(stranger.Stderr(), "wrong secret") })
			leader.do("write")
		},
		"GracefulStop of the leader": func(_ *testing.T, leader, a, b instance) {
			leader.do("GracefulStop", "write")
			a.do("write")
			leader.do("Shutdown")
			b.do("write")
		},
		"GracefulStop of a follower": func(_ *testing.T, _, a, b instance) {
			a.do("GracefulStop", "write", "Shutdown")
			b.do("write")
		},
		"GracefulStop after Shutdown": func(_ *testing.T, leader, a, _ instance) {
			leader.do("Shutdown", "GracefulStop")
			a.do("write")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first := startInstance(t, transport.NewSecret()).do("write")
			all, l := []instance{first, first.invite(), first.invite()}, 0
			await(t, "no leader", func() bool {
				l = slices.IndexFunc(all, func(in instance) bool { return in.ask("leads three voters") == "true" })
				return l >= 0
			})
			play(t, all[l].do("write"), all[(l+1)%3], all[(l+2)%3])
		})
	}
}

// serviceCommand stops at SIGTERM as the manual says. For each line of its input it adds a job,
// and prints how many there are.
var serviceCommand = testproc.Role("service", func(cfg instanceConfig) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	ln, err := net.Listen("tcp", cfg.Addr)
	if err != nil {
		return err
	}
	server := grpc.NewServer()
	m, err := zk.Open(ctx, zk.Config{
		Addr: cfg.Addr, Dir: cfg.Dir, EphemeralDir: true, Logger: slog.Default(),
		Secret: zkgrpc.NewPort(server, cfg.Secret, plaintext), Discover: discover.Names(strings.Join(cfg.Join, " ")),
	})
	if err != nil {
		return err
	}
	go func() {
		jobs := recipes.NewQueue[string](m, "/jobs")
		for in := bufio.NewScanner(os.Stdin); in.Scan(); {
			err := errors.Join(m.Ready(ctx), jobs.Put(ctx, in.Text()))
			n, _ := jobs.Len(ctx)
			fmt.Println(n, err)
		}
	}()
	return serveAndStop(ctx, m, server, ln)
})

func TestRolloutOverPortsInProcesses(t *testing.T) {
	testsize.LongOnly(t, "it starts processes")
	secret, jobs := transport.NewSecret(), 0
	var addrs []string
	startThree := func() (three []instance) {
		addrs = append(addrs, testproc.FreeAddr(t), testproc.FreeAddr(t), testproc.FreeAddr(t))
		for _, addr := range addrs[len(addrs)-3:] {
			cfg := instanceConfig{addr, t.TempDir(), secret, addrs}
			three = append(three, instance{testproc.Start(t, serviceCommand(cfg)), t, cfg})
		}
		return three
	}
	writeOnEach := func(three []instance) {
		for _, in := range three {
			jobs++
			if got, want := in.ask("job"), fmt.Sprint(jobs, " <nil>"); got != want {
				t.Fatalf("got %q, want %q", got, want)
			}
		}
	}
	old := startThree()
	writeOnEach(old)
	next := startThree()
	writeOnEach(next)
	for _, in := range old {
		must(t, in.Signal(syscall.SIGTERM))
	}
	for _, in := range old {
		if code := in.Wait(t); code != 0 {
			t.Fatalf("exit status %d, want 0: %s", code, in.Stderr())
		}
	}
	writeOnEach(next)
}
