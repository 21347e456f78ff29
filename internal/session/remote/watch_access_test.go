// SPDX-License-Identifier: Apache-2.0

package remote_test

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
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
			{allow("/a/b", unreadable), false, "[[] [] [] [acl]]"},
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

// WT-54: no ACL changes here, but the password does.
func TestWatchLearnsOfOtherIdentities(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var password atomic.Value
		password.Store("old")
		auth := func() []zk.Auth { return []zk.Auth{{Scheme: "digest", Cred: fmt.Append(nil, "u:", password.Load())}} }
		rig.RemoteSession(t, ctx, c, "first") // the member listens from then on
		r, err := zk.OpenRemote(ctx, zk.RemoteConfig{
			Servers: func(context.Context) ([]string, error) { return []string{zktest.Name(0)}, nil },
			Dial: func(ctx context.Context, addr string) (net.Conn, error) {
				return c.ClientNetwork().Host("client").Dial(ctx, addr)
			},
			GetAuth: func(context.Context) ([]zk.Auth, error) { return auth(), nil },
		})
		must(t, err)
		defer r.Close()
		client, err := r.Session(ctx)
		must(t, err)
		hosted, err := c.Member(0).NewSession(ctx, zk.SessionConfig{Auth: auth()})
		must(t, err)
		_, err = hosted.Create(ctx, "/a", nil, zk.Persistent)
		must(t, err)
		must(t, client.Sync(ctx))
		var watches []*zk.Watch
		for _, s := range []*zk.Session{client, hosted} {
			for _, kind := range []zk.WatchKind{zk.WatchNode, zk.WatchNode | zk.WatchAccess, zk.WatchSubtree | zk.WatchAccess} {
				w, err := s.Watch(ctx, "/a", kind)
				must(t, err)
				watches = append(watches, w)
			}
		}
		const none, told = "[] [] []", "[] [overflow /a] [overflow /a]"
		for _, step := range []struct{ password, client, hosted string }{
			{"old", none, none},
			{"new", told, told},
			{"new", none, none},
			{"old", told, none}, // AddAuth takes no identity away
		} {
			password.Store(step.password) // first, because the client asks for it as soon as its connection breaks
			offline(t, ctx, c, "client", client, func() {})
			must(t, hosted.Listener().AddAuth(ctx, auth()...))
			got := make([][]string, len(watches))
			for i, w := range watches {
				for len(w.Events()) > 0 {
					ev := <-w.Events()
					got[i] = append(got[i], ev.Type.String(), ev.Path)
				}
			}
			if want := "[" + step.client + " " + step.hosted + "]"; fmt.Sprint(got) != want {
				t.Errorf("with the password %s: got %v, want %s", step.password, got, want)
			}
		}
	})
}
