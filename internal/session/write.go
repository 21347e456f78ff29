// SPDX-License-Identifier: Apache-2.0

package session

import (
	"context"
	"slices"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// Write holds the options of one call to Lease.Write.
type Write struct {
	Op, Path string // for errors and the audit log
	Prefix   string // prepended to the steps' paths
	Guard    *Guard // may be nil

	// ZooKeeperOrder skips the early validation of the paths and of the number
	// of steps. Validation is then left to the state machine, which runs its
	// checks in the same order as ZooKeeper.
	ZooKeeperOrder bool

	// Bounds selects the limits on paths, ACLs and identities. It may be
	// state.Wide only if ZooKeeperOrder is set.
	Bounds state.Bounds

	// Number and Acked are set for a Go client's write, so that the write is
	// applied at most once even if the client resends it. See
	// state.ReqNumbered.
	Number, Acked uint64

	// Refused is set if the caller has already rejected the write. Lease.Write
	// then only records the attempt in the audit log, and returns this error.
	Refused error

	// Async makes Lease.Write return once the transaction is queued. Only a
	// member's Backend supports it.
	Async bool

	// Late is called with the outcome if Lease.Write has returned without it,
	// either because Async is set or because the context was canceled. If Async
	// is set, Late is required and must not block. Otherwise it may be nil.
	Late func(state.Outcome, error)
}

// Txn is a validated transaction.
type Txn struct {
	Op, Path      string
	Steps         []state.Op // with absolute paths, the guard's checks first
	Guards        int        // how many of Steps are the guard's checks
	Size          int        // bytes of the paths, data and ACLs of the caller's steps
	Number, Acked uint64
	Async         bool
	Bounds        state.Bounds
}

// Write validates a transaction of n steps, submits it, and records it in the
// audit log. Every write of a session passes through this method.
//
// step(i) returns the caller's i-th step, which Write does not modify. The
// outcome includes the results of the guard's checks.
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

// auditLate returns the callback for an outcome that arrives after Write has
// returned. The callback records the outcome in the audit log, and then passes
// it to w.Late.
func (l *Lease) auditLate(w *Write, steps []state.Op) func(state.Outcome, error) {
	if l.Audit == nil {
		return w.Late
	}
	op, guard, async, late := w.Op, w.Guard, w.Async, w.Late // copied so that w does not escape to the heap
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

// absolute returns a copy of the n steps, with prefix prepended to their paths.
func absolute(prefix string, n int, step func(int) *state.Op) []state.Op {
	steps := make([]state.Op, n)
	for i := range steps {
		steps[i] = *step(i)
		steps[i].Path = state.AddPrefix(prefix, steps[i].Path)
	}
	return steps
}

// validate checks a transaction before it is submitted, so that a transaction
// that fails these checks never reaches the log. It returns the transaction
// with absolute paths, and with the guard's checks in front.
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

// checkStep validates o, which is one step of a transaction. o.Path is already
// absolute, whereas the path argument is the path as the caller gave it. The
// alone argument is true if the caller's transaction has no other step.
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
			at.Full += "0" // validate the path as it will be with a sequence number (DM-10)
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

// checkACL enforces two limits: one on the size of a single ACL, and one on the
// combined size of all ACLs in a transaction. It keeps the running sum in
// *total.
//
// The limit on a request's size does not make these limits redundant. An ACL
// can grow when it is stored, because an entry with the scheme auth expands to
// the session's identities.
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
