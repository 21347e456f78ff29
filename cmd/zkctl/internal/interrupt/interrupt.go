// SPDX-License-Identifier: Apache-2.0

package interrupt

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/zk/zk/internal/util/wait"
)

// signalLag is how long zkctl waits for a signal that may still be on its way.
// When zkctl and another process both receive a signal, zkctl may see that
// process exit before it notices the signal itself.
const signalLag = 50 * time.Millisecond

var (
	mu       sync.Mutex             // guards the variables below
	life     = context.Background() // canceled by SIGTERM
	command  = life                 // the current command's context; canceled by SIGINT too
	stop     context.CancelFunc     // cancels command
	release  = func() {}            // undoes listen
	accepted bool                   // no further command will run, and signals no longer count as failures
)

// background is true if the parent process started zkctl with SIGINT ignored,
// as sh does for a background job.
var background = signal.Ignored(os.Interrupt)

// Catch installs the handlers for SIGINT and SIGTERM. It returns a context for
// the lifetime of the program, which is canceled by SIGTERM but not by SIGINT.
func Catch() context.Context {
	mu.Lock()
	defer mu.Unlock()
	life, _ = signal.NotifyContext(context.Background(), syscall.SIGTERM)
	command, stop = context.WithCancel(life)
	listen()
	return life
}

// listen installs a SIGINT handler that cancels the current command's context.
// The caller must hold mu.
func listen() {
	signals, done := make(chan os.Signal, 1), make(chan struct{})
	signal.Notify(signals, os.Interrupt)
	go func() {
		defer close(done)
		for range signals {
			mu.Lock()
			stop()
			mu.Unlock()
		}
	}()
	release = sync.OnceFunc(func() {
		signal.Stop(signals) // unlike Reset, Stop first delivers a pending signal
		close(signals)
		<-done
	})
}

// Release removes the SIGINT handler, so that the next SIGINT kills the
// process. If the parent process started zkctl with SIGINT ignored, SIGINT is
// ignored again instead.
//
// A SIGINT that arrived before the call is not lost: it has canceled the
// command's context by the time Release returns.
func Release() {
	mu.Lock()
	undo := release
	mu.Unlock()
	undo()
}

// Pause is called between two commands of a script. If the parent process
// started zkctl with SIGINT ignored, as sh does for a background job, Pause
// makes zkctl ignore SIGINT again until resume is called. Otherwise it does
// nothing.
func Pause() (resume func()) {
	if !background {
		return func() {}
	}
	Release()
	return func() {
		mu.Lock()
		defer mu.Unlock()
		listen()
	}
}

// Raise lets a bash script that runs zkctl stop on Ctrl-C. bash aborts its
// script only if the child process was killed by the signal. If zkctl has
// received a SIGINT, and no command has called [Accept] for it, Raise therefore
// kills the process with SIGINT.
//
// Call [Release] first. Raise does nothing on systems where a process cannot
// send itself SIGINT.
func Raise() {
	mu.Lock()
	defer mu.Unlock()
	if command.Err() == nil || life.Err() != nil {
		return
	}
	if self, err := os.FindProcess(os.Getpid()); err == nil && self.Signal(os.Interrupt) == nil {
		time.Sleep(grace) // wait to be killed, since another thread may receive the signal
	}
}

// Context returns the context for the current command, which the next signal
// cancels. If no command may start, as after SIGTERM, the context is already
// canceled.
func Context() context.Context {
	mu.Lock()
	defer mu.Unlock()
	return command
}

// Accept declares that the signals received so far are not a failure. A command
// calls it if a signal is the normal way to end that command. After SIGINT,
// Accept creates a fresh context for the next command. After SIGTERM, no
// further command runs.
func Accept() {
	mu.Lock()
	defer mu.Unlock()
	accepted = life.Err() != nil
	if !accepted && command.Err() != nil {
		command, stop = context.WithCancel(life)
	}
}

// AcceptForChild is like [Accept], for a command whose child process has just
// exited. The child may have handled a signal that zkctl has received too, but
// has not noticed yet. AcceptForChild waits briefly for such a signal, so that
// the signal does not cancel the next command. If last is true, no command
// follows, and AcceptForChild does not wait.
func AcceptForChild(last bool) {
	if !last {
		wait.Sleep(Context(), signalLag)
		Accept()
		return
	}
	mu.Lock()
	defer mu.Unlock()
	accepted = true
}

// Err returns context.Canceled if a signal has arrived and no command has
// accepted it. Otherwise it returns nil.
func Err() error {
	mu.Lock()
	defer mu.Unlock()
	if accepted {
		return nil
	}
	return command.Err()
}
