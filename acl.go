// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"crypto/fips140"

	"github.com/zk/zk/internal/state"
)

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

// Identity identifies a session's user in one scheme. A session may have
// several.
type Identity struct {
	Scheme string
	ID     string
}

// OpenACL is the default: every session may do everything.
func OpenACL() []ACL { return []ACL{{PermAll, state.SchemeWorld, "anyone"}} }

// CreatorACL gives everything to the identities of the session that creates the
// znode, and nothing to others.
func CreatorACL() []ACL { return []ACL{{PermAll, state.SchemeAuth, ""}} }

// ReadACL lets every session read, and none write.
func ReadACL() []ACL { return []ACL{{PermRead, state.SchemeWorld, "anyone"}} }

// DigestID returns the identity for "user:password" as ZooKeeper computes it.
// With GODEBUG=fips140=only, which forbids SHA-1, it returns "". No ACL accepts that.
func DigestID(userPassword string) string {
	if fips140.Enforced() {
		return ""
	}
	return state.DigestID(userPassword)
}

// WithACL returns a Session with the same id, paths and checks, which gives acl
// instead of [OpenACL] to the znodes that it creates, and to their missing parents.
// That includes those of recipes on it. An Op with an ACL of its own keeps that,
// and existing znodes keep theirs. If acl is empty or invalid, creates fail with
// [ErrInvalidACL]. Closing the Session closes s.
func (s *Session) WithACL(acl ...ACL) *Session {
	return &Session{lease: s.lease, member: s.member, prefix: s.prefix, guard: s.guard, acl: new(storedACL(acl))}
}

// withDefaultACL returns step, or a copy with the list of WithACL if it needs one.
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

// GetACL returns a znode's access control list. Without [PermAdmin] the hashes of
// digest identities are hidden. Of entries that differ only in how they spell a certificate's
// subject, as [CreatorACL] stores them, it shows the one that package crypto/x509/pkix prints.
// Errors: [ErrNoNode], [ErrNoAuth].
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

// SetACL replaces a znode's access control list if its aversion is the one
// given, or [AnyVersion].
func (s *Session) SetACL(ctx context.Context, path string, acl []ACL, version int32) (Stat, error) {
	r, err := s.Do(ctx, OpSetACL(path, acl, version))
	return r.Stat, err
}

func storedACL(list []ACL) []state.ACL {
	return convert(list, func(a ACL) state.ACL { return state.ACL(a) })
}

func publicACL(list []state.ACL) []ACL { return convert(list, func(a state.ACL) ACL { return ACL(a) }) }
