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

// Timeout bounds each wait for a process. Only a hung process takes that long.
const Timeout = time.Minute

// pollInterval is how often [Process.Await] checks its condition.
const pollInterval = 10 * time.Millisecond

// Process is a started command. Its methods are safe for concurrent use.
type Process struct {
	// Stdin is a pipe to the process, unless the command had its own input.
	Stdin io.WriteCloser

	cmd            *exec.Cmd
	stdout, stderr output
	done           chan struct{}
}

// Start starts cmd, and kills it when the test ends. A test that fails logs
// what the process has printed.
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

// Launch is [Start] without a test: the caller must kill the process. Those of
// cmd's standard streams that are nil are connected to the Process.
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
		// A descendant that keeps the output open fails Wait, but must not
		// block Kill for ever.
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

// Run runs cmd to its end. Its input is empty, unless cmd has one.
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

// Output runs cmd to its end, and returns its standard output. The test fails
// unless the exit code is 0.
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

// Stdout returns the standard output so far, without the lines already read.
func (p *Process) Stdout() string { return p.stdout.String() }

// Stderr returns the standard error so far.
func (p *Process) Stderr() string { return p.stderr.String() }

// String describes the command, its state and its output, for a failure.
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

// Line is [Process.ReadLine] for a line that must come.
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

// Await polls until ready returns true. It fails if the process exits first, or
// if ctx is canceled.
func (p *Process) Await(ctx context.Context, ready func() bool) error {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for !ready() {
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: %s", context.Cause(ctx), p)
		case <-p.done:
			if ready() { // the condition may be about its last output
				return nil
			}
			return fmt.Errorf("the process has exited: %s", p)
		case <-tick.C:
		}
	}
	return nil
}

// Done is closed once the process has exited and its output is complete.
func (p *Process) Done() <-chan struct{} { return p.done }

// ExitCode waits for [Process.Done], without a time limit. It returns -1 if a
// signal ended the process.
func (p *Process) ExitCode() int {
	<-p.done
	return p.cmd.ProcessState.ExitCode()
}

// Wait is [Process.ExitCode] for a process that must exit.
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
