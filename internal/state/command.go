// SPDX-License-Identifier: Apache-2.0

package state

import (
	"errors"
	"slices"
	"unsafe"

	"github.com/zk/zk/internal/codec"
)

// What a log entry holds. The first byte says which kind of command it is, the
// second the format version.
//
//	batch: requests of one member, numbered, so that each takes effect exactly once
//	epoch: the first command of each leadership
const (
	commandBatch = 1
	CommandEpoch = 2

	// commandVersion is the format of stamps and commands themselves, which all
	// formats share.
	commandVersion = 1
)

// These bound one log entry. A member packs many requests into it, so that they
// share one fsync (D9).
const (
	MaxBatchRequests = 512
	MaxBatchBytes    = 256 << 10 // a larger request travels alone
	MaxEntryBytes    = 2 << 20
	MaxSessionName   = 256
	MaxMemberID      = 128

	// From FormatLarge on, an entry with a single transaction may have
	// MaxLargeEntryBytes. Clients of every release take a reply of twice MaxValue.
	MaxValue           = 32 << 20
	MaxLargeEntryBytes = MaxValue + 1<<20
)

// IsTxn reports whether a request is a transaction.
func IsTxn(raw []byte) bool {
	kind := kindOf(raw)
	return kind == ReqTxn || kind == ReqLocal || kind == ReqNumbered
}

// kindOf returns the kind of an encoded request, or 0 if it is empty.
func kindOf(raw []byte) RequestKind {
	if len(raw) == 0 {
		return 0
	}
	return RequestKind(raw[0] &^ (byte(Wide) | tenDigitsBit))
}

// ErrFormat is wrapped by the errors about data that a newer release has
// written.
var ErrFormat = errors.New("unknown format: a newer release of this module is needed")

// Stamp is what the leader adds to a command when it proposes it; it rides in raft's Extensions.
type Stamp struct {
	Now    int64      // milliseconds
	Quota  bool       // hard quotas are enforced (DM-74)
	NoTTL  bool       // TTL znodes are refused (DM-20)
	Format uint64     // the newest format that all members know
	Check  Checkpoint // the leader's newest: members with another digest at that zxid stop

	// These need FormatClockSteps.
	Ahead     int64     // how far Now is ahead of the voters' fastest clock; 0 unless it is more than drift
	ClockStep ClockStep // the leadership's last, until the state has it

	Term uint64 // of the log entry; not encoded
}

// Checkpoint is the tree's digest after a certain request.
type Checkpoint struct {
	Zxid Zxid
	Sum  uint64
}

const (
	stampQuota = 1 << iota
	stampNoTTL
)

// AppendStamp encodes a stamp.
func AppendStamp(b []byte, s Stamp) []byte {
	var flags byte
	if s.Quota {
		flags |= stampQuota
	}
	if s.NoTTL {
		flags |= stampNoTTL
	}
	b = codec.AppendByte(b, commandVersion)
	b = codec.AppendVarint(b, s.Now)
	b = codec.AppendByte(b, flags)
	b = codec.AppendUvarint(b, s.Format)
	b = codec.AppendVarint(b, int64(s.Check.Zxid))
	b = codec.AppendUint64(b, s.Check.Sum)
	if s.Format >= FormatClockSteps {
		b = s.ClockStep.append(codec.AppendVarint(b, s.Ahead))
	}
	return b
}

// ReadStamp decodes one. ErrFormat is in the error of one that a newer release has made.
func ReadStamp(b []byte) (s Stamp, err error) {
	r := codec.NewReader(b)
	if v := r.Byte(); r.Err() == nil && v != commandVersion {
		return s, ErrFormat
	}
	s.Now = r.Varint()
	flags := r.Byte()
	s.Quota, s.NoTTL = flags&stampQuota != 0, flags&stampNoTTL != 0
	s.Format = r.Uvarint()
	s.Check = Checkpoint{Zxid(r.Varint()), r.Uint64()}
	if s.Format > NewestFormat {
		return s, ErrFormat
	}
	if s.Format >= FormatClockSteps {
		s.Ahead, s.ClockStep = r.Varint(), readClockStep(&r)
	}
	return s, r.Done()
}

// Batch is a batch of requests from one member. Batches are numbered per origin,
// which is one incarnation of a member. The state applies each number once and
// in order, so a batch can safely be sent again (P3, P4).
type Batch struct {
	Origin      string
	Incarnation uint64
	Number      uint64
	Acked       uint64 // the origin has the results of all batches up to this one
	Requests    [][]byte
	Joined      Zxid // the origin's stay in the ensemble, from State.Joined; encoded unless it is 0
}

// AppendBatch encodes a batch.
func AppendBatch(b []byte, f *Batch) []byte {
	b = append(b, commandBatch, commandVersion)
	b = codec.AppendString(b, f.Origin)
	b = codec.AppendUvarint(b, f.Incarnation)
	b = codec.AppendUvarint(b, f.Number)
	b = codec.AppendUvarint(b, f.Acked)
	b = codec.AppendUvarint(b, uint64(len(f.Requests)))
	for _, q := range f.Requests {
		b = codec.AppendBytes(b, q)
	}
	if f.Joined != 0 {
		b = codec.AppendVarint(b, int64(f.Joined))
	}
	return b
}

// ReadBatch decodes all but the requests, which alias b.
func ReadBatch(b []byte) (f Batch, err error) {
	r := codec.NewReader(b)
	if kind, v := r.Byte(), r.Byte(); r.Err() == nil && (kind != commandBatch || v != commandVersion) {
		return f, ErrFormat
	}
	f.Origin, f.Incarnation, f.Number, f.Acked = r.String(), r.Uvarint(), r.Uvarint(), r.Uvarint()
	n := r.Count(1)
	if n > MaxBatchRequests {
		return f, errors.New("batch of too many requests")
	}
	f.Requests = make([][]byte, 0, n)
	for range n {
		f.Requests = append(f.Requests, r.Bytes())
	}
	if r.Len() > 0 {
		f.Joined = Zxid(r.Varint())
		if f.Joined <= 0 {
			return f, codec.ErrMalformed
		}
	}
	return f, r.Done()
}

// Member is what the state knows of a member besides raft's configuration.
type Member struct {
	ID      string
	Storage string // random id of its data directory, which reveals a wiped member (D18)
	Addr    string // what it last announced
	Removed bool   // it left the configuration
	Client  string // where it serves clients, as it last said
}

// AppendMember encodes a member.
func AppendMember(b []byte, m Member) []byte {
	b = codec.AppendString(b, m.ID)
	b = codec.AppendString(b, m.Storage)
	b = codec.AppendString(b, m.Addr)
	b = codec.AppendBool(b, m.Removed)
	return codec.AppendString(b, m.Client)
}

// ReadMember decodes one.
func ReadMember(r *codec.Reader) Member {
	return Member{r.String(), r.String(), r.String(), r.Bool(), r.String()}
}

// Epoch opens a leadership. The first one ever fixes the ensemble's id and its members' storage ids.
type Epoch struct {
	Cluster  string
	Members  []Member
	Recovery *Recovery // nil unless survivors begin a new generation with it
}

// AppendEpoch encodes an epoch.
func AppendEpoch(b []byte, e *Epoch) []byte {
	b = append(b, CommandEpoch, commandVersion)
	b = codec.AppendString(b, e.Cluster)
	b = codec.AppendUvarint(b, uint64(len(e.Members)))
	for _, m := range e.Members {
		b = AppendMember(b, m)
	}
	return e.Recovery.append(b)
}

// ReadEpoch decodes one.
func ReadEpoch(b []byte) (e Epoch, err error) {
	r := codec.NewReader(b)
	if kind, v := r.Byte(), r.Byte(); r.Err() == nil && (kind != CommandEpoch || v != commandVersion) {
		return e, ErrFormat
	}
	e.Cluster = r.String()
	e.Members = make([]Member, 0, r.Count(5))
	for range cap(e.Members) {
		e.Members = append(e.Members, ReadMember(&r))
	}
	e.Recovery = readRecovery(&r)
	return e, r.Done()
}

// RequestKind says what a request asks for.
type RequestKind uint8

// The requests.
const (
	ReqTxn      RequestKind = iota + 1
	ReqOpen                 // a session
	ReqClose                // by its owner
	ReqExpire               // by the leader
	ReqKill                 // by an operator: it will be expired
	ReqAttach               // take a session over, here or elsewhere
	ReqAuth                 // add identities to a session
	ReqReap                 // a container or a TTL znode, by the leader
	ReqMember               // record a member's storage id and address
	ReqClients              // record where the member that asks serves clients
	ReqPart                 // one part of a backup, in order
	ReqRestore              // restore the backup from the parts before
	ReqAbandon              // forget those parts
	ReqLocal                // a transaction of a local session
	ReqNumbered             // a client's transaction, which takes effect at most once
	ReqRelease              // an owner's lease has ended
	ReqSweep                // many containers or TTL znodes, by the leader
)

// tenDigitsBit stands for Request.TenDigits in a request's first byte.
const tenDigitsBit = 1 << 6

// Request is one write: a transaction, or a change to a session or to the list of members.
type Request struct {
	Kind       RequestKind
	Bounds     Bounds
	Session    SessionID // ReqOpen: the id of a local session, or 0 for a new one
	AttachZxid Zxid      // the session's, as the sender knows it

	Ops   []Op   // ReqTxn, ReqLocal, ReqNumbered
	Acked uint64 // ReqNumbered: the client has the outcomes up to this number

	// TenDigits refuses a longer sequence number, which the client would misread.
	TenDigits bool

	Timeout  int64 // ReqOpen, ReqAttach: milliseconds
	Password string
	Name     string
	IDs      []Identity // ReqOpen, ReqAttach, ReqAuth, ReqLocal
	Limit    int64      // ReqOpen: ephemerals the session may own
	Holder   Holder     // ReqOpen, ReqAttach

	Term  uint64 // ReqExpire, ReqReap, ReqSweep: the leadership that asks
	Path  string // ReqReap
	Token Token  // ReqReap
	Sweep Sweep  // ReqSweep

	Member Member // ReqMember
	Addr   string // ReqClients

	Restore uint64 // ReqPart, ReqRestore, ReqAbandon: which one
	Number  uint64 // ReqPart: of parts before it; ReqRestore: of all; ReqNumbered: its own
	Data    string // ReqPart
}

// AppendRequest encodes a request.
func AppendRequest(b []byte, q *Request) []byte {
	b = codec.AppendByte(b, byte(q.Kind)|byte(q.Bounds))
	if q.TenDigits {
		b[len(b)-1] |= tenDigitsBit
	}
	b = codec.AppendUvarint(b, uint64(q.Session))
	if q.Kind == ReqOpen || q.Kind == ReqAttach { // earlier formats ignore this field in these two requests
		b = codec.AppendUvarint(b, uint64(q.Holder))
	} else {
		b = codec.AppendUvarint(b, uint64(q.AttachZxid))
	}
	switch q.Kind {
	case ReqTxn:
		b = AppendOps(b, q.Ops)
	case ReqNumbered:
		b = AppendOps(codec.AppendUvarint(codec.AppendUvarint(b, q.Number), q.Acked), q.Ops)
	case ReqLocal:
		b = AppendOps(AppendIdentities(b, q.IDs), q.Ops)
	case ReqOpen, ReqAttach:
		b = codec.AppendVarint(b, q.Timeout)
		b = codec.AppendString(b, q.Password)
		b = codec.AppendString(b, q.Name)
		b = AppendIdentities(b, q.IDs)
		b = codec.AppendVarint(b, q.Limit)
	case ReqAuth:
		b = AppendIdentities(b, q.IDs)
	case ReqExpire:
		b = codec.AppendUvarint(b, q.Term)
	case ReqReap:
		b = codec.AppendUvarint(b, q.Term)
		b = codec.AppendString(b, q.Path)
		b = codec.AppendVarint(b, int64(q.Token))
	case ReqSweep:
		b = codec.AppendByte(codec.AppendUvarint(b, q.Term), byte(q.Sweep.Class))
		b = codec.AppendVarint(codec.AppendVarint(b, q.Sweep.Since), q.Sweep.Before)
	case ReqMember:
		b = AppendMember(b, q.Member)
	case ReqClients:
		b = codec.AppendString(b, q.Addr)
	case ReqPart, ReqRestore, ReqAbandon:
		b = codec.AppendUint64(b, q.Restore)
		b = codec.AppendUvarint(b, q.Number)
		b = codec.AppendString(b, q.Data)
	}
	return b
}

// AppendOps encodes the steps of a transaction.
func AppendOps(b []byte, ops []Op) []byte {
	size := 0
	for i := range ops {
		size += len(ops[i].Path) + len(ops[i].Data) + 16
	}
	b = codec.AppendUvarint(slices.Grow(b, size), uint64(len(ops)))
	for i := range ops {
		b = appendOp(b, &ops[i])
	}
	return b
}

// ReadOps decodes the steps of a transaction. It reports false if they are
// malformed.
func ReadOps(r *codec.Reader) ([]Op, bool) {
	return readOps(r, []Op{}, func(b []byte) string { return string(b) })
}

// borrow returns b as a string without a copy, so b must never change.
func borrow(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// readOps decodes into room, if that is large enough.
func readOps(r *codec.Reader, room []Op, toString func([]byte) string) ([]Op, bool) {
	n := r.Count(2)
	ops := slices.Grow(room[:0], n)[:n]
	for i := range ops {
		if !readOp(r, &ops[i], toString) {
			return ops[:i], false
		}
	}
	return ops, true
}

// ReadRequest decodes a request. It reports false if b is malformed. The data
// of its operations and the paths of sets alias b, as requests alias their log
// entry, which never changes. A znode stores a copy.
func ReadRequest(b []byte) (Request, bool) { return readRequest(b, []Op{}) }

func readRequest(b []byte, room []Op) (q Request, ok bool) {
	r := codec.NewReader(b)
	first := r.Byte()
	q.Kind, q.Bounds, q.TenDigits = kindOf(b), Bounds(first)&Wide, first&tenDigitsBit != 0
	q.Session, q.AttachZxid = SessionID(r.Uvarint()), Zxid(r.Uvarint())
	switch q.Kind {
	case ReqTxn, ReqLocal, ReqNumbered:
		switch q.Kind {
		case ReqLocal:
			q.IDs = ReadIdentities(&r)
		case ReqNumbered:
			q.Number, q.Acked = r.Uvarint(), r.Uvarint()
		}
		if q.Ops, ok = readOps(&r, room, borrow); !ok {
			return q, false
		}
	case ReqOpen, ReqAttach:
		if q.AttachZxid == Zxid(HolderMember) || q.AttachZxid == Zxid(HolderClient) {
			q.Holder = Holder(q.AttachZxid)
		}
		q.AttachZxid = 0
		q.Timeout, q.Password, q.Name = r.Varint(), r.String(), r.String()
		q.IDs = ReadIdentities(&r)
		q.Limit = r.Varint()
		if q.Timeout <= 0 || q.Limit < 0 {
			return q, false
		}
	case ReqAuth:
		q.IDs = ReadIdentities(&r)
	case ReqClose, ReqKill, ReqRelease:
	case ReqExpire:
		q.Term = r.Uvarint()
	case ReqReap:
		q.Term, q.Path, q.Token = r.Uvarint(), r.String(), Token(r.Varint())
	case ReqSweep:
		q.Term, q.Sweep = r.Uvarint(), Sweep{Expiring(r.Byte()), r.Varint(), r.Varint()}
		if q.Sweep.Class >= ExpiringClasses {
			return q, false
		}
	case ReqMember:
		q.Member = ReadMember(&r)
	case ReqClients:
		q.Addr = r.String()
	case ReqPart, ReqRestore, ReqAbandon:
		q.Restore, q.Number, q.Data = r.Uint64(), r.Uvarint(), r.String()
	default:
		return q, false
	}
	return q, r.Done() == nil
}
