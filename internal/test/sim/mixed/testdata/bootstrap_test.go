// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	today "github.com/zk/zk/internal/test/sim/mixed/testdata/member"
	released "github.com/zk/zk/internal/test/sim/mixed/testdata/released/member"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/transport/memnet"
)

// inBothOrders runs play twice, so that each release gets each role.
func inBothOrders(t *testing.T, play func(e *ensemble, one, other string)) {
	for one, other := range map[string]string{"old": "new", "new": "old"} {
		t.Run(one+" and "+other, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e := &ensemble{T: t, net: memnet.New(1), m: map[string]member{}}
				e.net.Latency(100*time.Microsecond, 300*time.Microsecond)
				play(e, one, other)
			})
		})
	}
}

// start opens an empty member of the release "old" or "new".
func (e *ensemble) start(release, id, voters, observers string) {
	log := slog.New(slog.NewTextHandler(e.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	var m member
	var err error
	if release == "old" {
		m, err = released.Listed(e.Context(), e.net.Host(id), strings.Fields(voters), strings.Fields(observers), log)
	} else {
		m, err = today.Listed(e.Context(), e.net.Host(id), strings.Fields(voters), strings.Fields(observers), log)
	}
	testkit.Must(e, err)
	e.m[id] = m
	e.Cleanup(func() { m.Close() })
}

func (e *ensemble) crash(ids ...string) {
	for _, id := range ids {
		e.net.Crash(id)
		e.m[id].Close()
	}
}

func (e *ensemble) wantNoLock(id string) {
	e.Helper()
	ctx, cancel := context.WithTimeout(e.Context(), lockWithin)
	defer cancel()
	if _, err := e.m[id].Lock(ctx, "/lock"); err == nil {
		e.Errorf("%s grants a lock, and should not", id)
	}
}

func TestReleasesAgreeOnAListWithAnObserver(t *testing.T) {
	inBothOrders(t, func(e *ensemble, one, other string) {
		e.start(one, "a", "a c", "b")
		e.start(other, "c", "a c", "b")
		e.start(other, "b", "a c", "b")
		e.wantWrites("a", "b", "c")
	})
}

func TestReleasesNoticeDifferentLists(t *testing.T) {
	inBothOrders(t, func(e *ensemble, one, other string) {
		e.start(one, "a", "a b c", "")
		e.start(one, "b", "a b c", "")
		e.start(other, "c", "a c", "b")
		e.wantNoLock("a")
	})
}

// The instance d has met the ensemble of x, and keeps the others from bootstrapping while x is down.
func TestReleasesWaitForAnEnsembleThatOneHasMet(t *testing.T) {
	inBothOrders(t, func(e *ensemble, one, other string) {
		e.start(one, "x", "", "")
		e.wantWrites("x")
		e.start(other, "d", "a b d x", "")
		time.Sleep(5 * time.Second)
		e.crash("x")
		e.start(one, "a", "a b d x", "")
		e.start(one, "b", "a b d x", "")
		e.wantNoLock("a")
	})
}

// Only the refusal of its handshake tells the emptied member that a larger ensemble lists it.
func TestReleasesDetectASplitBrain(t *testing.T) {
	inBothOrders(t, func(e *ensemble, one, other string) {
		for _, id := range []string{"a", "b", "c"} {
			e.start(one, id, "a b c", "")
		}
		e.wantWrites("a", "b", "c")
		e.crash("c")
		e.start(other, "c", "", "")
		time.Sleep(2 * time.Minute)
		e.wantNoLock("c")
		e.lock("a", "/lock")
	})
}
