// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/readahead"
	"github.com/zk/zk/recipes/internal/contend"
)

// admission decides when a contender for a Lock, an RWLock or an Election may
// become a holder. That is when no predecessor blocks the contender, and the grace
// period of any crashed holder is over. The grace record must be read last,
// because a predecessor can still write one.
type admission struct {
	c     *contend.Contender
	queue contend.WaitQueue
	path  string // of the lock

	handsOff bool // wait for the predecessors with watchHandoff, as a Lock on a client does
	tries    bool // fail with errGraceRuns instead of waiting for a grace period

	ahead   readahead.Batch // the reads of the first check
	first   bool            // no predecessor is left, and no new one can appear
	noGrace bool            // there was no grace record when the last predecessor was deleted
	grace   grace           // the record as it was last read
}

// errGraceRuns ends a call that does not wait for a grace period.
var errGraceRuns = errors.New("the grace period of a crashed holder is not over")

// newAdmission returns the admission of a contender that has just joined the wait
// queue. On a client, it sends the reads of the first check, so that they share a
// round trip with the watch that the caller is about to set on c's znode.
func newAdmission(c *contend.Contender, queue contend.WaitQueue, path string) *admission {
	a := &admission{c: c, queue: queue, path: path, ahead: readahead.New(c.Session)}
	a.ahead.Expect(readahead.Preceding(c.Path), readahead.Get(path+graceSuffix))
	return a
}

// tryAdmission is like newAdmission, for a contender that WaitQueue.TryJoin has
// created, and that does not wait.
func tryAdmission(c *contend.Contender, path string) *admission {
	a := &admission{c: c, path: path, tries: true, first: true, ahead: readahead.New(c.Session)}
	a.ahead.Expect(readahead.Get(path + graceSuffix))
	return a
}

// check reports whether the contender may become a holder, and if not, what to
// wait for. After a positive answer, a.grace is the record that the holder finds.
// ctx is the caller's context, and watching is as for Contender.AwaitCondition.
func (a *admission) check(ctx, watching context.Context) (admitted bool, w contend.Wakeup, err error) {
	watching = readahead.NewContext(watching, a.ahead)
	if !a.first {
		watch := a.queue.WatchPredecessor
		if a.handsOff {
			watch = a.watchHandoff
		}
		blocked, w, err := watch(watching, a.c)
		if blocked || err != nil {
			return false, w, err
		}
		a.first = true
		if a.ahead.Missed() { // the search has ended after the grace record was read
			a.ahead.Forget()
		}
	}
	if a.noGrace {
		a.noGrace = false // if the caller checks again, it has reason to doubt this
	} else if a.grace, err = readGrace(watching, a.c.Session, a.path, a.grace); err != nil {
		return false, w, err
	}
	if a.tries && a.grace.remaining(a.c.Session) > 0 {
		return false, w, errGraceRuns
	}
	if left := a.grace.start(ctx, a.c, a.path); left > 0 {
		return false, contend.Wakeup{After: left}, nil
	}
	return true, w, nil
}

// giveUp deletes the contender's znode after its wait has ended with err, and
// returns the error for the caller.
func (a *admission) giveUp(ctx context.Context, err error, extra ...zk.Op) error {
	if errors.Is(err, errGraceRuns) {
		return a.c.GiveUp(ctx, nil, a.grace.deadlineOps(a.path)...)
	}
	a.c.RemoveAsync(extra...)
	return err
}

// await blocks until the contender is admitted. It serves the recipes that share a
// Lock's wait queue, but have no Grace of their own.
func (a *admission) await(ctx context.Context) (*contend.Grant, error) {
	return a.c.AwaitAndGrant(ctx, func(watching context.Context) (bool, contend.Wakeup, error) {
		admitted, w, err := a.check(ctx, watching)
		if admitted && a.grace.Holder != 0 {
			// Ignore a failure. Another reader may delete the record first, and
			// one whose end has passed delays nobody.
			a.c.Session.Txn(ctx, a.c.Guard(), zk.OpDelete(a.path+graceSuffix, zk.AnyVersion))
		}
		return admitted, w, err
	})
}
