// SPDX-License-Identifier: Apache-2.0

package transfer

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
)

// DM-100
func TestImportedZnodesInheritACLs(t *testing.T) {
	t.Parallel()
	e := newEnsemble(t, "ann:1")
	const noAdmin = zk.PermAll &^ zk.PermAdmin
	ann, bob := digest(zk.PermAll, "ann:1"), digest(zk.PermRead, "bob:1")
	e.do(create("/owned", "", ann, bob), create("/hidden", "", digest(noAdmin, "ann:1"), bob),
		create("/teams", "", anyone(zk.PermCreate|zk.PermRead), bob), create("/changed", ""))
	must(t, e.importText(`{"path":"/owned/a/b"} {"path":"/hidden/a/b"} {"path":"/teams/a/b"}
		{"path":"/changed","acl":["digest:`+ann.ID+`:cdrwa"]} {"path":"/changed/a"}
		{"path":"/owned/open","acl":["world:anyone:cdrwa"]} {"path":"/owned/open/a"}`))
	for _, below := range []string{"/a", "/a/b"} {
		e.wantACL("/owned"+below, ann, bob)
		e.wantACL("/hidden"+below, digest(noAdmin, "ann:1"), bob)
		e.wantACL("/teams"+below, zk.OpenACL()...)
	}
	e.wantACL("/changed/a", ann)
	e.wantACL("/owned/open/a", zk.OpenACL()...)
}

func TestNewChrootInheritsTheACLAboveIt(t *testing.T) {
	t.Parallel()
	e, ann := newEnsemble(t, "ann:1"), digest(zk.PermAll, "ann:1")
	e.do(create("/owned", "", ann))
	var err error
	e.c, err = e.DialOther(t.Context(), e.addr+"/owned/new", nil)
	must(t, err)
	must(t, e.importText(`{"path":"/a"}`))
	e.wantACL("/owned/new", ann)
	e.wantACL("/owned/new/a", ann)
}

func TestDestinationWithoutTTLsGetsPlainZnodes(t *testing.T) {
	t.Parallel()
	source := newEnsemble(t)
	source.do(create("/a", "").WithTTL(time.Hour), create("/b", "").WithTTL(time.Hour), zk.OpCreate("/c", nil, zk.Container))
	for legacy, want := range map[bool]string{false: "2 TTL znodes or containers", true: "3 TTL znodes or containers"} {
		e := newEnsembleWith(t, zk.Config{RefuseTTL: true})
		e.c.Legacy = legacy
		_, err := e.migrate(source, Migration{})
		must(t, err)
		e.wantPaths("/a /b /c")
		if notes := e.notes.String(); !strings.Contains(notes, want) || e.znodes()[3].Container == legacy {
			t.Errorf("legacy %v: it says %s and /c is %+v, want %q", legacy, notes, e.znodes()[3], want)
		}
	}
}

// The source keeps a container because of an ephemeral child, which is not copied.
func TestVerifyAllowsForContainersThatTheDestinationHasDeleted(t *testing.T) {
	t.Parallel()
	source, e := newEnsemble(t), newEnsembleWith(t, zk.Config{ReapInterval: 10 * time.Millisecond})
	source.do(zk.OpCreate("/locks", nil, zk.Container), zk.OpCreate("/locks/a", nil, zk.Container),
		zk.OpCreate("/locks/a/holder", nil, zk.Ephemeral), zk.OpCreate("/jobs", nil, zk.Container), create("/jobs/1", ""))
	_, err := e.migrate(source, Migration{})
	must(t, err)
	testkit.Poll(10*time.Millisecond, time.Minute)(t, "the containers are deleted", func() bool { return e.paths() == "/jobs /jobs/1" })
	_, err = e.migrate(source, Migration{VerifyOnly: true})
	must(t, err)
	must(t, e.super.DeleteTree(t.Context(), "/jobs"))
	if missing, _ := e.migrate(source, Migration{VerifyOnly: true}); missing != "create /jobs\ncreate /jobs/1\n" {
		t.Errorf("got %q, want the container that has a child, and that child", missing)
	}
}

// A container would be deleted even after it has been given data.
func TestImplicitParentIsCopiedAsAPlainZnode(t *testing.T) {
	t.Parallel()
	e := newEnsemble(t)
	e.do(create("/app/config", ""))
	if _, exported := e.dump("/app", false); strings.Contains(string(exported), "container") {
		t.Errorf("got %s, want no container", exported)
	}
}

func TestValueAboveMaxValueSizeChangesNothing(t *testing.T) {
	t.Parallel()
	e := newEnsembleWith(t, zk.Config{MaxValueSize: 1 << 19})
	if err := e.importText(`{"path":"/a","data":"` + strings.Repeat("x", 1<<20-100) + `"}`); !errors.Is(err, zk.ErrTooLarge) {
		t.Errorf("got %v, want ErrTooLarge", err)
	}
	e.wantPaths("")
}
