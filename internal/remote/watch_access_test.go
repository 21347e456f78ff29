// SPDX-License-Identifier: Apache-2.0

package remote_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testkit/rig"
	"github.com/zk/zk/zktest"
)

// WT-54 and RS-7.
func TestWatchLearnsOfItsAccess(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, other := rig.RemoteSession(t, ctx, c, "client"), rig.Session(t, ctx, c.Member(0))
		var watches [4]*zk.Watch
		for i, kind := range []zk.WatchKind{zk.WatchNode, zk.WatchNode | zk.WatchAccess, zk.WatchChildSet | zk.WatchAccess, zk.WatchSubtree | zk.WatchAccess} {
			var err error
			watches[i], err = s.Watch(ctx, "/a", kind)
			must(t, err)
		}
		const unreadable = zk.PermAll &^ zk.PermRead
		allow := func(path string, p zk.Perm) zk.Op { return zk.OpSetACL(path, []zk.ACL{rig.World(p)}, zk.AnyVersion) }
		const none, all = "[[] [] [] []]", "[[] [acl] [acl] [acl]]"
		for _, step := range []struct {
			op      zk.Op
			offline bool
			want    string
		}{
			{zk.OpCreate("/a/b", nil, zk.Parents).WithACL(rig.World(unreadable)), false, all},
			{zk.OpSet("/a", nil, zk.AnyVersion), false, none},
			{allow("/a", zk.PermAll), false, all},
			{allow("/a", zk.PermRead|zk.PermAdmin), false, none},
			{allow("/a/b", zk.PermAll), false, "[[] [] [] [acl]]"},
			{allow("/a/b", unreadable), false, none},
			{zk.OpCreate("/other", nil, zk.Persistent), true, none},
			{allow("/a", unreadable), true, "[[] [overflow] [overflow] [overflow]]"},
			{zk.OpDelete("/a/b", zk.AnyVersion), false, none},
			{zk.OpDelete("/a", zk.AnyVersion), false, all},
		} {
			write := func() {
				_, err := other.Do(ctx, step.op)
				must(t, err)
			}
			if step.offline {
				offline(t, ctx, c, "client", s, write)
			} else {
				write()
			}
			must(t, s.Sync(ctx))
			var got [4][]zk.EventType
			for i, w := range watches {
				for len(w.Events()) > 0 {
					got[i] = append(got[i], (<-w.Events()).Type)
				}
			}
			if fmt.Sprint(got) != step.want {
				t.Errorf("%v: got %v, want %s", step.op, got, step.want)
			}
		}
	})
}
