// SPDX-License-Identifier: Apache-2.0

package testproc

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	RunRole()
	goleak.VerifyTestMain(m)
}

// echo copies its input, and then fails with its argument unless that is empty.
var echo = Role("echo", func(failure string) error {
	if _, err := io.Copy(os.Stdout, os.Stdin); err != nil || failure == "" {
		return err
	}
	return errors.New(failure)
})

// parent starts a long-lived child that shares its output.
var parent = Role("parent", func(struct{}) error {
	cmd := exec.Command("sleep", "600")
	cmd.Stdout = os.Stdout
	p, err := Launch(cmd)
	if err != nil {
		return err
	}
	fmt.Println("started")
	<-p.Done()
	return nil
})

func TestOutputIsReadByLine(t *testing.T) {
	p := Start(t, echo(""))
	fmt.Fprint(p.Stdin, "one\r\n\nla")
	for _, want := range []string{"one", ""} {
		if got := p.Line(t); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if line, err := p.ReadLine(canceled); !errors.Is(err, context.Canceled) {
		t.Errorf("half a line: %q, %v; want context.Canceled", line, err)
	}
	fmt.Fprint(p.Stdin, "st")
	p.Stdin.Close()
	if got := p.Line(t); got != "last" {
		t.Errorf("the last line is %q, want %q", got, "last")
	}
	if line, err := p.ReadLine(t.Context()); err != io.EOF {
		t.Errorf("after the last line: %q, %v; want io.EOF", line, err)
	}
	if code := p.Wait(t); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
}

func TestRunCollectsOutput(t *testing.T) {
	if got, want := Run(t, echo("a=b")), (Result{"", "echo: a=b\n", 1}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	cmd, text := echo(""), strings.Repeat("more than a pipe holds\n", 10_000)
	cmd.Stdin = strings.NewReader(text)
	if got := Output(t, cmd); got != text {
		t.Errorf("got %d bytes, want %d", len(got), len(text))
	}
	if _, err := Launch(exec.Command(filepath.Join(t.TempDir(), "missing"))); err == nil {
		t.Error("a missing program has started")
	}
}

func TestAwaitStopsOnConditionCancelOrExit(t *testing.T) {
	p := Start(t, echo("broken"))
	fmt.Fprint(p.Stdin, "ready")
	if err := p.Await(t.Context(), func() bool { return p.Stdout() == "ready" }); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if err := p.Await(ctx, func() bool { cancel(); return false }); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled: %v, want context.Canceled", err)
	}
	p.Stdin.Close()
	if err := p.Await(t.Context(), func() bool { return false }); err == nil || !strings.Contains(err.Error(), "broken") {
		t.Errorf("exited: %v, want an error with %q", err, "broken")
	}
}

func TestProcessEndsWithItsTest(t *testing.T) {
	var p *Process
	t.Run("start", func(t *testing.T) { p = Start(t, echo("")) })
	select {
	case <-p.Done():
	default:
		t.Errorf("still there: %s", p)
	}
}

func TestProcessDiesWithItsParent(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux kills a process when its parent dies")
	}
	p := Start(t, parent(struct{}{}))
	if line := p.Line(t); line != "started" {
		t.Fatalf("got %v, want \"started\"", line)
	}
	// Stop returns once the child has closed the shared output too.
	if code := p.Stop(t, os.Kill); code != -1 {
		t.Errorf("exit code %d, want -1", code)
	}
}

func TestBuildCompilesOrReportsErrors(t *testing.T) {
	source := filepath.Join(t.TempDir(), "main.go")
	write := func(body string) {
		if err := os.WriteFile(source, []byte("package main\nfunc main() { "+body+" }\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(`print("built")`)
	if got := Run(t, exec.Command(Build(t, source))); got.Stderr != "built" {
		t.Errorf("got %+v, want \"built\" on stderr", got)
	}
	write("missing()")
	if _, err := BuildIn(t.TempDir(), source); err == nil || !strings.Contains(err.Error(), "undefined: missing") {
		t.Errorf("a program with an error: %v, want an error with %q", err, "undefined: missing")
	}
}
