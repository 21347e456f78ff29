// SPDX-License-Identifier: Apache-2.0

//go:build unix

package bench

import (
	"context"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/wire"
)

// command is a zkctl process next to a member. It is paused between its turns.
type command struct {
	b             *testing.B
	program, file string
	server        string
	running       *testproc.Process
	args          []string
}

func newCommand(b *testing.B, m *zk.Member) *command {
	b.Helper()
	c := &command{b: b, program: testproc.Build(b, "../cmd/zkctl"), file: filepath.Join(b.TempDir(), "backup")}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	c.server = l.Addr().String()
	s := &wire.Server{Member: m}
	served := make(chan struct{})
	go func() {
		s.Serve(l)
		close(served)
	}()
	b.Cleanup(func() {
		c.stop()
		s.Close()
		<-served
	})
	return c
}

// wake lets a paused command catch up before anything is measured.
func (c *command) wake() {
	if c.running != nil {
		c.running.Signal(syscall.SIGCONT)
		time.Sleep(operatingTurn)
	}
}

// run resumes a command until ctx is done, and restarts it whenever it exits.
func (c *command) run(ctx context.Context, args ...string) {
	if c.running != nil && !slices.Equal(c.args, args) {
		c.stop()
	}
	for ctx.Err() == nil {
		if c.running == nil {
			p, err := testproc.Launch(exec.Command(c.program, append([]string{"--server", c.server}, args...)...))
			if err != nil {
				c.b.Error(err)
				return
			}
			c.running, c.args = p, args
		}
		select {
		case <-c.running.Done():
			if c.running.ExitCode() != 0 {
				c.b.Errorf("the process failed: got %s, want exit code 0", c.running)
				return
			}
			c.running = nil
		case <-ctx.Done():
			c.running.Signal(syscall.SIGSTOP)
		}
	}
}

func (c *command) stop() {
	if c.running != nil {
		c.running.Kill()
		c.running = nil
	}
}
