// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/feed"
	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/watch"
)

// Version is the version of this protocol. It is the first byte of a Hello, and
// of a Welcome. Both ends also speak oldVersion.
const Version = 2

// Limits on the length of a message, in bytes.
const (
	MaxHello   = 2 * state.MaxIdentityBytes
	MaxRequest = state.MaxEntryBytes // on every member; see requestLimit
	MaxReply   = 64 << 20
)

// requestLimit returns the length of the longest request to a member whose
// Welcome has these limits. For earlier releases that is always MaxRequest.
func requestLimit(l session.Limits) int {
	return max(min(l.ValueSize, state.MaxValue)+512<<10, MaxRequest)
}

// Message is anything that a Conn sends.
type Message interface{ Append(b []byte) []byte }

// sizeOf returns about how many bytes a message's frame takes. Too few only cost a copy.
func sizeOf(m Message) int {
	if m, ok := m.(interface{ size() int }); ok {
		return m.size()
	}
	return headerBytes
}

// ErrVersion means that a Hello is in a version that this release does not know.
var ErrVersion = errors.New("the client speaks a newer protocol than this member")

// ErrMalformed means that the other end does not follow the protocol.
var ErrMalformed = errors.New("malformed message")

// Hello opens a session, or attaches one if Session is not 0.
type Hello struct {
	Old      bool       // it is in oldVersion, without the next two fields
	Ensemble string     // the id of the client's; "" if it knows none
	Seen     state.Zxid // the newest that the session has seen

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
	if h.Old {
		b = append(b, oldVersion)
	} else {
		b = appendInts(codec.AppendString(append(b, Version), h.Ensemble), int64(h.Seen))
	}
	b = appendInts(b, int64(h.Session), int64(h.Timeout), int64(h.MaxEphemerals), int64(h.MaxWatches))
	return appendStrings(codec.AppendString(codec.AppendString(b, h.Password), h.Name), h.Digests)
}

// ReadHello decodes a Hello.
func ReadHello(b []byte) (Hello, error) {
	r := codec.NewReader(b)
	var h Hello
	switch v := r.Byte(); {
	case v == Version:
		h.Ensemble, h.Seen = r.String(), state.Zxid(r.Varint())
	case v == oldVersion:
		h.Old = true
	case r.Err() == nil:
		return h, ErrVersion
	}
	h.Session, h.Timeout = state.SessionID(r.Varint()), time.Duration(r.Varint())
	h.MaxEphemerals, h.MaxWatches = int(r.Int32()), int(r.Int32())
	h.Password, h.Name, h.Digests = r.String(), r.String(), readStrings(&r)
	return h, done(&r)
}

// Ensemble is what a member says of its ensemble.
type Ensemble struct {
	ID     string
	Format uint64 // of its state
}

// Welcome answers a Hello. If Code is not 0, only the first four fields have a
// meaning.
type Welcome struct {
	Old      bool // it is in oldVersion, without Ensemble and Members
	Ensemble Ensemble
	Code     state.Code
	Reason   string

	Session         state.SessionID
	Password        string
	Timeout, Margin time.Duration
	Lease           time.Duration // left on the member's own lease
	Identities      []state.Identity
	Members         []string // where clients reach some of them

	session.Limits // that the session has on this member

	// LastWrite is the ID of the session's newest write that was applied. No
	// later one can be applied any more, unless the client sends it again.
	LastWrite uint64

	Zxid state.Zxid
	Now  int64 // the ensemble's time, in milliseconds
}

// Append implements Message.
func (w *Welcome) Append(b []byte) []byte {
	if !w.Old {
		b = codec.AppendUvarint(codec.AppendString(append(b, Version), w.Ensemble.ID), w.Ensemble.Format)
		b = appendStrings(b, w.Members)
	}
	b = codec.AppendString(appendInts(b, int64(w.Code)), w.Reason)
	b = appendInts(b, int64(w.Session), int64(w.Timeout), int64(w.Margin), int64(w.Lease),
		int64(w.Ephemerals), int64(w.Watches), int64(w.TxnOps), int64(w.ValueSize), int64(w.WatchBuffer),
		int64(w.LastWrite), int64(w.Zxid), w.Now)
	return state.AppendIdentities(codec.AppendString(b, w.Password), w.Identities)
}

// maxWatchBuffer bounds what a Welcome can make the client allocate for a watch.
const maxWatchBuffer = 1 << 20

// ReadWelcome decodes a Welcome.
func ReadWelcome(b []byte) (Welcome, error) {
	r := codec.NewReader(b)
	var e Ensemble
	var members []string
	old := len(b) == 0 || b[0] != Version // an old Welcome begins with a code, and no code is positive
	if !old {
		r.Byte()
		e, members = Ensemble{r.String(), r.Uvarint()}, readStrings(&r)
	}
	w := Welcome{
		Old: old, Ensemble: e, Members: members,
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

// readLimit brings a limit within the range of an int on any platform.
func readLimit(r *codec.Reader) int { return int(min(max(r.Varint(), 0), 1<<31-1)) }

// Kind says what a Request asks for.
type Kind uint8

// The kinds of request. Each comment names the fields that the request uses,
// and then those of its reply.
const (
	KindRenew     Kind = 1  // the lease in N, Stale, new members in Names; More if it is not the last
	KindClose     Kind = 2  // the member answers with End
	KindRelease   Kind = 3  // ends the watch, view or wait that ID began; no reply
	KindWrite     Kind = 4  // Ops, of which N are guards, Acked; Outcome
	KindSync      Kind = 5  // N is a zk.ReadOption
	KindGet       Kind = 6  // Path, Watch; one of Nodes
	KindExists    Kind = 7  // Path, Watch; one of Nodes, or none
	KindChildren  Kind = 8  // Path, Watch; Names, and the parent in Nodes
	KindACL       Kind = 9  // Path; ACL, one of Nodes, and the zxid in N
	KindNames     Kind = 10 // Path, After, at most N; the paths of Nodes, More
	KindNumbered  Kind = 11 // Path, After, at most N; Nodes, More
	KindPreceding Kind = 12 // Path, After, at most N; Nodes from the nearest on, More
	KindWatch     Kind = 13 // Path, Watch, a token or WatchAccess in N; the zxid in N
	KindResume    Kind = 14 // as KindWatch, with Since
	KindOpenView  Kind = 15 // the zxid in N
	KindViewGet   Kind = 16 // View, Path; one of Nodes
	KindViewNames Kind = 17 // View, Path, After, at most N; Nodes, More
	KindViewPrev  Kind = 18 // View, Path, After; one of Names, or none
	KindViewWalk  Kind = 19 // View, Path, the last path in After, at most N; Nodes, More
	KindChanges   Kind = 20 // Path, Since, flags in N; Changes, the cursor in N, More, Stale
	KindTurn      Kind = 21 // Path; not in oldVersion

	kinds = KindTurn + 1
)

// The flags of KindChanges, which are the fields of feed.Query.
const (
	FeedChildren = 1
	FeedWait     = 2
	FeedStale    = 4
)

// WatchAccess is the flag of a persistent watch that gets EventACL. Members up to
// release 99c02c43 ignore it.
const WatchAccess = 1

// WatchKind says which events a watch gets.
type WatchKind uint8

// The first three are zk's kinds of watch, plus one.
const (
	WatchNode         WatchKind = 1
	WatchSubtree      WatchKind = 2
	WatchChildSet     WatchKind = 3
	WatchCreated      WatchKind = 4 // the deletion of the znode with a certain token
	WatchOnceData     WatchKind = 5 // of a znode that exists
	WatchOnceAbsent   WatchKind = 6 // of one that does not
	WatchOnceChildren WatchKind = 7 // of the children of one that exists

	watchKinds = WatchOnceChildren + 1
)

// Once reports whether the first event ends the watch.
func (k WatchKind) Once() bool { return k >= WatchOnceData }

// hasAccess reports whether a watch of this kind gets EventACL, if n is its request's N.
func (k WatchKind) hasAccess(n int64) bool { return k < WatchCreated && n&WatchAccess != 0 }

// Request is what a client sends after its Hello.
type Request struct {
	Kind Kind

	// ID grows with each request of a session. It also names the watch or the
	// view that the request opens, and it is the number of a write.
	ID uint64

	Path, After string // Path is absolute
	N           int64
	View        uint64
	Watch       WatchKind
	Since       state.Zxid // the client has all events up to here
	Acked       uint64     // the client has the outcomes of all writes up to here
	Ops         []state.Op

	asBytes bool // is not sent; see Reply.bytes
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

// length returns exactly how many bytes Append adds.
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

// The first byte of what a member sends after its Welcome.
const (
	tagReply = 1
	tagEvent = 2
	tagEnd   = 3
)

// Node is a znode in a Reply.
type Node struct {
	Path, Data string
	Null       bool
	PathOnly   bool // the session may not read it, or the page had no room for it
	Stat       state.Stat
}

// Reply answers a Request. If Code is not 0, the request has changed nothing. N
// is then ErrOtherHistory if that is the cause, and else 0.
type Reply struct {
	ID     uint64
	Zxid   state.Zxid // the member has sent all events up to here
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

	// bytes takes the place of the Data of the only node, if the request has asBytes.
	// A caller that got a string would have to copy it once more. Null data is nil.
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

// Fits reports whether a reply of Names or Changes stays within MaxReply.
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

// Event is an event of a watch. An EventSession belongs to no watch, so clients up to
// release 171ec3c4 ignore it. It says that the session has expired, and that End follows.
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

// End says that the session is closed or has expired. It is the last message,
// and the member has answered all writes that it took from this connection.
type End struct{}

// Append implements Message.
func (End) Append(b []byte) []byte { return append(b, tagEnd) }

// ReadResponse decodes a *Reply, an *Event or an End, which does not refer to b.
// asBytes returns that field of the request with an ID.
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

// readStrings lets short strings share an allocation. It is small, because a caller
// that keeps one string keeps all of it.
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
