// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"crypto/fips140"

	"github.com/zk/zk/internal/state"
)

// Perm is a set of permissions on a single znode. The znode's children do not
// inherit them.
//
// Its method is:
//
//	func (Perm) String() string // letters in ZooKeeper's order: cdrwa
type Perm = state.Perm

// The five permissions that an ACL entry can grant. PermAll is all of them.
const (
	PermRead Perm = 1 << iota
	PermWrite
	PermCreate
	PermDelete
	PermAdmin
	PermAll = PermRead | PermWrite | PermCreate | PermDelete | PermAdmin
)

// ACL is one entry of a znode's access control list. It grants the permissions
// in Perm to the sessions that match Scheme and ID.
type ACL struct {
	Perm   Perm
	Scheme string // world, auth, digest, ip, x509 or sasl
	ID     string
}

// Identity is the name of a session's user in one authentication scheme, such
// as digest or x509. A session may have several identities.
type Identity struct {
	Scheme string
	ID     string
}

// OpenACL returns the default access control list, which grants every
// permission to every session.
func OpenACL() []ACL { return []ACL{{PermAll, state.SchemeWorld, "anyone"}} }

// CreatorACL returns an access control list that grants every permission to the
// identities of the session that creates the znode, and none to anyone else.
func CreatorACL() []ACL { return []ACL{{PermAll, state.SchemeAuth, ""}} }

// ReadACL returns an access control list that lets every session read the
// znode, and lets no session write to it.
func ReadACL() []ACL { return []ACL{{PermRead, state.SchemeWorld, "anyone"}} }

// DigestID returns the ID for an ACL entry of the digest scheme. It computes
// the ID from a "user:password" string in the same way as ZooKeeper.
//
// The computation uses SHA-1, which GODEBUG=fips140=only forbids. In that mode
// DigestID returns "", which is not valid in any ACL.
func DigestID(userPassword string) string {
	if fips140.Enforced() {
		return ""
	}
	return state.DigestID(userPassword)
}

// WithACL returns a Session that uses acl instead of [OpenACL] as the default
// ACL of new znodes. The default also applies to missing parents that are
// created along with a znode, and to the znodes of recipes that use the
// returned Session. An Op that has its own ACL keeps it, and so do existing
// znodes. If acl is empty or invalid, creating a znode fails with
// [ErrInvalidACL].
//
// The result is another handle to the same session as s, with the same ID, path
// prefix and guard checks. Closing it closes s.
func (s *Session) WithACL(acl ...ACL) *Session {
	return &Session{lease: s.lease, member: s.member, prefix: s.prefix, guard: s.guard, acl: new(storedACL(acl))}
}

// withDefaultACL applies the default ACL that was set with WithACL. If the
// operation creates a znode and has no ACL of its own, withDefaultACL returns a
// copy of the operation with the default ACL. Otherwise it returns the
// operation itself.
func (s *Session) withDefaultACL(step *state.Op) *state.Op {
	if s.acl == nil || s.acl == parentACL || !createsWithoutACL(step) {
		return step
	}
	closed := *step
	closed.ACL = *s.acl
	return &closed
}

func createsWithoutACL(step *state.Op) bool {
	return step.ACL == nil && (step.Kind == state.Create || step.Kind.Claims())
}

// GetACL returns a znode's access control list. It can fail with [ErrNoNode] or
// [ErrNoAuth].
//
// Unless the session has [PermAdmin] on the znode, the password hashes of
// digest identities are hidden.
//
// The subject of a TLS certificate can be written as a string in several ways.
// If a session that authenticated with a certificate uses [CreatorACL], the
// znode's ACL can therefore hold several entries for the same subject. GetACL
// returns only one of those entries, in which the subject is formatted as by
// package crypto/x509/pkix.
func (s *Session) GetACL(ctx context.Context, path string, opt ...ReadOption) ([]ACL, Stat, error) {
	at := s.target("get acl", path)
	if err := s.beginRead(ctx, &at, opt); err != nil {
		return nil, Stat{}, err
	}
	acl, st, _, err := s.lease.Backend.GetACL(ctx, at)
	if err != nil {
		return nil, Stat{}, public(err)
	}
	return publicACL(acl), publicStat(&st), nil
}

// SetACL replaces a znode's access control list, provided that version equals
// the znode's [Stat.Aversion]. Pass [AnyVersion] to skip that check.
func (s *Session) SetACL(ctx context.Context, path string, acl []ACL, version int32) (Stat, error) {
	r, err := s.Do(ctx, OpSetACL(path, acl, version))
	return r.Stat, err
}

func storedACL(list []ACL) []state.ACL {
	return convert(list, func(a ACL) state.ACL { return state.ACL(a) })
}

func publicACL(list []state.ACL) []ACL { return convert(list, func(a state.ACL) ACL { return ACL(a) }) }
