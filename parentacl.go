// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/zk/zk/internal/state"
)

// parentACL takes the place of a list in a Session of WithParentACL.
var parentACL = new([]state.ACL)

// WithParentACL is like WithACL, but gives each new znode the list of its parent,
// or of the nearest ancestor that exists. It is for tools that add to the znodes
// of a program whose lists they do not know.
//
// Each write that creates znodes first reads those lists, with one linearizable
// read. It fails with ErrNoAuth if the session may not read one, or if GetACL would
// hide the hash of another user in it.
func (s *Session) WithParentACL() *Session {
	return &Session{lease: s.lease, member: s.member, prefix: s.prefix, guard: s.guard, acl: parentACL}
}

// inheritACLs returns ops with the lists of WithParentACL.
func (s *Session) inheritACLs(ctx context.Context, op string, ops []Op) ([]Op, error) {
	ops = slices.Clone(ops)
	lists := map[string][]ACL{}
	fresh := []ReadOption{Linearizable} // the operator may just have closed the parent on another member
	for i, o := range ops {
		step := o.step()
		if !createsWithoutACL(step) || !strings.HasPrefix(step.Path, "/") {
			continue
		}
		dir := state.AddPrefix(s.prefix, step.Path)
		if step.Kind == state.Create { // a claim names its queue
			dir = state.ParentPath(dir)
		}
		if lists[dir] == nil {
			acl, err := s.nearestACL(ctx, dir, fresh)
			if errors.Is(err, ErrNoAuth) {
				return nil, reject(op, o.Path(), ErrNoAuth, "it is to get the ACL of its parent, "+
					"which this session may not read in full: use an identity that has PermAdmin there")
			} else if err != nil {
				return nil, err
			}
			lists[dir], fresh = acl, nil
		}
		if !slices.Equal(lists[dir], OpenACL()) {
			ops[i] = o.WithACL(lists[dir]...)
		}
	}
	return ops, nil
}

// nearestACL returns the list of dir, which is a path of the whole tree, or of its
// nearest ancestor that exists.
func (s *Session) nearestACL(ctx context.Context, dir string, opt []ReadOption) ([]ACL, error) {
	whole := &Session{lease: s.lease, member: s.member}
	acl, _, err := whole.GetACL(ctx, dir, opt...)
	for errors.Is(err, ErrNoNode) && dir != "/" {
		dir = state.ParentPath(dir)
		acl, _, err = whole.GetACL(ctx, dir)
	}
	if err != nil {
		return nil, err
	}
	return unmask(acl, s.lease.Identities())
}

// unmask puts the session's own hash back where GetACL has hidden it. A hidden hash
// must not be copied, because its user would be locked out.
func unmask(acl []ACL, ids []state.Identity) ([]ACL, error) {
	seen := map[string]bool{}
	for i, a := range acl {
		user, hidden := strings.CutSuffix(a.ID, ":x")
		if a.Scheme != state.SchemeDigest || !hidden {
			continue
		}
		own := slices.DeleteFunc(slices.Clone(ids), func(id state.Identity) bool {
			return id.Scheme != state.SchemeDigest || !strings.HasPrefix(id.ID, user+":")
		})
		if len(own) != 1 || seen[user] { // with two passwords of a user, it cannot tell which is which
			return nil, ErrNoAuth
		}
		acl[i].ID, seen[user] = own[0].ID, true
	}
	return acl, nil
}
