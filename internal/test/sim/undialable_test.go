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

// stopListening has a member of each role close its listener, and shut down a
// moment later, while all members write. Each voter must hand off its vote
// (D38).
func (e *memberRun) stopListening() error {
	if err := e.addObservers(); err != nil {
		return err
	}
	for _, role := range []zk.Role{zk.RoleLeader, zk.RoleFollower, zk.RoleNonVoter} {
		ids := e.members()
		at := slices.IndexFunc(ids, func(i int) bool { return e.c.Member(i).Role() == role })
		if at < 0 {
			return fmt.Errorf("no member is a %v", role)
		}
		if err := e.shutDownUndialable(ids[at]); err != nil {
			return fmt.Errorf("%v: %w", role, err)
		}
		if err := e.heal(); err != nil {
			return err
		}
		if err := e.awaitThreeVoters(); err != nil {
			return err
		}
	}
	return nil
}

func (e *memberRun) shutDownUndialable(i int) error {
	name, other := zktest.Name(i), e.any(e.others(i))
	e.h.note("%s stops listening, and shuts down", name)
	e.places.move(i) // it still advertises the old address
	e.c.Network().Reset(name, zktest.Name(other))
	sleep(e.whole, e.upTo(3*time.Second))
	ctx, cancel := context.WithTimeout(e.whole, 10*time.Second)
	defer cancel()
	if err := e.c.Member(i).Shutdown(ctx); err != nil {
		return err
	}
	if err := e.c.Member(other).Ready(ctx); err != nil {
		return err
	}
	list, err := e.c.Member(other).Members(ctx)
	if slices.ContainsFunc(list, func(m zk.MemberInfo) bool { return m.ID == name && m.Voter }) {
		return fmt.Errorf("%s has shut down, and still votes", name)
	}
	if err != nil {
		return err
	}
	return e.c.Crash(i)
}
