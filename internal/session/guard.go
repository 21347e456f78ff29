// SPDX-License-Identifier: Apache-2.0

package session

import (
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// Guard holds the preconditions of a session that zk.Session.Guarded has
// returned. They are added as checks to the start of each of that session's
// writes. A nil Guard has no checks.
type Guard struct {
	Checks []state.Op // with absolute paths

	// Lost returns the reason why the checks have failed or will fail, or nil
	// if it knows of none. See zk.Session.Guarded. The field itself may be nil.
	Lost func(refused bool) error
}

// Reject returns the ErrRolledBack error for a write whose guard has failed. It
// is called at two points, which the checked argument distinguishes:
//
//   - Before the write is sent, the argument is false. Reject returns an error
//     only if g.Lost already knows that the guard's checks will fail.
//   - After the ensemble has run the checks and they have failed, the argument
//     is true. Reject then always returns an error.
func (g *Guard) Reject(op, path string, checked bool) error {
	var err error
	if g != nil && g.Lost != nil {
		err = g.Lost(checked)
	}
	if err == nil && checked {
		err = zkerr.Reason("a precondition of the session's writes failed")
	}
	if err == nil {
		return nil
	}
	return &zkerr.Error{Op: op, Path: path, Code: state.ErrRolledBack, Err: err}
}

// Strip removes the results of the guard's checks from a transaction's outcome,
// which leaves the results of the caller's own steps. If one of the checks has
// failed, it returns an outcome with the code ErrRolledBack.
func (g *Guard) Strip(out state.Outcome) state.Outcome {
	if g == nil || len(out.Steps) < len(g.Checks) { // the steps' results are missing if the session has ended
		return out
	}
	for _, r := range out.Steps[:len(g.Checks)] {
		if r.Code != 0 {
			return state.Outcome{Zxid: out.Zxid, Code: state.ErrRolledBack}
		}
	}
	out.Steps = out.Steps[len(g.Checks):]
	return out
}
