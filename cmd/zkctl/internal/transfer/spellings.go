// SPDX-License-Identifier: Apache-2.0

package transfer

import (
	"context"
	"fmt"
	"slices"

	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/util/subject"
)

// This file handles x509 ACL entries when copying between zk and Apache
// ZooKeeper. Go and Java may format a certificate's subject differently, and
// the two kinds of server treat these spellings differently:
//
//   - A zk member accepts a certificate if the ACL has any spelling of its
//     subject. If an ACL has Go's spelling, a client that reads the ACL from a
//     member does not see the other spellings that have the same permissions
//     (DM-109).
//   - ZooKeeper accepts a certificate only if the ACL has Java's spelling. A
//     client that reads the ACL sees every spelling.
//
// The copy asks a server which kind it is only if an ACL depends on the answer.

// hasACL reports whether a znode already has the wanted ACL. The argument shown
// is the ACL that the target has returned for the znode. The comparison takes
// into account that a member hides some spellings of an x509 subject.
func (t Target) hasACL(ctx context.Context, shown, want []backup.ACL) (bool, error) {
	shown, want = distinct(shown), distinct(want)
	if slices.Equal(shown, want) {
		return true, nil
	}
	hiding := map[backup.ACL]bool{}
	for _, e := range shown {
		if spelledByGo(e) {
			hiding[spelled(e, subject.Usual)] = true
		}
	}
	want = slices.DeleteFunc(want, func(e backup.ACL) bool {
		return e.Scheme == "x509" && hiding[spelled(e, subject.Usual)] && !slices.Contains(shown, e)
	})
	if !slices.Equal(shown, want) {
		return false, nil
	}
	return t.C.IsMember(ctx)
}

// planRecords plans the changes that copy the source's records to the
// destination. In a copy from a member to Apache ZooKeeper, it adds Java's
// spelling of each x509 subject to the ACLs. ZooKeeper would otherwise reject
// clients that the member accepts.
func (m *Migration) planRecords(ctx context.Context, list []*Record) (*Plan, error) {
	list = slices.Clone(list)
	for i, r := range list {
		missing := missingForJava(r.ACL)
		if len(missing) == 0 {
			continue
		}
		if back, err := m.goesBack(ctx); err != nil {
			return nil, err
		} else if !back {
			break
		}
		list[i] = new(*r)
		list[i].ACL = slices.Concat(r.ACL, missing)
	}
	return m.target().plan(ctx, list, exactCounters(list))
}

// goesBack reports whether the migration copies from a zk member to Apache
// ZooKeeper.
func (m *Migration) goesBack(ctx context.Context) (bool, error) {
	if m.from == nil {
		return false, nil
	}
	if toMember, err := m.to.IsMember(ctx); err != nil || toMember {
		return false, err
	}
	fromMember, err := m.from.IsMember(ctx)
	if err != nil {
		return false, fmt.Errorf("--from: %w", err)
	}
	return fromMember, nil
}

// missingForJava returns the entries that acl needs in addition in order to
// work on ZooKeeper. For each x509 entry whose subject is in Go's spelling,
// that is the same entry in Java's spelling, unless acl already has it.
func missingForJava(acl []backup.ACL) (missing []backup.ACL) {
	for _, e := range acl {
		if !spelledByGo(e) {
			continue
		}
		if java := spelled(e, subject.Java); !slices.Contains(acl, java) {
			missing = append(missing, java)
		}
	}
	return distinct(missing)
}

func spelledByGo(e backup.ACL) bool { return e.Scheme == "x509" && subject.IsGo(e.ID) }

func spelled(e backup.ACL, spell func(id string) string) backup.ACL {
	e.ID = spell(e.ID)
	return e
}
