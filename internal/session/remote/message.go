// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/session/feed"
	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/codec"
)

// Version is the version of this protocol. It is the first byte of a Hello, and
// of a Welcome.
const Version = 2

// Limits on the length of a message, in bytes.
const (
	MaxHello   = 2 * state.MaxIdentityBytes
	MaxRequest = state.MaxEntryBytes // accepted by every member; requestLimit may allow more
	MaxReply   = 64 << 20
)

// requestLimit returns the maximum size of a request to a member that has
// announced the limits l in its Welcome.
func requestLimit(l session.Limits) int {
	return max(min(l.ValueSize, state.MaxValue)+512<<10, MaxRequest)
}

// Message is anything that a Conn sends.
type Message interface{ Append(b []byte) []byte }

// sizeOf estimates the size of a message's frame, so that buffer space can be
// reserved. An estimate that is too low only costs an extra copy.
func sizeOf(m Message) int {
	if m, ok := m.(interface{ size() int }); ok {
		return m.size()
	}
	return headerBytes
}

// ErrVersion means that a Hello is in a version that this release does not know.
var ErrVersion = errors.New("the client speaks another version of the protocol than this member")

// ErrMalformed means that the other end does not follow the protocol.
var ErrMalformed = errors.New("malformed message")

// Hello is the first message that a client sends. It opens a new session or, if
// Session is not 0, attaches an existing one.
type Hello struct {
	Ensemble string     // the ID of the client's ensemble, or "" if it knows none
	Seen     state.Zxid // the highest zxid that the session has seen

	Session  state.SessionID
	Password string

	// These are the fields of zk.SessionConfig.
	Timeout                   time.Duration
	Name                      string
	Digests                   []string // "user:password"
	MaxEphemerals, MaxWatches int
}

// Append implements Message.
func (h *Hello) Append(b []byte) []byte {
	b = appendInts(codec.AppendString(append(b, Version), h.Ensemble), int64(h.Seen))
	b = appendInts(b, int64(h.Session), int64(h.Timeout), int64(h.MaxEphemerals), int64(h.MaxWatches))
	return appendStrings(codec.AppendString(codec.AppendString(b, h.Password), h.Name), h.Digests)
}

// ReadHello decodes a Hello.
func ReadHello(b []byte) (Hello, error) {
	r := codec.NewReader(b)
	var h Hello
	if v := r.Byte(); v != Version && r.Err() == nil {
		return h, ErrVersion
	}
	h.Ensemble, h.Seen = r.String(), state.Zxid(r.Varint())
	h.Session, h.Timeout = state.SessionID(r.Varint()), time.Duration(r.Varint())
	h.MaxEphemerals, h.MaxWatches = int(r.Int32()), int(r.Int32())
	h.Password, h.Name, h.Digests = r.String(), r.String(), readStrings(&r)
	return h, done(&r)
}

// Ensemble identifies an ensemble, as one of its members has reported it.
type Ensemble struct {
	ID     string
	Format uint64 // the data format of its replicated state
}

// Welcome is the member's response to a Hello. If Code is not 0, the member has
// rejected the session, and only Ensemble, Code and Reason are meaningful.
type Welcome struct {
	Ensemble Ensemble
	Code     state.Code
	Reason   string

	Session         state.SessionID
	Password        string
	Timeout, Margin time.Duration
	Lease           time.Duration // time left on the member's own lease for the session
	Identities      []state.Identity
	Members         []string // client addresses of some of the members

	session.Limits // the session's limits on this member

	// LastWrite is the ID of the session's most recent write that was applied.
	// A write with a higher ID that was sent on an earlier connection can no
	// longer be applied, unless the client sends it again.
	LastWrite uint64

	Zxid state.Zxid
	Now  int64 // the ensemble's time, in milliseconds
}

// Append implements Message.
func (w *Welcome) Append(b []byte) []byte {
	b = codec.AppendUvarint(codec.AppendString(append(b, Version), w.Ensemble.ID), w.Ensemble.Format)
	b = appendStrings(b, w.Members)
	b = codec.AppendString(appendInts(b, int64(w.Code)), w.Reason)
	b = appendInts(b, int64(w.Session), int64(w.Timeout), int64(w.Margin), int64(w.Lease),
		int64(w.Ephemerals), int64(w.Watches), int64(w.TxnOps), int64(w.ValueSize), int64(w.WatchBuffer),
		int64(w.LastWrite), int64(w.Zxid), w.Now)
	return state.AppendIdentities(codec.AppendString(b, w.Password), w.Identities)
}

// maxWatchBuffer caps the WatchBuffer limit in a Welcome, which determines how
// much memory the client allocates for each watch.
const maxWatchBuffer = 1 << 20

// ReadWelcome decodes a Welcome.
func ReadWelcome(b []byte) (Welcome, error) {
	r := codec.NewReader(b)
	if r.Byte() != Version {
		return Welcome{}, ErrMalformed
	}
	w := Welcome{
		Ensemble: Ensemble{r.String(), r.Uvarint()}, Members: readStrings(&r),
		Code: state.Code(r.Int32()), Reason: r.String(), Session: state.SessionID(r.Varint()),
		Timeout: time.Duration(r.Varint()), Margin: time.Duration(r.Varint()), Lease: time.Duration(r.Varint()),
		Limits: session.Limits{
			Ephemerals: readLimit(&r), Watches: readLimit(&r), TxnOps: readLimit(&r), ValueSize: readLimit(&r),
			WatchBuffer: min(readLimit(&r), maxWatchBuffer),
		},
		LastWrite: uint64(r.Varint()),
		Zxid:      state.Zxid(r.Varint()), Now: r.Varint(), Password: r.String(), Identities: state.ReadIdentities(&r),
	}
	if r.Err() == nil && (w.Code > 0 || w.Code == 0 && (w.Session == 0 || w.Timeout < time.Millisecond)) {
		return w, ErrMalformed
	}
	return w, done(&r)
}

// readLimit decodes a limit, and clamps it to the range that an int has on
// every platform.
func readLimit(r *codec.Reader) int { return int(min(max(r.Varint(), 0), 1<<31-1)) }

// Kind says what a Request asks for.
type Kind uint8

// The kinds of request. In each comment, the part before the semicolon lists
// the fields of Request that the kind uses, and the part after it lists the
// fields of Reply.
const (
	KindRenew     Kind = 1  // none; lease in N, Stale, new addresses in Names, More if another reply follows
	KindClose     Kind = 2  // none; the member responds with End
	KindRelease   Kind = 3  // the ID of the watch, view or wait to end; no reply
	KindWrite     Kind = 4  // Ops, the number of guard checks in N, Acked; Outcome
	KindSync      Kind = 5  // a zk.ReadOption in N; the session's TimeAhead in N, in nanoseconds; More if tenants work
	KindGet       Kind = 6  // Path, Watch; one entry in Nodes
	KindExists    Kind = 7  // Path, Watch; one entry in Nodes, or none
	KindChildren  Kind = 8  // Path, Watch; Names, and the parent in Nodes
	KindACL       Kind = 9  // Path; ACL, one entry in Nodes, the zxid in N
	KindNames     Kind = 10 // Path, After, page size in N; Nodes with only their paths, More
	KindNumbered  Kind = 11 // Path, After, page size in N; Nodes, More
	KindPreceding Kind = 12 // Path, After, page size in N; Nodes with the nearest first, More
	KindWatch     Kind = 13 // Path, Watch, a token or WatchAccess in N; the zxid in N
	KindResume    Kind = 14 // like KindWatch, plus Since; none
	KindOpenView  Kind = 15 // none; the zxid in N
	KindViewGet   Kind = 16 // View, Path; one entry in Nodes
	KindViewNames Kind = 17 // View, Path, After, page size in N; Nodes, More
	KindViewPrev  Kind = 18 // View, Path, After; one entry in Names, or none
	KindViewWalk  Kind = 19 // View, Path, the last path in After, page size in N; Nodes, More
	KindChanges   Kind = 20 // Path, Since, flags in N; Changes, the cursor in N, More, Stale, Opened in Names
	KindTurn      Kind = 21 // Path; none
	KindTenant    Kind = 22 // Path, TENANT/NAME in After, page size in N; Nodes, More. Also see tenants.go
	KindFront     Kind = 23 // Path; a state.Front in More, Names and N

	kinds = KindFront + 1
)

// The flags in the N field of a KindChanges request. They correspond to the
// boolean fields of feed.Query.
const (
	FeedChildren = 1
	FeedWait     = 2
	FeedStale    = 4
)

// WatchAccess is a flag in the N field of a request that sets a persistent
// watch. It asks for EventACL events too.
const WatchAccess = 1

// WatchKind says which events a watch gets.
type WatchKind uint8

// The kinds of watch. The first three correspond to the values of zk.WatchKind
// plus one, because 0 means that a request sets no watch.
const (
	WatchNode         WatchKind = 1
	WatchSubtree      WatchKind = 2
	WatchChildSet     WatchKind = 3
	WatchCreated      WatchKind = 4 // fires on the deletion of the znode whose creation has the token in N
	WatchOnceData     WatchKind = 5 // one-shot watch on a znode that exists
	WatchOnceAbsent   WatchKind = 6 // one-shot watch on a znode that does not exist
	WatchOnceChildren WatchKind = 7 // one-shot watch on the children of a znode that exists

	watchKinds = WatchOnceChildren + 1
)

// Once reports whether the first event ends the watch.
func (k WatchKind) Once() bool { return k >= WatchOnceData }

// hasAccess reports whether a watch of this kind gets EventACL. n is the N
// field of the request that set the watch.
func (k WatchKind) hasAccess(n int64) bool { return k < WatchCreated && n&WatchAccess != 0 }

// Request is what a client sends after its Hello.
type Request struct {
	Kind Kind

	// ID increases with each request of a session. It also identifies the watch
	// or the view that the request opens. For a write, it is the sequence
	// number by which the ensemble detects duplicates.
	ID uint64

	Path, After string // Path is absolute
	N           int64
	View        uint64
	Watch       WatchKind
	Since       state.Zxid // the client has received all events up to this zxid
	Acked       uint64     // the client has received the outcomes of all writes up to this ID
	Ops         []state.Op

	asBytes bool // not sent to the member; see Reply.bytes
}

// Append implements Message.
func (q *Request) Append(b []byte) []byte {
	b = append(b, byte(q.Kind), byte(q.Watch))
	b = appendInts(b, int64(q.ID), q.N, int64(q.View), int64(q.Since), int64(q.Acked))
	return state.AppendOps(codec.AppendString(codec.AppendString(b, q.Path), q.After), q.Ops)
}

func (q *Request) size() int {
	size := headerBytes + len(q.Path) + len(q.After)
	for i := range q.Ops {
		size += len(q.Ops[i].Path) + len(q.Ops[i].Data) + 16
	}
	return size
}

// length returns the exact size of the encoded request.
func (q *Request) length() int {
	var scratch buffer
	defer scratch.release()
	scratch.reserve(q.size())
	return len(q.Append(scratch.b))
}

// ReadRequest decodes a Request.
func ReadRequest(b []byte) (q Request, err error) {
	r := codec.NewReader(b)
	q = Request{
		Kind: Kind(r.Byte()), Watch: WatchKind(r.Byte()), ID: uint64(r.Varint()), N: r.Varint(),
		View: uint64(r.Varint()), Since: state.Zxid(r.Varint()), Acked: uint64(r.Varint()),
		Path: r.String(), After: r.String(),
	}
	var ok bool
	if q.Ops, ok = state.ReadOps(&r); !ok || q.Kind == 0 || q.Kind >= kinds || q.Watch >= watchKinds {
		return q, ErrMalformed
	}
	return q, done(&r)
}

// After the Welcome, each message from a member begins with one of these bytes,
// which gives the message's type.
const (
	tagReply = 1
	tagEvent = 2
	tagEnd   = 3
)

// Node is a znode in a Reply.
type Node struct {
	Path, Data string
	Null       bool
	PathOnly   bool // only Path is set: the znode is unreadable, or its data was left out
	Stat       state.Stat
}

// Reply is the member's response to a Request. If Code is not 0, the request
// has failed and changed nothing. The field N of such a reply is normally 0. If
// the failure was caused by ErrOtherHistory, N holds the numeric value of that
// code.
type Reply struct {
	ID     uint64
	Zxid   state.Zxid // the member has sent all events up to this zxid
	Now    int64      // the ensemble's time, in milliseconds
	Code   state.Code
	Reason string

	N       int64
	More    bool // another page follows
	Nodes   []Node
	Names   []string
	ACL     []state.ACL
	Outcome state.Outcome
	Changes []feed.Change
	Stale   bool

	// bytes holds a znode's data for a caller that needs a byte slice, which
	// saves the copy of converting a string. If the request has asBytes set,
	// the data of the reply's only node is decoded into this field instead of
	// into Node.Data. The field is nil if the data is null.
	bytes []byte
}

// Append implements Message.
func (p *Reply) Append(b []byte) []byte {
	b = appendInts(append(b, tagReply), int64(p.ID), int64(p.Zxid), p.Now, int64(p.Code), p.N)
	b = codec.AppendBool(codec.AppendString(b, p.Reason), p.More)
	b = state.AppendOutcome(state.AppendACL(appendStrings(b, p.Names), p.ACL), &p.Outcome)
	b = codec.AppendUvarint(b, uint64(len(p.Nodes)))
	for i := range p.Nodes {
		n := &p.Nodes[i]
		b = codec.AppendString(codec.AppendString(b, n.Path), n.Data)
		b = state.AppendStat(codec.AppendBool(codec.AppendBool(b, n.Null), n.PathOnly), &n.Stat)
	}
	b = codec.AppendUvarint(codec.AppendBool(b, p.Stale), uint64(len(p.Changes)))
	for i := range p.Changes {
		c := &p.Changes[i]
		b = codec.AppendString(append(appendInts(b, int64(c.Zxid)), byte(c.Kind)), c.Path)
		b = state.AppendStat(codec.AppendString(b, c.Data), &c.Stat)
	}
	return b
}

// Fits reports whether the reply stays within MaxReply. Replies with Names or
// Changes need this check.
func (p *Reply) Fits() bool { return p.size() <= MaxReply }

func (p *Reply) size() int {
	size := 256 // for the other fields
	for _, name := range p.Names {
		size += len(name) + 3
	}
	for i := range p.Changes {
		size += len(p.Changes[i].Path) + len(p.Changes[i].Data) + 128
	}
	for i := range p.Nodes {
		size += p.Nodes[i].Size()
	}
	for i := range p.Outcome.Steps {
		size += len(p.Outcome.Steps[i].Path) + stepBytes
	}
	return size
}

func readReply(r *codec.Reader, asBytes func(id uint64) bool) *Reply {
	p := &Reply{
		ID: uint64(r.Varint()), Zxid: state.Zxid(r.Varint()), Now: r.Varint(), Code: state.Code(r.Int32()),
		N: r.Varint(), Reason: r.String(), More: r.Bool(),
		Names: readStrings(r), ACL: state.DecodeACL(r), Outcome: state.ReadOutcome(r),
	}
	p.Nodes = make([]Node, r.Count(15))
	for i := range p.Nodes {
		path, data := r.String(), r.Bytes()
		p.Nodes[i] = Node{path, "", r.Bool(), r.Bool(), state.ReadStat(r)}
		if n := &p.Nodes[i]; len(p.Nodes) > 1 || n.Null || !asBytes(p.ID) {
			n.Data = string(data)
		} else {
			p.bytes = bytes.Clone(data)
		}
	}
	p.Stale, p.Changes = r.Bool(), make([]feed.Change, r.Count(15))
	for i := range p.Changes {
		p.Changes[i] = feed.Change{
			Zxid: state.Zxid(r.Varint()), Kind: state.ChangeKind(r.Byte()), Path: r.String(), Data: r.String(),
			Stat: state.ReadStat(r),
		}
	}
	return p
}

// Event is a watch event that a member sends to a client.
//
// An Event of type EventSession announces that the session has expired, and
// that End will follow. It belongs to no watch.
type Event struct {
	Watch uint64
	Type  watch.EventType
	Path  string
	Zxid  state.Zxid
}

// Append implements Message.
func (e *Event) Append(b []byte) []byte {
	return codec.AppendString(appendInts(append(b, tagEvent, byte(e.Type)), int64(e.Watch), int64(e.Zxid)), e.Path)
}

// End tells the client that its session is closed or has expired. It is the
// last message on a connection, and the member sends it only after it has
// replied to all writes that it accepted on that connection.
type End struct{}

// Append implements Message.
func (End) Append(b []byte) []byte { return append(b, tagEnd) }

// ReadResponse decodes a message from a member, which is a *Reply, an *Event or
// an End. The result shares no memory with b.
//
// How a reply's data is decoded depends on the request (see Reply.bytes). The
// asBytes callback therefore gets a request's ID, and must return the asBytes
// field of that request.
func ReadResponse(b []byte, asBytes func(id uint64) bool) (m Message, err error) {
	switch r := codec.NewReader(b); r.Byte() {
	case tagReply:
		m = readReply(&r, asBytes)
		return m, done(&r)
	case tagEvent:
		m = &Event{
			Type: watch.EventType(r.Byte()), Watch: uint64(r.Varint()), Zxid: state.Zxid(r.Varint()), Path: r.String(),
		}
		return m, done(&r)
	case tagEnd:
		return End{}, done(&r)
	}
	return nil, ErrMalformed
}

func done(r *codec.Reader) error {
	if err := r.Done(); err != nil {
		return fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	return nil
}

func appendInts(b []byte, ints ...int64) []byte {
	for _, n := range ints {
		b = codec.AppendVarint(b, n)
	}
	return b
}

func appendStrings(b []byte, list []string) []byte {
	b = codec.AppendUvarint(b, uint64(len(list)))
	for _, s := range list {
		b = codec.AppendString(b, s)
	}
	return b
}

// readStrings decodes a list of strings. To save allocations, short strings
// share a block of memory. The blocks are small, because a caller that keeps
// one string keeps its whole block alive.
func readStrings(r *codec.Reader) []string {
	const blockBytes = 256
	list := make([]string, r.Count(1))
	var block strings.Builder
	for i := range list {
		b := r.Bytes()
		if block.Cap()-block.Len() < len(b) {
			block.Reset()
			block.Grow(max(len(b), min(len(b)+r.Len(), blockBytes)))
		}
		block.Write(b)
		list[i] = block.String()[block.Len()-len(b):]
	}
	return list
}
