// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// kind classifies a request by how the connection orders it relative to other
// requests (see conn).
type kind uint8

const (
	kindPlain kind = iota // neither reads nor changes the tree
	kindRead              // executes at the head of the queue; later writes wait for it
	kindWrite             // can be submitted to the member before it reaches the head
)

// request is a decoded request from a client.
type request struct {
	xid  int32
	op   zkproto.Opcode
	kind kind
	last bool      // the connection is closed after the reply
	code zk.Code   // if not 0, the request is rejected with this code instead of being executed
	size int       // the length of the request's frame
	at   time.Time // when the request arrived
	ops  []zk.Op   // for a write, its operations
	call *zk.Call  // for a write, its result; nil until the write is submitted

	codes ErrorCodes // which error codes the client gets

	path   string
	number int32 // a numeric argument, such as a watch type or a watch mode
	watch  bool
	body   any // the arguments of a less common request, such as *authPacket
}

// operation describes how the server decodes, executes and answers the requests
// that have one opcode.
type operation struct {
	name   string // the name that the cons command shows (WP-65)
	kind   kind
	last   bool // the connection is closed after the reply
	slow   bool // the request may block, so the writer flushes earlier replies first
	decode func(d *zkproto.Decoder, r *request)

	// read executes a request whose kind is not kindWrite, and appends the body
	// of the reply to b. It returns the zxid of the state that it has read, or
	// 0 if it has not read the tree.
	read func(c *conn, r *request, b []byte) ([]byte, zk.Zxid, error)

	// wrote appends the body of the reply to a successful write. It is nil if
	// that reply has no body.
	wrote func(b []byte, r *request, results []zk.Result) []byte
}

// operations lists the opcodes that the server supports, as in section 4 of
// docs/internals/spec/wire-protocol.md. The server answers any other opcode
// with ErrUnimplemented (-6), and closes the connection. The unsupported
// opcodes include check outside a multi, deleteContainer, and the opcodes that
// ZooKeeper uses internally (WP-23, DM-44, DM-53).
var operations = map[zkproto.Opcode]*operation{
	zkproto.OpPing:            {name: "PING", read: handlePing},
	zkproto.OpCreate:          {name: "CREA", kind: kindWrite, decode: decodeCreate, wrote: appendPath},
	zkproto.OpCreate2:         {name: "CREA", kind: kindWrite, decode: decodeCreate, wrote: appendPathStat},
	zkproto.OpCreateContainer: {name: "CREA", kind: kindWrite, decode: decodeCreate, wrote: appendPathStat},
	zkproto.OpCreateTTL:       {name: "CREA", kind: kindWrite, decode: decodeCreate, wrote: appendPathStat},
	zkproto.OpDelete:          {name: "DELE", kind: kindWrite, decode: decodeDelete},
	zkproto.OpSetData:         {name: "SETD", kind: kindWrite, decode: decodeSetData, wrote: appendResultStat},
	zkproto.OpSetACL:          {name: "SETA", kind: kindWrite, decode: decodeSetACL, wrote: appendResultStat},
	zkproto.OpMulti:           {name: "MULT", kind: kindWrite, decode: decodeMulti, wrote: appendMulti},
	zkproto.OpExists:          {name: "EXIS", kind: kindRead, decode: decodePathWatch, read: handleExists},
	zkproto.OpGetData:         {name: "GETD", kind: kindRead, decode: decodePathWatch, read: handleGetData},
	zkproto.OpGetACL:          {name: "GETA", kind: kindRead, decode: decodePath, read: handleGetACL},
	zkproto.OpGetChildren:     {name: "GETC", kind: kindRead, decode: decodePathWatch, read: handleGetChildren},
	zkproto.OpGetChildren2:    {name: "GETC", kind: kindRead, decode: decodePathWatch, read: handleGetChildren},
	zkproto.OpCountChildren:   {name: "GETACN", kind: kindRead, decode: decodePath, read: handleCountChildren},
	zkproto.OpGetEphemerals:   {name: "GETE", kind: kindRead, decode: decodePrefix, read: handleGetEphemerals},
	zkproto.OpMultiRead:       {name: "MLTR", kind: kindRead, decode: decodeMultiRead, read: handleMultiRead},
	zkproto.OpSync:            {name: "SYNC", kind: kindRead, slow: true, decode: decodePath, read: handleSync},
	zkproto.OpAddWatch:        {name: "ADDW", kind: kindRead, decode: decodeAddWatch, read: handleAddWatch},
	zkproto.OpCheckWatches:    {name: "CHKW", kind: kindRead, decode: decodePathNumber, read: handleCheckWatches},
	zkproto.OpRemoveWatches:   {name: "REMW", kind: kindRead, decode: decodePathNumber, read: handleRemoveWatches},
	zkproto.OpSetWatches:      {name: "SETW", kind: kindRead, decode: decodeSetWatches, read: handleSetWatches},
	zkproto.OpSetWatches2:     {name: "STW2", kind: kindRead, decode: decodeSetWatches, read: handleSetWatches},
	zkproto.OpAuth:            {name: "NA", kind: kindRead, slow: true, decode: decodeAuth, read: handleAuth},
	zkproto.OpSASL:            {name: "NA", kind: kindRead, slow: true, decode: decodeSASL, read: handleSASL},
	zkproto.OpWhoAmI:          {name: "HOMI", kind: kindRead, read: handleWhoAmI},
	zkproto.OpReconfig:        {name: "RECO", kind: kindRead, slow: true, decode: decodeReconfig, read: handleReconfig},
	zkproto.OpCloseSession:    {name: "CLOS", kind: kindRead, slow: true, last: true, read: handleClose},
}

// decodeRequest decodes a frame, which must have at least 8 bytes, and ignores
// any bytes after the request's body. It reports failures in the request's code
// field, which is ErrUnimplemented (-6) for an unknown opcode and
// ErrMarshalling (-5) for a malformed body (WP-5, WP-6, WP-23).
func decodeRequest(frame []byte) (r request) {
	d := zkproto.NewFrameDecoder(frame)
	var h zkproto.RequestHeader
	h.Decode(d)
	r.xid, r.op, r.size = h.Xid, h.Op, len(frame)
	if r.op == zkproto.OpPing {
		r.xid = zkproto.XidPing // The reply to a ping always has this xid, whatever the request had (WP-22).
	}
	o := operations[r.op]
	if o == nil {
		r.code, r.last = zk.ErrUnimplemented, true
		return r
	}
	r.kind, r.last = o.kind, o.last
	if o.decode == nil {
		return r
	}
	o.decode(d, &r)
	if d.Err() != nil {
		return request{xid: r.xid, op: r.op, size: r.size, code: zk.ErrMarshalling}
	}
	return r
}

// auditRejected writes an audit record for a write that the server has rejected
// itself. Such a write never reaches the session, which normally does the
// auditing. A request with an unknown opcode is recorded too, because it may
// have been meant as a write.
func (c *conn) auditRejected(r *request, why error) {
	name := ""
	switch r.op {
	case zkproto.OpCreate, zkproto.OpCreate2, zkproto.OpCreateContainer, zkproto.OpCreateTTL:
		name = "create"
	case zkproto.OpDelete:
		name = "delete"
	case zkproto.OpSetData:
		name = "set"
	case zkproto.OpSetACL:
		name = "set acl"
	case zkproto.OpMulti:
		name = "txn"
	case zkproto.OpAuth:
		name = "add auth"
	case zkproto.OpReconfig:
		name = "reconfig"
	case zkproto.OpCheck:
		return
	default:
		if operations[r.op] != nil {
			return
		}
		name = "opcode " + strconv.Itoa(int(r.op))
	}
	var attrs []slog.Attr
	if len(r.ops) == 1 { // The request was decoded, so the record can include the znode's path.
		attrs = append(attrs, slog.String("path", r.ops[0].Path()), slog.String("mode", r.ops[0].Mode().String()))
	}
	c.listener.Audit(name, why, attrs...)
}

// ephemeral reports whether r creates an ephemeral znode with one of the
// opcodes that trigger the upgrade of a local session (SS-23, DM-67).
func (r *request) ephemeral() bool {
	switch r.op {
	case zkproto.OpCreate, zkproto.OpCreate2, zkproto.OpMulti:
		return slices.ContainsFunc(r.ops, func(o zk.Op) bool { return o.Mode()&zk.Ephemeral != 0 })
	}
	return false
}

func decodePath(d *zkproto.Decoder, r *request) { r.path = d.Text() }

func decodePathWatch(d *zkproto.Decoder, r *request) { r.path, r.watch = d.Text(), d.Bool() }

func decodePathNumber(d *zkproto.Decoder, r *request) { r.path, r.number = d.Text(), d.Int() }

// decodePrefix decodes the path prefix of a getEphemerals request. A blank
// prefix matches all paths (DM-49).
func decodePrefix(d *zkproto.Decoder, r *request) {
	r.path = d.NullableText()
	if strings.TrimSpace(r.path) == "" {
		r.path = ""
	}
}

// decodeAddWatch decodes an addWatch request. Its mode must be 0 for a
// persistent watch, or 1 for a persistent recursive watch (WT-5).
func decodeAddWatch(d *zkproto.Decoder, r *request) {
	decodePathNumber(d, r)
	if r.number != 0 && r.number != 1 {
		d.Fail()
	}
}

// unknownMode is a deliberately invalid create mode. If the opcode and the
// flags of a create request are an invalid combination, the server passes the
// request on with this mode. The state machine then rejects the request before
// it checks anything else (DM-17).
const unknownMode = zk.CreateMode(1 << 15)

// maxTTL is 2^40 ms, which is just above the longest valid TTL (DM-19).
// createOp caps a client's TTL at this value before it converts the TTL to a
// time.Duration. An excessive TTL therefore cannot overflow, and is still
// rejected as too long.
const maxTTL = 1 << 40

// createOp converts a create request to a zk.Op. It does not reject an invalid
// request itself, but returns an Op that the state machine will reject with the
// same error code as ZooKeeper (DM-17 to DM-22).
func createOp(q *zkproto.CreateRequest, op zkproto.Opcode) zk.Op {
	mode, ttl := unknownMode, int64(-1)
	switch q.Flags {
	case zkproto.FlagPersistent:
		mode = zk.Persistent
	case zkproto.FlagEphemeral:
		mode = zk.Ephemeral
	case zkproto.FlagSequential:
		mode = zk.Sequential
	case zkproto.FlagEphemeralSequential:
		mode = zk.Ephemeral | zk.Sequential
	case zkproto.FlagContainer:
		// Accept the container flag with a plain create opcode, because that is
		// how go-zookeeper's Create method asks for a container.
		if op == zkproto.OpCreate || op == zkproto.OpCreate2 {
			mode = zk.Container
		}
	case zkproto.FlagPersistentTTL, zkproto.FlagPersistentSequentialTTL:
		mode = zk.Persistent
		if q.Flags == zkproto.FlagPersistentSequentialTTL {
			mode = zk.Sequential
		}
		ttl = 0 // A TTL of 0 is rejected later. Only for createTTL is it replaced below.
	}
	switch {
	case op == zkproto.OpCreateContainer:
		mode = unknownMode
		if q.Flags == zkproto.FlagPersistent || q.Flags == zkproto.FlagContainer {
			mode = zk.Container
		}
		ttl = -1
	case op == zkproto.OpCreateTTL && ttl == 0:
		ttl = min(max(q.TTL, 0), maxTTL)
	case op == zkproto.OpCreateTTL && q.TTL >= 0:
		mode = unknownMode
	}
	o := zk.OpCreate(q.Path, q.Data, mode).WithACL(plainAddresses(q.ACL)...)
	if ttl >= 0 {
		o = o.WithTTL(time.Duration(ttl) * time.Millisecond)
	}
	return o
}

func decodeCreate(d *zkproto.Decoder, r *request) {
	var q zkproto.CreateRequest
	q.Decode(d, r.op)
	r.ops = []zk.Op{createOp(&q, r.op)}
}

func decodeDelete(d *zkproto.Decoder, r *request) {
	path, version := d.Text(), d.Int()
	r.ops = []zk.Op{zk.OpDelete(path, version)}
}

func decodeSetData(d *zkproto.Decoder, r *request) {
	path, data, version := d.Text(), d.Buffer(), d.Int()
	r.ops = []zk.Op{zk.OpSet(path, data, version)}
}

func decodeSetACL(d *zkproto.Decoder, r *request) {
	path, acl, version := d.Text(), d.ACL(), d.Int()
	r.ops = []zk.Op{zk.OpSetACL(path, plainAddresses(acl), version)}
}

// plainAddresses normalizes the IPv4 addresses in the entries of acl that have
// the scheme ip. This is needed because ZooKeeper accepts numbers with leading
// zeros or a sign in an address, whereas Go rejects them (DM-108).
func plainAddresses(acl []zk.ACL) []zk.ACL {
	for i, e := range acl {
		if e.Scheme != "ip" || strings.Count(e.ID, ".") != 3 {
			continue
		}
		addr, bits, ranged := strings.Cut(e.ID, "/")
		parts := strings.Split(addr, ".")
		if ranged {
			parts = append(parts, bits)
		}
		ok := true
		for k, p := range parts {
			n, err := strconv.Atoi(p)
			ok = ok && err == nil
			parts[k] = strconv.Itoa(n)
		}
		if ok {
			acl[i].ID = strings.Join(parts[:4], ".")
			if ranged {
				acl[i].ID += "/" + parts[4]
			}
		}
	}
	return acl
}

// watchSet is the body of a setWatches or setWatches2 request, with which a
// client restores its watches after reconnecting.
type watchSet struct {
	since zk.Zxid
	set   zk.WatchSet
}

func decodeSetWatches(d *zkproto.Decoder, r *request) {
	w := watchSet{since: zk.Zxid(d.Long())}
	w.set.Data, w.set.Exist, w.set.Child = d.Texts(), d.Texts(), d.Texts()
	if r.op == zkproto.OpSetWatches2 {
		w.set.Persistent, w.set.Recursive = d.Texts(), d.Texts()
	}
	r.body = &w
}

// authPacket is the body of an auth request.
type authPacket struct {
	scheme string
	data   []byte
}

func decodeAuth(d *zkproto.Decoder, r *request) {
	d.Int() // Skip the packet's type field, which is ignored (WP-41).
	a := authPacket{scheme: d.NullableText()}
	a.data = append(a.data, d.Buffer()...)
	r.body = &a
}

// reconfigRequest is the body of a reconfig request.
type reconfigRequest struct {
	joining, leaving, members string
	version                   int64
}

func decodeReconfig(d *zkproto.Decoder, r *request) {
	r.body = &reconfigRequest{d.NullableText(), d.NullableText(), d.NullableText(), d.Long()}
}

func appendPath(b []byte, _ *request, results []zk.Result) []byte {
	return zkproto.AppendString(b, results[0].Path)
}

func appendPathStat(b []byte, _ *request, results []zk.Result) []byte {
	return zkproto.AppendStat(zkproto.AppendString(b, results[0].Path), results[0].Stat)
}

func appendResultStat(b []byte, _ *request, results []zk.Result) []byte {
	return zkproto.AppendStat(b, results[0].Stat)
}
