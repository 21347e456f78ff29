// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/zk/zk"
)

const (
	killAt      = 35                      // kill the leader once this percentage of files has a result
	reviveAfter = 2500 * time.Millisecond // restart the killed process after this time
	reviveAt    = 60                      // or at this percentage, so that there is still work for it
	stopTimeout = 3 * time.Second         // how long members get to shut down before they are killed
)

// director starts, kills and stops the members' processes, and collects their
// notices. All of its methods run on one goroutine.
type director struct {
	options
	screen     *screen
	executable string
	children   []*child
	notices    chan childNotice
	revive     <-chan time.Time // fires when the victim should restart; nil unless the victim is down

	victim   *child // the process that was killed; nil before the kill
	killed   time.Time
	gap      time.Duration // time from the kill to the next acknowledged write; 0 until there is one
	leader   string
	stored   int // the number of results stored so far
	dumping  bool
	finished bool
	results  []Result
}

// direct runs the whole example: it starts the processes, waits for their
// results, and verifies them.
func direct(ctx context.Context, opt options, out io.Writer) (err error) {
	executable, err := os.Executable()
	if err != nil {
		return err
	}
	temp, err := os.MkdirTemp("", "zk-cluster-")
	if err != nil {
		return err
	}
	d := &director{options: opt, screen: newScreen(out), executable: executable, notices: make(chan childNotice, 1024)}
	defer func() {
		d.stop()
		if opt.keep {
			d.screen.say("data and logs are in %s", temp)
		} else if e := os.RemoveAll(temp); err == nil {
			err = e
		}
	}()
	d.screen.say("counting %d files below %s with %d processes of %d workers",
		len(opt.files), opt.dir, opt.members, opt.workers)
	for i := range opt.members {
		c := &child{id: fmt.Sprintf("p%d", i+1), notices: d.notices}
		c.data = filepath.Join(temp, c.id)
		if err := os.Mkdir(c.data, 0o700); err != nil {
			return err
		}
		d.children = append(d.children, c)
		if err := c.start(executable); err != nil {
			return err
		}
	}
	if err := d.listen(ctx); err != nil {
		return err
	}
	took := time.Since(d.screen.began)
	d.stop()
	return d.verify(ctx, took)
}

// listen handles the processes' notices until the results are complete.
func (d *director) listen(ctx context.Context) error {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for !d.finished {
		select {
		case t := <-d.notices:
			if t.incarnation != t.from.incarnation || t.from == d.victim && !t.from.running && t.What != isGone {
				continue // a late notice from a process that has been killed
			}
			if err := d.handleNotice(t); err != nil {
				return err
			}
		case <-d.revive:
			if err := d.startAgain(); err != nil {
				return err
			}
		case <-tick.C:
			d.screen.show(d.status())
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

func (d *director) handleNotice(t childNotice) error {
	c := t.from
	switch t.What {
	case isListening:
		c.addr = t.Addr
		d.open(c)
	case isRole:
		c.role, c.term = t.Role, t.Term
		d.findLeader()
		d.maybeKill()
	case isProgress:
		c.counted, c.done = t.Counted, t.Results >= len(d.files)
		d.stored = max(d.stored, t.Results)
		d.maybeKill()
		if d.revive != nil && d.percent() >= reviveAt {
			return d.startAgain()
		}
	case isWrite:
		d.acknowledged(t.notice)
	case isResult:
		d.results = append(d.results, *t.Result)
	case isEnd:
		d.finished = true
	case isError:
		return fmt.Errorf("%s: %s", c.id, t.Text)
	case isGone:
		c.running, c.gone = false, true
		if c != d.victim || c.incarnation > 1 {
			return fmt.Errorf("%s exited unexpectedly: %s", c.id, t.Text)
		}
		d.revive = time.After(reviveAfter - time.Since(d.killed))
	}
	d.maybeDump()
	return nil
}

// percent returns the percentage of files that have a result.
func (d *director) percent() int { return d.stored * 100 / len(d.files) }

// open sends every process an order with its settings and the list of peers, as
// soon as all addresses are known. When a process is restarted, only that
// process gets the order again. Its address has changed, but it tells the other
// members the new address by itself.
func (d *director) open(started *child) {
	var peers []zk.Peer
	for _, c := range d.children {
		if c.addr == "" {
			return
		}
		peers = append(peers, zk.Peer{ID: c.id, Addr: c.addr, Voter: true})
	}
	for _, c := range d.children {
		if started.incarnation == 1 || c == started {
			c.sendOrder(order{
				Do: doOpen, ID: c.id, Data: c.data, Source: d.dir, Files: d.files, Workers: d.workers, Peers: peers,
			})
		}
	}
}

// maybeDump asks for the results once every process has finished, including the
// one that was restarted.
func (d *director) maybeDump() {
	if d.dumping || d.kill && (d.victim == nil || d.gap == 0) {
		return
	}
	for _, c := range d.children {
		if !c.done || !c.running {
			return
		}
	}
	d.dumping = true
	d.children[0].sendOrder(order{Do: doDump})
}

// stop asks all processes to shut down by closing their standard input, and
// kills any that are still running after stopTimeout.
func (d *director) stop() {
	for _, c := range d.children {
		if c.stdin != nil {
			c.stdin.Close()
		}
	}
	force := time.NewTimer(stopTimeout)
	defer force.Stop()
	for {
		running := false
		for _, c := range d.children {
			running = running || c.cmd != nil && !c.gone
		}
		if !running {
			return
		}
		select {
		case t := <-d.notices:
			if t.What == isGone && t.incarnation == t.from.incarnation {
				t.from.gone = true
			}
		case <-force.C:
			for _, c := range d.children {
				if c.cmd != nil && !c.gone {
					_ = c.kill() // fails if the process has just exited
				}
			}
		}
	}
}
