// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"bytes"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// An invalid frame closes its connection, and no other (section 10 of
// docs/internals/spec/wire-protocol.md) (WP-2, DM-90).
func TestBadFrameClosesOnlyItsConnection(t *testing.T) {
	m := member(t, zk.Config{})
	s := &Server{Member: m}
	addr := serve(t, s)
	other := open(t, addr)
	broken := int64(0)
	for what, b := range map[string][]byte{
		"negative length":         {0xff, 0xff, 0xff, 0xfe},
		"a length over the limit": {0x00, 0x10, 0x00, 0x00},
		"an unknown word":         []byte("xxxx"), // WP-62
		"HTTP":                    []byte("GET / HTTP/1.1\r\n\r\n"),
		"a frame of two bytes":    {0, 0, 0, 2, 0, 0},
		"an empty frame":          {0, 0, 0, 0},
		"telnet's interrupt":      []byte(telnetInterrupt), // WP-61
	} {
		c := dial(t, addr)
		c.write(b)
		c.wantClosed()
		if what == "telnet's interrupt" {
			continue
		}
		broken++
		c = open(t, addr)
		if what == "an unknown word" || what == "HTTP" { // after the handshake they are lengths, and too long
			b = b[:4]
		}
		c.write(b)
		c.wantClosed()
		broken++
	}
	eventually(t, "all of them counted", func() bool { return s.Stats().RuleBreakers == broken })
	other.want(0, zkproto.OpPing, nil)
}

// A frame may be as long as the limit. Replies that may be too long for clients
// are counted (WP-2, DM-90, DM-93, DM-92).
func TestFrameAtTheLimitIsAccepted(t *testing.T) {
	s := &Server{Member: member(t, zk.Config{})}
	addr := serve(t, s)
	c := open(t, addr)
	q := zkproto.CreateRequest{Path: "/long", Data: nil, ACL: zk.OpenACL()}
	q.Data = bytes.Repeat([]byte("x"), zkproto.MaxFrame-8-len(q.Append(nil, zkproto.OpCreate)))
	c.want(0, zkproto.OpCreate, q.Append(nil, zkproto.OpCreate))
	p := c.want(0, zkproto.OpGetData, pathWatch("/long", false))
	if data := p.Buffer(); !bytes.Equal(data, q.Data) {
		t.Errorf("%d bytes came back, of %d; want the same data", len(data), len(q.Data))
	}
	if n := s.Stats().Large; n != 1 {
		t.Errorf("%d large answers, want 1", n)
	}
	// the rest is not read
	c.write(zkproto.RequestHeader{Xid: 7, Op: zkproto.OpCreate}.Append(zkproto.AppendInt(nil, zkproto.MaxFrame+1)))
	c.wantClosed()

	o := open(t, addr)
	costsNoMore(t, func() { // the announced length alone closes it
		c := dial(t, addr)
		c.write(zkproto.AppendInt(nil, math.MaxInt32))
		c.wantClosed()
	}, func() { o.want(0, zkproto.OpSetData, setBody("/long", string(q.Data), -1)) })
}

// A body that cannot be decoded gets -5, and the connection stays open (WP-5,
// WP-6, WP-33, DM-55, DM-91).
func TestMalformedBodyKeepsConnection(t *testing.T) {
	m := member(t, zk.Config{})
	c := open(t, serve(t, &Server{Member: m}))
	before := m.Applied()
	step := func(op zkproto.Opcode, body []byte) []byte {
		return append(zkproto.MultiHeader{Op: op, Code: -1}.Append(nil), body...)
	}
	for what, q := range map[string]struct {
		op   zkproto.Opcode
		body []byte
	}{
		"nothing":     {zkproto.OpCreate, nil},
		"a null path": {zkproto.OpGetData, zkproto.AppendBool(zkproto.AppendInt(nil, -1), false)},
		"a null path to create": {zkproto.OpCreate,
			append(zkproto.AppendInt(nil, -1), createBody("/x", "", 0)[6:]...)},
		"a path of negative length": {zkproto.OpExists, zkproto.AppendInt(nil, -5)},
		"a path beyond the frame":   {zkproto.OpExists, zkproto.AppendInt(nil, 1<<30)},
		"a list beyond the frame":   {zkproto.OpSetWatches, zkproto.AppendInt(zkproto.AppendLong(nil, 0), 1<<30)},
		"a list of negative length": {zkproto.OpSetWatches, zkproto.AppendInt(zkproto.AppendLong(nil, 0), -2)},
		"no watch flag":             {zkproto.OpGetData, path("/")},
		"an unknown mode of watch":  {zkproto.OpAddWatch, pathVersion("/", 2)},
		"an unknown type of watch":  {zkproto.OpRemoveWatches, pathVersion("/", 6)},
		"a multi without an end":    {zkproto.OpMulti, step(zkproto.OpDelete, pathVersion("/x", -1))},
		"a multi of nothing at all": {zkproto.OpMulti, nil},
		"a multi with a read": {zkproto.OpMulti,
			zkproto.MultiEnd.Append(step(zkproto.OpGetData, pathWatch("/", false)))},
		"a multi with setACL": {zkproto.OpMulti,
			zkproto.MultiEnd.Append(step(zkproto.OpSetACL, setACLBody("/", openACL, -1)))},
		"a multi with an unknown step": {zkproto.OpMulti, zkproto.MultiEnd.Append(step(77, nil))},
		"a multiRead with a write": {zkproto.OpMultiRead,
			zkproto.MultiEnd.Append(step(zkproto.OpDelete, pathVersion("/x", -1)))},
		"a multiRead without an end": {zkproto.OpMultiRead, step(zkproto.OpGetData, pathWatch("/", false))},
		"a multi that fails and is torn": {zkproto.OpMulti,
			append(step(zkproto.OpDelete, pathVersion("/x", -1)), 0, 0)},
	} {
		if p := c.call(q.op, q.body); p.Code != zk.ErrMarshalling || len(p.Rest()) > 0 || p.Zxid != int64(before) {
			t.Errorf("%s: code %d, zxid %d, body %x; want ErrMarshalling at %d, without a body", what, p.Code, p.Zxid, p.Rest(), int64(before))
		}
	}
	if z := m.Applied(); z != before {
		t.Errorf("something was applied: %v, then %v", before, z)
	}
	c.want(0, zkproto.OpExists, append(pathWatch("/", false), "trailing bytes"...)) // WP-6
	p := c.want(0, zkproto.OpCreate, append(createBody("/x", "", 0), 1, 2, 3))
	if p.Text() != "/x" {
		t.Error("trailing bytes changed a create")
	}
}

// An opcode that is unknown, internal or only for multi gets -6, and the
// connection is closed (WP-23, DM-44, DM-53).
func TestUnknownOpcodeClosesConnection(t *testing.T) {
	m := member(t, zk.Config{})
	addr := serve(t, &Server{Member: m})
	seed := open(t, addr)
	seed.want(0, zkproto.OpCreateContainer, createBody("/c", "", 0))
	for _, op := range []zkproto.Opcode{13, 20, 99, 10, 23, 108, -10, -1, 0, 1 << 30, -1 << 31} {
		c := open(t, addr)
		c.send(append(zkproto.RequestHeader{Xid: 5, Op: op}.Append(nil), pathVersion("/c", -1)...))
		// ignored
		c.send(append(zkproto.RequestHeader{Xid: 6, Op: zkproto.OpDelete}.Append(nil), pathVersion("/c", -1)...))
		if p := c.reply(); p.Xid != 5 || p.Code != zk.ErrUnimplemented || len(p.Rest()) > 0 {
			t.Errorf("opcode %d: %x; want xid 5 and ErrUnimplemented, without a body", op, p.raw)
		}
		c.wantClosed()
	}
	seed.want(0, zkproto.OpExists, pathWatch("/c", false))
}

// The server handles the connect requests of old and unusual clients (WP-10 to
// WP-14, SS-4).
func TestOldAndUnusualConnectRequestsWork(t *testing.T) {
	m := member(t, zk.Config{MinTimeout: 2 * time.Second, MaxTimeout: 40 * time.Second})
	addr := serve(t, &Server{Member: m})
	for _, tc := range []struct {
		what    string
		q       zkproto.ConnectRequest
		timeout int32
		size    int
	}{
		{"usual", zkproto.ConnectRequest{Timeout: 10_000, Password: make([]byte, 16), HasReadOnly: true}, 10_000, 37},
		{"up to 3.3", zkproto.ConnectRequest{Timeout: 10_000, Password: make([]byte, 16)}, 10_000, 36}, // WP-11
		{"of another version", zkproto.ConnectRequest{Version: 7, Timeout: 10_000, HasReadOnly: true}, 10_000, 37},
		{"of a timeout that is too short", zkproto.ConnectRequest{Timeout: 1, HasReadOnly: true}, 2000, 37},
		{"of a timeout that is too long", zkproto.ConnectRequest{Timeout: 1_000_000, HasReadOnly: true}, 40_000, 37},
		{"without a timeout", zkproto.ConnectRequest{HasReadOnly: true}, 2000, 37},
		{"of a negative timeout", zkproto.ConnectRequest{Timeout: -5, HasReadOnly: true}, 2000, 37},
		{"with an odd password", zkproto.ConnectRequest{Timeout: 10_000, Password: []byte("short"), HasReadOnly: true},
			10_000, 37},
		{"that would read only", zkproto.ConnectRequest{Timeout: 10_000, ReadOnly: true, HasReadOnly: true}, 10_000,
			37},
	} {
		c := dial(t, addr)
		c.send(tc.q.Append(nil))
		b := c.receive()
		var res zkproto.ConnectResponse
		must(t, res.Decode(zkproto.NewFrameDecoder(b)))
		if len(b) != tc.size || res.Timeout != tc.timeout || res.Session == 0 || len(res.Password) != 16 ||
			res.ReadOnly {
			t.Errorf("a client %s: %x; want %d bytes with a timeout of %d ms, a session, a password of 16 bytes, and read-only off", tc.what, b, tc.size, tc.timeout)
		}
		c.want(0, zkproto.OpPing, nil)
	}
	for what, b := range map[string][]byte{
		"cut short":             (&zkproto.ConnectRequest{Timeout: 1}).Append(nil)[:20],
		"of a negative session": zkproto.AppendInt((&zkproto.ConnectRequest{}).Append(nil)[:24], -7),
	} {
		c := dial(t, addr)
		c.send(b)
		if got := c.receive(); got != nil {
			t.Errorf("a request %s: %x, want no answer", what, got)
		}
	}
}

func TestLimitShortensTheSessionTimeout(t *testing.T) {
	s := &Server{Member: member(t, zk.Config{}), Limits: Limits{SessionTimeout: 40 * time.Second}}
	c := dial(t, serve(t, s))
	c.send((&zkproto.ConnectRequest{Timeout: 60_000}).Append(nil))
	var res zkproto.ConnectResponse
	must(t, res.Decode(zkproto.NewFrameDecoder(c.receive())))
	if res.Timeout != 40_000 {
		t.Errorf("got a timeout of %d ms, want 40000", res.Timeout)
	}
	if conf := s.monitor.configuration(t.Context()); !strings.Contains(conf, "maxSessionTimeout=40000\n") {
		t.Errorf("conf has another limit:\n%s", conf)
	}
}

// A client that has seen a later zxid than the member is refused, with a new or
// an existing session (WP-13, SS-17).
func TestClientAheadOfMemberIsRefused(t *testing.T) {
	m := member(t, zk.Config{})
	addr := serve(t, &Server{Member: m})
	c := open(t, addr)
	for _, q := range []zkproto.ConnectRequest{
		{Timeout: 10_000, LastZxid: 1 << 62, HasReadOnly: true},
		{Timeout: 10_000, LastZxid: 1 << 62, Session: c.session, Password: c.password, HasReadOnly: true},
	} {
		if dial(t, addr).connect(q) {
			t.Error("the connection was accepted, want a refusal")
		}
	}
	c.want(0, zkproto.OpPing, nil) // the first connection stays open
	d := dial(t, addr)
	if !d.connect(zkproto.ConnectRequest{Timeout: 10_000, LastZxid: int64(m.Applied()), HasReadOnly: true}) {
		t.Error("a client with the member's own zxid was refused")
	}
}

// A client with the password can attach a session. Other clients cannot harm it
// (WP-14, WP-15, SS-14 to SS-16, SS-19).
func TestAttachNeedsThePassword(t *testing.T) {
	m := member(t, zk.Config{})
	s := &Server{Member: m}
	addr := serve(t, s)
	c := open(t, addr)
	c.want(0, zkproto.OpCreate, createBody("/e", "", 1))
	for what, q := range map[string]zkproto.ConnectRequest{
		"a wrong password":   {Timeout: 10_000, Session: c.session, Password: make([]byte, 16), HasReadOnly: true},
		"no password":        {Timeout: 10_000, Session: c.session, HasReadOnly: true},
		"an unknown session": {Timeout: 10_000, Session: c.session + 1, Password: c.password, HasReadOnly: true},
		"a session below 0":  {Timeout: 10_000, Session: -1, Password: c.password, HasReadOnly: true},
	} {
		d := dial(t, addr)
		d.write(append(zkproto.AppendInt(nil, int32(len(q.Append(nil)))), q.Append(nil)...))
		// WP-15
		d.write(append([]byte{0, 0, 0, 23}, append(zkproto.RequestHeader{Xid: 1, Op: zkproto.OpCreate}.Append(nil),
			createBody("/never", "", 0)[:15]...)...))
		if !d.connected() || d.session != 0 || d.timeout != 0 || !bytes.Equal(d.password, make([]byte, 16)) {
			t.Errorf("%s: got %+v, want the answer for an expired session", what, d)
		}
		d.wantClosed()
	}
	eventually(t, "refusals counted", func() bool { return s.Stats().Refused == 4 })
	c.want(0, zkproto.OpExists, pathWatch("/e", false))
	c.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/never", false))
	for range 3 { // SS-16, SS-19: on the same member too, each connection replaces the previous one
		d := dial(t, addr)
		// SS-15
		if !d.connect(zkproto.ConnectRequest{
			Timeout: 20_000, Session: c.session, Password: c.password, HasReadOnly: true,
		}) || d.session != c.session || d.timeout != 20_000 || !bytes.Equal(d.password, c.password) {
			t.Fatalf("not attached: %+v, want session %#x with its password and 20000 ms", d, c.session)
		}
		c.wantClosed()
		p := d.want(0, zkproto.OpGetEphemerals, path(""))
		if list := p.Texts(); fmt.Sprint(list) != "[/e]" {
			t.Errorf("ephemerals %v, want %q", list, "[/e]")
		}
		c = d
	}
	// SS-5, WP-27: without a connection the session lives on.
	c.nc.Close()
	o := open(t, addr)
	o.want(0, zkproto.OpExists, pathWatch("/e", false))
	d := dial(t, addr)
	if !d.connect(zkproto.ConnectRequest{Timeout: 10_000, Session: c.session, Password: c.password,
		HasReadOnly: true}) || d.session != c.session {
		t.Error("not attached again")
	}
	d.want(0, zkproto.OpCloseSession, nil)
	o.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/e", false))
	d = dial(t, addr)
	if !d.connect(zkproto.ConnectRequest{Timeout: 10_000, Session: c.session, Password: c.password,
		HasReadOnly: true}) || d.session != 0 {
		t.Error("a closed session was attached")
	}
}

// Requests that follow the connect request wait for the session, and run in
// order (WP-15, WP-80, WP-42).
func TestRequestsBehindConnectRunInOrder(t *testing.T) {
	m := member(t, zk.Config{})
	addr := serve(t, &Server{Member: m})
	c := open(t, addr)
	c.want(0, zkproto.OpAuth, authBodyOf("digest", "u:p"))
	c.want(0, zkproto.OpCreate, createACL("/secret", []zk.ACL{{Perm: 31, Scheme: "auth"}}, 0))
	d := dial(t, addr)
	var b bytes.Buffer
	put := func(frame []byte) { b.Write(append(zkproto.AppendInt(nil, int32(len(frame))), frame...)) }
	put((&zkproto.ConnectRequest{Timeout: 10_000, HasReadOnly: true}).Append(nil))
	put(append(zkproto.RequestHeader{Xid: zkproto.XidAuth, Op: zkproto.OpAuth}.Append(nil),
		authBodyOf("digest", "v:q")...))
	put(append(zkproto.RequestHeader{Xid: zkproto.XidAuth, Op: zkproto.OpAuth}.Append(nil),
		authBodyOf("digest", "u:p")...))
	put(append(zkproto.RequestHeader{Xid: zkproto.XidSetWatches, Op: zkproto.OpSetWatches}.Append(nil),
		watchesBody(0, []string{"/secret"}, []string{"/none"}, nil)...))
	put(append(zkproto.RequestHeader{Xid: 1, Op: zkproto.OpGetData}.Append(nil), pathWatch("/secret", false)...))
	put(append(zkproto.RequestHeader{Xid: 2, Op: zkproto.OpCreate}.Append(nil), createBody("/none", "", 0)...))
	// any number will do
	put(append(zkproto.RequestHeader{Xid: -22, Op: zkproto.OpExists}.Append(nil), pathWatch("/none", false)...))
	put(zkproto.RequestHeader{Xid: -2, Op: zkproto.OpPing}.Append(nil))
	d.write(b.Bytes())
	if !d.connected() {
		t.Fatal("the connection is closed, want it open")
	}
	var got []string
	for range 7 {
		p := d.reply()
		got = append(got, fmt.Sprint(p.Xid, ":", int32(p.Code)))
	}
	if s := strings.Join(got, " "); s != "-4:0 -4:0 -8:0 1:0 2:0 -22:0 -2:0" {
		t.Errorf("answers %s, want %q", s, "-4:0 -4:0 -8:0 1:0 2:0 -22:0 -2:0")
	}
	if s := strings.Join(d.events, " "); s != "3:/secret 1:/none" {
		t.Errorf("events %s, want %q", s, "3:/secret 1:/none")
	}
}

// Replies come in the order of the requests. Each request sees all earlier ones
// and no later one (WP-4, WP-26, WP-90, CG-2, DM-38).
func TestPipelinedRequestsRunInOrder(t *testing.T) {
	m := member(t, zk.Config{})
	c := open(t, serve(t, &Server{Member: m}))
	c.want(0, zkproto.OpCreate, createBody("/p", "", 0))
	base := int64(m.Applied())
	send := func(xid int32, op zkproto.Opcode, body []byte) {
		c.send(append(zkproto.RequestHeader{Xid: xid, Op: op}.Append(nil), body...))
	}
	send(50, zkproto.OpDelete, pathVersion("/p", -1))
	send(51, zkproto.OpExists, pathWatch("/p", false))
	send(52, zkproto.OpCreate, createBody("/p", "", 0))
	send(53, zkproto.OpExists, pathWatch("/p", false))
	for i, want := range []struct {
		code zk.Code
		zxid int64
	}{{0, 1}, {zk.ErrNoNode, 1}, {0, 2}, {0, 2}} {
		if p := c.reply(); p.Xid != int32(50+i) || p.Code != want.code || p.Zxid != base+want.zxid {
			t.Errorf("answer %d: xid %d, code %d, zxid %d; want %d, %d and %d", i, p.Xid, p.Code, p.Zxid-base, 50+i, want.code, want.zxid)
		}
	}
	// The same at length, with everything mixed: the version that a read shows
	// is the number of sets before it.
	const n = 3000
	go func() {
		for i := range int32(n) {
			var b []byte
			switch i % 5 {
			case 0, 1, 3:
				b = append(zkproto.RequestHeader{Xid: i, Op: zkproto.OpSetData}.Append(nil),
					setBody("/p", fmt.Sprint(i), -1)...)
			case 2:
				b = append(zkproto.RequestHeader{Xid: i, Op: zkproto.OpGetData}.Append(nil),
					pathWatch("/p", i%10 == 2)...)
			case 4:
				b = zkproto.RequestHeader{Xid: i, Op: zkproto.OpPing}.Append(nil)
			}
			c.nc.Write(append(zkproto.AppendInt(nil, int32(len(b))), b...))
		}
	}()
	sets, last := int32(0), base
	for i := range int32(n) {
		p := c.reply()
		if p.Code != 0 || p.Xid != i && !(i%5 == 4 && p.Xid == zkproto.XidPing) {
			t.Fatalf("answer %d: xid %d, code %d; want that xid and code 0", i, p.Xid, p.Code)
		}
		if p.Zxid < last { // P7
			t.Fatalf("answer %d: zxid %d after %d, want no lower one", i, p.Zxid, last)
		}
		last = p.Zxid
		switch i % 5 {
		case 0, 1, 3:
			sets++
			if p.Stat().Version != sets {
				t.Fatalf("answer %d: not the version of set %d", i, sets)
			}
		case 2:
			p.Buffer()
			if p.Stat().Version != sets {
				t.Fatalf("answer %d: a read after %d sets shows another", i, sets)
			}
		}
	}
}

// Requests that follow a close are ignored. The reply comes after the
// ephemerals are deleted (WP-27, SS-12, SS-13).
func TestRequestsBehindCloseAreIgnored(t *testing.T) {
	addr := serve(t, &Server{Member: member(t, zk.Config{})})
	c, o := open(t, addr), open(t, addr)
	c.want(0, zkproto.OpCreate, createBody("/e", "", 1))
	o.want(0, zkproto.OpExists, pathWatch("/e", true))
	for i, q := range [][]byte{
		append(zkproto.RequestHeader{Xid: 1, Op: zkproto.OpCreate}.Append(nil), createBody("/before", "", 0)...),
		zkproto.RequestHeader{Xid: 2, Op: zkproto.OpCloseSession}.Append(nil),
		append(zkproto.RequestHeader{Xid: 3, Op: zkproto.OpCreate}.Append(nil), createBody("/behind", "", 0)...),
	} {
		if i < 2 {
			c.send(q)
		} else {
			c.nc.Write(append(zkproto.AppendInt(nil, int32(len(q))), q...)) // it may be closed already
		}
	}
	for xid := range int32(2) {
		if p := c.reply(); p.Xid != xid+1 || p.Code != 0 || len(p.Rest()) > 0 && xid == 1 {
			t.Errorf("answer %x; want xid %d and code 0, without a body for xid 2", p.raw, xid+1)
		}
	}
	c.wantClosed()
	if ev := o.takeEvents(); ev != "2:/e" {
		t.Errorf("events %q, want %q", ev, "2:/e")
	}
	o.want(0, zkproto.OpExists, pathWatch("/before", false))
	o.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/behind", false))
}

// Each operation of a failed multi gets its own code (DM-57, DM-58, DM-61).
func TestFailedMultiHasCodeForEachOperation(t *testing.T) {
	c := open(t, serve(t, &Server{Member: member(t, zk.Config{})}))
	codes := func(p reply) (list []zk.Code) {
		t.Helper()
		for {
			var h zkproto.MultiHeader
			h.Decode(p.Decoder)
			if h.Done {
				break
			}
			if code := zk.Code(p.Int()); h.Op != zkproto.OpError || code != h.Code {
				t.Errorf("got %x, want an error step with its code twice", p.raw)
			}
			list = append(list, h.Code)
		}
		if p.Err() != nil || len(p.Rest()) > 0 {
			t.Errorf("got %x, want nothing after the last step", p.raw)
		}
		return list
	}
	create := func(b []byte, p string, flags int32) []byte {
		return append(zkproto.MultiHeader{Op: zkproto.OpCreate, Code: -1}.Append(b), createBody(p, "", flags)...)
	}
	for what, tc := range map[string]struct {
		body []byte
		want string
	}{
		"the second":      {create(create(create(nil, "/a", 0), "/a", 0), "/b", 0), "[0 -110 -2]"},
		"a bad path":      {create(create(nil, "/a", 0), "/a/..", 0), "[0 -8]"},
		"an unknown flag": {create(create(nil, "/a", 0), "/b", 77), "[0 -8]"},
	} {
		if p := c.call(zkproto.OpMulti, zkproto.MultiEnd.Append(tc.body)); p.Code != 0 ||
			fmt.Sprintf("%d", codes(p)) != tc.want {
			t.Errorf("%s: %x, want %s", what, p.raw, tc.want)
		}
	}
	c.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/a", false)) // DM-57
}

// zk's own error codes are mapped to ZooKeeper's (D25).
func TestClientsSeeOnlyZooKeepersCodes(t *testing.T) {
	for code := zk.Code(-2000); code <= 0; code++ {
		got := zooKeeperCode(code)
		if got <= -1000 || code > -1000 && got != code {
			t.Errorf("code %d is shown as %d; want a code above -1000, and the same if it was one", int32(code), int32(got))
		}
	}
	if zooKeeperCode(zk.ErrTooLarge) != zk.ErrBadArguments {
		t.Error("ErrTooLarge is not shown as ErrBadArguments")
	}
}
