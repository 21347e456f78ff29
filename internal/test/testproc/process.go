// SPDX-License-Identifier: Apache-2.0

package testproc

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"testing"
	"time"
)

// Timeout limits each wait for a process. It is so long that only a process
// that hangs reaches it.
const Timeout = time.Minute

// pollInterval is how often [Process.Await] checks its condition.
const pollInterval = 10 * time.Millisecond

// Process is a child process that has been started. Its methods are safe for
// concurrent use.
type Process struct {
	// Stdin is a pipe to the standard input of the process. It is nil if the
	// command's Stdin was already set.
	Stdin io.WriteCloser

	cmd            *exec.Cmd
	stdout, stderr output
	done           chan struct{}
}

// Start starts cmd, and kills the process when the test ends. If the test has
// failed, the output of the process is added to the test's log.
func Start(tb testing.TB, cmd *exec.Cmd) *Process {
	tb.Helper()
	p, err := Launch(cmd)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		p.Kill()
		if tb.Failed() {
			tb.Log(p)
		}
	})
	return p
}

// Launch is like [Start], but is not tied to a test, so the caller must kill
// the process. Each of cmd's Stdin, Stdout and Stderr that is nil is connected
// to the returned Process.
func Launch(cmd *exec.Cmd) (_ *Process, err error) {
	p := &Process{cmd: cmd, done: make(chan struct{})}
	if cmd.Stdin == nil {
		if p.Stdin, err = cmd.StdinPipe(); err != nil {
			return nil, err
		}
	}
	if cmd.Stdout == nil {
		cmd.Stdout = &p.stdout
	}
	if cmd.Stderr == nil {
		cmd.Stderr = &p.stderr
	}
	if cmd.WaitDelay == 0 {
		// If the process exits while one of its own children keeps the output
		// pipes open, cmd.Wait would block forever, and so would Kill.
		// WaitDelay limits that wait. It is longer than Timeout, so that
		// Process.Wait times out first and still fails the test.
		cmd.WaitDelay = 2 * Timeout
	}
	started := make(chan error)
	go func() {
		release := dieWithParent(cmd)
		defer release()
		err := cmd.Start()
		started <- err
		if err == nil {
			cmd.Wait() // ExitCode reports the outcome
			p.stdout.close()
			close(p.done)
		}
	}()
	if err := <-started; err != nil {
		return nil, err
	}
	return p, nil
}

// Result is the outcome of [Run].
type Result struct {
	Stdout, Stderr string
	Code           int // -1 if a signal ended the process
}

// Run runs cmd, waits for it to exit, and returns its output and exit code. The
// standard input is empty unless cmd.Stdin is set.
func Run(tb testing.TB, cmd *exec.Cmd) Result {
	tb.Helper()
	p, err := Launch(cmd)
	if err != nil {
		tb.Fatal(err)
	}
	defer p.Kill()
	if p.Stdin != nil {
		p.Stdin.Close()
	}
	code := p.Wait(tb)
	return Result{p.Stdout(), p.Stderr(), code}
}

// Output runs cmd, waits for it to exit, and returns its standard output. It
// fails the test unless the exit code is 0.
func Output(tb testing.TB, cmd *exec.Cmd) string {
	tb.Helper()
	r := Run(tb, cmd)
	if r.Code != 0 {
		tb.Fatalf("%s: exit code %d\n%s%s", cmd, r.Code, r.Stdout, r.Stderr)
	}
	return r.Stdout
}

// Pid returns the ID of the process.
func (p *Process) Pid() int { return p.cmd.Process.Pid }

// Stdout returns what the process has printed on its standard output so far,
// except for the lines that ReadLine or Line has already returned.
func (p *Process) Stdout() string { return p.stdout.String() }

// Stderr returns what the process has printed on its standard error so far.
func (p *Process) Stderr() string { return p.stderr.String() }

// String describes the command, its state and its output, for use in failure
// messages.
func (p *Process) String() string {
	state := "running"
	select {
	case <-p.done:
		state = p.cmd.ProcessState.String()
	default:
	}
	return fmt.Sprintf("%s (%s)\n%s%s", p.cmd, state, p.Stdout(), p.Stderr())
}

// ReadLine waits for the next line of the standard output. It returns [io.EOF]
// once the process has exited and all its lines are read.
func (p *Process) ReadLine(ctx context.Context) (string, error) { return p.stdout.readLine(ctx) }

// Line is like [Process.ReadLine], but fails the test if the output ends, or if
// no line arrives within [Timeout].
func (p *Process) Line(tb testing.TB) string {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	line, err := p.ReadLine(ctx)
	if err != nil {
		tb.Fatalf("waiting for a line: %v: %s", err, p)
	}
	return line
}

// Await calls ready repeatedly until it returns true. It returns an error if
// the process exits, or ctx is done, before that happens.
func (p *Process) Await(ctx context.Context, ready func() bool) error {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for !ready() {
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: %s", context.Cause(ctx), p)
		case <-p.done:
			if ready() { // the final output of the process may have met the condition
				return nil
			}
			return fmt.Errorf("the process has exited: %s", p)
		case <-tick.C:
		}
	}
	return nil
}

// Done returns a channel that is closed once the process has exited and all its
// output has been collected.
func (p *Process) Done() <-chan struct{} { return p.done }

// ExitCode waits for [Process.Done] without a time limit, and returns the exit
// code of the process. It returns -1 if a signal ended the process.
func (p *Process) ExitCode() int {
	<-p.done
	return p.cmd.ProcessState.ExitCode()
}

// Wait is like [Process.ExitCode], but fails the test if the process does not
// exit within [Timeout].
func (p *Process) Wait(tb testing.TB) int {
	tb.Helper()
	select {
	case <-p.done:
	case <-time.After(Timeout):
		tb.Fatalf("no exit after %v: %s", Timeout, p)
	}
	return p.ExitCode()
}

// Signal sends a signal to the process.
func (p *Process) Signal(s os.Signal) error { return p.cmd.Process.Signal(s) }

// Stop sends a signal, waits for the process to exit, and returns its exit code.
func (p *Process) Stop(tb testing.TB, s os.Signal) int {
	tb.Helper()
	if err := p.Signal(s); err != nil {
		tb.Fatalf("%v: %s", err, p)
	}
	return p.Wait(tb)
}

// Kill kills the process, unless it has exited, and waits for [Process.Done].
func (p *Process) Kill() {
	p.cmd.Process.Kill()
	<-p.done
}
