// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// loseVoters has two of five members lost permanently, one after the other, and
// a third for a while. Losing two would stop an ensemble of three voters unless
// observers took their place.
func (e *memberRun) loseVoters() error {
	if err := e.addObservers(); err != nil {
		return err
	}
	var lost []int
	for range 2 {
		i := e.any(e.members())
		lost = append(lost, i)
		e.h.note("%s is lost permanently", zktest.Name(i))
		e.leaves(i)
		if err := e.c.Crash(i); err != nil {
			return err
		}
		if err := e.awaitThreeVoters(); err != nil {
			return err
		}
	}
	i := e.any(e.members())
	if err := e.c.Crash(i); err != nil {
		return err
	}
	if _, err := e.writeThrough(e.others(i)[0], 20*time.Second); err != nil {
		return err
	}
	if err := e.up(i); err != nil {
		return err
	}
	for _, i := range lost {
		if err := e.ask(func(ctx context.Context, m *zk.Member) error { return m.RemoveMember(ctx, zktest.Name(i)) }); err != nil {
			return err
		}
	}
	return nil
}

// loseVoterAmidElections loses a voter while the leader changes every half
// minute, as under overload. An observer takes its place as soon as it would
// under a stable leader.
func (e *memberRun) loseVoterAmidElections() error {
	if err := e.addObservers(); err != nil {
		return err
	}
	list, err := e.c.Member(0).Members(e.whole)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(list, func(m zk.MemberInfo) bool { return m.Voter && m.Role == zk.RoleFollower })
	i = slices.IndexFunc(e.members(), func(n int) bool { return zktest.Name(n) == list[i].ID })
	if i < 0 {
		return errors.New("no follower has a vote")
	}
	i = e.members()[i]
	lost := time.Now()
	e.h.note("%s is lost permanently", zktest.Name(i))
	e.leaves(i)
	if err := e.c.Crash(i); err != nil {
		return err
	}
	for range 3 {
		sleep(e.whole, 26*time.Second)
		if err := e.ask(func(ctx context.Context, m *zk.Member) error { return m.TransferLeadership(ctx, "") }); err != nil {
			return err
		}
	}
	if err := e.awaitThreeVoters(); err != nil {
		return err
	}
	if took := time.Since(lost); took > 95*time.Second {
		return fmt.Errorf("it took %v to replace a voter", took)
	}
	return e.ask(func(ctx context.Context, m *zk.Member) error { return m.RemoveMember(ctx, zktest.Name(i)) })
}

// addObservers gives the ensemble two observers, and has it keep three voters.
func (e *memberRun) addObservers() error {
	e.seats = 3
	for _, i := range e.members() {
		if err := e.c.Crash(i); err != nil {
			return err
		}
		if err := e.up(i); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(e.whole, time.Minute)
	defer cancel()
	for range 2 {
		n, err := e.c.Start(ctx, func(cfg *zk.Config) { cfg.Join = []string{e.places.of(0), e.places.of(1)} })
		if err != nil {
			return err
		}
		e.addWriter(n)
	}
	if err := e.awaitReady(30 * time.Second); err != nil {
		return err
	}
	return e.awaitThreeVoters()
}

// awaitThreeVoters waits until exactly three members vote, and all of them run.
func (e *memberRun) awaitThreeVoters() error {
	ctx, cancel := context.WithTimeout(e.whole, 2*time.Minute)
	defer cancel()
	for {
		list, err := e.c.Member(e.members()[0]).Members(ctx)
		vote, gone := 0, 0
		for _, m := range list {
			if m.Voter && m.Role == zk.RoleUnknown {
				gone++
			} else if m.Voter {
				vote++
			}
		}
		if err == nil && vote == 3 && gone == 0 {
			e.h.note("three vote: %+v", list)
			return nil
		}
		if !sleep(ctx, time.Second) {
			return fmt.Errorf("%d have a vote, and %d that are gone: %v", vote, gone, err)
		}
	}
}
