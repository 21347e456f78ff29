// SPDX-License-Identifier: Apache-2.0

package watchqueue

import (
	"slices"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestRoomIsBoundedAndNeverBelowTheBuffer(t *testing.T) {
	for buffer, want := range map[int]int{1: 32, 128: 4096, 129: 4096, 4097: 4097, 1 << 20: 1 << 20} {
		if got := Room(buffer); got != want {
			t.Errorf("Room(%d) is %d, want %d", buffer, got, want)
		}
	}
}

func TestQueueWakesItsConsumerAndKeepsNothing(t *testing.T) {
	q := New[int]()
	takes := func(wantClosed bool, want ...int) {
		t.Helper()
		select {
		case <-q.Ready():
		default:
			t.Error("the queue is not ready")
		}
		if got, closed := q.Take(); !slices.Equal(got, want) || closed != wantClosed || cap(q.events) != 0 {
			t.Errorf("took %v, closed: %v, and %d places stay, want %v, %v and none", got, closed, cap(q.events), want, wantClosed)
		}
	}
	q.Put(1)
	q.Put(2)
	takes(false, 1, 2)
	q.Put(3)
	takes(false, 3)
	q.Close()
	takes(true)
}
