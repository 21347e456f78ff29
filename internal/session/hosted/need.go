// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"context"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// A Need says how recent the member's copy of the state must be for a caller. A
// caller that accepts even an empty copy uses [Replica.ReadAny] instead.
type Need uint8

const (
	// Current needs every write that was acknowledged anywhere before the call.
	// That takes a quorum, and a round trip to the leader. It is for callers
	// that decide what to change, or that report success without a write.
	Current Need = iota

	// Loaded needs a copy that is complete as of some moment, however long ago.
	// A member that has just started must first learn which entries of its log
	// are committed, and would otherwise report committed data as missing. From
	// then on this need is always met, even without a quorum. It is for
	// ordinary reads.
	Loaded
)

// Await blocks until the member's copy of the state meets need. The arguments
// op and path are for the error.
func (m *Manager) Await(ctx context.Context, need Need, op, path string) error {
	var err error
	if need == Loaded {
		err = m.Ensemble.Reads.AwaitLoaded(ctx)
	} else {
		err = m.Ensemble.Reads.Barrier(ctx)
	}
	if err != nil {
		return &zkerr.Error{Op: op, Path: path, Code: state.CodeOf(err), Err: zkerr.UnlessCode(err)}
	}
	return nil
}

// Read waits like Await, and then calls fn under the Replica's read lock.
func (m *Manager) Read(ctx context.Context, need Need, op string, fn func(*state.State)) error {
	if err := m.Await(ctx, need, op, ""); err != nil {
		return err
	}
	m.Replica.ReadAny(fn)
	return nil
}
