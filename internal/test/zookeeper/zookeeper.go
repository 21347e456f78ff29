// SPDX-License-Identifier: Apache-2.0

package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
)

// jars lists the files in jarDir that form ZooKeeper's class path in Debian's
// package. The last jar only determines where log output is written.
var jars = []string{"zookeeper.jar", "zookeeper-jute.jar", "slf4j-simple.jar"}

const jarDir = "/usr/share/java"

// Installed returns nil if Java and ZooKeeper are installed, and otherwise an
// error that says which of them is missing.
func Installed() error {
	if _, err := exec.LookPath("java"); err != nil {
		return fmt.Errorf("zookeeper: %w", err)
	}
	if _, err := os.Stat(filepath.Join(jarDir, jars[0])); err != nil {
		return fmt.Errorf("zookeeper: Debian's package zookeeper is not installed: %w", err)
	}
	return nil
}

// Require skips a test that starts ZooKeeper, unless the long tests are enabled
// and ZooKeeper is installed. If the long tests run in CI, a missing ZooKeeper
// fails the test instead of skipping it.
func Require(t testing.TB) {
	t.Helper()
	testsize.LongOnly(t, "it starts Apache ZooKeeper")
	testkit.Need(t, Installed())
}

// Options configures the server that Start runs. The zero value is valid.
type Options struct {
	// Dir is the directory for the server's data. If it is empty, Start creates
	// a temporary directory, which Stop removes.
	Dir string
	// Addr is the address of the client port, in the form "127.0.0.1:port". If
	// it is empty, Start picks a free port.
	Addr string
	// ID is the server's number N in an ensemble, whose server.N lines must be
	// in Config. If ID is set, Start waits until that ensemble serves clients.
	// If ID is 0, the server runs standalone.
	ID int
	// Config holds additional lines for zoo.cfg, each in the form "key=value".
	Config []string
	// Properties holds additional Java system properties, each in the form
	// "name=value".
	Properties []string
	// Sync makes the server flush every transaction to disk before it replies.
	// Tests run faster without it.
	Sync bool
}

// Server is a running ZooKeeper.
type Server struct {
	Addr string // address of the client port

	dir  string   // holds the configuration, the log output and the data
	args []string // arguments of the java command
	proc *testproc.Process
	log  *os.File
	temp string
}

// Start starts a ZooKeeper server on the loopback interface, and waits until
// the server responds or ctx is done. On Linux, the server is killed when the
// calling process exits, even if Stop was not called.
//
// The server's tick is 500 ms, and it allows session timeouts from 1 s to 30 s.
// All four-letter words, such as mntr, are enabled.
func Start(ctx context.Context, o Options) (_ *Server, err error) {
	if err := Installed(); err != nil {
		return nil, err
	}
	s := &Server{}
	if o.Dir == "" {
		if o.Dir, err = os.MkdirTemp("", "zookeeper-"); err != nil {
			return nil, err
		}
		s.temp = o.Dir
	}
	defer func() {
		if err != nil {
			s.Stop()
		}
	}()
	s.Addr = o.Addr
	if s.Addr == "" {
		port, err := testproc.FreePort("127.0.0.1")
		if err != nil {
			return nil, err
		}
		s.Addr = net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	}
	host, port, err := net.SplitHostPort(s.Addr)
	if err != nil {
		return nil, err
	}
	data := filepath.Join(o.Dir, "data")
	if err := os.MkdirAll(data, 0o700); err != nil {
		return nil, err
	}
	if o.ID != 0 {
		if err := os.WriteFile(filepath.Join(data, "myid"), []byte(strconv.Itoa(o.ID)), 0o600); err != nil {
			return nil, err
		}
	}
	lines := append([]string{
		"tickTime=500", "maxSessionTimeout=30000", "maxClientCnxns=0",
		"admin.enableServer=false", "4lw.commands.whitelist=*",
		"clientPortAddress=" + host, "clientPort=" + port, "dataDir=" + data,
	}, o.Config...)
	cfg := filepath.Join(o.Dir, "zoo.cfg")
	if err := os.WriteFile(cfg, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
		return nil, err
	}
	logFile := filepath.Join(o.Dir, "zookeeper.log")
	if s.log, err = os.OpenFile(logFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600); err != nil {
		return nil, err
	}
	var path []string
	for _, j := range jars {
		path = append(path, filepath.Join(jarDir, j))
	}
	args := []string{
		"-cp", strings.Join(path, ":"),
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
		"-Dzookeeper.extendedTypesEnabled=true",
		"-Dzookeeper.jmx.log4j.disable=true",
		"-Dzookeeper.forceSync=" + map[bool]string{true: "yes", false: "no"}[o.Sync],
	}
	if !o.Sync { // this is a test, not a benchmark, and is too short for Java's optimizing compiler to pay off
		args = append([]string{"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m"}, args...)
	} else {
		args = append([]string{"-Xmx3g"}, args...) // the heap that ZooKeeper's guide advises for a 4 GB machine
	}
	for _, p := range o.Properties {
		args = append(args, "-D"+p)
	}
	s.dir, s.args = o.Dir, append(args, "org.apache.zookeeper.server.quorum.QuorumPeerMain", cfg)
	if err := s.launch(ctx); err != nil {
		return nil, err
	}
	return s, nil
}

// launch starts the server's process, and waits until it serves clients.
func (s *Server) launch(ctx context.Context) error {
	cmd := exec.Command("java", s.args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = s.dir, s.log, s.log
	proc, err := testproc.Launch(cmd)
	if err != nil {
		return err
	}
	s.proc = proc
	if err := proc.Await(ctx, s.serves); err != nil {
		text, _ := os.ReadFile(s.log.Name())
		return fmt.Errorf("zookeeper did not start: %w\n%s", err, text)
	}
	return nil
}

// StartEnsemble starts n servers that form an ensemble, and waits until all of
// them serve clients. If n is 1, it starts a standalone server. It ignores
// o.Dir, o.Addr and o.ID, and chooses these values itself for each server.
func StartEnsemble(ctx context.Context, n int, o Options) (servers []*Server, err error) {
	if n > 1 {
		o.Config = append(slices.Clone(o.Config), "initLimit=20", "syncLimit=10")
		for i := range n {
			var own [2]int
			for k := range own {
				if own[k], err = testproc.FreePort("127.0.0.1"); err != nil {
					return nil, err
				}
			}
			o.Config = append(o.Config, fmt.Sprintf("server.%d=127.0.0.1:%d:%d", i+1, own[0], own[1]))
		}
	}
	servers = make([]*Server, n)
	errs := make([]error, n)
	var work sync.WaitGroup
	for i := range n {
		o := o
		o.Dir, o.Addr, o.ID = "", "", 0
		if n > 1 {
			o.ID = i + 1
		}
		work.Go(func() { servers[i], errs[i] = Start(ctx, o) })
	}
	work.Wait()
	if err := errors.Join(errs...); err != nil {
		for _, s := range servers {
			if s != nil {
				s.Stop()
			}
		}
		return nil, err
	}
	return servers, nil
}

// Pid returns the ID of the server's process.
func (s *Server) Pid() int { return s.proc.Pid() }

// DataDir returns the directory that holds the server's snapshots and
// transaction logs. If the directory is removed between [Server.Kill] and
// [Server.Restart], the server keeps its ID but starts without any data.
func (s *Server) DataDir() string { return filepath.Join(s.dir, "data", "version-2") }

// Kill kills the server and waits for it to exit. Unlike [Server.Stop], it
// keeps the server's files, so that the server can be restarted.
func (s *Server) Kill() { s.proc.Kill() }

// Restart kills the server if it is still running, and starts it again with the
// same address and configuration. It waits until the server serves clients or
// ctx is done. Restart must not be called after [Server.Stop], or concurrently
// with other methods.
func (s *Server) Restart(ctx context.Context) error {
	s.Kill()
	return s.launch(ctx)
}

func (s *Server) serves() bool {
	answer, err := s.Word("srvr")
	return err == nil && strings.Contains(answer, "Mode: ")
}

// Word sends one of ZooKeeper's four-letter commands, such as srvr, to the
// server, and returns the response.
func (s *Server) Word(word string) (string, error) {
	c, err := net.DialTimeout("tcp", s.Addr, time.Second)
	if err != nil {
		return "", err
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(5 * time.Second))
	if _, err := io.WriteString(c, word); err != nil {
		return "", err
	}
	b, err := io.ReadAll(c)
	return string(b), err
}

// Stop kills the server and waits for it to exit. If Start created a temporary
// directory, Stop removes it.
func (s *Server) Stop() {
	if s.proc != nil {
		s.proc.Kill()
	}
	if s.log != nil {
		s.log.Close()
	}
	if s.temp != "" {
		os.RemoveAll(s.temp)
	}
}
