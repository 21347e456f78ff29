// SPDX-License-Identifier: Apache-2.0

package cas

import (
	"context"
	"errors"

	"github.com/zk/zk"
)

// Retry is the compare-and-set loop for a change of several znodes. It calls
// attempt until attempt has committed a transaction and returns nil, or fails
// with again set to false. Competing callers take turns in the wait queue at dir
// (see Ticket).
//
// The transaction that attempt commits must begin with the operations in turn.
// The first of these transactions checks that nobody is waiting. A call without
// competitors thus needs no additional round trip, but cannot overtake those who
// wait.
func Retry(
	ctx context.Context, s *zk.Session, dir string, attempt func(turn []zk.Op) (again bool, err error),
) error {
	var t Ticket
	defer t.End()
	for conflicts := -1; ; conflicts = max(conflicts, 0) + 1 {
		if _, err := t.Await(ctx, s, dir, conflicts); err != nil {
			return err
		}
		turn := t.DequeueOps()
		if conflicts < 0 && !t.Joined() {
			turn = []zk.Op{zk.OpCheckChildren(dir, zk.Equal, 0)}
		}
		again, err := attempt(turn)
		switch txn, failed := errors.AsType[*zk.TxnError](err); {
		case failed && txn.Index < len(turn): // others are waiting, or the wait queue is out of reach
			t.unqueued = t.unqueued || t.leaves // an ACL may deny each later deletion too
			t.RecordWrite()
		case err == nil:
			t.RecordWrite()
			return nil
		case !again:
			return err
		}
	}
}
