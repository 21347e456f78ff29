// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkpath"
)

// parentACL takes the place of a list in a Session of WithParentACL.
var parentACL = new([]state.ACL)

// WithParentACL is like [Session.WithACL], but gives each new znode the list of its parent,
// or of the nearest ancestor that exists. It is for tools that add to the znodes
// of a program whose lists they do not know. If that list lets nobody delete, the
// copy allows it to those that may create: nothing below could ever be removed.
//
// Each write that creates znodes first reads those lists, with one linearizable
// read. If the session may not see one in full, its member fills it in. A member of
// an earlier release cannot, and the write then fails with [ErrNoAuth].
func (s *Session) WithParentACL() *Session {
	return &Session{lease: s.lease, member: s.member, prefix: s.prefix, guard: s.guard, acl: parentACL}
}

// submitInheriting is submit for a Session of WithParentACL.
func (s *Session) submitInheriting(ctx context.Context, w *session.Write, ops []Op) (state.Outcome, error) {
	ops = slices.Clone(ops)
	lists := map[string][]state.ACL{}
	fresh := []ReadOption{Linearizable} // the operator may just have closed the parent on another member
	hidden := false
	for i, o := range ops {
		step := *o.step()
		if !createsWithoutACL(&step) || !strings.HasPrefix(step.Path, "/") {
			continue
		}
		dir := session.ParentOf(step.Kind, state.AddPrefix(s.prefix, step.Path))
		acl, known := lists[dir]
		if !known {
			var err error
			if acl, err = s.inheritedACL(ctx, dir, fresh); err != nil {
				return state.Outcome{}, err
			}
			lists[dir], fresh = acl, nil
		}
		step.ACL, hidden = acl, hidden || session.AsksForParentACL(acl)
		ops[i] = Op{&step}
	}
	out, err := s.submit(ctx, w, ops)
	if hidden && out.Code == ErrInvalidACL {
		return state.Outcome{}, reject(w.Op, w.Path, ErrNoAuth, "it is to get the ACL of its parent, "+
			"which this session may not read in full: upgrade the servers, or use an identity that has PermAdmin there")
	}
	return out, err
}

// inheritedACL returns the list for a new znode in dir, which is a path of the whole
// tree. It is nil for the open list.
func (s *Session) inheritedACL(ctx context.Context, dir string, opt []ReadOption) ([]state.ACL, error) {
	whole := &Session{lease: s.lease, member: s.member}
	acl, _, err := whole.GetACL(ctx, dir, opt...)
	for errors.Is(err, ErrNoNode) && dir != "/" {
		dir = zkpath.Parent(dir)
		acl, _, err = whole.GetACL(ctx, dir)
	}
	switch {
	case errors.Is(err, ErrNoAuth) || layout.HidesHashes(acl):
		return session.ParentACL(), nil
	case err != nil || slices.Equal(acl, OpenACL()):
		return nil, err
	}
	return session.Inherit(storedACL(acl)), nil
}
