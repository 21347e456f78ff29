// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
)

// child is a member's process as the director sees it. Only the director's
// goroutine uses it.
type child struct {
	id          string
	data        string
	incarnation int // how often it was started
	cmd         *exec.Cmd
	stdin       io.WriteCloser
	running     bool // neither killed nor gone
	gone        bool // waited for
	notices     chan<- childNotice

	addr    string
	role    string
	term    uint64
	counted int  // files counted by this incarnation
	before  int  // and by earlier ones
	done    bool // it has seen a result for each file
}

// childNotice is a notice with its sender.
type childNotice struct {
	notice
	from        *child
	incarnation int
}

// start starts the process; its notices go to c.notices, the last of which is isGone.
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

// sendOrder sends an order. A process that does not listen any more will soon be reported as gone.
func (c *child) sendOrder(o order) {
	if err := json.NewEncoder(c.stdin).Encode(o); err != nil && c.running {
		fmt.Fprintf(os.Stderr, "cluster: no connection to %s: %v\n", c.id, err)
	}
}

// kill is SIGKILL: the process gets no chance to say goodbye.
func (c *child) kill() error { return c.cmd.Process.Kill() }
