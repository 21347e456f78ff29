// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/certs/certstest"
	"github.com/zk/zk/internal/test/testproc"
	"golang.org/x/sys/unix"
)

// A pipe gets the same verdict as a file with its bytes.
func TestInspectReadsPipe(t *testing.T) {
	t.Parallel()
	m, addr := embed(t)
	useServers(t, addr)
	zkctl(t, "", "create", "/app", strings.Repeat("x", 20_000)).want(t, 0, "/app\n")
	var ofMember strings.Builder
	_, err := m.Backup(t.Context(), &ofMember)
	must(t, err)
	for _, backup := range []string{zkctl(t, "", "backup", "-").out, ofMember.String()} {
		for _, data := range []string{backup, backup[:len(backup)/2]} {
			dir := dirWith(t, "file", data)
			want := testproc.Run(t, commandIn(t, dir, "inspect", "file"))
			if (want.Code == 0) != (data == backup) {
				t.Errorf("got %+v for %d of %d bytes, want success only for all", want, len(data), len(backup))
			}
			want.Stderr = strings.Replace(want.Stderr, " file", " /dev/stdin", 1)
			cmd := commandIn(t, dir, "inspect", "/dev/stdin")
			cmd.Stdin = strings.NewReader(data)
			if got := testproc.Run(t, cmd); got != want {
				t.Errorf("got %+v from a pipe, want %+v", got, want)
			}
			wantFiles(t, dir, 1)
		}
	}
}

func TestLogFromPipeIsNotCalledDamaged(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	m, err := zk.Open(t.Context(), zk.Config{Dir: data})
	must(t, err)
	must(t, errors.Join(m.Ready(t.Context()), m.Close()))
	segment := "{" + read(t, filepath.Join(data, "log", "1.segment"))[1:] // its first bytes are random, and may look like JSON
	for _, args := range [][]string{{"inspect", "/dev/stdin"}, {"inspect", "--log", "/dev/stdin"}} {
		cmd := commandIn(t, t.TempDir(), args...)
		cmd.Stdin = strings.NewReader(segment)
		if r := testproc.Run(t, cmd); r.Code == 0 || !strings.Contains(r.Stderr, "is a pipe") || strings.Contains(r.Stderr, "damaged") {
			t.Errorf("%q: got %+v, want an error that names the pipe", args, r)
		}
	}
}

// zk.Inspect opens a named pipe once, and does not wait for it beyond its context.
func TestLibraryInspectsNamedPipe(t *testing.T) {
	withServer(t)
	fifo := filepath.Join(t.TempDir(), "fifo")
	must(t, unix.Mkfifo(fifo, 0o600))
	start(t, "backup", fifo)
	if in, err := zk.Inspect(t.Context(), fifo, nil); err != nil || in.Kind != "backup" {
		t.Errorf("got %+v, %v, want a backup", in, err)
	}
	stalled := namedPipe(t, t.TempDir())
	stalled.WriteString("{")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan error, 1)
	go func() {
		_, err := zk.Inspect(ctx, stalled.Name(), nil)
		ended <- err
	}()
	eventually(t, "it reads", func() bool { return unread(t, stalled) == 0 })
	cancel()
	if err := <-ended; !errors.Is(err, zk.ErrUnavailable) || !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want ErrUnavailable with the context's error", err)
	}
}

// zkctl needs a certificate for each connection, but a pipe has it only once.
func TestCertificateComesFromPipe(t *testing.T) {
	t.Parallel()
	authority := certstest.NewAuthority(t)
	cert, key := authority.Issue("a")
	_, addr := serve(t, "--tls-cert", cert, "--tls-key", key)
	if r := zkctl(t, read(t, authority.File), "--server", addr, "--ca", "/dev/stdin", "status"); r.code != 0 {
		t.Errorf("got %+v, want success", r)
	}
}
