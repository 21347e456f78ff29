// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"errors"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// DM-100
func TestGrantBelowClosedZnodeIsClosed(t *testing.T) {
	ctx, m, stranger := single(t, zk.Config{})
	alice := rig.Auth("sasl", "alice")
	own := rig.SessionAs(t, ctx, m, alice)
	h := &Handler{Member: m, Auth: func(*http.Request) (Caller, error) {
		return Caller{Access: Write, Auth: []zk.Auth{alice}}, nil
	}}
	for _, perm := range []zk.Perm{zk.PermAll, zk.PermCreate | zk.PermRead, zk.PermCreate} {
		root := "/" + perm.String()
		rig.CreateWithACL(t, ctx, own, root, zk.ACL{Perm: perm, Scheme: "sasl", ID: "alice"}, zk.ACL{Perm: zk.PermAll, Scheme: "sasl", ID: "root"})
		for _, kind := range []string{"locks", "elections"} {
			parent := root + "/" + kind
			dir := parent + "/payout"
			at := "/api/v1/" + kind + dir
			grant := as[grantJSON](t, ask(h, "POST", at, "").wants(t, 200, ""))
			names, _, err := own.Children(ctx, dir)
			must(t, err)
			for _, path := range []string{parent, dir, dir + "/" + names[0]} {
				_, _, read := stranger.Get(ctx, path)
				if err := stranger.Delete(ctx, path, zk.AnyVersion); !errors.Is(err, zk.ErrNoAuth) || !errors.Is(read, zk.ErrNoAuth) {
					t.Fatalf("a stranger reads and deletes %s: got %v and %v, want ErrNoAuth", path, read, err)
				}
			}
			ask(h, "PUT", at, "", "Zk-Lock", grant.Lock).wants(t, 200, "")
			ask(h, "DELETE", at, "", "Zk-Lock", grant.Lock).wants(t, 204, "")

			// A program shares the directory, and releases without closing its session.
			held, err := recipes.NewLock(own, dir).TryAcquire(ctx)
			must(t, err)
			must(t, held.Release(ctx))
		}
	}
}

func TestDistantMemberGrantsFreeLockWithoutWait(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, leader int) {
		c.Network().Latency(80*time.Millisecond, 80*time.Millisecond)
		h := &Handler{Member: c.Member((leader + 1) % 3), Auth: Local(Write)}
		ask(h, "POST", "/api/v1/locks/report", "").wants(t, 200, "")
	})
}

// The operator has left others only the rights to list and create. A script's lock is the
// first to create /orders, which its program then uses.
func TestParentOfAGrantServesItsCreator(t *testing.T) {
	for _, operator := range []zk.ACL{{Scheme: "sasl", ID: "root"}, {Scheme: "digest", ID: "root:AAAA"}} {
		ctx, m, s := single(t, zk.Config{})
		operator.Perm = zk.PermAll
		rig.CreateWithACL(t, ctx, s, "/apps", operator, zk.ACL{Perm: zk.PermCreate | zk.PermRead, Scheme: "world", ID: "anyone"})
		ask(&Handler{Member: m, Auth: Local(Write)}, "POST", "/api/v1/locks/apps/orders/lock", "").wants(t, 200, "")
		_, err := s.Set(ctx, "/apps/orders", nil, zk.AnyVersion)
		must(t, err)
		if operator.Scheme == "sasl" {
			_, err = s.SetACL(ctx, "/apps/orders", zk.OpenACL(), zk.AnyVersion)
			must(t, err)
		} else if acl, _, err := s.GetACL(ctx, "/apps/orders"); err != nil || slices.Contains(acl, operator) {
			t.Errorf("got %v, %v; want the operator's hash hidden", acl, err)
		}
	}
}

// Only the locks of REST and zkctl give more than their parent does.
func TestProgramsLockWithParentACLAddsNoRights(t *testing.T) {
	ctx, m, producer := single(t, zk.Config{})
	app := rig.SessionAs(t, ctx, m, rig.Auth("sasl", "app")).WithParentACL()
	rig.CreateWithACL(t, ctx, app, "/inbox", append(zk.CreatorACL(), zk.ACL{Perm: zk.PermCreate, Scheme: "world", ID: "anyone"})...)
	held, err := recipes.NewLock(app, "/inbox/keys/lock").Acquire(ctx)
	must(t, err)
	defer held.Close()
	rig.DoAll(t, ctx, app, zk.OpCreate("/inbox/keys/a", nil, zk.Persistent))
	_, _, read := producer.Get(ctx, "/inbox/keys/a")
	if err := producer.Delete(ctx, held.Path(), zk.AnyVersion); !errors.Is(read, zk.ErrNoAuth) || !errors.Is(err, zk.ErrNoAuth) {
		t.Errorf("one who may only create reads a key and breaks the lock: got %v and %v, want ErrNoAuth", read, err)
	}
}
