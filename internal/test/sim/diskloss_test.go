// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// setDiskless sets whether a member restarts with an empty disk or with its
// own.
func (e *memberRun) setDiskless(i int, bare bool) error {
	if err := e.c.Crash(i); err != nil {
		return err
	}
	e.h.note("start %s, without its disk: %v", zktest.Name(i), bare)
	e.bare[i] = bare
	ctx, cancel := context.WithTimeout(e.whole, time.Minute)
	defer cancel()
	return e.c.Restart(ctx, i)
}

// loseDisk has all members lose their disks, one after the other. Each rejoins
// by itself. Then the first one gets its old disk back, and is refused.
func (e *memberRun) loseDisk() error {
	for _, i := range e.members() {
		if err := e.setDiskless(i, true); err != nil {
			return err
		}
		if err := e.awaitReady(time.Minute); err != nil {
			return fmt.Errorf("%s has lost its disk: %w", zktest.Name(i), err)
		}
		if err := e.awaitThreeVoters(); err != nil {
			return err
		}
	}
	i := e.members()[0]
	if err := e.setDiskless(i, false); err != nil {
		return err
	}
	select {
	case <-e.c.Member(i).Done():
	case <-time.After(time.Minute):
	}
	if err := e.c.Member(i).Err(); !errors.Is(err, zk.ErrWiped) {
		return fmt.Errorf("%s has its old disk again, and still runs: %w", zktest.Name(i), err)
	}
	return e.setDiskless(i, true)
}

// growToFive grows the ensemble to five members.
func (e *memberRun) growToFive() error {
	ctx, cancel := context.WithTimeout(e.whole, time.Minute)
	defer cancel()
	for range 2 {
		n, err := e.c.Start(ctx, func(cfg *zk.Config) { cfg.Join = []string{e.places.of(0), e.places.of(1)} })
		if err != nil {
			return err
		}
		e.addWriter(n)
	}
	for {
		list, err := e.c.Member(0).Members(ctx)
		vote := 0
		for _, m := range list {
			if m.Voter {
				vote++
			}
		}
		if vote == 5 {
			return e.awaitReady(30 * time.Second)
		}
		if !sleep(ctx, 100*time.Millisecond) {
			return fmt.Errorf("%d of five have a vote: %w", vote, err)
		}
	}
}

// loseTwoDisks has two of five members lose their disks, and leaves them alone
// with one that lags: these three are a majority that does not know what was
// acknowledged.
func (e *memberRun) loseTwoDisks() error {
	if err := e.growToFive(); err != nil {
		return err
	}
	l, err := e.leader()
	if err != nil {
		return err
	}
	others := e.others(l)
	lags, lost := others[0], others[1:3]
	e.h.note("%s lags", zktest.Name(lags))
	e.c.Isolate(lags)
	if err := e.burst(l, 50); err != nil {
		return err
	}
	for _, i := range lost {
		if err := e.c.Crash(i); err != nil {
			return err
		}
	}
	if err := e.c.Crash(lags); err != nil {
		return err
	}
	e.c.Heal()
	e.c.Partition([]int{lags, lost[0], lost[1]}, []int{l, others[3]})
	for _, i := range lost {
		if err := e.setDiskless(i, true); err != nil {
			return err
		}
	}
	if err := e.up(lags); err != nil {
		return err
	}
	sleep(e.whole, 20*time.Second)
	e.c.Heal()
	return e.awaitReady(time.Minute)
}

// replaceWhileOneLags has a member without a disk take its predecessor's place
// while another member is partitioned. That one comes back unaware of the
// change. It is needed at once, because the leader and one more member are
// gone.
func (e *memberRun) replaceWhileOneLags() error {
	if err := e.growToFive(); err != nil {
		return err
	}
	l, err := e.leader()
	if err != nil {
		return err
	}
	others := e.others(l)
	lags, lost := others[0], others[1]
	e.c.Isolate(lags)
	if err := e.setDiskless(lost, true); err != nil {
		return err
	}
	if _, err := e.writeThrough(lost, time.Minute); err != nil {
		return err
	}
	sleep(e.whole, 5*time.Second) // it has its vote
	e.h.note("%s is back, and the leader gone", zktest.Name(lags))
	for _, i := range []int{l, others[2]} {
		if err := e.c.Crash(i); err != nil {
			return err
		}
	}
	e.c.Heal()
	_, err = e.writeThrough(lost, 30*time.Second)
	return err
}
