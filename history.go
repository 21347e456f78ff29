// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"

	"github.com/zk/zk/internal/state"
)

// CheckZxid returns nil once this member has applied z, a zxid that its caller
// has seen. If the member is behind, it asks the leader and catches up. Call it
// before you serve a client that comes from another member, or Attach its
// session.
//
// Errors: ErrOtherHistory if the ensemble has not used z, ErrUnavailable if ctx
// is canceled before the member can tell, ErrClosed.
func (m *Member) CheckZxid(ctx context.Context, z Zxid) error {
	if ctx == nil {
		return badContext("check zxid")
	}
	return m.sessions.checkZxid(ctx, "check zxid", z)
}

// checkZxid implements Member.CheckZxid.
func (sm *sessionManager) checkZxid(ctx context.Context, op string, z Zxid) (err error) {
	if z > sm.fsm.applied() {
		err = awaitCommitted(ctx, sm.ensemble, op, "")
	}
	switch reached := z <= sm.fsm.applied(); {
	case !reached && err != nil:
		return err
	case !reached || sm.fsm.skipped(z):
		return &Error{Op: op, Code: ErrOtherHistory, Err: state.NotOurs(z)}
	}
	return nil
}

func (f *fsm) skipped(z Zxid) (skipped bool) {
	f.reading(func() { skipped = f.st.Skipped(z) })
	return skipped
}
