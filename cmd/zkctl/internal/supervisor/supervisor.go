// SPDX-License-Identifier: Apache-2.0

package supervisor

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
)

// Arg, as the first argument, makes zkctl a supervisor. The pipe's
// descriptor and the command follow.
const Arg = "__supervise"

// pollInterval is how often the supervisor looks for processes that remain.
const pollInterval = 50 * time.Millisecond

var errLockLost = exit.WithCode(errors.New("the lock was lost, so the command was ended"), zk.ErrSessionExpired)

// Lease bounds how long a command may run. The times are absolute, so that a
// Lease does not grow while it waits in the pipe.
type Lease struct {
	Term time.Time // when its processes get SIGTERM
	Kill time.Time // when they get SIGKILL
}

// message is a message to the supervisor: a new lease, or a signal that zkctl
// lock has received.
type message struct {
	Lease  *Lease
	Signal syscall.Signal
}

// Command is a program to run under a lease.
type Command struct {
	Args           []string // the program's path comes first
	Env            []string
	Stdin          io.Reader
	Stdout, Stderr io.Writer
}

// Run runs a command until all its processes have ended. It passes on
// the leases that extend or end the first one.
func Run(command Command, first Lease, leases <-chan Lease) error {
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)
	tree, err := newProcessTree()
	if err != nil {
		return err
	}
	defer tree.close()
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer w.Close()
	supervisor := exec.Command(executable())
	supervisor.Stdin, supervisor.Stdout, supervisor.Stderr = command.Stdin, command.Stdout, command.Stderr
	supervisor.Env = command.Env
	err = startWithPipe(supervisor, r, func(fd uintptr) []string {
		return append([]string{os.Args[0], Arg, fmt.Sprint(fd)}, command.Args...)
	})
	r.Close()
	if err != nil {
		return fmt.Errorf("start the command's supervisor: %w", err)
	}
	ended := make(chan error, 1)
	go func() { ended <- supervisor.Wait() }()
	messages := json.NewEncoder(w) // a write fails only if the supervisor has ended
	messages.Encode(message{Lease: &first})
	for {
		select {
		case l := <-leases:
			messages.Encode(message{Lease: &l})
			tree.track()
		case s := <-signals:
			messages.Encode(message{Signal: s.(syscall.Signal)})
		case err := <-ended:
			// Processes remain only if the supervisor has died before them.
			code := supervisor.ProcessState.ExitCode()
			killAll(tree, code < 0)
			switch {
			case code < 0:
				return fmt.Errorf("the command was ended, because its supervisor died: %w", err)
			case code > 0:
				return exit.Status(code)
			}
			return err
		}
	}
}

// executable returns this program, even if an update has replaced its file.
func executable() string {
	const running = "/proc/self/exe"
	if _, err := os.Stat(running); err == nil {
		return running
	}
	if path, err := os.Executable(); err == nil {
		return path
	}
	return os.Args[0]
}

// Main is the supervisor's main function.
func Main(pipe string, command []string) error {
	fd, err := strconv.ParseUint(pipe, 10, 32)
	if err != nil {
		return exit.Usagef("%s is for zkctl lock alone", Arg)
	}
	// The command handles the signals for the process group. A signal that is
	// ignored, as under nohup, stays ignored, so that the command inherits that.
	for _, s := range []os.Signal{os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGPIPE} {
		if !signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
	messages := make(chan message)
	go func() {
		defer close(messages)
		for d := json.NewDecoder(openPipe(uintptr(fd))); ; {
			var o message
			if d.Decode(&o) != nil {
				return
			}
			messages <- o
		}
	}()
	first := <-messages
	if first.Lease == nil || time.Until(first.Lease.Term) <= 0 {
		return errLockLost
	}
	tree, err := newProcessTree()
	if err != nil {
		return err
	}
	child := exec.Command(command[0], command[1:]...)
	child.Stdin, child.Stdout, child.Stderr = os.Stdin, os.Stdout, os.Stderr
	if err := child.Start(); err != nil {
		return exit.AsUsage(err)
	}
	return enforceLease(tree, child.Process, *first.Lease, messages)
}

// enforceLease waits for a command's processes, and stops them when the lease
// ends.
func enforceLease(tree *processTree, child *os.Process, current Lease, messages <-chan message) error {
	exited := waitChild(child)
	expiry := time.NewTimer(time.Until(current.Term))
	grace := current.Kill.Sub(current.Term)
	killAt := time.Now().Add(time.Until(current.Kill)) // on the monotonic clock
	var (
		poll     <-chan time.Time
		code     int  // of the child, once exited is nil
		stopping bool // a signal has asked for the end, and the rest of the tree has not had it yet
		notified bool // the user has been told that the lock is kept
		pause    = 2 * pollInterval
	)
	for {
		select {
		case <-expiry.C:
			return stopAll(tree, killAt)
		case o, ok := <-messages:
			switch {
			case !ok: // zkctl lock has died, so the lease will not be renewed
				return stopAll(tree, time.Now().Add(min(grace, time.Until(killAt))))
			case o.Lease != nil:
				expiry.Reset(time.Until(o.Lease.Term))
				killAt = time.Now().Add(time.Until(o.Lease.Kill))
				tree.track()
				continue
			case o.Signal == syscall.SIGTERM && exited != nil:
				// An interrupt reaches the child by itself.
				tree.track()
				child.Signal(o.Signal)
			}
			stopping = true
		case code = <-exited:
			exited = nil
		case <-poll:
			pause = min(2*pause, time.Second)
			if !notified {
				notified = true
				// A full pipe must not hold up the end of the lease.
				go fmt.Fprintln(os.Stderr, "zkctl: keeping the lock until the command's background processes end")
			}
		}
		if exited != nil {
			continue
		}
		// A daemon has left the command on purpose, and may outlive it.
		left := tree.list(false)
		if len(left) == 0 {
			if code == 0 {
				return nil
			}
			return exit.Status(max(code, 1))
		}
		if stopping {
			stopping, notified, pause = false, true, pollInterval
			signalAll(left, syscall.SIGTERM)
		}
		poll = time.After(pause)
	}
}

// stopAll ends all processes of a command that has lost its lock.
func stopAll(tree *processTree, killAt time.Time) error {
	signalAll(tree.list(true), syscall.SIGTERM)
	for time.Until(killAt) > 0 && len(tree.list(true)) > 0 {
		time.Sleep(min(pollInterval, time.Until(killAt)))
	}
	killAll(tree, true)
	return errLockLost
}

// killAll repeats the kill, because a process may fork before it dies.
func killAll(tree *processTree, daemons bool) {
	for pause := time.Millisecond; ; pause = min(2*pause, pollInterval) {
		left := tree.list(daemons)
		if len(left) == 0 {
			return
		}
		signalAll(left, syscall.SIGKILL)
		time.Sleep(pause)
	}
}
