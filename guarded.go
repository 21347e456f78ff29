// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"slices"

	"github.com/zk/zk/internal/state"
)

// guard is what the writes of a handle from Session.Guarded depend on.
type guard struct {
	steps []state.Op // with whole paths
	lost  func(refused bool) error
}

// Guarded returns a handle on the same session and for the same paths. Each write through it depends on checks: OpCheck,
// OpCheckCreated, OpCheckAbsent and OpCheckChildren. If s has checks already, they count too. They are the first steps of the
// write's own transaction, so nothing can come in between. The write's results, the index of a TxnError, and Config.MaxTxnOps do
// not count them. Reads and watches do not depend on them.
//
// If the checks refuse a write, it fails with ErrRolledBack, which no loop takes for a conflict, and wraps the error that lost
// returns. lost may be nil, and must not block. It is called before each write, since it may know earlier than the ensemble that
// all is over. The write goes ahead if it returns nil. After the checks have failed it is called with refused.
//
// Through such a handle DeleteTree deletes at most Config.MaxTxnOps znodes. Close does nothing, because the session belongs to
// somebody else.
func (s *Session) Guarded(lost func(refused bool) error, steps ...Op) *Session {
	if lost == nil {
		lost = func(bool) error { return nil }
	}
	g := &guard{lost: lost}
	if outer := s.guard; outer != nil {
		g.steps = slices.Clone(outer.steps)
		g.lost = func(refused bool) error {
			if err := outer.lost(false); err != nil {
				return err
			}
			return lost(refused)
		}
	}
	for _, op := range steps {
		o := *op.step()
		path := o.Path
		o.Path = s.full(path)
		err := s.checkPath("guard", path, o.Path)
		if err == nil && changes(&o) {
			err = refuse("guard", path, ErrBadArguments, "not a check")
		}
		if err != nil {
			g.lost = func(bool) error { return err }
		}
		g.steps = append(g.steps, o)
	}
	return &Session{handle: s.handle, prefix: s.prefix, guard: g}
}

// Unguarded returns a handle on the same session and for the same paths, without the checks of Guarded. Use it to give something
// up after you have lost the right to everything else.
func (s *Session) Unguarded() *Session { return &Session{handle: s.handle, prefix: s.prefix} }

// refused returns the error of a write that the checks have failed. Without
// checked it asks before the write is sent, and may return nil.
func (g *guard) refused(op, path string, checked bool) error {
	err := g.lost(checked)
	if err == nil && checked {
		err = reason("what the session's writes depend on does not hold")
	}
	if err == nil {
		return nil
	}
	return &Error{Op: op, Path: path, Code: ErrRolledBack, Err: err}
}

// with puts the checks before the steps of a write.
func (g *guard) with(steps []state.Op) []state.Op { return slices.Concat(g.steps, steps) }

// own takes the results of the checks out of an outcome. Its code is
// ErrRolledBack if they have failed.
func (g *guard) own(out state.Outcome) state.Outcome {
	if len(out.Steps) < len(g.steps) { // the session is over
		return out
	}
	for _, r := range out.Steps[:len(g.steps)] {
		if r.Code != 0 {
			return state.Outcome{Zxid: out.Zxid, Code: ErrRolledBack}
		}
	}
	out.Steps = out.Steps[len(g.steps):]
	return out
}

// deleteTree has a step for each znode: the state takes none beside the one for all of them.
func (g *guard) deleteTree(ctx context.Context, s *Session, path string) error {
	for last := 0; ; {
		var steps []Op
		err := s.View(ctx, func(v *View) error {
			for z, err := range v.Walk(path) {
				if err != nil || len(steps) > s.m.cfg.MaxTxnOps {
					return err
				}
				steps = append(steps, OpDelete(z.Path, AnyVersion))
			}
			return nil
		})
		switch CodeOf(err) {
		case 0:
			slices.Reverse(steps)
		case ErrNoNode, ErrNoAuth:
			steps = []Op{OpDelete(path, AnyVersion)} // says so, or that the guards refuse it
		default:
			return err
		}
		_, err = s.transact(ctx, "delete tree", steps...)
		if code := CodeOf(err); code != ErrNotEmpty && code != ErrNoNode || len(steps) == last {
			if e, ok := err.(*Error); ok {
				e.Path = path
			}
			return err
		}
		last = len(steps) // somebody has changed the tree meanwhile, unless it looks the same again
	}
}
