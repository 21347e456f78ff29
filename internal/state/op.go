// SPDX-License-Identifier: Apache-2.0

package state

import (
	"slices"
	"strconv"

	"github.com/zk/zk/internal/util/codec"
)

// Zxid is a transaction ID, which gives the position of a write in the order of
// all writes of the ensemble. It comes from a counter in the replicated state,
// and every write request consumes one, even if the request fails. Zxids never
// repeat and never decrease, not even after a restore from a backup.
type Zxid int64

// String formats the zxid as ZooKeeper does: "0x" followed by lower-case hex
// digits.
func (z Zxid) String() string { return "0x" + strconv.FormatUint(uint64(z), 16) }

// Token is the zxid at which a znode was created. It serves as a fencing token,
// because it strictly increases from one holder of a lock to the next.
type Token int64

// SessionID identifies a session. The ID of a session is never 0, and the
// ensemble never reuses it.
type SessionID int64

// String formats the ID as ZooKeeper does: "0x" followed by lower-case hex
// digits.
func (id SessionID) String() string { return "0x" + strconv.FormatUint(uint64(id), 16) }

// CreateMode is a set of properties of a znode to be created.
type CreateMode uint16

// Modes can be combined, as in Ephemeral|Sequential|Parents. Container can be
// combined only with Parents.
//
// Parents creates any missing parents of the znode in the same transaction.
// Like containers, these parents are deleted after they have lost their last
// child, unless their data or ACL has been set in the meantime.
const (
	Persistent CreateMode = 0
	Ephemeral  CreateMode = 1 << (iota - 1) // deleted when its session ends
	Sequential                              // the parent's counter is appended to the name
	Container                               // deleted once it has lost its last child
	Parents                                 // missing parents are created
)

// String returns the names of the mode's flags, as in "ephemeral|sequential".
func (m CreateMode) String() string {
	s := ""
	for _, n := range [...]struct {
		bit  CreateMode
		name string
	}{{Ephemeral, "ephemeral"}, {Sequential, "sequential"}, {Container, "container"}, {Parents, "parents"}} {
		if m&n.bit != 0 {
			if s != "" {
				s += "|"
			}
			s += n.name
			m &^= n.bit
		}
	}
	switch {
	case m != 0:
		return "mode " + strconv.Itoa(int(m))
	case s == "":
		return "persistent"
	}
	return s
}

// AnyVersion can be passed as the expected version of a znode to skip the
// version check.
const AnyVersion int32 = -1

// maxTTL is the longest time to live, 2^40-1 ms (DM-19).
const maxTTL = 1<<40 - 1

// Cmp is a comparison operator, with which a transaction compares a znode's
// number of children with a given number.
type Cmp uint8

// These are the comparisons that a CheckChildren operation can make.
const (
	Less Cmp = iota
	LessEq
	Equal
	GreaterEq
	Greater
)

// String returns the operator's symbol, such as "<=".
func (c Cmp) String() string {
	if int(c) < 5 {
		return [...]string{"<", "<=", "==", ">=", ">"}[c]
	}
	return "cmp " + strconv.Itoa(int(c))
}

func (c Cmp) holds(a, b int64) bool {
	switch c {
	case Less:
		return a < b
	case LessEq:
		return a <= b
	case Equal:
		return a == b
	case GreaterEq:
		return a >= b
	}
	return a > b
}

// OpKind identifies the kind of an operation in a transaction.
type OpKind uint8

// These are the kinds of operation (DM-40 to DM-44). CheckCreated, CheckAbsent,
// CheckChildren, DeleteTree, Claim, Advance and ClaimRun are zk's extensions,
// which ZooKeeper does not have.
const (
	Create OpKind = iota + 1
	Set
	Delete
	Check
	CheckCreated
	CheckAbsent
	CheckChildren
	SetACL
	DeleteTree
	Claim
	Advance
	ClaimRun
)

// String returns the name of the kind, such as "create". It returns "op" for an
// invalid kind.
func (k OpKind) String() string {
	if k > ClaimRun {
		k = 0
	}
	return [...]string{
		"op",
		"create",
		"set",
		"delete",
		"check",
		"check created",
		"check absent",
		"check children",
		"set acl",
		"delete tree",
		"claim",
		"advance sequence",
		"claim run",
	}[k]
}

// Claims reports whether operations of this kind claim jobs, which the state
// machine chooses from the queue at the operation's path.
func (k OpKind) Claims() bool { return k == Claim || k == ClaimRun }

// namesZnode reports whether k is Set, Delete, Check or CheckCreated. These
// operations succeed only if a znode exists at their path, so their results can
// use that znode's copy of the path.
func (k OpKind) namesZnode() bool { return k == Set || k == Delete || k == Check || k == CheckCreated }

// Op is one operation of a transaction. Kind determines which of the other
// fields are used, and what N means:
//
//   - For Create with HasTTL, N is the time to live in milliseconds.
//   - For CheckChildren, N is the number with which the number of children is
//     compared.
//   - For Advance, N is the value to which the sequence counter is raised.
//   - For ClaimRun, N limits the total bytes of data of the claimed jobs. The
//     first job is claimed even if it is larger.
type Op struct {
	Kind    OpKind
	Cmp     Cmp
	Null    bool // whether the data is null, which is distinct from empty (DM-24)
	HasTTL  bool
	Mode    CreateMode
	Version int32
	Jobs    int32 // for ClaimRun, how many jobs to claim; see RunJobs
	Path    string
	Data    string
	Token   Token
	N       int64
	ACL     []ACL
}

func appendOp(b []byte, o *Op) []byte {
	b = codec.AppendByte(b, byte(o.Kind))
	b = codec.AppendString(b, o.Path)
	switch o.Kind {
	case Create:
		b = codec.AppendUvarint(b, uint64(o.Mode))
		b = appendData(b, o.Data, o.Null)
		b = codec.AppendBool(b, o.HasTTL)
		if o.HasTTL {
			b = codec.AppendVarint(b, o.N)
		}
		b = appendOptionalACL(b, o.ACL)
	case ClaimRun:
		b = codec.AppendVarint(codec.AppendVarint(b, int64(o.Jobs)), o.N)
		fallthrough
	case Claim:
		b = appendOptionalACL(appendData(b, o.Data, o.Null), o.ACL)
	case Set:
		b = appendData(b, o.Data, o.Null)
		b = codec.AppendVarint(b, int64(o.Version))
	case Delete, Check:
		b = codec.AppendVarint(b, int64(o.Version))
	case CheckCreated:
		b = codec.AppendVarint(b, int64(o.Token))
	case CheckChildren:
		b = codec.AppendByte(b, byte(o.Cmp))
		b = codec.AppendVarint(b, o.N)
	case SetACL:
		b = codec.AppendVarint(b, int64(o.Version))
		b = AppendACL(b, o.ACL)
	case Advance:
		b = codec.AppendVarint(b, o.N)
	}
	return b
}

// readOp decodes one operation into o, and reports whether it is well-formed.
//
// The toString callback lets the caller avoid copying bytes that the state will
// not retain. readOp converts the operation's data with it. If the operation
// acts on an existing znode (see namesZnode), readOp converts the path with it
// too.
func readOp(r *codec.Reader, o *Op, toString func([]byte) string) bool {
	*o = (Op{Kind: OpKind(r.Byte())})
	if o.Kind.namesZnode() {
		o.Path = toString(r.Bytes())
	} else {
		o.Path = r.String()
	}
	switch o.Kind {
	case Create:
		m := r.Uvarint()
		o.Mode = CreateMode(m)
		data, null := readData(r)
		o.Data, o.Null = toString(data), null
		o.HasTTL = r.Bool()
		if o.HasTTL {
			o.N = r.Varint()
		}
		if r.Bool() {
			o.ACL = DecodeACL(r)
		}
		if m > 0xffff {
			return false
		}
	case ClaimRun:
		o.Jobs, o.N = r.Int32(), r.Varint()
		fallthrough
	case Claim:
		data, null := readData(r)
		o.Data, o.Null = toString(data), null
		if r.Bool() {
			o.ACL = DecodeACL(r)
		}
	case Set:
		data, null := readData(r)
		o.Data, o.Null = toString(data), null
		o.Version = r.Int32()
	case Delete, Check:
		o.Version = r.Int32()
	case CheckCreated:
		o.Token = Token(r.Varint())
	case CheckAbsent, DeleteTree:
	case CheckChildren:
		o.Cmp = Cmp(r.Byte())
		o.N = r.Varint()
		if o.Cmp > Greater {
			return false
		}
	case SetACL:
		o.Version = r.Int32()
		o.ACL = DecodeACL(r)
	case Advance:
		o.N = r.Varint()
	default:
		return false
	}
	return r.Err() == nil
}

func appendOptionalACL(b []byte, acl []ACL) []byte {
	b = codec.AppendBool(b, acl != nil)
	if acl != nil {
		return AppendACL(b, acl)
	}
	return b
}

func appendData(b []byte, data string, null bool) []byte {
	b = codec.AppendBool(b, null)
	if null {
		return b
	}
	return codec.AppendString(b, data)
}

func readData(r *codec.Reader) (data []byte, null bool) {
	null = r.Bool()
	if null {
		return nil, true
	}
	return r.Bytes(), false
}

// AppendACL encodes an access control list.
func AppendACL(b []byte, acl []ACL) []byte {
	b = codec.AppendUvarint(b, uint64(len(acl)))
	for _, a := range acl {
		b = codec.AppendUvarint(b, uint64(a.Perm))
		b = codec.AppendString(b, a.Scheme)
		b = codec.AppendString(b, a.ID)
	}
	return b
}

// DecodeACL decodes an access control list.
func DecodeACL(r *codec.Reader) []ACL {
	acl := make([]ACL, 0, r.Count(3))
	for range cap(acl) {
		acl = append(acl, ACL{Perm(uint32(r.Uvarint())), r.String(), r.String()})
	}
	return acl
}

// AppendIdentities encodes identities.
func AppendIdentities(b []byte, ids []Identity) []byte {
	b = codec.AppendUvarint(b, uint64(len(ids)))
	for _, id := range ids {
		b = codec.AppendString(b, id.Scheme)
		b = codec.AppendString(b, id.ID)
	}
	return b
}

// ReadIdentities decodes identities.
func ReadIdentities(r *codec.Reader) []Identity {
	ids := make([]Identity, 0, r.Count(2))
	for range cap(ids) {
		ids = append(ids, Identity{r.String(), r.String()})
	}
	return ids
}

// Stat is the metadata of a znode. It corresponds to zk.Stat, except that its
// times are Unix milliseconds, as in the rest of the replicated state.
type Stat struct {
	Czxid, Mzxid, Pzxid         Zxid
	Ctime, Mtime                int64
	Version, Cversion, Aversion int32
	Owner                       SessionID
	DataLength, NumChildren     int
}

// Result is the result of one operation of a transaction.
type Result struct {
	Code Code
	Path string
	Stat Stat
}

// Outcome is the result of one request. Code applies to the request as a whole.
// For a transaction, Steps also has a Result for each operation.
type Outcome struct {
	Zxid  Zxid
	Code  Code
	Steps []Result
	ID    SessionID // the session that was opened or attached

	// Shortened is normally 0. If an attach asks for a shorter timeout than the
	// session had, the field holds the session's previous, longer timeout in
	// milliseconds. The field is not stored in snapshots.
	Shortened int64

	// Reason explains a failure in more detail than Code. It is filled in by
	// the member that received the request, and is not encoded.
	Reason string
}

// AppendOutcome encodes an outcome.
func AppendOutcome(b []byte, o *Outcome) []byte {
	b = codec.AppendVarint(b, int64(o.Zxid))
	b = codec.AppendVarint(b, int64(o.Code))
	b = codec.AppendVarint(b, int64(o.ID))
	size := 0
	for i := range o.Steps {
		size += len(o.Steps[i].Path) + 16
	}
	b = codec.AppendUvarint(slices.Grow(b, size), uint64(len(o.Steps)))
	for i := range o.Steps {
		s := &o.Steps[i]
		b = codec.AppendVarint(b, int64(s.Code))
		b = codec.AppendString(b, s.Path)
		b = AppendStat(b, &s.Stat)
	}
	return b
}

// ReadOutcome decodes an outcome.
func ReadOutcome(r *codec.Reader) (o Outcome) {
	o.Zxid, o.Code, o.ID = Zxid(r.Varint()), Code(r.Int32()), SessionID(r.Varint())
	o.Steps = make([]Result, 0, r.Count(13))
	for range cap(o.Steps) {
		o.Steps = append(o.Steps, Result{Code(r.Int32()), r.String(), ReadStat(r)})
	}
	return o
}

// AppendStat encodes a Stat.
func AppendStat(b []byte, s *Stat) []byte {
	for _, v := range [...]int64{int64(s.Czxid), int64(s.Mzxid), int64(s.Pzxid), s.Ctime, s.Mtime, int64(s.Version),
		int64(s.Cversion), int64(s.Aversion), int64(s.Owner), int64(s.DataLength), int64(s.NumChildren)} {
		b = codec.AppendVarint(b, v)
	}
	return b
}

// ReadStat decodes a Stat.
func ReadStat(r *codec.Reader) (s Stat) {
	s.Czxid, s.Mzxid, s.Pzxid = Zxid(r.Varint()), Zxid(r.Varint()), Zxid(r.Varint())
	s.Ctime, s.Mtime = r.Varint(), r.Varint()
	s.Version, s.Cversion, s.Aversion = r.Int32(), r.Int32(), r.Int32()
	s.Owner = SessionID(r.Varint())
	s.DataLength, s.NumChildren = int(r.Varint()), int(r.Varint())
	return s
}

// IsCheck reports whether the operation only checks a condition, and writes
// nothing.
func (o *Op) IsCheck() bool { return o.Kind >= Check && o.Kind <= CheckChildren }

// OnlyChecks reports whether all operations in ops only check conditions, so
// that the transaction writes nothing.
func OnlyChecks(ops []Op) bool {
	for i := range ops {
		if !ops[i].IsCheck() {
			return false
		}
	}
	return true
}
