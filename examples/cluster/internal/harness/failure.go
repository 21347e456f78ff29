// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"errors"
	"os"
	"time"

	"github.com/zk/zk"
)

func (d *director) findLeader() {
	leader, term := "", uint64(0)
	for _, c := range d.children {
		if c.running && c.role == zk.RoleLeader.String() && c.term > term {
			leader, term = c.id, c.term
		}
	}
	if leader != "" && leader != d.leader {
		d.screen.say("%s is the leader, in term %d", leader, term)
	}
	d.leader = leader
}

// maybeKill kills the process that hosts the leader once killAt per cent of the
// files have a result. It does so only once per run.
func (d *director) maybeKill() {
	if !d.kill || d.victim != nil || d.leader == "" || d.percent() < killAt {
		return
	}
	for _, c := range d.children {
		if c.id == d.leader {
			d.victim = c
		} else {
			c.sendOrder(order{Do: doProbe})
		}
	}
	d.killed = time.Now()
	if err := d.victim.kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		d.screen.say("cannot kill %s: %v", d.victim.id, err)
	}
	d.victim.running, d.leader = false, ""
	d.screen.say("%s, which hosts the leader, is killed after %d results", d.victim.id, d.stored)
}

// startAgain restarts the victim with its old directory.
func (d *director) startAgain() error {
	d.revive = nil
	d.screen.say("%s is restarted", d.victim.id)
	return d.victim.start(d.executable)
}

// acknowledged handles the notice of an acknowledged write, and updates d.gap,
// the time from killing the leader to the first acknowledged write. It ignores
// writes that began before the leader was killed, because the old leader may
// have committed them.
func (d *director) acknowledged(n notice) {
	if d.victim == nil || n.Began < d.killed.UnixNano() {
		return
	}
	gap := time.Duration(n.Acked - d.killed.UnixNano())
	if d.gap != 0 {
		d.gap = min(d.gap, gap) // a notice that arrives later may report an earlier write
		return
	}
	d.gap = gap
	d.screen.say("a write is acknowledged %v after the kill", gap.Round(time.Millisecond))
	for _, c := range d.children {
		if c.running {
			c.sendOrder(order{Do: doRest})
		}
	}
}
