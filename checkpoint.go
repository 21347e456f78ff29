// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"fmt"

	"github.com/zk/zk/internal/state"
)

// Members compare what they have become (P18): with each entry goes the leader's digest as of the last frame that it
// had applied by then, so a member that has come to differ stops at the next entry or the one after. The digest is kept
// up to date with every change, and a frame costs a comparison of two numbers.

const (
	// recentChecks is how far behind what it goes with the leader's digest may be, in frames. Each member has one frame
	// under way at a time.
	recentChecks = 128

	// checkpointEvery is how many requests lie between two digests that are kept for operators, and keptChecks how many
	// of those there are, as in ZooKeeper (OP-77).
	checkpointEvery = 128
	keptChecks      = 1024
)

// checkpoints are the digests that a member remembers. The zero value is ready to use.
type checkpoints struct {
	recent [recentChecks]state.Checkpoint // after each of the last frames, a ring
	last   int                            // the newest in it
	kept   []state.Checkpoint             // one for every checkpointEvery requests, the newest last; up to twice keptChecks
}

// add remembers the one of a frame that took a zxid. A frame without requests must leave none: a configuration changes
// the sum without a zxid, and a member that began with a snapshot since then has nothing else at that zxid.
func (c *checkpoints) add(now state.Checkpoint) {
	c.last = (c.last + 1) % recentChecks
	c.recent[c.last] = now
	var last Zxid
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

// compare compares the leader's digest with this member's as of the same zxid, if it remembers that. The leader had applied
// no more than what lies before the entry that it goes with. So a member whose state is not that far, or that has no frame which
// ends there, has another log: it cannot hide by lagging.
func (c *checkpoints) compare(leader state.Checkpoint, applied Zxid) error {
	if applied < leader.Zxid {
		return fmt.Errorf("%w: the leader was at %v before this entry, and this member is at %v", ErrInconsistent, leader.Zxid, applied)
	}
	for i := range recentChecks {
		have := c.recent[(c.last-i+recentChecks)%recentChecks]
		switch {
		case have.Zxid > leader.Zxid:
			continue
		case have.Zxid == leader.Zxid && have.Sum != leader.Sum:
			return fmt.Errorf("%w: the leader's digest at %v is %x, this member's %x", ErrInconsistent, leader.Zxid, leader.Sum, have.Sum)
		case have.Zxid != 0 && have.Zxid < leader.Zxid:
			return fmt.Errorf("%w: the leader has a frame that ends at %v, this member one at %v and none there", ErrInconsistent, leader.Zxid, have.Zxid)
		}
		break
	}
	return nil
}

// StateDigest is a digest of the replicated state as of one zxid.
type StateDigest struct {
	Zxid Zxid
	Sum  uint64
}

// Digests returns a digest for every 128 requests, the oldest first, for up to 1,024 of them. Each is as of the first log entry
// after those requests. Members that have applied the same log have the same digests at the same zxids, so you can compare them
// one by one (OP-77). They are kept in memory since the member started.
func (m *Member) Digests() (list []StateDigest) {
	m.fsm.reading(func() {
		for _, c := range m.fsm.checks.list() {
			list = append(list, StateDigest{c.Zxid, c.Sum})
		}
	})
	return list
}
