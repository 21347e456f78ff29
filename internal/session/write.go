// SPDX-License-Identifier: Apache-2.0

package session

import (
	"context"
	"slices"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// Write is how a caller asks for a transaction.
type Write struct {
	Op, Path string // for errors and the audit log
	Prefix   string // of the steps' paths
	Guard    *Guard // or nil

	// ZooKeeperOrder leaves the paths and the number of steps to the state,
	// which checks them in ZooKeeper's order.
	ZooKeeperOrder bool

	// Bounds may be state.Wide only with ZooKeeperOrder.
	Bounds state.Bounds

	// Number and Acked are those of a client's write: see state.ReqNumbered.
	Number, Acked uint64

	// Refused is the error of a write that its caller has rejected already. The
	// write is only audited.
	Refused error

	// Async makes Lease.Write return once the transaction is queued. Only a
	// member's Backend supports it.
	Async bool

	// Late gets the outcome if Lease.Write has returned without it: with Async,
	// or because its context was canceled. It may be nil without Async. With
	// Async it must not block.
	Late func(state.Outcome, error)
}

// Txn is a validated transaction.
type Txn struct {
	Op, Path      string
	Steps         []state.Op // with absolute paths, the guard's checks first
	Guards        int        // how many of Steps are the guard's
	Size          int        // bytes of the paths, data and ACLs of the caller's steps
	Number, Acked uint64
	Async         bool
	Bounds        state.Bounds
}

// Write validates a transaction of n steps, submits it and audits it. Every write
// of a session passes through here. step returns the caller's steps, which Write
// does not change. The outcome includes the guard's checks.
func (l *Lease) Write(ctx context.Context, w *Write, n int, step func(int) *state.Op) (out state.Outcome, err error) {
	if w.Async {
		l.Audit.AwaitQueue(ctx, l.done)
	}
	t, err := l.validate(ctx, w, n, step)
	steps := t.Steps[t.Guards:]
	if err == nil {
		out, err = l.Backend.Submit(ctx, t, l.auditLate(w, steps))
	} else if l.Audit != nil {
		steps = absolute(w.Prefix, n, step)
	}
	if l.Audit != nil && (err != nil || !w.Async) {
		l.Audit.Txn(l.Caller(), w.Op, steps, w.Guard.Strip(out), err)
	}
	return out, err
}

// auditLate returns a function that audits a late outcome, and passes it to
// w.Late.
func (l *Lease) auditLate(w *Write, steps []state.Op) func(state.Outcome, error) {
	if l.Audit == nil {
		return w.Late
	}
	op, guard, async, late := w.Op, w.Guard, w.Async, w.Late // so that w does not escape
	return func(out state.Outcome, err error) {
		if async {
			l.Audit.Queued().Txn(l.Caller(), op, steps, guard.Strip(out), err)
		} else if err == nil { // otherwise Write has already recorded that the outcome is unknown
			l.Audit.Txn(l.Caller(), op, steps, guard.Strip(out), err)
		}
		if late != nil {
			late(out, err)
		}
	}
}

// absolute copies n steps, and puts prefix before their paths.
func absolute(prefix string, n int, step func(int) *state.Op) []state.Op {
	steps := make([]state.Op, n)
	for i := range steps {
		steps[i] = *step(i)
		steps[i].Path = state.AddPrefix(prefix, steps[i].Path)
	}
	return steps
}

// validate checks a transaction, so that what it rejects never reaches the log,
// and adds the guard's checks.
func (l *Lease) validate(ctx context.Context, w *Write, n int, step func(int) *state.Op) (Txn, error) {
	if err := l.checkWrite(ctx, w, n); err != nil {
		return Txn{}, err
	}
	t := Txn{
		Op: w.Op, Path: w.Path, Steps: absolute(w.Prefix, n, step), Number: w.Number, Acked: w.Acked, Async: w.Async,
		Bounds: w.Bounds,
	}
	aclBytes := int64(0)
	for i := range t.Steps {
		o, path := &t.Steps[i], step(i).Path
		err := l.checkStep(w, o, path, n == 1)
		if err == nil && o.ACL != nil {
			err = l.checkACL(w, path, o.ACL, &aclBytes)
		}
		if err != nil {
			return Txn{}, err
		}
		_, listed := state.MeasureACL(o.ACL, nil)
		t.Size += len(o.Path) + len(o.Data) + listed
	}
	if w.Guard != nil {
		t.Steps, t.Guards = slices.Concat(w.Guard.Checks, t.Steps), len(w.Guard.Checks)
	}
	return t, nil
}

func (l *Lease) checkWrite(ctx context.Context, w *Write, steps int) error {
	if w.Refused != nil {
		return w.Refused
	}
	if err := w.Guard.Reject(w.Op, w.Path, false); err != nil {
		return err
	}
	if err := l.Check(ctx, w.Op, w.Path); err != nil {
		return err
	}
	if l.ReadOnly {
		return RejectReadOnly(w.Op, w.Path)
	}
	if !w.ZooKeeperOrder && steps > l.Limits.TxnOps {
		return zkerr.TooLarge(w.Op, "", "%d operations, at most %d are allowed (Config.MaxTxnOps)",
			steps, l.Limits.TxnOps)
	}
	return nil
}

// checkStep checks a step with an absolute path, which its caller gave as path.
func (l *Lease) checkStep(w *Write, o *state.Op, path string, alone bool) error {
	at := Target{w.Op, path, o.Path}
	if o.Kind == 0 && o.HasTTL {
		return at.Reject(state.ErrBadArguments, "only a create has a time to live")
	}
	if o.Kind == 0 || o.Kind == state.DeleteTree && !alone {
		return at.Reject(state.ErrBadArguments, "not a valid operation")
	}
	if !w.ZooKeeperOrder {
		if o.Kind == state.Create && o.Mode&state.Sequential != 0 {
			at.Full += "0" // DM-10
		}
		if err := at.Check(); err != nil {
			return err
		}
	}
	if len(o.Data) > l.Limits.ValueSize {
		return zkerr.TooLarge(w.Op, path, "value of %d bytes, at most %d are allowed (Config.MaxValueSize)",
			len(o.Data), l.Limits.ValueSize)
	}
	return nil
}

// checkACL checks one list of a transaction, and adds its size to total. The
// scheme auth expands, so the request's size does not bound what its lists take.
func (l *Lease) checkACL(w *Write, path string, acl []state.ACL, total *int64) error {
	count, size := state.MeasureACL(acl, l.Identities())
	if most, mostBytes := w.Bounds.ACL(); count > most || size > mostBytes {
		return zkerr.TooLarge(w.Op, path,
			"ACL of %d entries, whose schemes and ids have %d bytes, at most %d of %d are allowed",
			count, size, most, mostBytes)
	}
	*total += int64(max(size, count*(state.MaxACLBytes/state.MaxACL)))
	if limit := max(l.Limits.TxnOps, 1024); *total > int64(limit)*state.MaxACLBytes {
		return zkerr.TooLarge(w.Op, "", "ACLs as long as %d of the longest, at most %d are allowed",
			int(*total/state.MaxACLBytes)+1, limit)
	}
	return nil
}
