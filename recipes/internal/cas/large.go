// SPDX-License-Identifier: Apache-2.0

package cas

import (
	"context"
	"time"

	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/contend"
)

// A write that fails with a conflict still carries all of its data through the
// log. If many writers of a large value compete, their failed attempts fill the
// network and the disks. That slows down the wait queue, so that still more
// writers stop waiting and compete, and the writers never recover. Writers of
// large values therefore pause after a conflict for a time that grows with the size.
//
// The pause applies only if the contended data is large too, which shows that
// the competing writes are large. A single large write among many small ones
// cannot fill the log, and it would hardly ever succeed if it were the only one
// that paused.

const (
	// largeWrite is the size from which a write needs the longer pause.
	largeWrite = 1 << 10

	// pausePerByte scales the pause after a conflict. The longest pause is
	// pausePerByte, times Ticket.ContendedBytes, times the number of writers
	// in the wait queue. The retries of all writers then add up to about 4 MB
	// per second, which a link of 100 Mbit/s can carry.
	pausePerByte = 500 * time.Nanosecond

	// minLargePause is the bound up to which the retries of all queued writers
	// carry so little data that they need no longer pause.
	minLargePause = 200 * time.Millisecond
)

// pauseForSize returns the longest pause after a conflict, given the longest pause
// for a small value and the number of queued writers.
//
// The pause for a small value grows with the time of an attempt, which matters on
// distant clients whatever the size. Only half of it counts for a large value,
// because large attempts also slow each other down until the writers pause.
func (t *Ticket) pauseForSize(small time.Duration, writers int) time.Duration {
	large := time.Duration(writers) * time.Duration(t.ContendedBytes) * pausePerByte
	if t.ContendedBytes < largeWrite || large <= minLargePause {
		return small
	}
	return max(large, small/2)
}

// awaitFront waits until the group is first in the wait queue. It waits no
// longer than limit, because the writers ahead may have crashed, and their
// znodes stay until their sessions expire.
func (m *writerGroup) awaitFront(ctx context.Context, limit time.Duration) error {
	pausing, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := m.place.AwaitCondition(pausing, func(watching context.Context) (bool, contend.Wakeup, error) {
		blocked, w, err := contend.WaitQueue{Blocks: layout.Lock.Contends}.WatchPredecessor(watching, m.place)
		return !blocked, w, err
	})
	m.cutIn = err != nil
	if ctx.Err() != nil {
		return wait.Cause(ctx)
	}
	return nil
}
