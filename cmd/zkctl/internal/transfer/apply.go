// SPDX-License-Identifier: Apache-2.0

package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/wire"
)

// These constants give the number of bytes that an operation adds to a request,
// in addition to its path, data and ACL.
const (
	setOverhead = 20  // the exact overhead of a request with a single set operation
	opOverhead  = 200 // an upper bound for any operation
)

// operation is one operation of a transaction, with the details that the
// applier needs to batch it and to handle its failure.
type operation struct {
	op     wire.Op
	size   int
	guard  string // the znode whose ACL to widen if the operation is denied, or ""
	prunes bool   // the operation deletes a znode, which other clients may be using
}

// requestSize estimates the size in bytes of the operation that creates the
// znode r.
func requestSize(r *Record) int {
	size := opOverhead + len(r.Path) + len(r.Data)
	for _, e := range r.ACL {
		size += 12 + len(e.Scheme) + len(e.ID)
	}
	return size
}

// fitsCreate reports whether the znode r can be created together with its data
// in one request. If the data does not fit, it is written by a separate set
// request, which has room for slightly more data because it carries no ACL.
func fitsCreate(r *Record) bool { return !tree.IsLarge(requestSize(r)) }

// createOp returns the operation that creates the znode r with the given ACL.
// It leaves out the data if that does not fit into the request (see
// fitsCreate).
func createOp(r *Record, acl []backup.ACL) operation {
	data, mode := r.Data, zk.Persistent
	if !fitsCreate(r) {
		data = nil
	}
	if r.Container {
		mode = zk.Container
	}
	op := wire.OpCreate(r.Path, data, mode)
	if len(acl) > 0 {
		op = op.WithACL(tree.RequestACL(acl)...)
	}
	if r.TTL > 0 {
		op = op.WithTTL(r.TTL)
	}
	return operation{op: op, size: requestSize(r), guard: zkpath.Parent(r.Path)}
}

func setOp(r *Record) operation {
	return operation{op: wire.OpSet(r.Path, r.Data, zk.AnyVersion), size: requestSize(r), guard: r.Path}
}

// applier holds the state of one call to Target.Apply. It batches the plan's
// changes into transactions, and tracks the ACLs that it has temporarily
// widened.
type applier struct {
	Target
	plan    *Plan
	pending []operation // the operations of the next transaction
	size    int         // the estimated size of pending, in bytes

	fillable map[string]bool         // the results of probeFilling, by permissions and ACL
	widened  map[string][]backup.ACL // for each path whose ACL was widened, the ACL to set at the end
	grantee  backup.ACL              // the identity that a widened ACL adds; zero until first needed
}

// Apply makes the changes of a plan, in as few transactions as their size
// allows. If it fails, the transactions that have already been committed remain
// in effect.
func (t Target) Apply(ctx context.Context, p *Plan) error {
	defer t.Report.Progress("")
	a := &applier{Target: t, plan: p, fillable: map[string]bool{}, widened: map[string][]backup.ACL{}}
	err := a.applyChanges(ctx)
	if err == nil {
		err = a.skipSequenceNumbers(ctx)
	}
	acls := maps.Clone(a.widened) // widened ACLs are put back even after a failure or an interrupt
	if err == nil {
		for _, path := range p.setACLs {
			acls[path] = p.records[path].ACL
		}
	}
	if len(a.widened) > 0 {
		ctx = context.WithoutCancel(ctx)
	}
	if failed := a.setACLs(ctx, acls); failed != nil {
		err = errors.Join(err, fmt.Errorf("some ACLs could not be set: %w", failed))
	}
	if err != nil {
		return fmt.Errorf("%w; run it again to continue", err)
	}
	return nil
}

func (a *applier) applyChanges(ctx context.Context) error {
	for i, c := range a.plan.changes {
		if i%tree.TxnBatch == 0 {
			a.Report.Progress(fmt.Sprintf("%d of %d changes", i, a.plan.Len()))
		}
		err := a.applyChange(ctx, c)
		if err == nil && i == len(a.plan.changes)-1 {
			err = a.flush(ctx)
		}
		if err != nil {
			return fmt.Errorf("after at most %d of %d changes: %w", i, a.plan.Len(), err)
		}
	}
	return nil
}

func (a *applier) applyChange(ctx context.Context, c change) error {
	r := c.znode
	switch c.kind {
	case createZnode:
		acl, err := a.initialACL(ctx, r, c.needs)
		if err == nil {
			err = a.enqueue(ctx, createOp(r, acl))
		}
		if err == nil && !fitsCreate(r) {
			err = a.enqueue(ctx, setOp(r))
		}
		return err
	case setData:
		return a.enqueue(ctx, setOp(r))
	case deleteZnode:
		return a.enqueue(ctx, operation{
			op: wire.OpDelete(r.Path, zk.AnyVersion), size: requestSize(r), guard: zkpath.Parent(r.Path), prunes: true,
		})
	}
	if err := a.flush(ctx); err != nil {
		return err
	}
	return a.C.WithTimeout(ctx, c.run)
}

// enqueue adds operations to the pending transaction, and keeps them together
// in that transaction. If they do not fit, it first commits the pending
// operations and starts a new transaction.
func (a *applier) enqueue(ctx context.Context, ops ...operation) error {
	size := 0
	for _, o := range ops {
		size += o.size + len(a.C.Chroot)
	}
	if len(a.pending)+len(ops) > tree.TxnBatch || a.size+size > tree.BatchBytes {
		if err := a.flush(ctx); err != nil {
			return err
		}
	}
	a.pending, a.size = append(a.pending, ops...), a.size+size
	return nil
}

func (a *applier) flush(ctx context.Context) error {
	ops := a.pending
	a.pending, a.size = nil, 0
	_, err := a.commit(ctx, ops)
	return err
}

// commit runs ops as one transaction. If that fails, it returns the index of
// the failed operation with the error. It recovers from two kinds of failure,
// and then tries again:
//
//   - If an ACL denies an operation, commit widens that ACL where it is allowed
//     to.
//   - If a delete fails because another client has deleted the znode or given
//     it children in the meantime, commit drops that operation.
func (a *applier) commit(ctx context.Context, ops []operation) (failed int, err error) {
	for len(ops) > 0 {
		if failed, err = a.send(ctx, ops); err == nil {
			break
		}
		switch o, code := ops[failed], zk.CodeOf(err); {
		case o.prunes && code == zk.ErrNotEmpty:
			a.Report.Notef("%s stays: it has new children", o.op.Path())
			fallthrough
		case o.prunes && code == zk.ErrNoNode:
			ops = slices.Delete(ops, failed, failed+1)
		case code == zk.ErrNoAuth:
			if ok, other := a.widenACL(ctx, o.guard); !ok {
				return failed, cmp.Or(other, err)
			}
		default:
			return failed, err
		}
	}
	return 0, nil
}

// send sends ops to the server in one request. Several operations are sent as a
// transaction, but a single operation is sent by itself. A transaction adds a
// few bytes, which would push the largest values over the size limit of a
// request.
func (a *applier) send(ctx context.Context, ops []operation) (failed int, err error) {
	ctx, cancel := context.WithTimeout(ctx, a.C.RequestTimeout)
	defer cancel()
	if len(ops) == 1 {
		_, err = a.C.Do(ctx, ops[0].op)
		return 0, err
	}
	plain := make([]wire.Op, len(ops))
	for i, o := range ops {
		plain[i] = o.op
	}
	_, err = a.C.Txn(ctx, plain...)
	if e, ok := errors.AsType[*zk.TxnError](err); ok {
		failed = e.Index
	}
	return failed, err
}
