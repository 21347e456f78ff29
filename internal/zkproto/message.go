// SPDX-License-Identifier: Apache-2.0

package zkproto

import (
	"errors"

	"github.com/zk/zk"
)

// Opcode says what a request asks for (section 4 of docs/internals/spec/wire-protocol.md).
type Opcode int32

// The opcodes.
const (
	OpError           Opcode = -1
	OpCreate          Opcode = 1
	OpDelete          Opcode = 2
	OpExists          Opcode = 3
	OpGetData         Opcode = 4
	OpSetData         Opcode = 5
	OpGetACL          Opcode = 6
	OpSetACL          Opcode = 7
	OpGetChildren     Opcode = 8
	OpSync            Opcode = 9
	OpPing            Opcode = 11
	OpGetChildren2    Opcode = 12
	OpCheck           Opcode = 13
	OpMulti           Opcode = 14
	OpCreate2         Opcode = 15
	OpReconfig        Opcode = 16
	OpCheckWatches    Opcode = 17
	OpRemoveWatches   Opcode = 18
	OpCreateContainer Opcode = 19
	OpCreateTTL       Opcode = 21
	OpMultiRead       Opcode = 22
	OpAuth            Opcode = 100
	OpSetWatches      Opcode = 101
	OpSASL            Opcode = 102
	OpGetEphemerals   Opcode = 103
	OpCountChildren   Opcode = 104
	OpSetWatches2     Opcode = 105
	OpAddWatch        Opcode = 106
	OpWhoAmI          Opcode = 107
	OpCreateSession   Opcode = -10 // only for the cons command: clients connect without a header
	OpCloseSession    Opcode = -11

	// OpAdvanceSequence is zk's own, and only a step of a multi. Other servers
	// refuse an unknown step without closing the connection (WP-35).
	OpAdvanceSequence Opcode = 1000
)

// The reserved xids (WP-22).
const (
	XidEvent      int32 = -1
	XidPing       int32 = -2
	XidAuth       int32 = -4
	XidSetWatches int32 = -8
)

// Flags of CreateRequest (section 2 of docs/internals/spec/data-model.md).
const (
	FlagPersistent              int32 = 0
	FlagEphemeral               int32 = 1
	FlagSequential              int32 = 2
	FlagEphemeralSequential     int32 = 3
	FlagContainer               int32 = 4
	FlagPersistentTTL           int32 = 5
	FlagPersistentSequentialTTL int32 = 6
)

// PasswordSize is the length of a session's password.
const PasswordSize = 16

// ConnectRequest is the first frame of a client (WP-10).
type ConnectRequest struct {
	Version     int32
	LastZxid    int64
	Timeout     int32 // milliseconds
	Session     int64
	Password    []byte
	ReadOnly    bool
	HasReadOnly bool // the readOnly byte is there: clients up to 3.3 do not send it (WP-11)
}

// Append appends the encoded message to b.
func (r *ConnectRequest) Append(b []byte) []byte {
	b = AppendInt(b, r.Version)
	b = AppendLong(b, r.LastZxid)
	b = AppendInt(b, r.Timeout)
	b = AppendLong(b, r.Session)
	b = AppendBuffer(b, r.Password)
	if r.HasReadOnly {
		b = AppendBool(b, r.ReadOnly)
	}
	return b
}

// Decode reads the message, and returns d.Err.
func (r *ConnectRequest) Decode(d *Decoder) error {
	r.Version, r.LastZxid, r.Timeout, r.Session = d.Int(), d.Long(), d.Int(), d.Long()
	r.Password = d.Buffer()
	r.HasReadOnly = d.Err() == nil && len(d.Rest()) > 0
	if r.HasReadOnly {
		r.ReadOnly = d.Bool()
	}
	return d.Err()
}

// ConnectResponse is the first frame of a server. The zero value, with a zero
// password, refuses a session (WP-14).
type ConnectResponse struct {
	Timeout     int32 // milliseconds
	Session     int64
	Password    []byte
	ReadOnly    bool
	HasReadOnly bool
}

// Append appends the encoded message to b.
func (r *ConnectResponse) Append(b []byte) []byte {
	b = AppendInt(b, 0)
	b = AppendInt(b, r.Timeout)
	b = AppendLong(b, r.Session)
	b = AppendBuffer(b, r.Password)
	if r.HasReadOnly {
		b = AppendBool(b, r.ReadOnly)
	}
	return b
}

// Decode reads the message, and returns d.Err.
func (r *ConnectResponse) Decode(d *Decoder) error {
	d.Int()
	r.Timeout, r.Session, r.Password = d.Int(), d.Long(), d.Buffer()
	r.HasReadOnly = d.Err() == nil && len(d.Rest()) > 0
	if r.HasReadOnly {
		r.ReadOnly = d.Bool()
	}
	return d.Err()
}

// RequestHeader begins every frame of a client but the first.
type RequestHeader struct {
	Xid int32
	Op  Opcode
}

// Append appends the encoded message to b.
func (h RequestHeader) Append(b []byte) []byte { return AppendInt(AppendInt(b, h.Xid), int32(h.Op)) }

// Decode reads the message. The caller checks d.Err.
func (h *RequestHeader) Decode(d *Decoder) { h.Xid, h.Op = d.Int(), Opcode(d.Int()) }

// ReplyHeader begins every frame of a server but the first.
type ReplyHeader struct {
	Xid  int32
	Zxid int64
	Code zk.Code
}

// ReplyHeaderSize is the length of an encoded ReplyHeader.
const ReplyHeaderSize = 16

// Append appends the encoded message to b.
func (h ReplyHeader) Append(b []byte) []byte {
	return AppendInt(AppendLong(AppendInt(b, h.Xid), h.Zxid), int32(h.Code))
}

// Decode reads the message. The caller checks d.Err.
func (h *ReplyHeader) Decode(d *Decoder) {
	h.Xid, h.Zxid, h.Code = d.Int(), d.Long(), zk.Code(d.Int())
}

// CreateRequest is the body of create, create2, createContainer and, with a ttl, of createTTL.
type CreateRequest struct {
	Path  string
	Data  []byte // nil is null
	ACL   []zk.ACL
	Flags int32
	TTL   int64 // milliseconds
}

// Append appends the encoded message to b.
func (r *CreateRequest) Append(b []byte, op Opcode) []byte {
	b = AppendBuffer(AppendString(b, r.Path), r.Data)
	b = AppendInt(AppendACL(b, r.ACL), r.Flags)
	if op == OpCreateTTL {
		b = AppendLong(b, r.TTL)
	}
	return b
}

// Decode reads the message. The caller checks d.Err.
func (r *CreateRequest) Decode(d *Decoder, op Opcode) {
	r.Path, r.Data, r.ACL, r.Flags = d.Text(), d.Buffer(), d.ACL(), d.Int()
	if op == OpCreateTTL {
		r.TTL = d.Long()
	}
}

// MultiHeader goes before each step of a multi and ends it (section 5).
type MultiHeader struct {
	Op   Opcode
	Done bool
	Code zk.Code
}

// MultiEnd follows the last operation of a multi.
var MultiEnd = MultiHeader{Op: OpError, Done: true, Code: -1}

// Append appends the encoded message to b.
func (h MultiHeader) Append(b []byte) []byte {
	return AppendInt(AppendBool(AppendInt(b, int32(h.Op)), h.Done), int32(h.Code))
}

// Decode reads the message. The caller checks d.Err.
func (h *MultiHeader) Decode(d *Decoder) {
	h.Op, h.Done, h.Code = Opcode(d.Int()), d.Bool(), zk.Code(d.Int())
}

// WatcherEvent is the body of a frame with xid -1.
type WatcherEvent struct {
	Kind  int32
	State int32
	Path  string
}

// StateConnected is the only state a server puts into an event of a znode (WP-22).
const StateConnected int32 = 3

// Append appends the encoded message to b.
func (e *WatcherEvent) Append(b []byte) []byte {
	return AppendString(AppendInt(AppendInt(b, e.Kind), e.State), e.Path)
}

// Decode reads the message. The caller checks d.Err.
func (e *WatcherEvent) Decode(d *Decoder) {
	e.Kind, e.State, e.Path = d.Int(), d.Int(), d.Text()
}

// Event converts e. It reports false for a type that concerns the session.
func (e *WatcherEvent) Event(zxid int64) (zk.Event, bool) {
	t, ok := map[int32]zk.EventType{
		1: zk.EventCreated, 2: zk.EventDeleted, 3: zk.EventChanged, 4: zk.EventChildren,
	}[e.Kind]
	return zk.Event{Type: t, Path: e.Path, Zxid: zk.Zxid(zxid)}, ok
}

// EventKind is the number of an event's type in the protocol.
func EventKind(t zk.EventType) int32 {
	switch t {
	case zk.EventCreated:
		return 1
	case zk.EventDeleted:
		return 2
	case zk.EventChanged:
		return 3
	case zk.EventChildren:
		return 4
	}
	return -1
}

// ErrFrameTooLarge ends a connection: the stream cannot be followed any more (WP-2).
var ErrFrameTooLarge = errors.New("wire: frame exceeds the limit")

// MaxFrame is ZooKeeper's jute.maxbuffer.
const MaxFrame = 1<<20 - 1

// ConfigPath is the znode that lists the members.
// ConfigPath is where an ensemble publishes who its members are (OP-40). No chroot applies to it.
const ConfigPath = "/zookeeper/config"

// ErrMalformed is the error of a frame that cannot be decoded.
var ErrMalformed = errors.New("wire: malformed record")

// NewFrameDecoder reads a frame of the protocol.
func NewFrameDecoder(frame []byte) *Decoder { return NewDecoder(frame, ErrMalformed) }
