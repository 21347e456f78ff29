// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	today "github.com/zk/zk/internal/test/sim/mixed/testdata/member"
	released "github.com/zk/zk/internal/test/sim/mixed/testdata/released/member"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/transport/memnet"
)

// rollout is a service whose instances are replaced one at a time.
type rollout struct {
	*ensemble          // ids lists the running instances, oldest first
	closed    sync.Map // the addresses whose listeners are closed
	acked     []string // the names of the acknowledged writes
}

// closingHost refuses dials to closed listeners, and keeps the connections that
// are open.
type closingHost struct {
	today.Host
	closed *sync.Map
}

func (h closingHost) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if _, is := h.closed.Load(addr); is {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	return h.Host.Dial(ctx, addr)
}

// Of three voters and an observer of the release, all but one are replaced by
// current code. That is rolled back, and then all are
// replaced. Each instance stops with Shutdown, so the two versions hand votes and
// the leadership to each other in both directions.
func TestRolloutAndRollbackKeepVotersAndWrites(t *testing.T) {
	for _, closesListener := range []bool{false, true} {
		t.Run(fmt.Sprint("closed=", closesListener), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &rollout{ensemble: &ensemble{T: t, net: memnet.New(1), m: map[string]member{}}}
				r.net.Latency(100*time.Microsecond, 300*time.Microsecond)
				r.start("old1", "old2", "old3")
				r.start("old4")
				r.wantThreeVoters()
				for _, id := range strings.Fields("new1 new2 new3 old5 old6 old7 old8 new4 new5 new6 new7") {
					r.start(id)
					r.stopOldest(closesListener)
					r.wantThreeVoters()
					r.wantAckedWrites()
				}
			})
		})
	}
}

// start starts instances together, and waits until they are ready.
func (r *rollout) start(ids ...string) {
	r.Helper()
	r.ids = append(r.ids, ids...)
	log := slog.New(slog.NewTextHandler(r.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	for _, id := range ids {
		var m member
		var err error
		if host := (closingHost{r.net.Host(id), &r.closed}); strings.HasPrefix(id, "old") {
			m, err = released.Discover(r.Context(), host, slices.Clone(r.ids), log)
		} else {
			m, err = today.Discover(r.Context(), host, slices.Clone(r.ids), log)
		}
		testkit.Must(r, err)
		m.SlowDisk(2 * time.Millisecond)
		r.m[id] = m
		r.Cleanup(func() { m.Close() })
	}
	for _, id := range ids {
		r.within(2*time.Minute, "the start of "+id, r.m[id].Ready)
	}
}

// stopOldest shuts the oldest instance down while the newest one writes.
func (r *rollout) stopOldest(closesListener bool) {
	r.Helper()
	oldest, newest := r.ids[0], r.ids[len(r.ids)-1]
	r.ids = r.ids[1:]
	if closesListener {
		r.closed.Store(oldest, true)
	}
	ctx, cancel := context.WithTimeout(r.Context(), 20*time.Second)
	defer cancel()
	stopped := make(chan error, 1)
	go func() { stopped <- r.m[oldest].Shutdown(ctx) }()
	for len(stopped) == 0 {
		name := fmt.Sprint("w", len(r.acked))
		r.within(writeWithin, "a write on "+newest, func(ctx context.Context) error { return r.m[newest].Append(ctx, name) })
		r.acked = append(r.acked, name)
	}
	if err := <-stopped; err != nil {
		r.Errorf("the Shutdown of %s: %v", oldest, err)
	}
}

// wantThreeVoters allows time for the autopilot.
func (r *rollout) wantThreeVoters() {
	r.Helper()
	testkit.Poll(100*time.Millisecond, 30*time.Second)(r.T, fmt.Sprint("want three voters among ", r.ids), func() bool {
		return len(slices.DeleteFunc(slices.Clone(r.ids), func(id string) bool { return r.m[id].Observes() })) == 3
	})
}

func (r *rollout) wantAckedWrites() {
	r.Helper()
	for _, id := range r.ids {
		var names []string
		r.within(writeWithin, "a read on "+id, func(ctx context.Context) (err error) {
			names, err = r.m[id].Appended(ctx)
			return err
		})
		for _, name := range r.acked {
			if !slices.ContainsFunc(names, func(n string) bool { return strings.HasPrefix(n, name+"-") }) {
				r.Fatalf("%s lacks the acknowledged write %s", id, name)
			}
		}
	}
}
