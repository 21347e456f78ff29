// SPDX-License-Identifier: Apache-2.0

//go:build unix

package sqltest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/zk/zk/internal/test/testproc"
)

// postgres is the server that all tests share. It listens only on a socket in dir.
var postgres server

type server struct {
	bin, dir string
	account  *syscall.Credential // nil: this process's
	process  *testproc.Process
}

func TestMain(m *testing.M) {
	testproc.RunRole()
	code := m.Run()
	postgres.stop(syscall.SIGINT)
	os.RemoveAll(postgres.dir)
	os.Exit(code)
}

// need skips a test that lacks a program. In CI and as root, where it could be
// installed, the test fails instead.
func need(t *testing.T, err error) {
	t.Helper()
	switch {
	case err == nil:
	case os.Getenv("CI") != "" || os.Geteuid() == 0:
		t.Fatalf("%v: run internal/test/e2e/install", err)
	default:
		t.Skipf("SKIPPED: %v: run internal/test/e2e/install as root", err)
	}
}

var createPostgres = sync.OnceValue(func() error {
	if err := postgres.makeDir(); err != nil {
		return err
	}
	return postgres.create()
})

// needPostgres starts the server, unless it runs. Call it outside a bubble.
func needPostgres(t *testing.T) {
	t.Helper()
	if found, _ := filepath.Glob(initdbPattern); len(found) == 0 {
		need(t, errors.New("there is no PostgreSQL in /usr/lib/postgresql"))
	}
	must(t, createPostgres())
}

const initdbPattern = "/usr/lib/postgresql/*/bin/initdb"

func (s *server) makeDir() (err error) {
	found, _ := filepath.Glob(initdbPattern)
	s.bin = filepath.Dir(found[len(found)-1])
	if s.dir, err = os.MkdirTemp("", "zk-sqltest-"); err != nil {
		return err
	}
	if os.Geteuid() == 0 { // PostgreSQL refuses to run as root
		account, err := user.Lookup("postgres")
		if err != nil {
			return err
		}
		uid, _ := strconv.Atoi(account.Uid)
		gid, _ := strconv.Atoi(account.Gid)
		s.account = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
		if err := os.Chown(s.dir, uid, gid); err != nil {
			return err
		}
	}
	return nil
}

func (s *server) create() error {
	out, err := s.command("initdb", "-D", "data", "-U", "test", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync").CombinedOutput()
	if err != nil {
		return fmt.Errorf("initdb: %w: %s", err, out)
	}
	return s.start()
}

func (s *server) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(s.bin, name), args...)
	cmd.Dir, cmd.Env = s.dir, []string{"LC_ALL=C"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: s.account}
	return cmd
}

// start runs the server without autovacuum, so that no test is saved by fresh statistics.
func (s *server) start() error {
	return s.launch(s.command("postgres", "-D", "data", "-k", s.dir, "-h", "", "-p", "5432",
		"-c", "fsync=off", "-c", "autovacuum=off", "-c", "max_connections=300"))
}

func (s *server) launch(cmd *exec.Cmd) (err error) {
	s.process, err = testproc.Launch(cmd)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), testproc.Timeout)
	defer cancel()
	return s.process.Await(ctx, func() bool {
		conn, err := pgx.Connect(ctx, s.address())
		return err == nil && conn.Close(ctx) == nil
	})
}

// stop shuts the server down. After SIGQUIT it has to recover as from a crash.
func (s *server) stop(signal os.Signal) {
	if s.process != nil {
		s.process.Signal(signal)
		<-s.process.Done()
	}
}

func (s *server) address() string {
	return "host=" + s.dir + " port=5432 user=test dbname=postgres sslmode=disable"
}

// newServer returns a server without data, which ends with the test.
func newServer(t *testing.T) *server {
	s := &server{}
	must(t, s.makeDir())
	t.Cleanup(func() {
		s.stop(syscall.SIGQUIT)
		os.RemoveAll(s.dir)
	})
	return s
}

func (s *server) newStandby(t *testing.T) *server {
	c := newServer(t)
	testproc.Output(t, c.command("pg_basebackup", "-R", "-d", s.address(), "-D", "data", "-c", "fast", "--no-sync", "--no-manifest"))
	must(t, c.start())
	return c
}

// ask runs a statement on a new connection, and reports whether it has returned a row.
func (s *server) ask(t *testing.T, statement string) bool {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), s.address())
	must(t, err)
	defer conn.Close(t.Context())
	tag, err := conn.Exec(t.Context(), statement)
	must(t, err)
	return tag.RowsAffected() > 0
}

func (s *server) await(t *testing.T, query string) {
	t.Helper()
	eventually(t, "no row from "+query, func() bool { return s.ask(t, query) })
}

func (s *server) set(t *testing.T, name, value string) {
	t.Helper()
	s.ask(t, fmt.Sprintf("ALTER SYSTEM SET %s = '%s'", name, value))
	s.ask(t, "SELECT pg_reload_conf()")
	s.await(t, fmt.Sprintf("SELECT WHERE current_setting('%s') = '%s'", name, value))
}
