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
	"github.com/zk/zk/zktest"
)

// DM-100
func TestNewZnodeInheritsItsParentsACL(t *testing.T) {
	ctx, m, stranger := single(t, zk.Config{})
	alice := rig.Auth("sasl", "alice")
	own := rig.SessionAs(t, ctx, m, alice)
	h := &Handler{Member: m, Auth: func(*http.Request) (Caller, error) {
		return Caller{Access: Write, Auth: []zk.Auth{alice}}, nil
	}}
	operator := zk.ACL{Perm: zk.PermAll, Scheme: "digest", ID: "root:AAAA"}
	for dir, row := range map[string]struct {
		creator zk.ACL
		closed  bool
	}{
		"/owned":   {zk.ACL{Perm: zk.PermAll, Scheme: "sasl", ID: "alice"}, true},
		"/unread":  {zk.ACL{Perm: zk.PermCreate, Scheme: "sasl", ID: "alice"}, true},
		"/teams":   {zk.ACL{Perm: zk.PermCreate | zk.PermRead, Scheme: "world", ID: "anyone"}, false},
		"/dropbox": {zk.ACL{Perm: zk.PermCreate, Scheme: "world", ID: "anyone"}, false},
	} {
		rig.CreateWithACL(t, ctx, own, dir, row.creator, operator)
		txn := ask(h, "POST", "/api/v1/txn", `{"ops":[{"op":"create","path":"`+dir+`/txn"}]}`).wants(t, 200, "")
		gateway := ask(h, "POST", "/znodes/v1"+dir+"?name=gateway", "", "Content-Type", "application/octet-stream").wants(t, 201, "")
		for name, said := range map[string]bool{
			"/post":    as[znodeJSON](t, ask(h, "POST", "/api/v1/znodes"+dir+"/post", "").wants(t, 201, "")).ACLInherited,
			"/put":     as[znodeJSON](t, ask(h, "PUT", "/api/v1/znodes"+dir+"/put/a?create&parents", "").wants(t, 201, "")).ACLInherited,
			"/txn":     as[struct{ Results []znodeJSON }](t, txn).Results[0].ACLInherited,
			"/gateway": gateway.Header.Get("Zk-Acl-Inherited") != "",
		} {
			_, _, err := stranger.Get(ctx, dir+name)
			if closed := errors.Is(err, zk.ErrNoAuth); closed != row.closed || said != row.closed {
				t.Errorf("%s: closed %v, and the response says %v, want %v", dir+name, closed, said, row.closed)
			}
			_, err = own.Set(ctx, dir+name, nil, zk.AnyVersion)
			must(t, err)
		}
	}
}

func TestNewZnodeInheritsFromEarlierStepsOfItsTransaction(t *testing.T) {
	ctx, m, s := single(t, zk.Config{})
	alice := rig.Auth("sasl", "alice")
	h := &Handler{Member: m, Auth: func(*http.Request) (Caller, error) {
		return Caller{Access: Write, Auth: []zk.Auth{alice}}, nil
	}}
	const acl = `"acl":[{"scheme":"sasl","id":"alice","perms":"cdrwa"}]`
	const open = `"acl":[{"scheme":"world","id":"anyone","perms":"cdrwa"}]`
	ask(h, "POST", "/api/v1/txn", `{"ops":[{"op":"create","path":"/set"},{"op":"setACL","path":"/set",`+acl+`},
		{"op":"create","path":"/set/x"},
		{"op":"create","path":"/made/a","parents":true,`+acl+`},{"op":"create","path":"/made/x"},{"op":"create","path":"/made/a/x"},
		{"op":"create","path":"/made/gone",`+open+`},{"op":"delete","path":"/made/gone"},
		{"op":"create","path":"/made/gone/x","parents":true},{"op":"create","path":"/made/open",`+open+`}]}`).wants(t, 200, "")
	for _, path := range []string{"/set/x", "/made/x", "/made/a/x", "/made/gone/x"} {
		if _, _, err := s.Get(ctx, path); !errors.Is(err, zk.ErrNoAuth) {
			t.Errorf("a stranger reads %s: got %v, want ErrNoAuth", path, err)
		}
	}
	if got, _, err := s.GetACL(ctx, "/made/open"); !slices.Equal(got, zk.OpenACL()) {
		t.Errorf("got %v, %v, want the ACL that was given", got, err)
	}
}

func TestNewZnodeInheritsFromAParentThatItsMemberHasNotSeen(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, leader int) {
		h := &Handler{Member: c.Member((leader + 1) % 3), Auth: func(*http.Request) (Caller, error) {
			return Caller{Access: Write, Auth: []zk.Auth{rig.Auth("sasl", "alice")}}, nil
		}}
		ask(h, "POST", "/api/v1/znodes/first", "").wants(t, 201, "")
		s, err := c.Member(leader).Session(t.Context())
		must(t, err)
		c.Network().Latency(80*time.Millisecond, 80*time.Millisecond)
		rig.CreateWithACL(t, t.Context(), s, "/closed", zk.ACL{Perm: zk.PermAll, Scheme: "sasl", ID: "alice"})
		if !as[znodeJSON](t, ask(h, "POST", "/api/v1/znodes/closed/key", "").wants(t, 201, "")).ACLInherited {
			t.Error("the znode is open")
		}
	})
}
