// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/session/watch"
)

// lostWatches is a backend whose watches have all ended with the session.
type lostWatches struct{ session.Backend }

func (lostWatches) WatchEnded(*watch.Receiver) (ended, lost bool) { return true, true }

// A watch's error is known when its last event is, although the lease ends a
// moment later (WT-40).
func TestWatchErrWaitsForTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &Watch{lease: &session.Lease{}, ctx: t.Context()}
		w.lease.Grant(session.Terms{Backend: lostWatches{}}, nil, time.Now().Add(time.Minute))
		got := make(chan error, 1)
		go func() { got <- w.Err() }()
		synctest.Wait()
		w.lease.Finish(ErrSessionExpired, nil)
		if err := <-got; !errors.Is(err, ErrSessionExpired) {
			t.Errorf("got %v, want ErrSessionExpired", err)
		}
	})
}
