// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// Stat is what a znode has besides its data (section 5 of docs/spec/data-model.md).
type Stat struct {
	Czxid, Mzxid, Pzxid         Zxid // of its creation, its last Set, the last change of its children
	Ctime, Mtime                time.Time
	Version, Cversion, Aversion int32
	EphemeralOwner              SessionID
	DataLength, NumChildren     int
}

func publicStat(s state.Stat) Stat {
	return Stat{
		Czxid: s.Czxid, Mzxid: s.Mzxid, Pzxid: s.Pzxid, Ctime: time.UnixMilli(s.Ctime), Mtime: time.UnixMilli(s.Mtime),
		Version: s.Version, Cversion: s.Cversion, Aversion: s.Aversion, EphemeralOwner: s.Owner,
		DataLength: s.DataLength, NumChildren: s.NumChildren,
	}
}

// Result is the outcome of one step of a transaction.
type Result struct {
	Path string // final path, sequence included
	Stat Stat   // after the step; zero for deletes and checks
}

func badContext(op string) error {
	return reject(op, "", ErrBadArguments, "nil context")
}

// ctxError reports that ctx ended before anything could have happened.
func ctxError(op, path string, ctx context.Context) error {
	return &Error{Op: op, Path: path, Code: ErrUnavailable, Err: wait.Cause(ctx)}
}

// submit sends a call and waits for its outcome. If the caller stops waiting
// first, late gets the outcome instead.
func submit(
	ctx context.Context, e *ensemble.Ensemble, op, path string, c *ensemble.Call, late func(state.Outcome, error),
) (state.Outcome, error) {
	out, err := e.Writes.Submit(ctx, op, path, c, late)
	return out, public(err)
}

// request sends one request and waits for its outcome. If the state rejects it,
// the error has the outcome's code.
func request(ctx context.Context, e *ensemble.Ensemble, op string, q *state.Request) (state.Outcome, error) {
	out, err := e.Writes.Request(ctx, op, q)
	return out, public(err)
}

// begin is the first check of every call.
func (s *Session) begin(ctx context.Context, op, path string) error {
	if ctx == nil {
		return badContext(op)
	}
	if ctx.Err() != nil {
		return ctxError(op, path, ctx)
	}
	if err := s.Err(); err != nil {
		e := &Error{Op: op, Path: path, Code: CodeOf(err), Err: causeOf(err)}
		if e.Code == ErrClosed {
			e.Err = s.backend.failure()
		}
		return e
	}
	if s.closing.Load() {
		return &Error{Op: op, Path: path, Code: ErrClosed}
	}
	return nil
}

func (s *Session) checkPath(op, path, full string) error {
	why := state.BadPath(full)
	if path == "" || path[0] != '/' { // what Sub puts in front must not make it valid
		why = state.BadPath(path)
	}
	if why != "" {
		return reject(op, path, ErrBadArguments, why)
	}
	return nil
}

// Create creates a znode and returns it. Its path includes the sequence number,
// if you asked for one. Data is copied, and nil is stored as null. The ACL is
// OpenACL. For another ACL, or a time to live, use OpCreate and Do. Errors:
// ErrNodeExists, ErrNoNode (parent), ErrNoChildrenForEphemerals, ErrNoAuth,
// ErrQuotaExceeded, ErrTooLarge, ErrThrottled, ErrBadArguments, ErrNoSpace, and
// those of every write.
func (s *Session) Create(ctx context.Context, path string, data []byte, mode CreateMode) (Znode, error) {
	o := OpCreate(path, data, mode)
	r, err := s.Do(ctx, o)
	if err != nil {
		return Znode{}, err
	}
	return Znode{Path: r.Path, Data: o.step().Data, Stat: r.Stat}, nil
}

// Set replaces a znode's data if its version is the one given, or AnyVersion.
// Errors: ErrNoNode, ErrBadVersion, ErrNoAuth, ErrQuotaExceeded, ErrTooLarge,
// ErrNoSpace, and those of every write.
func (s *Session) Set(ctx context.Context, path string, data []byte, version int32) (Stat, error) {
	r, err := s.Do(ctx, OpSet(path, data, version))
	return r.Stat, err
}

// Delete removes a znode without children if its version is the one given, or
// AnyVersion. Errors: ErrNoNode, ErrNotEmpty, ErrBadVersion, ErrNoAuth, and
// those of every write.
func (s *Session) Delete(ctx context.Context, path string, version int32) error {
	_, err := s.Do(ctx, OpDelete(path, version))
	return err
}

// DeleteTree removes a znode and everything below it in one transaction, so no
// reader sees a part of it. It refuses more than 100,000 znodes with
// ErrTooLarge, because readers have to wait meanwhile.
func (s *Session) DeleteTree(ctx context.Context, path string) error {
	if s.guard != nil {
		return s.guard.deleteTree(ctx, s, path)
	}
	_, err := s.Do(ctx, Op{&state.Op{Kind: state.DeleteTree, Path: path}})
	return err
}

// SetACL replaces a znode's access control list if its aversion is the one given, or AnyVersion.
func (s *Session) SetACL(ctx context.Context, path string, acl []ACL, version int32) (Stat, error) {
	r, err := s.Do(ctx, OpSetACL(path, acl, version))
	return r.Stat, err
}

// Do performs a single step.
func (s *Session) Do(ctx context.Context, op Op) (Result, error) {
	results, err := s.transact(ctx, op.Name(), op)
	if err != nil {
		return Result{}, err
	}
	return results[0], nil
}

// Txn performs all steps or none, under one zxid. Each step is checked against
// what the earlier ones would leave, and no reader sees a part of the
// transaction. If a step fails, errors.AsType finds a *TxnError. A transaction
// may have no steps, and has at most Config.MaxTxnOps. They create at most
// 20,000 missing parents, and each counts once more for every 512 bytes of its
// path.
func (s *Session) Txn(ctx context.Context, ops ...Op) ([]Result, error) {
	return s.transact(ctx, "txn", ops...)
}

// TxnLate is Txn for callers that have to clean up after themselves. If ctx
// ends while the transaction's outcome is unknown, TxnLate returns as Txn does,
// with MaybeApplied, and the member still completes the transaction. When the
// outcome is known, it calls late once, on a goroutine of its own, with what
// Txn would have returned. In all other cases it does not call late. The
// member's Close waits for late, within its limit, so late must not close the
// member. Once the member is stopping, writes in late are refused with
// ErrClosed.
func (s *Session) TxnLate(ctx context.Context, late func([]Result, error), ops ...Op) ([]Result, error) {
	var out state.Outcome
	t, err := s.prepare(ctx, "txn", "", ops, true)
	if err == nil {
		out, err = s.backend.submit(ctx, t, func(out state.Outcome, err error) {
			if err != nil {
				late(nil, &Error{Op: "txn", Code: CodeOf(err), MaybeApplied: true, Err: ensemble.UnlessCode(err)})
				return
			}
			s.auditTxn("txn", ops, out, nil)
			late(s.results("txn", ops, out, true))
		})
	}
	s.auditTxn("txn", ops, out, err)
	if err != nil {
		return nil, err
	}
	return s.results("txn", ops, out, true)
}

func (s *Session) transact(ctx context.Context, op string, ops ...Op) ([]Result, error) {
	path := ""
	if len(ops) == 1 {
		path = ops[0].step().Path
	}
	var out state.Outcome
	t, err := s.prepare(ctx, op, path, ops, true)
	if err == nil {
		out, err = s.backend.submit(ctx, t, s.auditLate(op, ops))
	}
	s.auditTxn(op, ops, out, err)
	if err != nil {
		return nil, err
	}
	return s.results(op, ops, out, true)
}

// prepare validates a transaction, so that what it rejects never reaches the
// log, and adds the guard's checks. With paths it also rejects bad paths and
// too many steps. Without, the state checks paths, in ZooKeeper's order.
func (s *Session) prepare(ctx context.Context, op, path string, ops []Op, paths bool) (txn, error) {
	if s.guard != nil {
		if err := s.guard.rejectWrite(op, path, false); err != nil {
			return txn{}, err
		}
	}
	if err := s.begin(ctx, op, path); err != nil {
		return txn{}, err
	}
	if s.readOnly {
		return txn{}, reject(op, path, ErrNotReadOnly, readOnlyText)
	}
	if paths && len(ops) > s.limits.txnOps {
		return txn{}, tooLarge(op, "", "%d operations, at most %d are allowed (Config.MaxTxnOps)",
			len(ops), s.limits.txnOps)
	}
	size, lists := 0, int64(0)
	steps := make([]state.Op, len(ops))
	for i := range ops {
		steps[i] = *ops[i].step()
		o := &steps[i]
		path := o.Path
		o.Path = s.full(path)
		test := o.Path
		if o.Kind == state.Create && o.Mode&Sequential != 0 {
			test += "0" // DM-10
		}
		if o.Kind == 0 || o.Kind == state.DeleteTree && len(ops) > 1 {
			return txn{}, reject(op, path, ErrBadArguments, "not a valid operation")
		}
		if paths {
			if err := s.checkPath(op, path, test); err != nil {
				return txn{}, err
			}
		}
		if len(o.Data) > s.limits.valueSize {
			return txn{}, tooLarge(op, path, "value of %d bytes, at most %d are allowed (Config.MaxValueSize)",
				len(o.Data), s.limits.valueSize)
		}
		if o.ACL != nil {
			count, size := state.MeasureACL(o.ACL, s.identities())
			if count > state.MaxACL || size > state.MaxACLBytes {
				return txn{}, tooLarge(op, path,
					"ACL of %d entries, whose schemes and ids have %d bytes, at most 1024 of 65536 are allowed",
					count, size)
			}
			// auth expands, so the request's size does not bound what its lists take.
			lists += int64(max(size, count*(state.MaxACLBytes/state.MaxACL)))
			if limit := max(s.limits.txnOps, 1024); lists > int64(limit)*state.MaxACLBytes {
				return txn{}, tooLarge(op, "", "ACLs as long as %d of the longest, at most %d are allowed",
					int(lists/state.MaxACLBytes)+1, limit)
			}
		}
		_, listed := state.MeasureACL(o.ACL, nil)
		size += len(o.Path) + len(o.Data) + listed
	}
	if s.guard != nil {
		steps = s.guard.prependChecks(steps)
	}
	return txn{op: op, path: path, steps: steps, guards: len(steps) - len(ops), size: size}, nil
}

// results turns an outcome into what the caller sees, if asked for with the reasons of a refusal.
func (s *Session) results(op string, ops []Op, out state.Outcome, why bool) ([]Result, error) {
	if s.guard != nil {
		if out = s.guard.stripChecks(out); out.Code == ErrRolledBack {
			path := ""
			if len(ops) == 1 {
				path = ops[0].step().Path
			}
			return nil, s.guard.rejectWrite(op, path, true)
		}
	}
	if out.Code != 0 {
		refused := func(op string, i int) error {
			text := ""
			if why {
				text = explainFailure(s, ops[i].step(), &out)
			}
			return reject(op, ops[i].step().Path, out.Code, text)
		}
		e := &Error{Op: op, Code: out.Code}
		switch {
		case len(ops) == 1 && op != "txn":
			return nil, refused(op, 0)
		case len(ops) == 1:
			e.Path = ops[0].step().Path
		}
		if op == "txn" && len(ops) > 0 && len(out.Steps) == len(ops) {
			t := &TxnError{Steps: make([]error, len(ops))}
			for i := range ops {
				switch out.Steps[i].Code {
				case 0, ErrInconsistent:
					t.Steps[i] = ErrRolledBack
				default:
					t.Index = i
					t.Steps[i] = refused(ops[i].Name(), i)
					e.Path = ops[i].step().Path
				}
			}
			e.Err = t
		}
		return nil, e
	}
	results := make([]Result, len(out.Steps))
	for i := range out.Steps {
		r := &out.Steps[i]
		results[i].Path = s.local(r.Path)
		if kind := ops[i].step().Kind; r.Stat.Czxid != 0 || r.Stat.Pzxid != 0 ||
			kind == state.Set || kind == state.SetACL {
			results[i].Stat = publicStat(r.Stat)
		}
	}
	return results, nil
}

// Zxid is an int64 that orders every write of the ensemble. It is the
// replicated state's own counter, and every write request takes one, even if it
// fails. It never repeats and never goes back, not even when a backup is
// restored. It jumps ahead with each new leader, so that an ensemble which is
// put back to an older copy does not use the lost ones again.
//
// Its method is:
//
//	func (Zxid) String() string // 0x and lower-case hex, as in ZooKeeper
type Zxid = state.Zxid

// Token is the zxid that created a znode, used as a fencing token. It strictly
// increases from one holder of a lock to the next, for ever. It is an int64
// without methods, so it prints in decimal.
type Token = state.Token

// SessionID names a session, as an int64. No other session of the ensemble ever
// has the same one, and it is never 0.
//
// Its method is:
//
//	func (SessionID) String() string // 0x and lower-case hex, as in ZooKeeper
type SessionID = state.SessionID

// CreateMode says what kind of znode to create.
//
// Its method is:
//
//	func (CreateMode) String() string // such as "ephemeral|sequential"
type CreateMode = state.CreateMode

// Modes can be combined: Ephemeral|Sequential|Parents. Container combines with
// Parents alone. The parents that Parents creates are deleted like containers,
// until they are written to.
const (
	Persistent CreateMode = 0
	Ephemeral  CreateMode = 1 << (iota - 1) // goes with its session
	Sequential                              // a number from the parent is appended to the name
	Container                               // goes once it has lost its last child
	Parents                                 // creates missing parents in the same transaction
)

// AnyVersion, given as a version, matches every version.
const AnyVersion int32 = -1

// Cmp says how to compare a number with a limit.
//
// Its method is:
//
//	func (Cmp) String() string // the operator, such as "<="
type Cmp = state.Cmp

// The comparisons of OpCheckChildren.
const (
	Less Cmp = iota
	LessEq
	Equal
	GreaterEq
	Greater
)

// Op is one step of a transaction. Build it with the functions below; the zero
// Op is invalid. An Op is a plain value and may be used again.
type Op struct{ of *state.Op } // never written to; a pointer, because transactions are put together in many places

// step is what the Op does.
func (o Op) step() *state.Op {
	if o.of == nil {
		return &state.Op{}
	}
	return o.of
}

// OpCreate creates a znode. Data is copied; nil is stored as null. The default ACL is OpenACL.
func OpCreate(path string, data []byte, mode CreateMode) Op {
	return Op{&state.Op{Kind: state.Create, Path: path, Data: string(data), Null: data == nil, Mode: mode}}
}

// OpSet replaces a znode's data if its version is the one given, or AnyVersion.
func OpSet(path string, data []byte, version int32) Op {
	return Op{&state.Op{Kind: state.Set, Path: path, Data: string(data), Null: data == nil, Version: version}}
}

// OpDelete removes a znode without children if its version is the one given, or AnyVersion.
func OpDelete(path string, version int32) Op {
	return Op{&state.Op{Kind: state.Delete, Path: path, Version: version}}
}

// OpCheck fails the transaction unless the znode exists with that version, or AnyVersion.
func OpCheck(path string, version int32) Op {
	return Op{&state.Op{Kind: state.Check, Path: path, Version: version}}
}

// OpCheckCreated fails the transaction with ErrGuard unless the znode exists
// and was created at t. So it notices if the znode was deleted and created
// again.
func OpCheckCreated(path string, t Token) Op {
	return Op{&state.Op{Kind: state.CheckCreated, Path: path, Token: t}}
}

// OpCheckAbsent fails the transaction with ErrGuard if the znode exists.
func OpCheckAbsent(path string) Op {
	return Op{&state.Op{Kind: state.CheckAbsent, Path: path}}
}

// OpCheckChildren fails the transaction with ErrGuard unless the number of the
// znode's children compares with n as cmp says. A missing znode has none.
func OpCheckChildren(path string, cmp Cmp, n int) Op {
	return Op{&state.Op{Kind: state.CheckChildren, Path: path, Cmp: cmp, N: int64(n)}}
}

// OpSetACL replaces a znode's access control list if its aversion is the one given, or AnyVersion.
func OpSetACL(path string, acl []ACL, version int32) Op {
	return Op{&state.Op{Kind: state.SetACL, Path: path, Version: version, ACL: storedACL(acl)}}
}

// WithTTL gives a create a time to live. The znode is deleted once it has no
// children and has not been Set for d, which is between one millisecond and 34
// years. It works only with Persistent and Sequential.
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

// Name says what the step does: "create", "set", "delete", "check", "check
// created", "check absent", "check children" or "set acl"; "op" for the zero
// Op.
func (o Op) Name() string { return o.step().Kind.String() }

// Mode returns the mode of a create.
func (o Op) Mode() CreateMode { return o.step().Mode }

// Data returns a copy of what a create or a set writes. It is nil for null, and
// for all other steps.
func (o Op) Data() []byte {
	step := o.step()
	if step.Null || step.Kind != state.Create && step.Kind != state.Set {
		return nil
	}
	return []byte(step.Data)
}

// AppendText appends everything that makes up the step, as one line. The line
// is the same in all versions of this package, so you can make checksums of it
// and compare it. It never fails. The line has the data in it, so do not log
// it.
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

// guard is what the writes of a handle from Session.Guarded depend on.
type guard struct {
	steps []state.Op // with whole paths
	lost  func(refused bool) error
}

// Guarded returns a handle on the same session and for the same paths. Each
// write through it depends on checks: OpCheck, OpCheckCreated, OpCheckAbsent
// and OpCheckChildren. If s has checks already, they count too. They are the
// first steps of the write's own transaction, so nothing can come in between.
// The write's results, the index of a TxnError, and Config.MaxTxnOps do not
// count them. Reads and watches do not depend on them.
//
// If the checks refuse a write, it fails with ErrRolledBack, which no loop
// takes for a conflict, and wraps the error that lost returns. lost may be nil,
// and must not block. It is called before each write, since it may know earlier
// than the ensemble that all is over. The write goes ahead if it returns nil.
// After the checks have failed it is called with refused.
//
// Through such a handle DeleteTree deletes at most Config.MaxTxnOps znodes.
// Close does nothing, because the session belongs to the caller of Guarded.
func (s *Session) Guarded(lost func(refused bool) error, steps ...Op) *Session {
	if lost == nil {
		lost = func(bool) error { return nil }
	}
	g := &guard{lost: lost}
	if outer := s.guard; outer != nil {
		g.steps = slices.Clone(outer.steps)
		g.lost = func(refused bool) error {
			if err := outer.lost(false); err != nil {
				return err
			}
			return lost(refused)
		}
	}
	for _, op := range steps {
		o := *op.step()
		path := o.Path
		o.Path = s.full(path)
		err := s.checkPath("guard", path, o.Path)
		if err == nil && isChange(&o) {
			err = reject("guard", path, ErrBadArguments, "not a check")
		}
		if err != nil {
			g.lost = func(bool) error { return err }
		}
		g.steps = append(g.steps, o)
	}
	return &Session{handle: s.handle, member: s.member, prefix: s.prefix, guard: g}
}

// Unguarded returns a handle on the same session and for the same paths,
// without the checks of Guarded. Use it to release something after the checks
// have stopped holding.
func (s *Session) Unguarded() *Session {
	return &Session{handle: s.handle, member: s.member, prefix: s.prefix}
}

// rejectWrite returns the error of a write that the checks have failed. Without
// checked it asks before the write is sent, and may return nil.
func (g *guard) rejectWrite(op, path string, checked bool) error {
	err := g.lost(checked)
	if err == nil && checked {
		err = reason("a precondition of the session's writes failed")
	}
	if err == nil {
		return nil
	}
	return &Error{Op: op, Path: path, Code: ErrRolledBack, Err: err}
}

// prependChecks puts the checks before the steps of a write.
func (g *guard) prependChecks(steps []state.Op) []state.Op { return slices.Concat(g.steps, steps) }

// stripChecks takes the results of the checks out of an outcome. Its code is
// ErrRolledBack if they have failed.
func (g *guard) stripChecks(out state.Outcome) state.Outcome {
	if len(out.Steps) < len(g.steps) { // the session is over
		return out
	}
	for _, r := range out.Steps[:len(g.steps)] {
		if r.Code != 0 {
			return state.Outcome{Zxid: out.Zxid, Code: ErrRolledBack}
		}
	}
	out.Steps = out.Steps[len(g.steps):]
	return out
}

// deleteTree deletes each znode by a step of its own, because the state allows
// no check in one transaction with a DeleteTree step.
func (g *guard) deleteTree(ctx context.Context, s *Session, path string) error {
	for last := 0; ; {
		var steps []Op
		err := s.View(ctx, func(v *View) error {
			for z, err := range v.Walk(path) {
				if err != nil || len(steps) > s.limits.txnOps {
					return err
				}
				steps = append(steps, OpDelete(z.Path, AnyVersion))
			}
			return nil
		})
		switch CodeOf(err) {
		case 0:
			slices.Reverse(steps)
		case ErrNoNode, ErrNoAuth:
			steps = []Op{OpDelete(path, AnyVersion)} // says so, or that the guards refuse it
		default:
			return err
		}
		_, err = s.transact(ctx, "delete tree", steps...)
		if code := CodeOf(err); code != ErrNotEmpty && code != ErrNoNode || len(steps) == last {
			if e, ok := err.(*Error); ok {
				e.Path = path
			}
			return err
		}
		last = len(steps) // the tree has changed meanwhile: retry, unless its size is the same again
	}
}

// Perm is a set of permissions on one znode, which its children do not inherit.
//
// Its method is:
//
//	func (Perm) String() string // letters in ZooKeeper's order: cdrwa
type Perm = state.Perm

// The five permissions and their union.
const (
	PermRead Perm = 1 << iota
	PermWrite
	PermCreate
	PermDelete
	PermAdmin
	PermAll = PermRead | PermWrite | PermCreate | PermDelete | PermAdmin
)

// ACL is one entry of a znode's access control list.
type ACL struct {
	Perm   Perm
	Scheme string // world, auth, digest, ip, x509 or sasl
	ID     string
}

// Identity identifies a session's user in one scheme. A session may have several.
type Identity struct {
	Scheme string
	ID     string
}

// storedACL is a list as the state has it, and listedACL the way back.
func storedACL(list []ACL) []state.ACL {
	out := make([]state.ACL, len(list))
	for i, a := range list {
		out[i] = state.ACL(a)
	}
	return out
}

func listedACL(list []state.ACL) []ACL {
	out := make([]ACL, len(list))
	for i, a := range list {
		out[i] = ACL(a)
	}
	return out
}

// OpenACL is the default: every session may do everything.
func OpenACL() []ACL { return []ACL{{PermAll, state.SchemeWorld, "anyone"}} }

// CreatorACL gives everything to the identities of the session that creates the
// znode, and nothing to others.
func CreatorACL() []ACL { return []ACL{{PermAll, state.SchemeAuth, ""}} }

// ReadACL lets every session read, and none write.
func ReadACL() []ACL { return []ACL{{PermRead, state.SchemeWorld, "anyone"}} }

// DigestID returns the identity for "user:password" as ZooKeeper computes it.
func DigestID(userPassword string) string { return state.DigestID(userPassword) }
