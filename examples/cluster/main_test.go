// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bufio"
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk/examples/cluster/internal/harness"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
	"go.uber.org/goleak"
)

// compiled builds the example, and returns a function that prepares a run with
// its own temporary directory.
func compiled(t *testing.T) func(args ...string) (cmd *exec.Cmd, temp string) {
	t.Helper()
	testsize.LongOnly(t, "it builds the program, and starts processes")
	binary := testproc.Build(t, ".")
	return func(args ...string) (*exec.Cmd, string) {
		temp := t.TempDir()
		cmd := exec.Command(binary, args...)
		cmd.Env = append(os.Environ(), "TMPDIR="+temp, "TEMP="+temp, "TMP="+temp)
		return cmd, temp
	}
}

func source(t *testing.T, below string) string {
	t.Helper()
	src, err := harness.GoSource()
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(src, filepath.FromSlash(below))
}

func TestEveryFileIsCountedOnce(t *testing.T) {
	prepare := compiled(t)
	for _, test := range []struct {
		name string
		args []string
	}{
		{"leader killed", []string{"-dir", source(t, "net")}},
		{"undisturbed", []string{"-dir", source(t, "net/http"), "-kill=false", "-workers", "2"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			cmd, temp := prepare(append(test.args, "-timeout", "2m")...)
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			rows := map[string]string{}
			for _, m := range regexp.MustCompile(`(?m)^ +(\S.*?) {2,}(\S+)$`).FindAllStringSubmatch(string(out), -1) {
				rows[m[1]] = m[2]
			}
			files, err := harness.ListFiles(test.args[1])
			if err != nil {
				t.Fatal(err)
			}
			var sum harness.Counts
			for _, f := range files {
				c, err := harness.CountFile(test.args[1], f)
				if err != nil {
					t.Fatal(err)
				}
				sum.Add(c)
			}
			for name, want := range map[string]int{
				"files": sum.Files, "results": sum.Files, "lines": sum.Lines, "words": sum.Words, "identifiers": sum.Idents,
				"results duplicated": 0, "results lost": 0,
			} {
				if rows[name] != strconv.Itoa(want) {
					t.Errorf("%s: %q, want %d", name, rows[name], want)
				}
			}
			gap, killed := rows["from the kill to the next acknowledged write"]
			if killed != (test.name == "leader killed") {
				t.Errorf("time from the kill to the next write: %q, want one only if the leader was killed", gap)
			}
			empty(t, temp)
			if t.Failed() {
				t.Logf("\n%s", out)
			}
		})
	}
}

func TestBadArgumentsAreRefused(t *testing.T) {
	prepare := compiled(t)
	hollow := t.TempDir()
	if err := os.WriteFile(filepath.Join(hollow, "file.txt"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct{ args, want string }{
		{"-dir " + filepath.Join(hollow, "missing"), "missing"},
		{"-dir " + hollow, "no .go file"},
		{"-dir " + filepath.Join(hollow, "file.txt"), "not a directory"},
		{"-members 4", "must be 3 or 5"},
		{"-workers 0", "must be from 1 to 1000"},
		{"-timeout -1s", "must be positive"},
		{"-timeout soon", "soon"},
		{"-unknown", "-unknown"},
		{"somewhere", `unexpected argument "somewhere"`},
	} {
		cmd, temp := prepare(strings.Fields(test.args)...)
		var out, errout bytes.Buffer
		cmd.Stdout, cmd.Stderr = &out, &errout
		_ = cmd.Run() // the exit code is checked below
		if code := cmd.ProcessState.ExitCode(); code != 2 || !strings.Contains(errout.String(), test.want) {
			t.Errorf("%s: exit code %d, message %q; want 2 and a message with %q", test.args, code, errout.String(), test.want)
		}
		if lines := strings.Count(errout.String(), "\n"); lines != 1 || out.Len() > 0 {
			t.Errorf("%s: printed %d lines to stderr and %q to stdout, want one line", test.args, lines, out.String())
		}
		empty(t, temp)
	}
}

// An interrupt in the middle of the work leaves nothing behind.
func TestInterruptLeavesNothingBehind(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("no SIGTERM")
	}
	prepare := compiled(t)
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} {
		cmd, temp := prepare("-kill=false")
		var out bytes.Buffer
		cmd.Stderr = &out
		stdout := startWorking(t, cmd)
		if err := cmd.Process.Signal(sig); err != nil {
			t.Fatal(err)
		}
		discard(stdout)
		_ = cmd.Wait() // also waits for the members to close stderr; the exit code is checked below
		if code := cmd.ProcessState.ExitCode(); code != 128+int(sig) || !strings.Contains(out.String(), "interrupted") {
			t.Errorf("%v: exit code %d, want %d and \"interrupted\"\n%s", sig, code, 128+int(sig), out.String())
		}
		empty(t, temp)
	}
}

// The program cleans up when only the go command is stopped, which does not
// forward the signal, and nobody reads its output any more.
func TestStoppingGoRunLeavesNothingBehind(t *testing.T) {
	testsize.LongOnly(t, "it links the program once more")
	if runtime.GOOS == "windows" {
		t.Skip("no SIGTERM")
	}
	for _, way := range []string{"SIGTERM", "broken pipe"} {
		temp := t.TempDir()
		cmd := exec.Command("go", "run", ".", "-kill=false")
		cmd.Env = append(os.Environ(), "TMPDIR="+temp)
		stderr, err := cmd.StderrPipe() // all processes hold it open
		if err != nil {
			t.Fatal(err)
		}
		stdout := startWorking(t, cmd)
		if way == "SIGTERM" {
			err = cmd.Process.Signal(syscall.SIGTERM)
			discard(stdout)
		} else {
			err = stdout.Close()
		}
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(stderr)
		if err != nil || !strings.Contains(string(text), "interrupted") {
			t.Errorf("%s: got %q, %v, want it to say that it was interrupted", way, text, err)
		}
		_ = cmd.Wait() // the go command's exit status does not matter
		left, err := filepath.Glob(filepath.Join(temp, "zk-cluster-*"))
		if err != nil || len(left) > 0 {
			t.Errorf("%s: %v is left, %v", way, left, err)
		}
	}
}

// The members exit even if their parent is killed and cannot clean up.
func TestMembersExitWithParent(t *testing.T) {
	prepare := compiled(t)
	cmd, _ := prepare("-kill=false")
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout := startWorking(t, cmd)
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() {
		var b bytes.Buffer
		_, err := b.ReadFrom(stderr) // the members hold it open too
		ended <- err
	}()
	select {
	case <-ended:
	case <-time.After(testproc.Timeout):
		t.Error("the members outlive their parent")
	}
	discard(stdout)
	_ = cmd.Wait() // it was killed
}

// startWorking starts a run, waits until its members have a leader, and returns
// the rest of its output.
func startWorking(t *testing.T, cmd *exec.Cmd) io.ReadCloser {
	t.Helper()
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(stdout)
	for lines.Scan() {
		if strings.Contains(lines.Text(), " is the leader, in term ") {
			return stdout
		}
	}
	t.Fatal("it exited without a leader")
	return nil
}

// discard reads to the end, because a full pipe would block the program.
func discard(r io.Reader) { _, _ = io.Copy(io.Discard, r) }

func empty(t *testing.T, dir string) {
	t.Helper()
	left, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range left {
		t.Errorf("%s is left in the temporary directory", e.Name())
	}
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
