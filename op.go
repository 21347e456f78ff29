// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"strconv"
	"time"

	"github.com/zk/zk/internal/state"
)

// Zxid orders every write of the ensemble. It is the replicated state's own counter, and every write request takes one, even if
// it fails (DM-37). It never repeats and never goes back, not even when a backup is restored. It prints as in ZooKeeper, as 0x
// and lower-case hex.
type Zxid = state.Zxid

// Token is the zxid that created a znode, used as a fencing token. It strictly increases from one holder of a right to the next,
// for ever (HELD-S2).
type Token = state.Token

// SessionID names a session. No other session of the ensemble ever has the same one, and it is never 0 (SS-1). It prints as in
// ZooKeeper, as 0x and lower-case hex.
type SessionID = state.SessionID

// CreateMode says what kind of znode to create.
type CreateMode = state.CreateMode

// Modes can be combined: Ephemeral|Sequential|Parents. Container combines with Parents alone.
const (
	Persistent CreateMode = 0
	Ephemeral  CreateMode = 1 << (iota - 1) // goes with its session
	Sequential                              // a number from the parent is appended to the name (DM-25)
	Container                               // goes once it has lost its last child (DM-81)
	Parents                                 // missing parents are created in the same transaction; they go like containers until they are written to (DM-88)
)

// AnyVersion, given as a version, matches every version.
const AnyVersion int32 = -1

// Cmp says how to compare a number with a limit.
type Cmp = state.Cmp

// The comparisons of OpCheckChildren.
const (
	Less Cmp = iota
	LessEq
	Equal
	GreaterEq
	Greater
)

// Op is one step of a transaction. Build it with the functions below; the zero Op is invalid. An Op is a plain
// value and may be used again.
type Op struct{ of *state.Op } // never written to; a pointer, because transactions are put together in many places

// step is what the Op does.
func (o Op) step() *state.Op {
	if o.of == nil {
		return &state.Op{}
	}
	return o.of
}

// OpCreate creates a znode (DM-40). Data is copied; nil is stored as null. The default ACL is OpenACL.
func OpCreate(path string, data []byte, mode CreateMode) Op {
	return Op{&state.Op{Kind: state.Create, Path: path, Data: string(data), Null: data == nil, Mode: mode}}
}

// OpSet replaces a znode's data if its version is the one given, or AnyVersion (DM-42).
func OpSet(path string, data []byte, version int32) Op {
	return Op{&state.Op{Kind: state.Set, Path: path, Data: string(data), Null: data == nil, Version: version}}
}

// OpDelete removes a znode without children if its version is the one given, or AnyVersion (DM-41).
func OpDelete(path string, version int32) Op {
	return Op{&state.Op{Kind: state.Delete, Path: path, Version: version}}
}

// OpCheck fails the transaction unless the znode exists with that version, or AnyVersion (DM-44).
func OpCheck(path string, version int32) Op {
	return Op{&state.Op{Kind: state.Check, Path: path, Version: version}}
}

// OpCheckCreated fails the transaction with ErrGuard unless the znode exists and was created at t. So it notices if somebody has
// deleted the znode and created it again.
func OpCheckCreated(path string, t Token) Op {
	return Op{&state.Op{Kind: state.CheckCreated, Path: path, Token: t}}
}

// OpCheckAbsent fails the transaction with ErrGuard if the znode exists.
func OpCheckAbsent(path string) Op {
	return Op{&state.Op{Kind: state.CheckAbsent, Path: path}}
}

// OpCheckChildren fails the transaction with ErrGuard unless the number of the znode's children compares with n as cmp says. A
// missing znode has none.
func OpCheckChildren(path string, cmp Cmp, n int) Op {
	return Op{&state.Op{Kind: state.CheckChildren, Path: path, Cmp: cmp, N: int64(n)}}
}

// OpSetACL replaces a znode's access control list if its aversion is the one given, or AnyVersion (DM-43).
func OpSetACL(path string, acl []ACL, version int32) Op {
	return Op{&state.Op{Kind: state.SetACL, Path: path, Version: version, ACL: storedACL(acl)}}
}

// WithTTL gives a create a time to live. The znode is deleted once it has no children and has not been Set for d, which is
// between one millisecond and 34 years (DM-19, DM-82). It works only with Persistent and Sequential.
func (o Op) WithTTL(d time.Duration) Op {
	step := *o.step()
	step.N, step.HasTTL = d.Milliseconds(), true
	return Op{&step}
}

// WithACL gives a create its access control list.
func (o Op) WithACL(acl ...ACL) Op {
	step := *o.step()
	step.ACL = storedACL(acl)
	return Op{&step}
}

// Path returns the path that the step is about.
func (o Op) Path() string { return o.step().Path }

// Name says what the step does: "create", "set", "delete", "check", "check created", "check absent", "check children"
// or "set acl"; "op" for the zero Op.
func (o Op) Name() string { return o.step().Kind.String() }

// Mode returns the mode of a create.
func (o Op) Mode() CreateMode { return o.step().Mode }

// Data returns a copy of what a create or a set writes. It is nil for null, and for all other steps.
func (o Op) Data() []byte {
	step := o.step()
	if step.Null || step.Kind != state.Create && step.Kind != state.Set {
		return nil
	}
	return []byte(step.Data)
}

// AppendText appends everything that makes up the step, as one line. The line is the same in all versions of this package, so you
// can make checksums of it and compare it. It never fails. The line has the data in it, so do not log it.
func (op Op) AppendText(b []byte) ([]byte, error) {
	o := op.step()
	b = append(b, o.Kind.String()...)
	b = strconv.AppendQuoteToASCII(append(b, ' '), o.Path)
	switch o.Kind {
	case state.Create, state.Set:
		if b = append(b, ' '); o.Null {
			b = append(b, "null"...)
		} else {
			b = strconv.AppendQuoteToASCII(b, o.Data)
		}
	}
	switch o.Kind {
	case state.Create:
		b = append(append(b, ' '), o.Mode.String()...)
		if o.HasTTL {
			b = strconv.AppendInt(append(b, " ttl "...), o.N, 10)
		}
	case state.Set, state.Delete, state.Check, state.SetACL:
		b = strconv.AppendInt(append(b, " version "...), int64(o.Version), 10)
	case state.CheckCreated:
		b = strconv.AppendInt(append(b, ' '), int64(o.Token), 10)
	case state.CheckChildren:
		b = append(append(b, ' '), o.Cmp.String()...)
		b = strconv.AppendInt(append(b, ' '), o.N, 10)
	}
	if o.ACL != nil {
		b = append(b, " acl"...)
	}
	for _, a := range o.ACL {
		b = strconv.AppendUint(append(b, ' '), uint64(a.Perm), 10)
		b = strconv.AppendQuoteToASCII(append(b, ':'), a.Scheme+":"+a.ID)
	}
	return b, nil
}
