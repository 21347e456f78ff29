// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/zk/zk/internal/state"
)

// What the replicated state answers, and what is checked under a lock, gives a code. Here are the words for what the code
// leaves open, found after the refusal by the member that was asked. Most are constants: every program that uses this
// package carries them.

// They name these limits in words. Another value does not compile.
var _ = [1]struct{}{}[(state.MaxMade^20_000)|(state.MaxDeleteTree^100_000)|(state.MaxACL^1024)|(state.MaxACLBytes^65536)|(state.MaxIdentities^256)|(state.MaxIdentityBytes^65536)|
	(state.MaxSessionName^256)|(maxIDBytes^128)|(maxMultiRead^64<<20)|(state.ViewBytesMax^256<<20)|(state.RestoreMax^8<<30)]

// reason is what an error says besides its code.
type reason string

func (r reason) Error() string { return string(r) }

// refuse makes an Error with what is to be said besides the code, if anything.
func refuse(op, path string, code Code, why string) error {
	e := &Error{Op: op, Path: path, Code: code}
	if why != "" {
		e.Err = reason(why)
	}
	return e
}

// tooLarge makes an Error from a size and what else the format asks for.
func tooLarge(op, path, format string, n, more int) error {
	return refuse(op, path, ErrTooLarge, fmt.Sprintf(format, n, more))
}

const readOnlyText = "the session is read-only"

func atMost(what string, n int) string { return what + ": at most " + strconv.Itoa(n) }

// why explains the refusal of a step; "" where there is nothing to add. alone says that the step was the whole transaction.
// What the session may not read is not told.
func (s *Session) why(o *state.Op, code Code, zxid Zxid, alone bool) (text string) {
	full := s.full(o.Path)
	switch code {
	case ErrInvalidACL:
		return aclProblem(o.ACL, s.identities())
	case ErrBadArguments:
		return problem(o)
	case ErrNoAuth:
		if state.Within(state.QuotaPath, full) {
			return "a quota takes PermAdmin on the znode that it limits, besides the usual permissions"
		}
		return needed[o.Kind]
	case ErrNoNode:
		if o.Kind == state.Create {
			return "its parent " + max(o.Path[:strings.LastIndexByte(o.Path, '/')], "/") + " is missing: add zk.Parents to the mode to create it"
		}
	case ErrUnimplemented:
		return "the leader takes no times to live (Config.RefuseTTL)"
	case ErrThrottled:
		return atMost("ephemerals of one session (SessionConfig.MaxEphemerals, Config.MaxEphemerals)", int(s.limit))
	case ErrTooLarge:
		if o.Kind == state.DeleteTree {
			return "more than 100000 znodes"
		}
		return "it makes more than 20000 missing parents, where long paths count more than once"
	case ErrBadVersion, ErrQuotaExceeded:
		s.m.fsm.reading(func() { text = s.met(s.m.fsm.st, o, full, code, zxid, alone) })
	}
	return text
}

// met tells what in the state a step has run into. The version is told if it was not set since.
func (s *Session) met(st *state.State, o *state.Op, full string, code Code, zxid Zxid, alone bool) string {
	if code == ErrBadVersion {
		text := "version " + strconv.Itoa(int(o.Version)) + " was expected"
		if n, code := s.node(st, full); code == 0 && alone && o.Kind != state.SetACL && n.Mzxid <= zxid {
			text += ", it is " + strconv.Itoa(int(n.Version))
		}
		return text
	}
	root, limits := st.Limits(full)
	if _, code := s.node(st, state.QuotaPath+root+"/"+state.LimitsName); code != 0 {
		return "quota of " + root
	}
	return "quota of " + root + ": " + limits
}

// needed is the permission that each step takes (DM-40 to DM-44).
var needed = [...]string{
	state.Create: "it takes PermCreate on the parent", state.Set: "it takes PermWrite", state.Delete: "it takes PermDelete on the parent",
	state.Check: "it takes PermRead", state.CheckCreated: "it takes PermRead", state.CheckAbsent: "it takes PermRead", state.CheckChildren: "it takes PermRead",
	state.SetACL: "it takes PermAdmin", state.DeleteTree: "it takes PermDelete on the parent of each znode",
}

// aclProblem says which entry of a list is refused, and why. It does not show ids: one that is no digest may be a password.
func aclProblem(list []state.ACL, ids []state.Identity) string {
	for i := range list {
		if _, code := state.FixACL(list[i:i+1], ids, state.NewestFormat); code == 0 {
			continue
		}
		why := "unknown scheme; there are world, auth, digest, ip, x509 and sasl"
		switch list[i].Scheme {
		case state.SchemeWorld:
			why = `the id of world is "anyone"`
		case state.SchemeAuth:
			why = "auth stands for the session's digest, x509 and sasl identities, and it has none"
		case state.SchemeDigest:
			why = `the id of a digest is "user:hash", as DigestID returns it`
		case state.SchemeIP:
			why = "the id of ip is an address, or a range such as 10.0.0.0/8"
		case state.SchemeX509, state.SchemeSASL:
			why = "no id"
		}
		return "entry " + strconv.Itoa(i) + ": " + why
	}
	return "no entries"
}

// problem says what the state finds wrong with a step whose path was right.
func problem(o *state.Op) string {
	switch {
	case o.Kind != state.Create:
		return "this znode cannot be deleted"
	case o.HasTTL:
		return "a time to live is from 1 ms to 34 years, and goes with Persistent and Sequential alone"
	case o.Mode&Container != 0:
		return "Container goes with Parents alone"
	}
	return "no such mode, or too long a path with its number"
}

// refused is the error of a read, or of a watch, whose code may come from a limit.
func (l *handle) refused(op, path string, code Code) error {
	why := ""
	switch code {
	case ErrThrottled:
		why = atMost("watches of one session (SessionConfig.MaxWatches)", l.mayWatch)
	case ErrTooLarge:
		why = "the answers have more than 64 MiB"
	case ErrBadArguments:
		why = state.BadPath(path)
	}
	return refuse(op, path, code, why)
}

// fit refuses identities that a session may not have. The state would as well, at everybody's cost.
func fit(op string, ids []state.Identity) error {
	if state.Fit(ids) {
		return nil
	}
	return tooLarge(op, "", "%d identities of %d bytes, at most 256 of 65536 are allowed", len(ids), state.IdentityBytes(ids))
}

// notItsPassword is the error of an attempt to attach a session.
func notItsPassword() error { return refuse("attach", "", ErrAuthFailed, "not the session's password") }
