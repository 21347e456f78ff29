// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
)

// child is the director's record of one member's process. Only the director's
// goroutine uses it.
type child struct {
	id          string
	data        string
	incarnation int // how many times the process has been started
	cmd         *exec.Cmd
	stdin       io.WriteCloser
	running     bool // the process has not been killed and has not exited
	gone        bool // the process has exited, and cmd.Wait has returned
	notices     chan<- childNotice

	addr    string
	role    string
	term    uint64
	counted int  // files counted by this incarnation
	before  int  // files counted by earlier incarnations
	done    bool // the process has seen a result for every file
}

// childNotice is a notice together with the process that sent it.
type childNotice struct {
	notice
	from        *child
	incarnation int
}

// start starts the process, and forwards its notices to c.notices. When the
// process exits, a final notice of the kind isGone follows.
func (c *child) start(executable string) error {
	cmd := exec.Command(executable)
	cmd.Env = append(os.Environ(), childEnv+"=1")
	cmd.Stderr = os.Stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	c.incarnation++
	c.cmd, c.stdin, c.running, c.gone = cmd, stdin, true, false
	c.addr, c.role, c.term, c.done = "", "", 0, false
	c.before, c.counted = c.before+c.counted, 0
	incarnation := c.incarnation
	go func() {
		dec := json.NewDecoder(stdout)
		for {
			var n notice
			if dec.Decode(&n) != nil {
				break
			}
			c.notices <- childNotice{n, c, incarnation}
		}
		text := "exit status 0"
		if err := cmd.Wait(); err != nil {
			text = err.Error()
		}
		c.notices <- childNotice{notice{What: isGone, Text: text}, c, incarnation}
	}()
	return nil
}

// sendOrder writes an order to the process's standard input. It returns no
// error, because a process that has stopped reading will soon be reported by an
// isGone notice.
func (c *child) sendOrder(o order) {
	if err := json.NewEncoder(c.stdin).Encode(o); err != nil && c.running {
		fmt.Fprintf(os.Stderr, "cluster: no connection to %s: %v\n", c.id, err)
	}
}

// kill sends SIGKILL, so the process cannot shut down gracefully.
func (c *child) kill() error { return c.cmd.Process.Kill() }
