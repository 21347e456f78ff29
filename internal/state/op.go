// SPDX-License-Identifier: Apache-2.0

package state

import (
	"slices"
	"strconv"

	"github.com/zk/zk/internal/codec"
)

// Zxid orders every write of the ensemble. It is the replicated state's own
// counter, and each write request takes one, even if it fails. It never repeats
// and never goes back, not even after a restore from a backup.
type Zxid int64

// String prints the id as ZooKeeper does, 0x and lower-case hex.
func (z Zxid) String() string { return "0x" + strconv.FormatUint(uint64(z), 16) }

// Token is the zxid that created a znode, used as a fencing token: it strictly
// increases from one holder of a lock to the next.
type Token int64

// SessionID names a session. It is never 0, and the ensemble never reuses it.
type SessionID int64

// String prints the id as ZooKeeper does, 0x and lower-case hex.
func (id SessionID) String() string { return "0x" + strconv.FormatUint(uint64(id), 16) }

// CreateMode is a set of properties of a znode to be created.
type CreateMode uint16

// Modes can be combined: Ephemeral|Sequential|Parents. Container combines only
// with Parents.
//
// Parents creates the missing parents in the same transaction. They are deleted
// like containers, unless they have been written to.
const (
	Persistent CreateMode = 0
	Ephemeral  CreateMode = 1 << (iota - 1) // deleted with its session
	Sequential                              // the parent's counter is appended to the name
	Container                               // deleted once it has lost its last child
	Parents                                 // missing parents are created
)

// String names the mode.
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

// AnyVersion, given as a version, matches every version.
const AnyVersion int32 = -1

// maxTTL is the longest time to live, 2^40-1 ms (DM-19).
const maxTTL = 1<<40 - 1

// Cmp compares a count with a bound.
type Cmp uint8

// The comparisons of OpCheckChildren.
const (
	Less Cmp = iota
	LessEq
	Equal
	GreaterEq
	Greater
)

// String returns the operator.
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

// OpKind says what a step does.
type OpKind uint8

// The kinds of operations (DM-40 to DM-44). CheckCreated, CheckAbsent,
// CheckChildren, DeleteTree, Claim, Advance and ClaimRun are extensions of
// ZooKeeper's.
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

// String says what the step does; "op" for no kind.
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

// Claims reports whether the step lets the state choose jobs of the queue at its path.
func (k OpKind) Claims() bool { return k == Claim || k == ClaimRun }

// namesZnode reports whether the step can only succeed if a znode has its path.
func (k OpKind) namesZnode() bool { return k == Set || k == Delete || k == Check || k == CheckCreated }

// Op is one step of a transaction.
type Op struct {
	Kind    OpKind
	Cmp     Cmp
	Null    bool // data is null, which is distinct from empty (DM-24)
	HasTTL  bool
	Mode    CreateMode
	Version int32
	Jobs    int32 // the most that a run claims
	Path    string
	Data    string
	Token   Token
	N       int64 // children, the time to live in milliseconds, a sequence number, or the bytes of a run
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

// readOp decodes an operation, and has toString convert what the state does not
// keep: its data, and the path of an operation whose znode has one already.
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

// Stat is zk.Stat with times in milliseconds, as the replicated state keeps
// them.
type Stat struct {
	Czxid, Mzxid, Pzxid         Zxid
	Ctime, Mtime                int64
	Version, Cversion, Aversion int32
	Owner                       SessionID
	DataLength, NumChildren     int
}

// Result is the outcome of one step.
type Result struct {
	Code Code
	Path string
	Stat Stat
}

// Outcome is the result of one request: a code for the whole, and for a
// transaction a result for each operation.
type Outcome struct {
	Zxid  Zxid
	Code  Code
	Steps []Result
	ID    SessionID // of a session opened

	// Shortened is the former timeout, in milliseconds, of a session that an
	// attach has given a shorter one. It is not part of a snapshot.
	Shortened int64

	// Reason says more about a failure than Code does. The member that got the
	// request adds it. It is not encoded.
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

// IsCheck reports whether the operation only checks, and writes nothing.
func (o *Op) IsCheck() bool { return o.Kind >= Check && o.Kind <= CheckChildren }

// OnlyChecks reports whether no operation of ops writes.
func OnlyChecks(ops []Op) bool {
	for i := range ops {
		if !ops[i].IsCheck() {
			return false
		}
	}
	return true
}
