// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// editPeers replaces members as ZooKeeper's operators do: the list is edited, and
// all restart in turn, while they have faults. The replaced member is dead, or
// runs until it has lost its vote.
func (e *memberRun) editPeers() error {
	e.told, e.follows = true, true
	for range 2 {
		old, next := e.any(e.members()), e.c.Len()
		e.h.note("%s takes the place of %s in Peers", zktest.Name(next), zktest.Name(old))
		e.leaves(old)
		if e.rand.IntN(2) == 0 {
			if err := e.c.Crash(old); err != nil {
				return err
			}
		}
		stay := e.members()
		list := e.peers(append(e.members(), next)...)
		if _, err := e.c.Start(e.whole, func(cfg *zk.Config) { cfg.Peers, cfg.FollowPeers = list, true }); err != nil {
			return err
		}
		e.addWriter(next)
		for _, i := range stay {
			if err := e.restartAmidFault(i); err != nil {
				return err
			}
		}
		if err := e.heal(); err != nil {
			return err
		}
		if err := e.awaitMembers(func(m zk.MemberInfo) bool { return m.Voter }); err != nil {
			return err
		}
		if err := e.c.Crash(old); err != nil {
			return err
		}
	}
	return e.awaitMembers(func(zk.MemberInfo) bool { return true })
}

func (e *memberRun) restartAmidFault(i int) error {
	if err := e.injectFault(e.any(e.members())); err != nil {
		return err
	}
	if err := e.c.Crash(i); err != nil {
		return err
	}
	sleep(e.whole, e.upTo(time.Second))
	defer sleep(e.whole, e.upTo(3*time.Second))
	return e.up(i)
}

// awaitMembers waits until the members that count are exactly those of the run.
func (e *memberRun) awaitMembers(counts func(zk.MemberInfo) bool) error {
	ctx, cancel := context.WithTimeout(e.whole, time.Minute)
	defer cancel()
	for {
		ids := e.members()
		list, err := e.c.Member(ids[0]).Members(ctx)
		list = slices.DeleteFunc(list, func(m zk.MemberInfo) bool { return !counts(m) })
		if len(list) == len(ids) && !slices.ContainsFunc(list, func(m zk.MemberInfo) bool {
			return !slices.ContainsFunc(ids, func(i int) bool { return zktest.Name(i) == m.ID })
		}) {
			return nil
		}
		if !sleep(ctx, 500*time.Millisecond) {
			return fmt.Errorf("the members are %+v, and not %v: %v", list, ids, err)
		}
	}
}
