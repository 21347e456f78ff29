// SPDX-License-Identifier: Apache-2.0

package hosted_test

import (
	"slices"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
)

// MultiRead returns a result for each read, all from one state (DM-66).
func TestMultiReadSeesOneState(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	rig.Create(t, ctx, s, "/a/b", zk.Parents)
	_, err := s.Set(ctx, "/a", []byte("x"), zk.AnyVersion)
	must(t, err)
	rig.CreateWithACL(t, ctx, s, "/secret", rig.World(zk.PermWrite))
	got, z, err := s.Listener().MultiRead(ctx,
		zk.ReadRequest{Path: "/a"}, zk.ReadRequest{Path: "/missing"}, zk.ReadRequest{Path: "/secret", Children: true}, zk.ReadRequest{Path: "/a", Children: true}, zk.ReadRequest{Path: "/a/b"})
	must(t, err)
	if z != m.Applied() || len(got) != 5 {
		t.Fatalf("%d results at %v, want 5 at %v", len(got), z, m.Applied())
	}
	for i, want := range []zk.Code{0, zk.ErrNoNode, zk.ErrNoAuth, 0, 0} {
		if got[i].Code != want {
			t.Errorf("question %d: %v, want %v", i, got[i].Code, want)
		}
	}
	if string(got[0].Data) != "x" || !slices.Equal(got[3].Names, []string{"b"}) || got[0].Stat != got[3].Stat || got[4].Data != nil {
		t.Errorf("got %+v, want the data x, the child b with the same Stat, and no data in the fifth result", got)
	}
	if got, _, err := s.Listener().MultiRead(ctx); err != nil || len(got) != 0 {
		t.Errorf("no question: %v, %v; want no result", got, err)
	}
}
