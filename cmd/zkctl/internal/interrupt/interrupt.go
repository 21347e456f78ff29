// SPDX-License-Identifier: Apache-2.0

package interrupt

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/zk/zk/internal/wait"
)

// signalLag is how much later zkctl may notice a signal than the end of another
// process that has got it too.
const signalLag = 50 * time.Millisecond

var (
	mu       sync.Mutex             // guards the following
	life     = context.Background() // ends at SIGTERM
	command  = life                 // also ends at SIGINT
	stop     context.CancelFunc     // of command
	release  = func() {}            // undoes listen
	accepted bool                   // no signal is a failure any more, and no command follows
)

// background says that the parent has started zkctl with SIGINT ignored.
var background = signal.Ignored(os.Interrupt)

// Catch handles the signals for the rest of the process. It returns a context
// that ends at SIGTERM, and not at SIGINT.
func Catch() context.Context {
	mu.Lock()
	defer mu.Unlock()
	life, _ = signal.NotifyContext(context.Background(), syscall.SIGTERM)
	command, stop = context.WithCancel(life)
	listen()
	return life
}

// listen lets SIGINT end the context of the command. The caller holds mu.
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
		signal.Stop(signals) // unlike Reset, it first delivers a signal that is on its way
		close(signals)
		<-done
	})
}

// Release lets the next SIGINT kill the process, unless the parent has it ignored.
// An earlier one has ended the command's context when it returns.
func Release() {
	mu.Lock()
	undo := release
	mu.Unlock()
	undo()
}

// Pause is for the time between the commands of a script. If the parent has SIGINT
// ignored, as sh has for a background job, zkctl ignores it too, until resume.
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

// Raise lets a SIGINT that nobody has accepted kill the process, where the system
// can do that. Only then does bash end its own script too. Call [Release] first.
func Raise() {
	mu.Lock()
	defer mu.Unlock()
	if command.Err() == nil || life.Err() != nil {
		return
	}
	if self, err := os.FindProcess(os.Getpid()); err == nil && self.Signal(os.Interrupt) == nil {
		time.Sleep(grace) // another thread may get the signal
	}
}

// Context returns the context for a command. It ends at the next signal, or has
// ended if no command may start.
func Context() context.Context {
	mu.Lock()
	defer mu.Unlock()
	return command
}

// Accept says that the signals so far are no failure, because the caller is meant
// to end at one. After SIGINT the next command gets a new context. After SIGTERM
// there is no next command.
func Accept() {
	mu.Lock()
	defer mu.Unlock()
	accepted = life.Err() != nil
	if !accepted && command.Err() != nil {
		command, stop = context.WithCancel(life)
	}
}

// AcceptForChild is Accept for a command whose child has ended, and may have handled
// a signal that zkctl has yet to notice. Unless the command is the last, it waits for that.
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

// Err returns context.Canceled if a signal has come that nobody has accepted.
func Err() error {
	mu.Lock()
	defer mu.Unlock()
	if accepted {
		return nil
	}
	return command.Err()
}
