// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/internal/zkerr"
)

const (
	maxRequestBytes = 1 << 20
	maxRequestExtra = 64 << 10 // room for the paths and ACLs that accompany one large value
)

// ListenerBounds returns the limits on paths, ACLs and identities that apply to
// a listener's requests.
func (s *Session) ListenerBounds() state.Bounds {
	if !s.m.cfg.ZooKeeperLimits {
		return state.Usual
	}
	return state.Wide
}

// fromListener reports whether t was sent by a ZooKeeper client.
func fromListener(t *session.Txn) bool { return t.Async && t.Number == 0 }

// Submit implements session.Backend.
func (s *Session) Submit(ctx context.Context, t session.Txn, late func(state.Outcome, error)) (state.Outcome, error) {
	// ZooKeeper rejects an unknown ACL scheme, so the placeholders of a
	// ZooKeeper client are not filled in. The exception is layout.ACLByDefault,
	// which zkctl needs.
	if !fromListener(&t) {
		s.fillInACLs(t.Steps)
	}
	s.fillInDefaultACLs(t.Steps)
	if t.Async {
		return state.Outcome{}, s.enqueue(ctx, &t, late)
	}
	release := s.lockOrder()
	raw, err := s.encode(&t)
	release()
	if err != nil {
		return state.Outcome{}, err
	}
	steps, guards := t.Steps, t.Guards
	var explained func(state.Outcome, error)
	if late != nil {
		explained = func(out state.Outcome, err error) { late(s.Explain(steps, guards, out), err) }
	}
	c := s.newCall(raw)
	out, err := s.m.Ensemble.Writes.Submit(ctx, t.Op, t.Path, c, explained)
	if err != nil && zkerr.MaybeApplied(err) {
		s.abandoned.Add(c.Done)
	}
	return s.Explain(steps, guards, out), err
}

// fillInACLs replaces the placeholder ACLs in steps with the real ACLs that
// they stand for. The placeholders are session.ParentACL, layout.ACLForLock,
// layout.ACLIfSpare and layout.ACLOfDeleted.
//
// It reads this member's copy as it is. A caller that inherits a parent's ACL
// must therefore bring the copy up to date first, for example with Sync.
func (s *Session) fillInACLs(steps []state.Op) {
	var asked state.ACL
	// Many creates may use the same placeholder. asked is the last ACLOfDeleted
	// placeholder that was resolved, and copied is the real ACL for it.
	var copied []state.ACL
	for i := range steps {
		switch o := &steps[i]; {
		case len(o.ACL) != 1 || o.Kind == state.SetACL:
		case session.AsksForParentACL(o.ACL):
			s.copyParentACL(o, session.Inherit)
		case o.ACL[0].Scheme == layout.ACLForLock:
			s.copyParentACL(o, layout.Share)
		case o.ACL[0].Scheme == layout.ACLIfSpare && s.hasSpare(o.Path):
			o.ACL = state.OpenACL()
		case copied != nil && o.ACL[0] == asked:
			o.ACL = copied
		case o.ACL[0].Scheme == layout.ACLOfDeleted:
			asked = o.ACL[0]
			s.copyDeletedACL(o, steps[max(i-maxStepsOfJob, 0):i])
			copied = o.ACL
		}
	}
}

// hasSpare reports whether there is space to spare at path, as
// layout.ACLIfSpare defines it.
func (s *Session) hasSpare(path string) bool {
	return !s.m.enforcesQuota(path) && s.m.Ensemble.Space.HasSpare()
}

// enforcesQuota reports whether a quota can reject writes at path.
func (m *Manager) enforcesQuota(path string) (enforced bool) {
	m.Replica.ReadAny(func(t *state.State) { enforced = m.cfg.EnforceQuota && t.HasHardQuota(path) })
	return enforced
}

func (s *Session) copyParentACL(to *state.Op, derive func(parent []state.ACL) []state.ACL) {
	s.m.Replica.ReadAny(func(t *state.State) {
		dir := session.ParentOf(to.Kind, to.Path)
		for t.Find(dir) == nil {
			dir = zkpath.Parent(dir)
		}
		to.ACL = derive(t.Find(dir).ACL().Entries())
	})
}

// maxStepsOfJob is how many steps of a transaction fillInACLs searches
// backwards in order to resolve the placeholder layout.ACLOfDeleted. A
// transaction that deletes a job and recreates it uses that placeholder in the
// create step, to ask for the deleted znode's ACL. A short search is enough,
// because the delete step comes shortly before the create step.
const maxStepsOfJob = 64

func (s *Session) copyDeletedACL(to *state.Op, before []state.Op) {
	for _, o := range slices.Backward(before) {
		if o.Kind == state.Delete && strings.HasSuffix(o.Path, to.ACL[0].ID) {
			s.m.Replica.ReadAny(func(t *state.State) {
				if n := t.Find(o.Path); n != nil {
					to.ACL = slices.Clone(n.ACL().Entries())
				}
			})
			return
		}
	}
}

// enqueue queues a transaction without waiting for it to commit. If enqueue
// returns nil, done is called later with the transaction's outcome.
func (s *Session) enqueue(ctx context.Context, t *session.Txn, done func(state.Outcome, error)) error {
	defer s.lockOrder()()
	if s.isLocal() { // a new owner may have attached the session since t was validated
		if err := s.Check(ctx, t.Op, t.Path); err != nil {
			return err
		}
	}
	raw, err := s.encode(t)
	if err != nil {
		return err
	}
	return s.m.Ensemble.Writes.Start(ctx, t.Op, s.newCall(raw), done)
}

// newCall returns the call for one of the session's encoded transactions.
func (s *Session) newCall(raw []byte) *ensemble.Call {
	c := ensemble.NewCall(raw)
	c.Remote = s.external
	return c
}

// encode builds the log request for a transaction.
//
// The caller must have called lockOrder, and must still hold that lock. This
// matters while a local session is being upgraded to a replicated one. The lock
// ensures that the upgrade request is queued before any request that carries
// the session's ID.
func (s *Session) encode(t *session.Txn) ([]byte, error) {
	q := state.Request{Kind: state.ReqTxn, Session: s.ID, AttachZxid: s.attachZxid, Ops: t.Steps}
	switch {
	case t.Number != 0:
		q.Kind, q.Number, q.Acked = state.ReqNumbered, t.Number, t.Acked
	case s.isLocal():
		q = state.Request{Kind: state.ReqLocal, IDs: s.Identities(), Ops: t.Steps}
	}
	q.Bounds = t.Bounds
	q.TenDigits = fromListener(t) &&
		slices.ContainsFunc(t.Steps, func(o state.Op) bool { return o.Mode&state.Sequential != 0 })
	size, limit := t.Size, max(maxRequestBytes, s.Limits.ValueSize+maxRequestExtra)
	if size <= limit { // do not encode a request that is already too large
		raw := state.AppendRequest(make([]byte, 0, size+32*len(t.Steps)+64), &q)
		size = len(raw)
		if size <= limit {
			return raw, nil
		}
	}
	return nil, zkerr.TooLarge(t.Op, t.Path, "transaction of %d bytes, at most %d are allowed", size, limit)
}

// Explain adds details to the outcome of a transaction that has failed with
// ErrBadVersion or ErrQuotaExceeded. It sets out.Reason to a text that names
// the expected version or the exceeded quota. The guards argument is the number
// of checks that a guarded session has put in front of the caller's own steps.
//
// For a version mismatch, out.Reason includes the znode's actual version only
// if the znode's data has not been written since the failed transaction. It
// never reveals anything that the session may not read.
func (s *Session) Explain(steps []state.Op, guards int, out state.Outcome) state.Outcome {
	if out.Code != state.ErrBadVersion && out.Code != state.ErrQuotaExceeded {
		return out
	}
	i := slices.IndexFunc(out.Steps, func(r state.Result) bool { return r.Code == out.Code })
	if i < 0 || i >= len(steps) {
		return out
	}
	step, alone := &steps[i], len(steps) == guards+1
	s.m.Replica.ReadAny(func(t *state.State) {
		if out.Code == state.ErrBadVersion {
			out.Reason = "version " + strconv.Itoa(int(step.Version)) + " was expected"
			n, code := s.find(t, step.Path)
			if code == 0 && alone && step.Kind != state.SetACL && n.Mzxid <= out.Zxid {
				out.Reason += ", it is " + strconv.Itoa(int(n.Version))
			}
			return
		}
		root, quota := t.Limits(step.Path)
		out.Reason = "quota of " + root
		if _, code := s.find(t, state.QuotaPath+root+"/"+state.LimitsName); code == 0 {
			out.Reason += ": " + quota
		}
	})
	return out
}

// WriteHistory returns the outcomes of a Go client's recent writes, which the
// replicated state keeps with the session. It returns false if the session has
// ended or has a new owner.
func (s *Session) WriteHistory() (state.WriteHistory, bool) {
	rec := s.m.Replica.record(s.ID)
	if s.endedBy(rec) != 0 {
		return state.WriteHistory{}, false
	}
	return rec.Writes, true
}
