// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"fmt"

	"github.com/zk/zk/internal/ensemble/proposer"
	"github.com/zk/zk/internal/state"
)

// Members compare digests of their states in order to detect a member whose
// state has diverged (P18). When the leader creates a log entry, it includes a
// checkpoint, which is the digest of its own state after the last batch that it
// has applied. Each member compares that digest with the digest that it had
// after the same batch. A member that has diverged thus notices it and stops,
// at the next entry or the one after.
//
// The check is cheap. The digest is updated incrementally with every change, so
// each batch only costs a comparison of two numbers.
//
// The digest covers the znodes and the last session number.

const (
	// recentChecks is how many recent digests a member remembers, one per
	// batch. The leader's digest in a log entry describes an earlier state,
	// because other batches were still in flight when the leader created the
	// entry. A member can only check that digest if it is at most recentChecks
	// batches old. The value allows for 128 members that each have the maximum
	// number of batches in flight.
	recentChecks = 128 * proposer.MaxInflight

	// Like ZooKeeper, a member also keeps a history of digests for operators
	// (OP-77). It records one digest every checkpointEvery requests, and
	// reports the last keptChecks of them.
	checkpointEvery = 128
	keptChecks      = 1024
)

// checkpoints holds the digests of its own state that a member remembers. The
// zero value is ready to use.
type checkpoints struct {
	recent [recentChecks]state.Checkpoint // ring buffer with the digest after each recent batch
	last   int                            // index of the newest digest in recent
	kept   []state.Checkpoint             // one per checkpointEvery requests, oldest first; up to 2*keptChecks
}

// add records the digest after a batch that used a zxid.
//
// add must not be called for an empty batch, because one zxid could then get
// two different digests. An empty batch uses no zxid. A configuration change
// uses none either, but alters the digest. If an empty batch followed such a
// change, add would record a second digest for the zxid from before the change.
// A member that started from a snapshot taken after the change would know only
// that second digest.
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

// list returns the digests that are kept for operators, oldest first.
func (c *checkpoints) list() []state.Checkpoint { return c.kept[max(0, len(c.kept)-keptChecks):] }

func (c *checkpoints) newest() state.Checkpoint { return c.recent[c.last] }

// compare checks the leader's digest against the digest that this member had at
// the same zxid, and returns ErrInconsistent if they differ. It returns nil if
// the leader's zxid is older than any that this member remembers.
//
// compare also returns an error if this member has not reached the leader's
// zxid, or has no batch that ends at that zxid. Either case proves that the two
// logs differ, because the leader's digest covers only entries that this member
// has already applied. Without this rule, a diverged member whose zxids lag
// behind the leader's would never be checked.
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
