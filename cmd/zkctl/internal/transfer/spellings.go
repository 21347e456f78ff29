// SPDX-License-Identifier: Apache-2.0

package transfer

import (
	"context"
	"fmt"
	"slices"

	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/subject"
)

// A member admits a certificate under every spelling of its subject. If an ACL has
// Go's spelling, the member hides the others (DM-109). ZooKeeper hides none, and admits
// only Java's. A server is asked which kind it is only if an ACL depends on that.

// hasACL reports whether a znode for which the target shows an ACL has the wanted one.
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

// planRecords plans to copy records of the source. From a member to ZooKeeper it adds
// Java's spellings, without which ZooKeeper would refuse clients that the member admits.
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

// goesBack reports whether the copy is from a member to ZooKeeper.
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

// missingForJava returns the entries that repeat those in Go's spelling for ZooKeeper.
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
