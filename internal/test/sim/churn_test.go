// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// TestForgottenMembersComeBackAndWriteOnce has so many members join and leave
// that the ensemble forgets the first ones. Those then come back and write
// again. No write is applied twice, and none is stuck (P3).
func TestForgottenMembersComeBackAndWriteOnce(t *testing.T) {
	testsize.LongOnly(t, "a thousand members join and leave")
	t.Parallel()
	runMembers(t, *first, (*memberRun).churn)
}

func (e *memberRun) churn() error {
	var away []int
	for range 3 {
		i, err := e.pod()
		if err != nil {
			return err
		}
		away = append(away, i)
	}
	runs, restarts, wiped := away[0], away[1], away[2]
	l, err := e.leader()
	if err != nil {
		return err
	}
	for _, i := range away {
		e.leaves(i)
	}
	s, err := e.c.Member(runs).NewSession(e.whole, zk.SessionConfig{Timeout: 2 * time.Minute}) // it outlives the churn
	if err != nil {
		return err
	}
	sleep(e.whole, time.Second) // their clients have stopped
	e.h.note("the last write of %s is applied, and it does not learn of it", zktest.Name(runs))
	e.c.Network().Cut(zktest.Name(l), zktest.Name(runs))
	last := make(chan error, 1)
	e.work.Go(func() { last <- e.writes.one(e.whole, s, "/last") })
	sleep(e.whole, time.Second)
	for _, i := range away {
		e.c.Isolate(i)
		if err := e.drop(zktest.Name(i)); err != nil {
			return err
		}
	}
	e.idle(40 * time.Second) // the leader gives up telling them
	for _, i := range away {
		e.c.Network().Reset(zktest.Name(l), zktest.Name(i)) // and what is stalled is lost
	}
	for _, i := range []int{restarts, wiped} {
		if err := e.c.Crash(i); err != nil {
			return err
		}
	}
	if err := e.passPods(state.MaxDeparted); err != nil {
		return err
	}
	if err := e.forgotten(away); err != nil {
		return err
	}
	e.h.note("%s has kept running, %s restarts, and %s has lost its disk", zktest.Name(runs), zktest.Name(restarts), zktest.Name(wiped))
	e.bare[wiped] = true
	for _, i := range away {
		e.addWriter(i)
	}
	if err := e.heal(); err != nil {
		return err
	}
	if err := <-last; !zk.MaybeApplied(err) {
		return fmt.Errorf("the ensemble has forgotten a write, and its outcome is: %v", err)
	}
	return nil
}

// pod starts an observer, which writes.
func (e *memberRun) pod() (int, error) {
	ctx, cancel := context.WithTimeout(e.whole, time.Minute)
	defer cancel()
	i, err := e.c.Start(ctx, func(cfg *zk.Config) {
		cfg.Join, cfg.NonVoter = []string{e.places.of(0), e.places.of(1)}, true
	})
	if err != nil {
		return 0, err
	}
	e.mute[i] = true
	e.addWriter(i)
	return i, e.burst(i, 2)
}

// idle lets time pass in which only one client writes.
func (e *memberRun) idle(d time.Duration) {
	ids := e.members()[1:]
	for _, i := range ids {
		e.leaves(i)
	}
	sleep(e.whole, d)
	for _, i := range ids {
		e.addWriter(i)
	}
}

func (e *memberRun) drop(id string) error {
	return e.ask(func(ctx context.Context, m *zk.Member) error { return m.RemoveMember(ctx, id) })
}

// passPods has many ids join and leave. Most are added but never started, which
// is cheap. Now and then one runs, or the leader changes.
func (e *memberRun) passPods(n int) error {
	e.c.Network().Latency(0, 0) // or the clients write for minutes
	defer e.c.Network().Latency(100*time.Microsecond, 2*time.Millisecond)
	for pod := range n {
		var err error
		switch id := fmt.Sprint("pod-", pod); pod % 256 {
		case 100:
			var i int
			if i, err = e.pod(); err == nil {
				err = e.remove(i)
			}
		case 200:
			if err := e.ask(func(ctx context.Context, m *zk.Member) error { return m.TransferLeadership(ctx, "") }); err != nil {
				return err
			}
			fallthrough
		default:
			err = e.ask(func(ctx context.Context, m *zk.Member) error { return m.SetMember(ctx, zk.Peer{ID: id, Addr: id}, "") })
			if err == nil {
				err = e.drop(id)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// forgotten checks that the state has nothing of some members, and takes
// snapshots, so that the log has nothing either.
func (e *memberRun) forgotten(ids []int) error {
	for _, i := range e.members() {
		m := e.c.Member(i)
		var b bytes.Buffer
		if err := e.burst(i, 1); err != nil {
			return err
		}
		if _, err := m.Backup(e.whole, &b); err != nil {
			return err
		}
		st, err := state.ReadBackup(&b, state.AnyCost)
		if err != nil {
			return err
		}
		for _, gone := range ids {
			if id := zktest.Name(gone); st.Member(id) != nil || st.Origin(id) != nil {
				return fmt.Errorf("%s still remembers %s", m.ID(), id)
			}
		}
		if err := m.Compact(e.whole); err != nil {
			return err
		}
	}
	return nil
}
