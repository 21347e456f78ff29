// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

const (
	// joinWait is how long an instance waits in the queue. It gets its response
	// before it turns to another member.
	joinWait = joinStagger - time.Second

	// manyJoins is how many instances make the queue long.
	manyJoins = 4
)

// joinQueue is where instances wait for a leader to add them, one at a time. If
// they kept asking instead, a fleet would leave the leader no time to add any.
type joinQueue struct {
	adding chan struct{} // full while an instance is being added
	length atomic.Int32  // how many wait, including the one being added
}

func newJoinQueue() *joinQueue { return &joinQueue{adding: make(chan struct{}, 1)} }

// enter waits for the joins before it. Unless it fails, the caller must call leave.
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
