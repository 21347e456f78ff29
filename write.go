// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/state"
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
	return refuse(op, "", ErrBadArguments, "nil context")
}

// ctxError reports that ctx ended before anything could have happened.
func ctxError(op, path string, ctx context.Context) error {
	return &Error{Op: op, Path: path, Code: ErrUnavailable, Err: ensemble.Cause(ctx)}
}

// submit carries a call to its outcome: see Ensemble.Submit.
func (m *Member) submit(ctx context.Context, op, path string, c *ensemble.Call, late func(state.Outcome, error)) (state.Outcome, error) {
	out, err := m.ensemble.Submit(ctx, op, path, c, late)
	return out, public(err)
}

// request makes one request, which is refused with an error that has the outcome's code.
func (m *Member) request(ctx context.Context, op string, q *state.Request) (state.Outcome, error) {
	out, err := m.ensemble.Request(ctx, op, q)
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
		e := &Error{Op: op, Path: path, Code: CodeOf(err)}
		if e.Code == ErrClosed {
			e.Err = s.m.Err() // why the member stopped, if it did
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
	if path == "" || path[0] != '/' { // what Sub puts in front must not make it right
		why = state.BadPath(path)
	}
	if why != "" {
		return refuse(op, path, ErrBadArguments, why)
	}
	return nil
}

// Create creates a znode and returns it. Its path includes the sequence number, if you asked for one. Data is copied, and nil is
// stored as null. The ACL is OpenACL. For another ACL, or a time to live, use OpCreate and Do. Errors: ErrNodeExists, ErrNoNode
// (parent), ErrNoChildrenForEphemerals, ErrNoAuth, ErrQuotaExceeded, ErrTooLarge, ErrThrottled, ErrBadArguments, and those of
// every write.
func (s *Session) Create(ctx context.Context, path string, data []byte, mode CreateMode) (Znode, error) {
	o := OpCreate(path, data, mode)
	r, err := s.Do(ctx, o)
	if err != nil {
		return Znode{}, err
	}
	return Znode{Path: r.Path, Data: o.step().Data, Stat: r.Stat}, nil
}

// Set replaces a znode's data if its version is the one given, or AnyVersion. Errors: ErrNoNode, ErrBadVersion,
// ErrNoAuth, ErrQuotaExceeded, ErrTooLarge, and those of every write.
func (s *Session) Set(ctx context.Context, path string, data []byte, version int32) (Stat, error) {
	r, err := s.Do(ctx, OpSet(path, data, version))
	return r.Stat, err
}

// Delete removes a znode without children if its version is the one given, or AnyVersion. Errors: ErrNoNode, ErrNotEmpty,
// ErrBadVersion, ErrNoAuth, and those of every write.
func (s *Session) Delete(ctx context.Context, path string, version int32) error {
	_, err := s.Do(ctx, OpDelete(path, version))
	return err
}

// DeleteTree removes a znode and everything below it in one transaction, so nobody sees a part of it. It refuses more than
// 100,000 znodes with ErrTooLarge, because readers have to wait meanwhile.
func (s *Session) DeleteTree(ctx context.Context, path string) error {
	if s.guard != nil {
		return s.guard.deleteTree(ctx, s, path)
	}
	_, err := s.Do(ctx, Op{&state.Op{Kind: state.DeleteTree, Path: path}})
	return err
}

// SetACL replaces a znode's access control list if its aversion is the one given, or AnyVersion (DM-43).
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

// Txn performs all steps or none, under one zxid (DM-55 to DM-65). Each step is checked against what the earlier ones would
// leave, and no reader sees a part of the transaction. If a step fails, errors.AsType finds a *TxnError. A transaction may have
// no steps, and has at most Config.MaxTxnOps. They create at most 20,000 missing parents, and each counts once more for every 512
// bytes of its path.
func (s *Session) Txn(ctx context.Context, ops ...Op) ([]Result, error) {
	return s.transact(ctx, "txn", ops...)
}

// TxnLate is Txn for callers that have to clean up after themselves. If ctx ends while nobody knows yet whether the transaction
// is applied, TxnLate returns as Txn does, with MaybeApplied, and the member goes on with the transaction. When the outcome is
// known, it calls late once, on a goroutine of its own, with what Txn would have returned. In all other cases it does not call
// late (E10). The member's Close waits for late, within its limit, so late must not close the member. Once the member is
// stopping, writes in late are refused with ErrClosed.
func (s *Session) TxnLate(ctx context.Context, late func([]Result, error), ops ...Op) ([]Result, error) {
	var out state.Outcome
	raw, err := s.encodeChecked(ctx, "txn", "", ops)
	if err == nil {
		out, err = s.m.submit(ctx, "txn", "", ensemble.NewCall(raw), func(out state.Outcome, err error) {
			if err != nil {
				late(nil, &Error{Op: "txn", Code: CodeOf(err), MaybeApplied: true, Err: ensemble.UnlessCode(err)})
				return
			}
			s.audited("txn", ops, out, nil)
			late(s.results("txn", ops, out, true))
		})
	}
	s.audited("txn", ops, out, err)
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
	raw, err := s.encodeChecked(ctx, op, path, ops)
	if err == nil {
		out, err = s.m.submit(ctx, op, path, ensemble.NewCall(raw), s.auditedLate(op, ops))
	}
	s.audited(op, ops, out, err)
	if err != nil {
		return nil, err
	}
	return s.results(op, ops, out, true)
}

// encodeChecked is encode with paths.
func (s *Session) encodeChecked(ctx context.Context, op, path string, ops []Op) ([]byte, error) {
	defer s.hold()()
	return s.encode(ctx, op, path, ops, true)
}

// encode checks a transaction and puts it into bytes. What it refuses never reaches the log. With paths, it also
// refuses bad paths; without, the state is left to do so, in its own order. What a local session sends is decided here:
// see hold.
func (s *Session) encode(ctx context.Context, op, path string, ops []Op, paths bool) ([]byte, error) {
	if s.guard != nil {
		if err := s.guard.refused(op, path, false); err != nil {
			return nil, err
		}
	}
	if err := s.begin(ctx, op, path); err != nil {
		return nil, err
	}
	if s.readOnly {
		return nil, refuse(op, path, ErrNotReadOnly, readOnlyText)
	}
	cfg := &s.m.cfg
	if len(ops) > cfg.MaxTxnOps {
		return nil, tooLarge(op, "", "%d steps, at most %d are allowed (Config.MaxTxnOps)", len(ops), cfg.MaxTxnOps)
	}
	size := 0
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
			return nil, refuse(op, path, ErrBadArguments, "not a valid step")
		}
		if paths {
			if err := s.checkPath(op, path, test); err != nil {
				return nil, err
			}
		}
		if len(o.Data) > cfg.MaxValueSize {
			return nil, tooLarge(op, path, "value of %d bytes, at most %d are allowed (Config.MaxValueSize)", len(o.Data), cfg.MaxValueSize)
		}
		if o.ACL != nil {
			if count, size := state.MeasureACL(o.ACL, s.identities()); count > state.MaxACL || size > state.MaxACLBytes {
				return nil, tooLarge(op, path, "ACL of %d entries, whose schemes and ids have %d bytes, at most 1024 of 65536 are allowed", count, size)
			}
		}
		_, listed := state.MeasureACL(o.ACL, nil)
		size += len(o.Path) + len(o.Data) + listed
	}
	if s.guard != nil {
		steps = s.guard.with(steps)
	}
	q := state.Request{Kind: state.ReqTxn, Session: s.id, Mark: s.mark, Ops: steps}
	if s.scope.Load() == scopeMember {
		q = state.Request{Kind: state.ReqLocal, IDs: s.identities(), Ops: steps}
	}
	limit := max(maxRequestBytes, cfg.MaxValueSize+maxRequestExtra)
	if size <= limit { // else it would be copied in vain
		raw := state.AppendRequest(make([]byte, 0, size+32*len(ops)+64), &q)
		if size = len(raw); size <= limit {
			return raw, nil
		}
	}
	return nil, tooLarge(op, path, "transaction of %d bytes, at most %d are allowed", size, limit)
}

const (
	maxRequestBytes = 1 << 20
	maxRequestExtra = 64 << 10 // for paths and lists around one large value
)

// results turns an outcome into what the caller sees, if asked for with the reasons of a refusal.
func (s *Session) results(op string, ops []Op, out state.Outcome, why bool) ([]Result, error) {
	s.wrote(out.Zxid)
	if s.guard != nil {
		if out = s.guard.own(out); out.Code == ErrRolledBack {
			path := ""
			if len(ops) == 1 {
				path = ops[0].step().Path
			}
			return nil, s.guard.refused(op, path, true)
		}
	}
	if out.Code != 0 {
		refused := func(op string, i int) error {
			text := ""
			if why {
				text = s.why(ops[i].step(), out.Code, out.Zxid, len(ops) == 1)
			}
			return refuse(op, ops[i].step().Path, out.Code, text)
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
		if r.Stat.Czxid != 0 || r.Stat.Pzxid != 0 || ops[i].step().Kind == state.Set || ops[i].step().Kind == state.SetACL {
			results[i].Stat = publicStat(r.Stat)
		}
	}
	return results, nil
}

func (l *handle) wrote(z Zxid) {
	for {
		have := l.written.Load()
		if int64(z) <= have || l.written.CompareAndSwap(have, int64(z)) {
			return
		}
	}
}
