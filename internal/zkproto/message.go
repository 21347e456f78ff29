// SPDX-License-Identifier: Apache-2.0

package zkproto

import (
	"errors"

	"github.com/zk/zk"
)

// Opcode identifies the operation that a request asks for. Section 4 of
// docs/internals/spec/wire-protocol.md lists the operations.
type Opcode int32

// These are the opcodes of the client protocol.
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
	OpCreateSession   Opcode = -10 // only shown by the cons command; a connect request has no opcode
	OpCloseSession    Opcode = -11

	// OpAdvanceSequence advances a znode's sequence counter. It is an extension
	// of zk, and is valid only as a step of a multi. A server that does not
	// support it rejects the unknown step without closing the connection
	// (WP-35).
	OpAdvanceSequence Opcode = 1000
)

// An xid is the number that matches a reply to its request. These xids are
// reserved for watch events and for special requests (WP-22).
const (
	XidEvent      int32 = -1
	XidPing       int32 = -2
	XidAuth       int32 = -4
	XidSetWatches int32 = -8
)

// These values of CreateRequest.Flags select the kind of znode to create. See
// section 2 of docs/internals/spec/data-model.md.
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

// ConnectRequest is the first frame that a client sends on a connection. It
// opens a new session or attaches to an existing one (WP-10).
type ConnectRequest struct {
	Version     int32
	LastZxid    int64
	Timeout     int32 // milliseconds
	Session     int64
	Password    []byte
	ReadOnly    bool
	HasReadOnly bool // whether the frame has the ReadOnly byte, which clients up to 3.3 omit (WP-11)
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

// Decode reads the message from d, and returns d.Err().
func (r *ConnectRequest) Decode(d *Decoder) error {
	r.Version, r.LastZxid, r.Timeout, r.Session = d.Int(), d.Long(), d.Int(), d.Long()
	r.Password = d.Buffer()
	r.HasReadOnly = d.Err() == nil && len(d.Rest()) > 0
	if r.HasReadOnly {
		r.ReadOnly = d.Bool()
	}
	return d.Err()
}

// ConnectResponse is the first frame that a server sends, in reply to a
// ConnectRequest. To reject the session, the server sends the zero value with a
// password that consists of 16 zero bytes (WP-14).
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

// Decode reads the message from d, and returns d.Err().
func (r *ConnectResponse) Decode(d *Decoder) error {
	d.Int()
	r.Timeout, r.Session, r.Password = d.Int(), d.Long(), d.Buffer()
	r.HasReadOnly = d.Err() == nil && len(d.Rest()) > 0
	if r.HasReadOnly {
		r.ReadOnly = d.Bool()
	}
	return d.Err()
}

// RequestHeader begins every frame that a client sends after its
// ConnectRequest.
type RequestHeader struct {
	Xid int32
	Op  Opcode
}

// Append appends the encoded message to b.
func (h RequestHeader) Append(b []byte) []byte { return AppendInt(AppendInt(b, h.Xid), int32(h.Op)) }

// Decode reads the message from d. The caller must check d.Err.
func (h *RequestHeader) Decode(d *Decoder) { h.Xid, h.Op = d.Int(), Opcode(d.Int()) }

// ReplyHeader begins every frame that a server sends after its ConnectResponse.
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

// Decode reads the message from d. The caller must check d.Err.
func (h *ReplyHeader) Decode(d *Decoder) {
	h.Xid, h.Zxid, h.Code = d.Int(), d.Long(), zk.Code(d.Int())
}

// CreateRequest is the body of the requests create, create2, createContainer
// and createTTL. The TTL field is encoded only for createTTL.
type CreateRequest struct {
	Path  string
	Data  []byte // nil is encoded as null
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

// Decode reads the message from d. The caller must check d.Err.
func (r *CreateRequest) Decode(d *Decoder, op Opcode) {
	r.Path, r.Data, r.ACL, r.Flags = d.Text(), d.Buffer(), d.ACL(), d.Int()
	if op == OpCreateTTL {
		r.TTL = d.Long()
	}
}

// MultiHeader precedes each step of a multi, which is ZooKeeper's transaction.
// One more MultiHeader marks the end of the multi. See section 5 of
// docs/internals/spec/wire-protocol.md.
type MultiHeader struct {
	Op   Opcode
	Done bool
	Code zk.Code
}

// MultiEnd is the header that follows the last step of a multi.
var MultiEnd = MultiHeader{Op: OpError, Done: true, Code: -1}

// Append appends the encoded message to b.
func (h MultiHeader) Append(b []byte) []byte {
	return AppendInt(AppendBool(AppendInt(b, int32(h.Op)), h.Done), int32(h.Code))
}

// Decode reads the message from d. The caller must check d.Err.
func (h *MultiHeader) Decode(d *Decoder) {
	h.Op, h.Done, h.Code = Opcode(d.Int()), d.Bool(), zk.Code(d.Int())
}

// WatcherEvent notifies a client that a watch has fired. It is the body of a
// frame whose xid is XidEvent (-1).
type WatcherEvent struct {
	Kind  int32
	State int32
	Path  string
}

// StateConnected is the value of WatcherEvent.State in every event that a
// server sends about a znode (WP-22).
const StateConnected int32 = 3

// Append appends the encoded message to b.
func (e *WatcherEvent) Append(b []byte) []byte {
	return AppendString(AppendInt(AppendInt(b, e.Kind), e.State), e.Path)
}

// Decode reads the message from d. The caller must check d.Err.
func (e *WatcherEvent) Decode(d *Decoder) {
	e.Kind, e.State, e.Path = d.Int(), d.Int(), d.Text()
}

// Event converts e to a zk.Event with the given zxid. It reports false if e
// does not describe a change to a znode, as with an event about the session.
func (e *WatcherEvent) Event(zxid int64) (zk.Event, bool) {
	t, ok := map[int32]zk.EventType{
		1: zk.EventCreated, 2: zk.EventDeleted, 3: zk.EventChanged, 4: zk.EventChildren,
	}[e.Kind]
	return zk.Event{Type: t, Path: e.Path, Zxid: zk.Zxid(zxid)}, ok
}

// EventKind returns the number that stands for t in WatcherEvent.Kind, or -1 if
// the protocol has no such event.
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

// ErrFrameTooLarge reports a frame whose length exceeds the limit. The
// connection must then be closed, because the reader can no longer tell where
// the next frame begins (WP-2).
var ErrFrameTooLarge = errors.New("wire: frame exceeds the limit")

// MaxFrame is the default limit on the length of a request, in bytes. It equals
// the default of ZooKeeper's jute.maxbuffer setting.
const MaxFrame = 1<<20 - 1

// ConfigPath is the znode in which an ensemble publishes the list of its
// members (DM-15). A client's chroot does not apply to this path.
const ConfigPath = "/zookeeper/config"

// ErrMalformed reports a frame that cannot be decoded.
var ErrMalformed = errors.New("wire: malformed record")

// NewFrameDecoder returns a Decoder for one frame of the client protocol. If
// decoding fails, the Decoder's Err method returns ErrMalformed.
func NewFrameDecoder(frame []byte) *Decoder { return NewDecoder(frame, ErrMalformed) }
