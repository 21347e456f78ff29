// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"fmt"

	"github.com/zk/zk/internal/ensemble/proposer"
	"github.com/zk/zk/internal/state"
)

// Members compare their states, to notice when one diverges (P18). Each entry
// carries the leader's digest as of the last batch that it had applied by then,
// so a member that differs stops at the next entry or the one after. The digest
// is updated with every change, and a batch costs a comparison of two numbers.

const (
	// recentChecks is how many batches the leader's digest may lag behind the
	// entry that carries it. It covers 128 members that write at once.
	recentChecks = 128 * proposer.MaxInflight

	// checkpointEvery is how many requests lie between two digests that are kept
	// for operators, and keptChecks how many of those there are, as in ZooKeeper
	// (OP-77).
	checkpointEvery = 128
	keptChecks      = 1024
)

// checkpoints are the digests that a member remembers. The zero value is ready to use.
type checkpoints struct {
	recent [recentChecks]state.Checkpoint // after each of the last batches, a ring
	last   int                            // the newest in it
	kept   []state.Checkpoint             // one per checkpointEvery requests, oldest first; up to 2*keptChecks
}

// add remembers the digest after a batch that took a zxid. A batch without
// requests must leave none: a configuration changes the sum without a zxid, and
// a member that began with a snapshot since then has nothing else at that zxid.
func (c *checkpoints) add(now state.Checkpoint) {
	c.last = (c.last + 1) % recentChecks
	c.recent[c.last] = now
	var last state.Zxid
	if len(c.kept) > 0 {
		last = c.kept[len(c.kept)-1].Zxid
	}
	if now.Zxid/checkpointEvery == last/checkpointEvery {
		return
	}
	if len(c.kept) == 2*keptChecks {
		c.kept = append(c.kept[:0], c.kept[keptChecks:]...)
	}
	c.kept = append(c.kept, now)
}

// list returns those kept for operators.
func (c *checkpoints) list() []state.Checkpoint { return c.kept[max(0, len(c.kept)-keptChecks):] }

func (c *checkpoints) newest() state.Checkpoint { return c.recent[c.last] }

// compare compares the leader's digest with this member's as of the same zxid,
// if it remembers that. The leader had applied no more than what lies before
// the entry that it goes with. So a member whose state is not that far, or that
// has no batch which ends there, has another log: it cannot hide by lagging.
func (c *checkpoints) compare(leader state.Checkpoint, applied state.Zxid) error {
	if applied < leader.Zxid {
		return fmt.Errorf("%w: the leader was at %v before this entry, and this member is at %v",
			state.ErrInconsistent, leader.Zxid, applied)
	}
	for i := range recentChecks {
		have := c.recent[(c.last-i+recentChecks)%recentChecks]
		switch {
		case have.Zxid > leader.Zxid:
			continue
		case have.Zxid == leader.Zxid && have.Sum != leader.Sum:
			return fmt.Errorf("%w: the leader's digest at %v is %x, this member's %x",
				state.ErrInconsistent, leader.Zxid, leader.Sum, have.Sum)
		case have.Zxid != 0 && have.Zxid < leader.Zxid:
			return fmt.Errorf("%w: the leader has a batch that ends at %v, but this member's ends at %v",
				state.ErrInconsistent, leader.Zxid, have.Zxid)
		}
		break
	}
	return nil
}
