// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

var openACL = zk.OpenACL()

func createACL(p string, acl []zk.ACL, flags int32) []byte {
	q := zkproto.CreateRequest{Path: p, ACL: acl, Flags: flags}
	if acl != nil {
		return q.Append(nil, zkproto.OpCreate)
	}
	b := zkproto.AppendInt(zkproto.AppendInt(path(p), -1), -1) // null data, null list
	return zkproto.AppendInt(b, flags)
}

func createTTL(p string, flags int32, ttl int64) []byte {
	q := zkproto.CreateRequest{Path: p, ACL: openACL, Flags: flags, TTL: ttl}
	return q.Append(nil, zkproto.OpCreateTTL)
}

func setACLBody(p string, acl []zk.ACL, version int32) []byte {
	return zkproto.AppendInt(zkproto.AppendACL(path(p), acl), version)
}

func authBodyOf(scheme, cred string) []byte {
	// the type means nothing (WP-41)
	return zkproto.AppendBuffer(zkproto.AppendString(zkproto.AppendInt(nil, 7), scheme), []byte(cred))
}

func watchesBody(since int64, lists ...[]string) []byte {
	b := zkproto.AppendLong(nil, since)
	for _, l := range lists {
		b = zkproto.AppendStrings(b, l)
	}
	return b
}

func reconfigBody(joining, leaving, members string, version int64) []byte {
	return zkproto.AppendLong(zkproto.AppendString(zkproto.AppendString(zkproto.AppendString(nil, joining), leaving),
		members), version)
}

// Every opcode has the specified reply and errors (section 4 of
// docs/internals/spec/wire-protocol.md) (WP-24, WP-25, DM-40 to DM-53).
func TestEveryOpcodeRepliesAsSpecified(t *testing.T) {
	m := member(t, zk.Config{SuperDigest: zk.DigestID("super:secret")})
	addr := serve(t, &Server{Member: m})
	c := open(t, addr)
	same := func(what string, got, want any) {
		t.Helper()
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}
	done := func(p *reply) {
		t.Helper()
		if p.Err() != nil || len(p.Rest()) > 0 {
			t.Errorf("answer to %d: %v, %d bytes are left; want no error and none", p.Xid, p.Err(), len(p.Rest()))
		}
	}
	tested := map[zkproto.Opcode]func(){
		zkproto.OpCreate: func() {
			p := c.want(0, zkproto.OpCreate, createBody("/n", "one", 0))
			same("path", p.Text(), "/n")
			done(&p) // WP-25: no Stat
			p = c.want(0, zkproto.OpCreate, createBody("/n/s-", "", 2))
			same("path", p.Text(), "/n/s-0000000000")
			p = c.want(0, zkproto.OpCreate, createBody("/n/", "", 3)) // DM-9
			same("path", p.Text(), "/n/0000000001")
			c.want(0, zkproto.OpCreate, createBody("/n/e", "", 1))
			c.want(zk.ErrNoChildrenForEphemerals, zkproto.OpCreate, createBody("/n/e/x", "", 0))
			c.want(zk.ErrNodeExists, zkproto.OpCreate, createBody("/n", "", 0))
			c.want(zk.ErrNodeExists, zkproto.OpCreate, createBody("/", "", 0))
			c.want(zk.ErrNoNode, zkproto.OpCreate, createBody("/none/x", "", 0))
			c.want(zk.ErrBadArguments, zkproto.OpCreate, createBody("nothing", "", 0))
			c.want(zk.ErrBadArguments, zkproto.OpCreate, createBody("/n/..", "", 0))
			c.want(zk.ErrBadArguments, zkproto.OpCreate, createBody("/n/", "", 0))
			c.want(zk.ErrNoNode, zkproto.OpCreate, createBody("/none/", "", 0))
			c.want(zk.ErrBadArguments, zkproto.OpCreate, createBody("/\U0001F600", "", 0)) // DM-4
			c.want(zk.ErrBadArguments, zkproto.OpCreate, createBody("/\xff", "", 0))       // DM-5
			for _, flags := range []int32{5, 6, 7, 9, -1} {                                // DM-17, DM-21
				c.want(zk.ErrBadArguments, zkproto.OpCreate, createBody("/flags", "", flags))
			}
			c.want(zk.ErrInvalidACL, zkproto.OpCreate, createACL("/acl", nil, 0)) // DM-103
			c.want(zk.ErrInvalidACL, zkproto.OpCreate, createACL("/none/acl", []zk.ACL{}, 0))
			c.want(zk.ErrInvalidACL, zkproto.OpCreate,
				createACL("/acl", []zk.ACL{{Perm: 31, Scheme: "nobody", ID: "x"}}, 0))
			for i, ip := range []string{"127.0.0.01", "+127.0.0.1/024", "127.000.0.1/0"} { // DM-108
				p := fmt.Sprint("/ip", i)
				c.want(0, zkproto.OpCreate, createACL(p, []zk.ACL{
					{Perm: 31, Scheme: "ip", ID: ip}, {Perm: 31, Scheme: "world", ID: "anyone"},
				}, 0))
				got := c.want(0, zkproto.OpGetACL, path(p))
				same("address", got.ACL()[0].ID, []string{"127.0.0.1", "127.0.0.1/24", "127.0.0.1/0"}[i])
			}
			for _, ip := range []string{
				"127.0.0.256", "127.0.0", "127.0.0.1/33", "127.0.0.x", "127.0.0.1/", "-1.0.0.1",
			} {
				c.want(zk.ErrInvalidACL, zkproto.OpCreate,
					createACL("/ip", []zk.ACL{{Perm: 31, Scheme: "ip", ID: ip}}, 0))
			}
			// DM-105
			c.want(0, zkproto.OpCreate, createACL("/perm", []zk.ACL{{Perm: 99, Scheme: "world", ID: "anyone"}}, 0))
		},
		zkproto.OpCreate2: func() {
			p := c.want(0, zkproto.OpCreate2, createBody("/n/two", "12345", 0))
			same("path", p.Text(), "/n/two")
			st := p.Stat()
			same("stat", fmt.Sprint(st.Czxid, st.Mzxid, st.DataLength, st.EphemeralOwner),
				fmt.Sprint(zk.Zxid(p.Zxid), zk.Zxid(p.Zxid), 5, zk.SessionID(0)))
			done(&p)
			p = c.want(0, zkproto.OpCreate2, createBody("/n/mine", "", 1))
			p.Text()
			same("owner", p.Stat().EphemeralOwner, zk.SessionID(c.session))
		},
		zkproto.OpCreateContainer: func() {
			for i, flags := range []int32{0, 4} { // DM-21: the opcode decides
				p := c.want(0, zkproto.OpCreateContainer, createBody(fmt.Sprint("/n/c", i), "", flags))
				p.Text()
				same("owner", p.Stat().EphemeralOwner, zk.SessionID(0)) // DM-18
				done(&p)
			}
			for _, flags := range []int32{1, 2, 3, 8} { // DM-22
				c.want(zk.ErrBadArguments, zkproto.OpCreateContainer, createBody("/n/cx", "", flags))
			}
		},
		zkproto.OpCreateTTL: func() {
			p := c.want(0, zkproto.OpCreateTTL, createTTL("/n/ttl", 5, 1000))
			same("path", p.Text(), "/n/ttl")
			same("owner", p.Stat().EphemeralOwner, zk.SessionID(0))
			done(&p)
			p = c.want(0, zkproto.OpCreateTTL, createTTL("/n/ttl-", 6, 1<<40-1)) // DM-19
			if s := p.Text(); !strings.HasPrefix(s, "/n/ttl-00000") {
				t.Errorf("got %v, want a sequential name below /n", s)
			}
			for _, ttl := range []int64{0, -1, -1 << 62, 1 << 40, 1 << 62} {
				c.want(zk.ErrBadArguments, zkproto.OpCreateTTL, createTTL("/n/ttlx", 5, ttl))
			}
			c.want(zk.ErrBadArguments, zkproto.OpCreateTTL, createTTL("/n/ttlx", 0, 10)) // DM-21
			c.want(0, zkproto.OpCreateTTL, createTTL("/n/plain", 0, -1))
		},
		zkproto.OpExists: func() {
			p := c.want(0, zkproto.OpExists, pathWatch("/n", false))
			same("data length", p.Stat().DataLength, 3)
			done(&p)
			c.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/none", true)) // WP-24
			c.want(0, zkproto.OpCreate, createBody("/none", "", 0))
			same("events", c.takeEvents(), "1:/none")
			c.want(0, zkproto.OpDelete, pathVersion("/none", -1))
			c.want(zk.ErrBadArguments, zkproto.OpExists, pathWatch("/a\x00", false)) // DM-45
			c.want(0, zkproto.OpExists, pathWatch("", false))                        // DM-8
			c.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("no slash", false))
		},
		zkproto.OpGetData: func() {
			p := c.want(0, zkproto.OpGetData, pathWatch("/n", false))
			same("data", string(p.Buffer()), "one")
			same("data length", p.Stat().DataLength, 3)
			done(&p)
			q := zkproto.CreateRequest{Path: "/n/null", ACL: openACL} // DM-24
			c.want(0, zkproto.OpCreate, q.Append(nil, zkproto.OpCreate))
			p = c.want(0, zkproto.OpGetData, pathWatch("/n/null", false))
			same("null data", p.Buffer() == nil, true)
			p = c.want(0, zkproto.OpGetData, pathWatch("/n/e", false))
			same("empty data is null", p.Buffer() == nil, false)
			c.want(zk.ErrNoNode, zkproto.OpGetData, pathWatch("/n/", false))
			c.want(0, zkproto.OpGetData, pathWatch("", false))
		},
		zkproto.OpSetData: func() {
			p := c.want(0, zkproto.OpSetData, setBody("/n", "four", 0))
			st := p.Stat()
			same("stat", fmt.Sprint(st.Version, st.DataLength, st.Mzxid), fmt.Sprint(1, 4, zk.Zxid(p.Zxid)))
			done(&p)
			c.want(zk.ErrBadVersion, zkproto.OpSetData, setBody("/n", "", 0))
			c.want(zk.ErrNoNode, zkproto.OpSetData, setBody("/none", "", -1))
			c.want(zk.ErrBadArguments, zkproto.OpSetData, setBody("/n/", "", -1))
			c.want(0, zkproto.OpSetData, setBody("/", "root", -1))
		},
		zkproto.OpDelete: func() {
			c.want(zk.ErrNotEmpty, zkproto.OpDelete, pathVersion("/n", -1))
			c.want(zk.ErrBadVersion, zkproto.OpDelete, pathVersion("/n", 77)) // DM-41: before the children
			c.want(zk.ErrNoNode, zkproto.OpDelete, pathVersion("/n/", -1))    // DM-41: only the light check
			c.want(zk.ErrBadArguments, zkproto.OpDelete, pathVersion("nothing", -1))
			for _, p := range []string{"/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"} { // DM-7
				c.want(zk.ErrBadArguments, zkproto.OpDelete, pathVersion(p, -1))
			}
			p := c.want(0, zkproto.OpDelete, pathVersion("/n/two", 0))
			done(&p)
		},
		zkproto.OpSetACL: func() {
			c.want(0, zkproto.OpCreate, createBody("/acl", "", 0))
			p := c.want(0, zkproto.OpSetACL, setACLBody("/acl", []zk.ACL{
				{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("u:p")},
				{Perm: zk.PermRead, Scheme: "world", ID: "anyone"},
			}, 0))
			same("aversion", p.Stat().Aversion, 1)
			done(&p)
			c.want(zk.ErrNoAuth, zkproto.OpSetACL, setACLBody("/acl", openACL, -1))
			c.want(zk.ErrInvalidACL, zkproto.OpSetACL, setACLBody("/acl", nil, -1))
			c.want(zk.ErrNoNode, zkproto.OpSetACL, setACLBody("/none", openACL, -1))
		},
		zkproto.OpGetACL: func() {
			p := c.want(0, zkproto.OpGetACL, path("/acl"))
			// DM-50
			same("masked", fmt.Sprint(p.ACL()),
				fmt.Sprint([]zk.ACL{{Perm: 31, Scheme: "digest", ID: "u:x"}, {Perm: 1, Scheme: "world", ID: "anyone"}}))
			same("aversion", p.Stat().Aversion, 1)
			done(&p)
			c.want(zk.ErrNoNode, zkproto.OpGetACL, path("/none"))
		},
		zkproto.OpAuth: func() {
			p := c.want(0, zkproto.OpAuth, authBodyOf("digest", "u:p"))
			same("zxid", p.Zxid, 0) // WP-40
			done(&p)
			p = c.want(0, zkproto.OpGetACL, path("/acl"))
			same("unmasked", p.ACL()[0].ID, zk.DigestID("u:p"))
			c.want(0, zkproto.OpSetACL, setACLBody("/acl", openACL, 1))
			c.want(0, zkproto.OpAuth, authBodyOf("ip", "1.2.3.4")) // DM-111: nothing happens
			c.want(0, zkproto.OpAuth, authBodyOf("digest", "no colon"))
			for _, scheme := range []string{"world", "sasl", "x509", "super", "auth", "", "nothing"} {
				c := open(t, addr)
				c.want(zk.ErrAuthFailed, zkproto.OpAuth, authBodyOf(scheme, "super"))
				c.wantClosed()
			}
		},
		zkproto.OpWhoAmI: func() {
			p := c.want(0, zkproto.OpWhoAmI, nil) // DM-52
			ids := map[string]string{}
			for range p.Count(8) {
				ids[p.Text()] += p.Text() + " "
			}
			same("who", ids, map[string]string{"digest": "u no colon ", "ip": "127.0.0.1 "})
			done(&p)
		},
		zkproto.OpGetChildren: func() {
			p := c.want(0, zkproto.OpGetChildren, pathWatch("/zookeeper", false))
			same("children", p.Texts(), []string{"config", "quota"})
			done(&p)
			p = c.want(0, zkproto.OpGetChildren, pathWatch("/n/ttl", false))
			same("no children", p.Count(4), 0)
			c.want(zk.ErrNoNode, zkproto.OpGetChildren, pathWatch("/none", false))
		},
		zkproto.OpGetChildren2: func() {
			p := c.want(0, zkproto.OpGetChildren2, pathWatch("/zookeeper", false))
			same("children", p.Texts(), []string{"config", "quota"})
			st := p.Stat()
			same("stat", fmt.Sprint(st.NumChildren, st.Cversion), "2 -2") // DM-14
			done(&p)
		},
		zkproto.OpCountChildren: func() {
			p := c.want(0, zkproto.OpCountChildren, path("/zookeeper"))
			same("descendants", p.Int(), 2)
			done(&p)
			c.want(zk.ErrNoNode, zkproto.OpCountChildren, path("/none"))
		},
		zkproto.OpGetEphemerals: func() {
			for prefix, want := range map[string]int{"/n/m": 1, "/": 3, "": 3, "  ": 3, "/x": 0} { // DM-49
				p := c.want(0, zkproto.OpGetEphemerals, path(prefix))
				same("ephemerals of "+prefix, len(p.Texts()), want)
				done(&p)
			}
			p := c.want(0, zkproto.OpGetEphemerals, zkproto.AppendInt(nil, -1))
			same("ephemerals of null", len(p.Texts()), 3)
		},
		zkproto.OpSync: func() {
			p := c.want(0, zkproto.OpSync, path("any text")) // DM-51
			same("path", p.Text(), "any text")
			done(&p)
		},
		zkproto.OpPing: func() {
			c.send(zkproto.RequestHeader{Xid: 99, Op: zkproto.OpPing}.Append(nil))
			p := c.reply()
			same("xid", p.Xid, zkproto.XidPing) // WP-22
			same("zxid", p.Zxid, int64(m.Applied()))
			done(&p)
		},
		zkproto.OpMulti: func() {
			b := zkproto.MultiHeader{Op: zkproto.OpCreate, Code: -1}.Append(nil)
			b = append(b, createBody("/m", "", 0)...)
			b = append(zkproto.MultiHeader{Op: zkproto.OpCreate2, Code: -1}.Append(b), createBody("/m/1", "", 2)...)
			b = append(zkproto.MultiHeader{Op: zkproto.OpCreateContainer, Code: -1}.Append(b),
				createBody("/m/c", "", 4)...)
			b = append(zkproto.MultiHeader{Op: zkproto.OpCreateTTL, Code: -1}.Append(b), createTTL("/m/t", 5, 5000)...)
			b = append(zkproto.MultiHeader{Op: zkproto.OpCheck, Code: -1}.Append(b), pathVersion("/m", 0)...)
			b = append(zkproto.MultiHeader{Op: zkproto.OpSetData, Code: -1}.Append(b), setBody("/m", "x", 0)...)
			b = append(zkproto.MultiHeader{Op: zkproto.OpDelete, Code: -1}.Append(b), pathVersion("/m/c", -1)...)
			p := c.want(0, zkproto.OpMulti, zkproto.MultiEnd.Append(b))
			var got []string
			for {
				var h zkproto.MultiHeader
				h.Decode(p.Decoder)
				if h.Done {
					break
				}
				text := fmt.Sprint(h.Op)
				switch h.Op {
				case zkproto.OpCreate:
					text += p.Text()
				case zkproto.OpCreate2: // WP-31: those that have a Stat
					text += p.Text()
					p.Stat()
				case zkproto.OpSetData:
					text += fmt.Sprint(" version ", p.Stat().Version)
				}
				got = append(got, text)
			}
			same("results", got, []string{"1/m", "15/m/10000000000", "15/m/c", "15/m/t", "13", "5 version 1", "2"})
			done(&p)
		},
		zkproto.OpMultiRead: func() {
			b := append(zkproto.MultiHeader{Op: zkproto.OpGetData, Code: -1}.Append(nil), pathWatch("/n", true)...)
			b = append(zkproto.MultiHeader{Op: zkproto.OpGetData, Code: -1}.Append(b), pathWatch("/none", true)...)
			b = append(zkproto.MultiHeader{Op: zkproto.OpGetChildren, Code: -1}.Append(b),
				pathWatch("/zookeeper", true)...)
			p := c.want(0, zkproto.OpMultiRead, zkproto.MultiEnd.Append(b)) // DM-66
			var h zkproto.MultiHeader
			h.Decode(p.Decoder)
			same("data", fmt.Sprint(h.Op, string(p.Buffer()), p.Stat().Version), "4four1")
			h.Decode(p.Decoder)
			same("error", fmt.Sprint(int(h.Op), int(h.Code), p.Int()), "-1 -101 -101") // WP-32
			h.Decode(p.Decoder)
			same("names", fmt.Sprint(h.Op, p.Texts()), "8 [config quota]")
			h.Decode(p.Decoder)
			same("end", h, zkproto.MultiEnd)
			done(&p)
			c.want(0, zkproto.OpSetData, setBody("/n", "one", -1))
			same("events", c.takeEvents(), "") // the watch flags are ignored
		},
		zkproto.OpAddWatch: func() {
			p := c.want(0, zkproto.OpAddWatch, pathVersion("/w", 0)) // WT-5
			same("body", p.Int(), 0)
			done(&p)
			c.want(0, zkproto.OpAddWatch, pathVersion("no path", 1))
			c.want(zk.ErrMarshalling, zkproto.OpAddWatch, pathVersion("/w", 2))
			c.want(0, zkproto.OpCreate, createBody("/w", "", 0))
			same("events", c.takeEvents(), "1:/w")
		},
		zkproto.OpCheckWatches: func() {
			c.want(0, zkproto.OpCheckWatches, pathVersion("/w", 4))
			c.want(0, zkproto.OpCheckWatches, pathVersion("/w", 3))
			c.want(zk.ErrNoWatch, zkproto.OpCheckWatches, pathVersion("/w", 5))
			for _, n := range []int32{0, 6, -1, 259} { // WT-27
				c.want(zk.ErrMarshalling, zkproto.OpCheckWatches, pathVersion("/w", n))
			}
		},
		zkproto.OpRemoveWatches: func() {
			c.want(zk.ErrNoWatch, zkproto.OpRemoveWatches, pathVersion("/w", 1))
			p := c.want(0, zkproto.OpRemoveWatches, pathVersion("/w", 4))
			done(&p)
			c.want(zk.ErrNoWatch, zkproto.OpRemoveWatches, pathVersion("/w", 3))
			c.want(zk.ErrMarshalling, zkproto.OpRemoveWatches, pathVersion("/w", 9))
			c.want(0, zkproto.OpDelete, pathVersion("/w", -1))
			same("events", c.takeEvents(), "")
		},
		zkproto.OpSetWatches: func() {
			p := c.want(0, zkproto.OpSetWatches, watchesBody(0, []string{"/n"}, []string{"/m"}, []string{"/none"}))
			done(&p)
			same("events", c.takeEvents(), "3:/n 1:/m 2:/none") // WT-32
		},
		zkproto.OpSetWatches2: func() {
			c.want(0, zkproto.OpSetWatches2,
				watchesBody(1<<62, []string{"/n"}, nil, nil, []string{"/m"}, []string{"/n"}))
			c.want(0, zkproto.OpSetData, setBody("/n", "", -1))
			c.want(0, zkproto.OpSetData, setBody("/m", "", -1))
			same("events", c.takeEvents(), "3:/n 3:/m")
			c.want(0, zkproto.OpRemoveWatches, pathVersion("/n", 5))
			c.want(0, zkproto.OpRemoveWatches, pathVersion("/m", 4))
		},
		zkproto.OpSASL: func() {
			o := open(t, addr)
			p := o.call(zkproto.OpSASL, zkproto.AppendBuffer(nil, []byte("token"))) // WP-47
			same("code", p.Code, zk.ErrAuthFailed)
			same("null token", p.Buffer() == nil, true)
			same("zxid", p.Zxid, 0)
			done(&p)
			o.wantClosed()
		},
		zkproto.OpReconfig: func() {
			c.want(zk.ErrReconfigDisabled, zkproto.OpReconfig, reconfigBody("", "1", "", -1))
		},
		zkproto.OpCloseSession: func() {
			p := c.want(0, zkproto.OpCloseSession, nil) // WP-27
			done(&p)
			c.wantClosed()
			o := open(t, addr)
			o.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/n/mine", false)) // SS-12
		},
	}
	order := []zkproto.Opcode{zkproto.OpCreate, zkproto.OpCreate2, zkproto.OpCreateContainer, zkproto.OpCreateTTL,
		zkproto.OpExists, zkproto.OpGetData, zkproto.OpSetData, zkproto.OpDelete, zkproto.OpSetACL, zkproto.OpGetACL,
		zkproto.OpAuth, zkproto.OpWhoAmI,
		zkproto.OpGetChildren, zkproto.OpGetChildren2, zkproto.OpCountChildren, zkproto.OpGetEphemerals, zkproto.OpSync,
		zkproto.OpPing, zkproto.OpMulti, zkproto.OpMultiRead, zkproto.OpAddWatch, zkproto.OpCheckWatches,
		zkproto.OpRemoveWatches,
		zkproto.OpSetWatches, zkproto.OpSetWatches2, zkproto.OpSASL, zkproto.OpReconfig, zkproto.OpCloseSession}
	for op := range operations {
		if tested[op] == nil {
			t.Errorf("opcode %d is not tested", op)
		}
	}
	if len(order) != len(tested) {
		t.Fatalf("%d of %d opcodes are in order, want all", len(order), len(tested))
	}
	for _, op := range order {
		tested[op]()
	}
}

// The reply to a close has the zxid of the close, even while others write
// (WP-21).
func TestCloseSessionHasItsOwnZxid(t *testing.T) {
	m := member(t, zk.Config{})
	addr := serve(t, &Server{Member: m})
	s, err := m.NewSession(t.Context(), zk.SessionConfig{})
	must(t, err)
	w, err := s.Watch(t.Context(), "/e", zk.WatchNode)
	must(t, err)
	busy, stop := context.WithCancel(t.Context())
	var others sync.WaitGroup
	defer others.Wait()
	defer stop()
	for range 4 {
		others.Go(func() {
			for busy.Err() == nil {
				s.Set(busy, "/", nil, zk.AnyVersion)
			}
		})
	}
	for range 30 {
		c := open(t, addr)
		c.want(0, zkproto.OpCreate, createBody("/e", "", 1))
		p := c.want(0, zkproto.OpCloseSession, nil)
		<-w.Events() // its creation
		if gone := <-w.Events(); p.Zxid != int64(gone.Zxid) {
			t.Fatalf("closed at %v, but the reply has %#x", gone, p.Zxid)
		}
	}
}
