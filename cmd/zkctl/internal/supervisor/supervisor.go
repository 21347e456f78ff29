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

// Arg is the hidden first argument that makes zkctl run as a supervisor. It is
// followed by the file descriptor of the lease pipe, and then by the command to
// run.
const Arg = "__supervise"

// pollInterval is how often the supervisor checks whether the processes that it
// is stopping have exited.
const pollInterval = 50 * time.Millisecond

var errLockLost = exit.WithCode(errors.New("the lock was lost, so the command was ended"), zk.ErrSessionExpired)

// Lease says until when a command may run. It holds absolute times instead of
// durations, so that a delay in the pipe to the supervisor cannot extend the
// lease.
type Lease struct {
	Term time.Time // when the command's processes get SIGTERM
	Kill time.Time // when they get SIGKILL
}

// message is what zkctl lock sends to the supervisor through the pipe: either a
// new lease, or a signal that zkctl lock has received.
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

// Run runs a command under a supervisor process, and returns when all of the
// command's processes have exited. first is the initial lease. Each lease that
// arrives on the channel leases replaces the previous one, and may extend or
// shorten the command's time.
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
			// If the supervisor died unexpectedly, the command's processes may
			// still be running, so kill any that remain.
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

// executable returns a path with which zkctl can start itself. It prefers
// /proc/self/exe, which refers to the running binary even if an upgrade has
// replaced the file.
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

// Main is the entry point of the supervisor process. pipe is the number of the
// file descriptor from which it reads the leases. Main starts the command, and
// returns when the command's processes have exited or have been stopped.
func Main(pipe string, command []string) error {
	fd, err := strconv.ParseUint(pipe, 10, 32)
	if err != nil {
		return exit.Usagef("%s is for zkctl lock alone", Arg)
	}
	// A signal that is sent to the process group is meant for the command, but
	// reaches the supervisor too. Catch and discard such signals to keep the
	// supervisor alive. Do not catch a signal that is already ignored, as under
	// nohup, so that the command inherits the ignored state.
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

// enforceLease waits until all of the command's processes have exited, and
// stops them if the lease ends first. messages delivers new leases and signals
// from zkctl lock.
func enforceLease(tree *processTree, child *os.Process, current Lease, messages <-chan message) error {
	exited := waitChild(child)
	expiry := time.NewTimer(time.Until(current.Term))
	grace := current.Kill.Sub(current.Term)
	killAt := time.Now().Add(time.Until(current.Kill)) // on the monotonic clock
	var (
		poll     <-chan time.Time
		code     int  // the child's exit code, valid once exited is nil
		stopping bool // a signal has arrived, and the child's leftover processes still need SIGTERM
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
				// Forward only SIGTERM. Ctrl-C goes to the whole process group,
				// so the child has already received it.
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
				// Print in a goroutine, so that a blocked standard error cannot
				// delay stopping the command when the lease ends.
				go fmt.Fprintln(os.Stderr, "zkctl: keeping the lock until the command's background processes end")
			}
		}
		if exited != nil {
			continue
		}
		// The child has exited, but its background processes may remain. Do not
		// wait for daemons, because they have detached on purpose in order to
		// outlive the command.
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

// stopAll stops all processes of a command whose lock is lost, including
// daemons. It sends SIGTERM immediately, and SIGKILL at killAt to the processes
// that remain. It returns errLockLost.
func stopAll(tree *processTree, killAt time.Time) error {
	signalAll(tree.list(true), syscall.SIGTERM)
	for time.Until(killAt) > 0 && len(tree.list(true)) > 0 {
		time.Sleep(min(pollInterval, time.Until(killAt)))
	}
	killAll(tree, true)
	return errLockLost
}

// killAll sends SIGKILL to the tree's processes until none is left. One pass is
// not enough, because a process may fork just before it dies.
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
