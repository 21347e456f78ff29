// SPDX-License-Identifier: Apache-2.0

package transfer

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/util/subject"
)

// The entries of an ACL for one certificate, in the spellings of its subject.
const (
	byGo126 = "x509:1.2.840.113549.1.9.1=#0c03614062:w"
	byGo127 = "x509:1.2.840.113549.1.9.1=a@b:w"
	byJava  = "x509:1.2.840.113549.1.9.1=#1603614062:w"
)

// byGo is the entry that a member shows.
var byGo = "x509:" + subject.Usual("1.2.840.113549.1.9.1=a@b") + ":w"

// exportWith returns the export of /a, which everybody may read and administer.
func exportWith(entries ...string) string {
	return `{"path":"/a","acl":["` + strings.Join(append([]string{"world:anyone:ra"}, entries...), `","`) + `"]}`
}

// wantStored checks the entries of /a that exportWith has not added, hidden ones too.
func (e *ensemble) wantStored(want ...string) {
	e.t.Helper()
	if got := backup.FormatACL(e.znodes()[1].ACL)[1:]; !slices.Equal(got, want) {
		e.t.Errorf("the ACL has %q, want %q", got, want)
	}
}

func TestOnlyHiddenSpellingsAreNoDifference(t *testing.T) {
	for name, row := range map[string]struct {
		stored, file []string
		zookeeper    bool
		changes      int
	}{
		"hidden":                 {stored: []string{byGo126, byGo127, byJava}, file: []string{byGo126, byGo127, byJava}},
		"hidden before Go's":     {stored: []string{byJava, byGo}, file: []string{byJava, byGo}},
		"missing on ZooKeeper":   {stored: []string{byGo}, file: []string{byGo, byJava}, zookeeper: true, changes: 1},
		"Java's hides none":      {stored: []string{byJava}, file: []string{byJava, byGo}, changes: 1},
		"in place of Go's":       {stored: []string{byGo}, file: []string{byJava}, changes: 1},
		"with other permissions": {stored: []string{byGo}, file: []string{byGo, byJava + "d"}, changes: 1},
		"another subject":        {stored: []string{byGo}, file: []string{byGo, "x509:CN=b:w"}, changes: 1},
	} {
		e := newEnsemble(t)
		must(t, e.importText(exportWith(row.stored...)))
		if row.zookeeper {
			e.c.Member = new(false)
		}
		list, err := ReadExport("-", strings.NewReader(exportWith(row.file...)))
		must(t, err)
		p, err := Target{e.c, e}.PlanRestore(t.Context(), Restoration{Records: list, Root: "/", Base: "/"})
		must(t, err)
		if p.Len() != row.changes {
			t.Errorf("%s: the plan is %q, want %d changes", name, p.Text(), row.changes)
		}
	}
}

// Otherwise a script that removes the entry which it has granted would revoke nothing.
func TestImportAndRestoreAddNoSpelling(t *testing.T) {
	for _, member := range []bool{true, false} {
		for _, entry := range []string{byGo126, byGo127} {
			e, other := newEnsemble(t), newEnsemble(t)
			e.c.Member, other.c.Member = &member, &member
			must(t, e.importText(exportWith(entry)))
			e.wantStored(entry)
			saved, _ := e.dump("/", false)
			must(t, other.restore(saved, "/", ""))
			other.wantStored(entry)
		}
	}
}

// sourceOfKind is a Dialer whose sessions with the source know the kind of their server.
type sourceOfKind struct {
	*ensemble
	member bool
}

func (d sourceOfKind) DialOther(ctx context.Context, servers string, auth []string) (*tree.Client, error) {
	c, err := d.ensemble.DialOther(ctx, servers, auth)
	if err == nil && !d.member {
		c.Member = new(false)
	}
	return c, err
}

func TestOnlyTheWayBackAddsJavasSpelling(t *testing.T) {
	for _, row := range []struct {
		fromMember, toMember bool
		want                 []string
	}{
		{true, false, []string{byGo, byJava}},
		{true, true, []string{byGo}},
		{false, true, []string{byGo}},
		{false, false, []string{byGo}},
	} {
		for _, following := range []bool{false, true} {
			source, e := newEnsemble(t), newEnsemble(t)
			must(t, source.importText(exportWith(byGo)))
			if !row.toMember {
				e.c.Member = new(false)
			}
			// Run would also verify, and a member that plays ZooKeeper still hides spellings.
			m := &Migration{
				Source: source.addr, Dest: e.addr, Root: "/", Dialer: sourceOfKind{e, row.fromMember}, Report: e,
				known: map[string]bool{}, acls: map[string]cachedACL{},
			}
			must(t, m.connect(t.Context()))
			if following {
				must(t, m.catchUp(t.Context(), map[string]bool{"/a": true}))
			} else {
				p, err := m.planCopy(t.Context(), false)
				must(t, err)
				must(t, m.target().Apply(t.Context(), p))
			}
			e.wantStored(row.want...)
		}
	}
}
