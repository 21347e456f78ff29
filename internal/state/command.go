// SPDX-License-Identifier: Apache-2.0

package state

import (
	"errors"
	"slices"
	"unsafe"

	"github.com/zk/zk/internal/util/codec"
)

// A command is the payload of a log entry. Its first byte gives its kind, and
// its second byte is commandVersion. There are two kinds:
//
//   - A batch holds requests from one member. Batches are numbered, so that
//     each takes effect exactly once.
//   - An epoch is the first command that a new leader writes.
const (
	commandBatch = 1
	CommandEpoch = 2

	// commandVersion is the version of the encoding of stamps and commands. It
	// is the same in all data formats (see NewestFormat).
	commandVersion = 1
)

// These constants limit the contents of one log entry. A member packs many
// requests into one entry, so that they share one fsync (D9).
const (
	MaxBatchRequests = 512
	MaxBatchBytes    = 256 << 10 // a larger request gets a log entry of its own
	MaxEntryBytes    = 2 << 20
	MaxSessionName   = 256
	MaxMemberID      = 128

	// MaxValue is the highest limit that can be configured for the size of a
	// znode's data. Every client can read such a value, because clients of all
	// releases accept replies of up to twice MaxValue.
	//
	// MaxLargeEntryBytes is the maximum size of a log entry that holds a single
	// transaction, from formatLarge on.
	MaxValue           = 32 << 20
	MaxLargeEntryBytes = MaxValue + 1<<20
)

// IsTxn reports whether an encoded request is a transaction.
func IsTxn(raw []byte) bool {
	kind := kindOf(raw)
	return kind == ReqTxn || kind == ReqLocal || kind == ReqNumbered
}

// WritesTree reports whether an encoded request is a transaction, or uploads or
// restores a backup.
func WritesTree(raw []byte) bool { return IsTxn(raw) || kindOf(raw) == ReqPart || Restores(raw) }

// kindOf returns the kind of an encoded request, or 0 if it is empty.
func kindOf(raw []byte) RequestKind {
	if len(raw) == 0 {
		return 0
	}
	return RequestKind(raw[0] &^ (byte(Wide) | tenDigitsBit))
}

// ErrFormat is wrapped by every error that reports data in a format that only a
// newer release can read.
var ErrFormat = errors.New("unknown format: a newer release of this module is needed")

// Stamp holds the time and the settings that the leader attaches to a command
// when it proposes the command. All members apply the command with these values
// instead of their own, so they get the same result. The stamp is stored in the
// Extensions field of raft's log entry.
type Stamp struct {
	Now    int64  // the ensemble's time, in Unix milliseconds
	Quota  bool   // whether hard quotas are enforced (DM-74)
	NoTTL  bool   // whether the creation of TTL znodes is rejected (DM-20)
	Format uint64 // the newest data format that all members support

	// Check is the leader's most recent checkpoint. A member that had a
	// different digest at that zxid has diverged, and stops.
	Check Checkpoint

	// Ahead and ClockStep are encoded only from formatClockSteps on.
	//
	// The Ahead field compares the stamp's time with the voters' clocks. It is
	// the number of milliseconds by which the stamp's time is later than the
	// fastest of those clocks, or 0 if the difference is small enough to be
	// drift.
	//
	// The ClockStep field describes the most recent jump of the timestamps
	// under this leader. The leader repeats it in every stamp until the state
	// has recorded it.
	Ahead     int64
	ClockStep ClockStep

	Term uint64 // the raft term of the log entry; not encoded
}

// Checkpoint is the digest of the tree after the request with the given zxid
// was applied. Members compare checkpoints to detect that they have diverged.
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
	if s.Format >= formatClockSteps {
		b = s.ClockStep.append(codec.AppendVarint(b, s.Ahead))
	}
	return b
}

// ReadStamp decodes a stamp. The error matches ErrFormat if the stamp is in a
// format that only a newer release can read.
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
	if s.Format >= formatClockSteps {
		s.Ahead, s.ClockStep = r.Varint(), readClockStep(&r)
	}
	return s, r.Done()
}

// Batch is a group of requests that one member, called the origin, submits as a
// single log entry. Each incarnation of a member, meaning each start of it,
// numbers its batches consecutively. The state applies each number only once
// and in order, so a member can safely resend a batch (P3, P4).
type Batch struct {
	Origin      string
	Incarnation uint64
	Number      uint64
	Acked       uint64 // the origin has received the results of all batches up to this number
	Requests    [][]byte
	Joined      Zxid // when the origin joined the ensemble (see State.Joined); encoded only if it is not 0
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

// ReadBatch decodes a batch. The requests in it remain encoded, and share their
// memory with b.
//
// If a request in a batch cannot be decoded, it fails in the same way on every
// member. A malicious batch therefore cannot stop the ensemble.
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

// Member is what the state records about a member, in addition to what raft's
// configuration says about it.
type Member struct {
	ID      string
	Storage string // the random ID of its data directory; a new ID reveals a wiped member (D18)
	Addr    string // the address that it last announced
	Removed bool   // whether it was removed from the configuration
	Client  string // the address that it last announced for serving clients
}

// AppendMember encodes a member.
func AppendMember(b []byte, m Member) []byte {
	b = codec.AppendString(b, m.ID)
	b = codec.AppendString(b, m.Storage)
	b = codec.AppendString(b, m.Addr)
	b = codec.AppendBool(b, m.Removed)
	return codec.AppendString(b, m.Client)
}

// ReadMember decodes a member that AppendMember has encoded.
func ReadMember(r *codec.Reader) Member {
	return Member{r.String(), r.String(), r.String(), r.Bool(), r.String()}
}

// Epoch is the first command that each new leader writes to the log. The very
// first epoch of an ensemble also fixes the ensemble's ID and the IDs of its
// members' data directories.
type Epoch struct {
	Cluster  string
	Members  []Member
	Recovery *Recovery // set only if this epoch recovers the ensemble from a lost quorum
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

// ReadEpoch decodes an epoch that AppendEpoch has encoded.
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

// These are the kinds of request.
const (
	ReqTxn      RequestKind = iota + 1
	ReqOpen                 // opens a session
	ReqClose                // closes a session; sent by its owner
	ReqExpire               // expires a session; sent by the leader
	ReqKill                 // marks a session so that it will expire; sent for an operator
	ReqAttach               // takes over a session, on the same member or on another
	ReqAuth                 // adds identities to a session
	ReqReap                 // deletes one expired container or TTL znode; sent by the leader
	ReqMember               // records a member's address and the ID of its data directory
	ReqClients              // records the address at which the sender serves clients
	ReqPart                 // uploads the next part of a backup
	ReqRestore              // restores the backup whose parts have been uploaded
	ReqAbandon              // discards the uploaded parts of a backup
	ReqLocal                // is a transaction of a local session, which the state has no record of
	ReqNumbered             // is a client's numbered transaction, which takes effect at most once
	ReqRelease              // confirms that an owner no longer relies on a session's lease
	ReqSweep                // deletes many expired containers or TTL znodes; sent by the leader
)

// tenDigitsBit is the bit of a request's first byte that encodes
// Request.TenDigits.
const tenDigitsBit = 1 << 6

// Request is one write to the state, such as a transaction, a change to a
// session, or a change to a member's record. Kind determines which of the other
// fields are used. Where the comment of a field lists kinds, only those kinds
// use the field.
type Request struct {
	Kind       RequestKind
	Bounds     Bounds
	Session    SessionID // for ReqOpen, the ID of the local session to upgrade, or 0 for a new session
	AttachZxid Zxid      // the session's AttachZxid, as far as the sender knows

	Ops   []Op   // ReqTxn, ReqLocal, ReqNumbered
	Acked uint64 // ReqNumbered: the client has received all outcomes up to this number

	// TenDigits makes a sequential create fail if its sequence number would
	// have more than ten digits. It is set for ZooKeeper clients, which would
	// misread such a number.
	TenDigits bool

	Timeout  int64 // ReqOpen, ReqAttach: milliseconds
	Password string
	Name     string
	IDs      []Identity // ReqOpen, ReqAttach, ReqAuth, ReqLocal
	Limit    int64      // ReqOpen: how many ephemerals the session may own
	Holder   Holder     // ReqOpen, ReqAttach

	Term  uint64 // ReqExpire, ReqReap, ReqSweep: the term of the leader that sent the request
	Path  string // ReqReap
	Token Token  // ReqReap
	Sweep Sweep  // ReqSweep

	Member Member // ReqMember
	Addr   string // ReqClients

	Restore uint64 // ReqPart, ReqRestore, ReqAbandon: the ID of the restore

	// Number is the index of the part for ReqPart, the total number of parts
	// for ReqRestore, and the client's number for the transaction for
	// ReqNumbered.
	Number uint64

	Data string // ReqPart
}

// AppendRequest encodes a request.
func AppendRequest(b []byte, q *Request) []byte {
	b = codec.AppendByte(b, byte(q.Kind)|byte(q.Bounds))
	if q.TenDigits {
		b[len(b)-1] |= tenDigitsBit
	}
	b = codec.AppendUvarint(b, uint64(q.Session))
	// These two requests have no use for AttachZxid, so its place carries
	// Holder. Earlier formats ignore the value.
	if q.Kind == ReqOpen || q.Kind == ReqAttach {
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

// borrow converts b to a string without copying it. The caller must never
// modify b afterwards.
func borrow(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// readOps decodes the operations of a transaction. It reuses the slice room for
// the result if room is large enough.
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

// ReadRequest decodes a request. It reports false if b is malformed.
//
// To avoid copying, the data of the operations shares its memory with b, and so
// do the paths of operations on existing znodes, such as Set. This is safe
// because b is part of a log entry, which never changes. The data is copied
// when it is stored in a znode.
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
