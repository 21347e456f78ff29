// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"strings"
	"testing"

	"github.com/zk/zk"
)

// Every request of the port that has to do with a znode is refused to a client without an identity and to one with a wrong
// one, and allowed to the right one (DM-102); all others are here with the reason why nobody is refused.
func TestAccess(t *testing.T) {
	multi := func(op opcode, body []byte) []byte {
		return multiEnd.append(append(multiHeader{op, false, -1}.append(nil), body...))
	}
	hers := []zk.ACL{{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("alice:right")}}
	const p = "/hers"
	ways := []struct {
		op   opcode
		free string // why nobody is refused
		body []byte
	}{
		{op: opExists, body: pathWatch(p, false)},
		{op: opGetData, body: pathWatch(p, false)},
		{op: opGetACL, body: path(p)},
		{op: opGetChildren, body: pathWatch(p, false)},
		{op: opGetChildren2, body: pathWatch(p, false)},
		{op: opCountChildren, body: path(p)},
		{op: opMultiRead, body: multi(opGetData, pathWatch(p, false))},
		{op: opMultiRead, body: multi(opGetChildren, pathWatch(p, false))},
		{op: opSetData, body: setBody(p, "x", -1)},
		{op: opSetACL, body: setACLBody(p, hers, -1)},
		{op: opCreate, body: createBody(p+"/n-", "", flagSequential)},
		{op: opCreate2, body: createBody(p+"/n-", "", flagSequential)},
		{op: opCreateContainer, body: createBody(p+"/container", "", flagContainer)},
		{op: opCreateTTL, body: createTTL(p+"/n-", flagPersistentSequentTTL, 1000)},
		{op: opDelete, body: pathVersion(p+"/gone", -1)},
		{op: opMulti, body: multi(opCheck, pathVersion(p, -1))},
		{op: opMulti, body: multi(opSetData, setBody(p, "x", -1))},
		{op: opMulti, body: multi(opCreate, createBody(p+"/n-", "", flagSequential))},

		{op: opAddWatch, free: "events ask when they are due: TestUnreadable", body: pathVersion(p, 0)},
		{op: opCheckWatches, free: "a client's own watches", body: pathVersion(p, int32(zk.WatchTypePersistent))},
		{op: opRemoveWatches, free: "as checkWatches", body: pathVersion(p, int32(zk.WatchTypePersistent))},
		{op: opSetWatches, free: "as in ZooKeeper (WT-33)", body: watchesBody(0, []string{p}, nil, nil)},
		{op: opSetWatches2, free: "as in ZooKeeper (WT-33)", body: watchesBody(0, []string{p}, nil, nil, nil, nil)},
		{op: opGetEphemerals, free: "a client's own znodes", body: path(p)},
		{op: opSync, free: "tells nothing", body: path(p)},
		{op: opPing, free: "tells nothing"},
		{op: opWhoAmI, free: "a client itself"},
		{op: opAuth, free: "a client that knows a password is believed (WP-41)", body: authBodyOf("digest", "mallory:x")},
		{op: opCloseSession, free: "a client's own session"},
	}
	m := member(t, zk.Config{})
	addr := serve(t, &Server{Member: m})
	owner := open(t, addr)
	owner.want(0, opAuth, authBodyOf("digest", "alice:right"))
	owner.want(0, opCreate, createACL(p, hers, 0))
	for who, cred := range map[string]string{"nobody": "", "the wrong one": "alice:wrong", "the right one": "alice:right"} {
		c := open(t, addr)
		if cred != "" {
			c.want(0, opAuth, authBodyOf("digest", cred))
		}
		for _, w := range ways {
			if w.op == opDelete {
				owner.call(opCreate, createBody(p+"/gone", "", 0))
			}
			answer := c.call(w.op, w.body)
			code := answer.code
			if w.op == opMulti || w.op == opMultiRead { // the only step tells
				var h multiHeader
				if h.decode(answer.Decoder); h.op == opError {
					code = h.code
				}
			}
			want := zk.ErrNoAuth
			if w.free != "" || who == "the right one" {
				want = 0
			}
			if code != want {
				t.Errorf("a request of type %d by %s: %v, want %v", w.op, who, code, want)
			}
		}
	}

	known := map[opcode]bool{
		opReconfig: true, // it asks for WRITE on the config znode: TestReconfig
		opSASL:     true, // it takes a password: TestSASL
	}
	for _, w := range ways {
		known[w.op] = true
	}
	for op := range operations {
		if !known[op] {
			t.Errorf("nobody has decided who may make a request of type %d", op)
		}
	}
}

// No word tells of names that an access control list hides, nor of what a quota says that not everybody may read (WP-67).
func TestWordsTellNoSecrets(t *testing.T) {
	m := member(t, zk.Config{})
	s, err := m.NewSession(t.Context(), zk.SessionConfig{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("alice:right")}}})
	must(t, err)
	for _, op := range []zk.Op{
		zk.OpCreate("/public", nil, zk.Persistent),
		zk.OpCreate("/hers", nil, zk.Persistent).WithACL(zk.CreatorACL()...),
		zk.OpCreate("/public/seen", nil, zk.Ephemeral),
		zk.OpCreate("/hers/hidden", nil, zk.Ephemeral),
		zk.OpCreate("/zookeeper/quota/public/zookeeper_stats", nil, zk.Parents),
		zk.OpCreate("/zookeeper/quota/hers/zookeeper_stats", nil, zk.Parents).WithACL(zk.CreatorACL()...),
	} {
		_, err := s.Do(t.Context(), op)
		must(t, err)
	}
	for _, path := range []string{"/public/seen", "/hers/hidden", "/hers/not/hidden"} {
		_, _, _, err := s.ExistsW(t.Context(), path)
		must(t, err)
	}
	addr := serve(t, &Server{Member: m, Words: []string{"*"}})
	c := open(t, addr)
	c.want(0, opExists, pathWatch("/public", false))
	c.want(0, opAuth, authBodyOf("digest", "alice:right"))
	c.want(0, opExists, pathWatch("/hers", false))
	tells := map[string]string{"dump": "/public/seen\n", "wchc": "/public/seen\n", "wchp": "/public/seen\n", "wchs": "watching 3 paths",
		"mntr": "zk_cnt_hers_read_per_namespace"} // of what everybody sees in the root
	for w := range words {
		if w == "stmk" {
			continue // it is a question of 12 bytes, and the answer a number
		}
		if got := dial(t, addr).word(w); !strings.Contains(got, tells[w]) || strings.Contains(got, "hidden") || strings.Contains(got, "hers_quota_bytes") {
			t.Errorf("%s: %s", w, got)
		}
	}
	_, err = s.SetACL(t.Context(), "/", zk.CreatorACL(), zk.AnyVersion)
	must(t, err)
	for w := range words {
		if w == "stmk" {
			continue
		}
		if got := dial(t, addr).word(w); strings.Contains(got, "public") || strings.Contains(got, "hers") {
			t.Errorf("%s, while the root is closed: %s", w, got)
		}
	}
}
