// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/wait"
)

const (
	// joinWait is the longest time for which an instance waits in the join
	// queue. It is shorter than joinStagger, so that the instance gets a
	// response before it tries another member.
	joinWait = joinStagger - time.Second

	// manyJoins is the number of waiting instances from which the join queue
	// counts as long.
	manyJoins = 4
)

// joinQueue holds the join requests that wait on the leader, which adds one
// member at a time. Without the queue, the instances of a large fleet would
// keep retrying, and the leader would be too busy answering them to add any.
type joinQueue struct {
	adding chan struct{} // a semaphore that is held while an instance is being added
	length atomic.Int32  // the number of instances in the queue, including the one being added
}

func newJoinQueue() *joinQueue { return &joinQueue{adding: make(chan struct{}, 1)} }

// enter blocks until the earlier joins have finished, or for at most joinWait.
// If it returns nil, the caller must call leave.
func (q *joinQueue) enter(ctx context.Context) (err error) {
	q.length.Add(1)
	select {
	case q.adding <- struct{}{}:
		return nil
	case <-time.After(joinWait):
		err = state.ErrReconfigInProgress
	case <-ctx.Done():
		err = wait.Cause(ctx)
	}
	q.length.Add(-1)
	return err
}

func (q *joinQueue) leave() {
	q.length.Add(-1)
	<-q.adding
}

func (q *joinQueue) long() bool { return q.length.Load() >= manyJoins }
