// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"log/slog"
	"strconv"
	"strings"

	"github.com/zk/zk/internal/state"
)

// Config.Audit gets one record for each change that a caller requested, from
// the member that got the request, once the outcome is known, and one for each
// znode that the ensemble deletes by itself (OP-30 to OP-36). A transaction
// that was applied gives one for each of its changes, one that was refused
// gives one for the whole. Data and passwords are never in them.

// auditLog writes the records of Config.Audit.
type auditLog struct {
	log   *slog.Logger      // nil if the member keeps no audit log
	spawn func(func()) bool // runs a function on a goroutine, unless the member is stopping
}

// record writes one record. who is nil if the caller was not a session.
func (a *auditLog) record(who []slog.Attr, op string, out *state.Outcome, err error, attrs ...slog.Attr) {
	code := Code(0)
	if err != nil {
		code = CodeOf(err)
	} else if out != nil {
		code = out.Code
	}
	result := "success"
	switch {
	case MaybeApplied(err):
		result = "unknown"
	case code != 0:
		result = "failure"
	}
	all := make([]any, 0, 8)
	for _, attr := range who {
		all = append(all, attr)
	}
	all = append(all, slog.String("op", op))
	for _, attr := range attrs {
		all = append(all, attr)
	}
	all = append(all, slog.String("result", result))
	if code != 0 {
		all = append(all, slog.String("err", code.Error()))
	}
	if out != nil && out.Zxid != 0 {
		all = append(all, slog.String("zxid", out.Zxid.String()))
	}
	a.log.Log(context.Background(), slog.LevelInfo, "audit", all...)
}

// Audit writes a record to Config.Audit about a change that a listener makes or
// refuses by itself, without asking the session. Requests to the session or the
// member have their records already.
func (l *Listener) Audit(op string, err error, attrs ...slog.Attr) {
	if l.s.audit.log != nil {
		l.s.audit.record(l.s.callerAttrs(), op, nil, err, attrs...)
	}
}

// recordAdmin records a call on the member itself, such as a change of
// membership.
func (a *auditLog) recordAdmin(op string, err error, attrs ...slog.Attr) {
	if a.log != nil {
		a.record(nil, op, nil, err, attrs...)
	}
}

// auditTxn notes what became of a transaction, if it was to change anything.
func (s *Session) auditTxn(op string, ops []Op, out state.Outcome, err error) {
	if s.audit.log == nil {
		return
	}
	if s.guard != nil {
		out = s.guard.stripChecks(out)
	}
	some := false
	for i := range ops {
		some = some || isChange(ops[i].step())
	}
	switch {
	case !some:
	case len(ops) == 1:
		path := s.full(ops[0].step().Path)
		if len(out.Steps) == 1 && out.Code == 0 && out.Steps[0].Path != "" {
			path = out.Steps[0].Path
		}
		s.audit.record(s.callerAttrs(), ops[0].Name(), &out, err, stepAttrs(ops[0].step(), path)...)
	case err != nil || out.Code != 0:
		s.audit.record(s.callerAttrs(), op, &out, err)
	default:
		for i := range ops {
			if isChange(ops[i].step()) {
				s.audit.record(s.callerAttrs(), ops[i].Name(), &out, nil,
					stepAttrs(ops[i].step(), out.Steps[i].Path)...)
			}
		}
	}
}

// auditLate returns a function that records a transaction's outcome after its
// caller has stopped waiting; nil without an audit log.
func (s *Session) auditLate(op string, ops []Op) func(state.Outcome, error) {
	if s.audit.log == nil {
		return nil
	}
	ops = append([]Op{}, ops...) // the caller may have reused the slice by then
	return func(out state.Outcome, err error) {
		if err == nil {
			s.auditTxn(op, ops, out, nil)
		}
	}
}

// auditClose records a call of Close.
func (l *handle) auditClose(out state.Outcome, err error) {
	if l.audit.log != nil {
		l.audit.record(l.callerAttrs(), "close session", &out, err)
	}
}

// recordEphemerals records the ephemerals that were deleted with their session.
// Only the member whose request ended the session calls it, so each is recorded
// once, even if the leader changes.
func (a *auditLog) recordEphemerals(id SessionID, gone []string, out state.Outcome) {
	for _, path := range gone {
		a.record([]slog.Attr{slog.String("session", id.String())}, "delete ephemeral", &out, nil,
			slog.String("path", path))
	}
}

// recordSweep records what the leader has expired or reaped. It runs on Raft's
// goroutine, so it spawns another for a session's ephemerals, which may be
// many.
func (a *auditLog) recordSweep(q *state.Request, gone []string, out state.Outcome) {
	switch {
	case a.log == nil:
	case q.Kind == state.ReqReap:
		a.record(nil, "reap", &out, nil, slog.String("path", q.Path))
	case len(gone) > 0:
		id := q.Session
		if write := func() { a.recordEphemerals(id, gone, out) }; !a.spawn(write) {
			write()
		}
	}
}

// recordAuth records identities that were added. Rejected credentials prove no
// identity, so it records only their schemes.
func (a *auditLog) recordAuth(l *handle, auth []Auth, ids []state.Identity, out state.Outcome, err error) {
	if a.log == nil {
		return
	}
	added := joinSchemes(auth)
	if err == nil {
		var list []string
		for _, id := range ids {
			list = append(list, id.Scheme+":"+formatID(id.Scheme, id.ID))
		}
		added = strings.Join(list, ",")
	}
	a.record(l.callerAttrs(), "add auth", &out, err, slog.String("auth", added))
}

// recordAttach records the identities that a session has from now on, or those
// of a caller that failed to attach it.
func (a *auditLog) recordAttach(id SessionID, ids []state.Identity, h *hostedSession, err error) {
	if a.log == nil {
		return
	}
	var out state.Outcome
	if err == nil {
		out.Zxid = h.mark
	}
	a.record(callerAttrs(id, ids), "attach", &out, err)
}

func joinSchemes(auth []Auth) string {
	list := make([]string, len(auth))
	for i, a := range auth {
		list[i] = a.Scheme
	}
	return strings.Join(list, ",")
}

// isChange reports whether a step writes, and is not only a check.
func isChange(o *state.Op) bool {
	switch o.Kind {
	case state.Check, state.CheckCreated, state.CheckAbsent, state.CheckChildren:
		return false
	}
	return true
}

func stepAttrs(o *state.Op, path string) []slog.Attr {
	attrs := []slog.Attr{slog.String("path", path)}
	switch {
	case o.Kind == state.Create && o.HasTTL:
		attrs = append(attrs, slog.String("mode", o.Mode.String()+"|ttl"))
	case o.Kind == state.Create:
		attrs = append(attrs, slog.String("mode", o.Mode.String()))
	case o.Kind == state.SetACL:
		attrs = append(attrs, slog.String("acl", formatACL(o.ACL)))
	}
	return attrs
}

func formatACL(list []state.ACL) string {
	parts := make([]string, len(list))
	for i, a := range list {
		perms := a.Perm.String()
		if a.Perm&^PermAll != 0 {
			perms = strconv.Itoa(int(a.Perm))
		}
		parts[i] = a.Scheme + ":" + formatID(a.Scheme, a.ID) + ":" + perms
	}
	return strings.Join(parts, ",")
}

// formatID formats an identity for a comma-separated list. A digest keeps its
// hash, because any client can claim the name alice. Its commas are escaped, so
// that one name cannot pass for two.
func formatID(scheme, id string) string {
	if scheme == state.SchemeDigest {
		return strings.ReplaceAll(id, ",", `\,`)
	}
	return id
}

// callerAttrs returns the session's id and identities.
func (l *handle) callerAttrs() []slog.Attr { return callerAttrs(l.id, l.identities()) }

// callerAttrs lists IP addresses apart from the other identities, as
// ZooKeeper's audit log does.
func callerAttrs(session SessionID, ids []state.Identity) []slog.Attr {
	var users, ips []string
	for _, id := range ids {
		switch id.Scheme {
		case state.SchemeIP:
			ips = append(ips, id.ID)
		case state.SchemeSuper:
			users = append(users, state.SchemeSuper)
		default:
			users = append(users, formatID(id.Scheme, id.ID))
		}
	}
	return []slog.Attr{
		slog.String("session", session.String()), slog.String("user", strings.Join(users, ",")),
		slog.String("ip", strings.Join(ips, ",")),
	}
}
