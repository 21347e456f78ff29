// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// Every request for a znode is refused without an identity or with a wrong one,
// and allowed with the right one. Each other request is listed with the reason
// why it needs no permission (DM-102).
func TestEveryRequestChecksACLs(t *testing.T) {
	multi := func(op zkproto.Opcode, body []byte) []byte {
		return zkproto.MultiEnd.Append(append(zkproto.MultiHeader{Op: op, Code: -1}.Append(nil), body...))
	}
	hers := []zk.ACL{{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("alice:right")}}
	const p = "/hers"
	ways := []struct {
		op   zkproto.Opcode
		free string // why it needs no permission
		body []byte
	}{
		{op: zkproto.OpExists, body: pathWatch(p, false)},
		{op: zkproto.OpGetData, body: pathWatch(p, false)},
		{op: zkproto.OpGetACL, body: path(p)},
		{op: zkproto.OpGetChildren, body: pathWatch(p, false)},
		{op: zkproto.OpGetChildren2, body: pathWatch(p, false)},
		{op: zkproto.OpCountChildren, body: path(p)},
		{op: zkproto.OpMultiRead, body: multi(zkproto.OpGetData, pathWatch(p, false))},
		{op: zkproto.OpMultiRead, body: multi(zkproto.OpGetChildren, pathWatch(p, false))},
		{op: zkproto.OpSetData, body: setBody(p, "x", -1)},
		{op: zkproto.OpSetACL, body: setACLBody(p, hers, -1)},
		{op: zkproto.OpCreate, body: createBody(p+"/n-", "", zkproto.FlagSequential)},
		{op: zkproto.OpCreate2, body: createBody(p+"/n-", "", zkproto.FlagSequential)},
		{op: zkproto.OpCreateContainer, body: createBody(p+"/container", "", zkproto.FlagContainer)},
		{op: zkproto.OpCreateTTL, body: createTTL(p+"/n-", zkproto.FlagPersistentSequentialTTL, 1000)},
		{op: zkproto.OpDelete, body: pathVersion(p+"/gone", -1)},
		{op: zkproto.OpMulti, body: multi(zkproto.OpCheck, pathVersion(p, -1))},
		{op: zkproto.OpMulti, body: multi(zkproto.OpSetData, setBody(p, "x", -1))},
		{op: zkproto.OpMulti, body: multi(zkproto.OpCreate, createBody(p+"/n-", "", zkproto.FlagSequential))},

		{op: zkproto.OpAddWatch, free: "each event is checked: TestEventsNeedReadPermission", body: pathVersion(p, 0)},
		{op: zkproto.OpCheckWatches, free: "a client's own watches",
			body: pathVersion(p, int32(zk.WatchTypePersistent))},
		{op: zkproto.OpRemoveWatches, free: "as checkWatches", body: pathVersion(p, int32(zk.WatchTypePersistent))},
		{op: zkproto.OpSetWatches, free: "as in ZooKeeper (WT-33)", body: watchesBody(0, []string{p}, nil, nil)},
		{op: zkproto.OpSetWatches2, free: "as in ZooKeeper (WT-33)",
			body: watchesBody(0, []string{p}, nil, nil, nil, nil)},
		{op: zkproto.OpGetEphemerals, free: "a client's own znodes", body: path(p)},
		{op: zkproto.OpSync, free: "reveals nothing", body: path(p)},
		{op: zkproto.OpPing, free: "reveals nothing"},
		{op: zkproto.OpWhoAmI, free: "a client's own identities"},
		{op: zkproto.OpAuth, free: "the password is the proof (WP-41)", body: authBodyOf("digest", "mallory:x")},
		{op: zkproto.OpCloseSession, free: "a client's own session"},
	}
	m := member(t, zk.Config{})
	addr := serve(t, &Server{Member: m})
	owner := open(t, addr)
	owner.want(0, zkproto.OpAuth, authBodyOf("digest", "alice:right"))
	owner.want(0, zkproto.OpCreate, createACL(p, hers, 0))
	for who, cred := range map[string]string{
		"nobody": "", "a wrong identity": "alice:wrong", "the owner": "alice:right",
	} {
		c := open(t, addr)
		if cred != "" {
			c.want(0, zkproto.OpAuth, authBodyOf("digest", cred))
		}
		for _, w := range ways {
			if w.op == zkproto.OpDelete {
				owner.call(zkproto.OpCreate, createBody(p+"/gone", "", 0))
			}
			answer := c.call(w.op, w.body)
			code := answer.Code
			if w.op == zkproto.OpMulti || w.op == zkproto.OpMultiRead { // the result of its only operation
				var h zkproto.MultiHeader
				h.Decode(answer.Decoder)
				if h.Op == zkproto.OpError {
					code = h.Code
				}
			}
			want := zk.ErrNoAuth
			if w.free != "" || who == "the owner" {
				want = 0
			}
			if code != want {
				t.Errorf("a request of type %d by %s: %v, want %v", w.op, who, code, want)
			}
		}
	}

	known := map[zkproto.Opcode]bool{
		zkproto.OpReconfig: true, // it asks for WRITE on the config znode: TestReconfigChangesMembers
		zkproto.OpSASL:     true, // it takes a password: TestSASLAuthenticatesOnlyKnownUsers
	}
	for _, w := range ways {
		known[w.op] = true
	}
	for op := range operations {
		if !known[op] {
			t.Errorf("no row says who may send a request of type %d", op)
		}
	}
}
