// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"cmp"
	"context"
	"crypto/fips140"
	cryptorand "crypto/rand"
	"fmt"
	"strings"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// credentials identify a session and its owner. ids are the identities that
// ACLs are checked against.
type credentials struct {
	id       state.SessionID
	password string
	ids      []state.Identity
}

// randomPassword generates the password of a new session. A caller that later
// attaches the session proves with this password that it is the owner (SS-2).
func randomPassword() string {
	b := make([]byte, 16)
	cryptorand.Read(b)
	return string(b)
}

// wrongPassword returns the error for an Attach whose password does not match
// the session's.
func wrongPassword() error {
	return zkerr.Reject("attach", "", state.ErrAuthFailed, "wrong session password")
}

// identities converts a caller's credentials to the identities that ACLs are
// checked against.
func (m *Manager) identities(auth []session.Auth) ([]state.Identity, error) {
	ids := make([]state.Identity, 0, len(auth))
	for _, a := range auth {
		switch a.Scheme {
		case state.SchemeDigest:
			if fips140.Enforced() {
				return nil, zkerr.Reject("auth", "", state.ErrAuthFailed,
					"the scheme digest needs SHA-1, which the member's GODEBUG=fips140=only forbids")
			}
			id := state.DigestID(string(a.Cred))
			if m.cfg.SuperDigest != "" && id == m.cfg.SuperDigest {
				ids = append(ids, state.Identity{Scheme: state.SchemeSuper, ID: ""})
			}
			ids = append(ids, state.Identity{Scheme: state.SchemeDigest, ID: id})
		case state.SchemeIP, state.SchemeX509, state.SchemeSASL, state.SchemeSuper:
			ids = append(ids, state.Identity{Scheme: a.Scheme, ID: string(a.Cred)})
		default:
			return nil, zkerr.Reject("auth", "", state.ErrAuthFailed, fmt.Sprintf("unknown scheme %q", a.Scheme))
		}
	}
	return ids, nil
}

// checkIdentities returns an error if ids exceed the limits on a session's
// identities. The state machine would reject them too, but only after every
// member has written them to its log.
func checkIdentities(op string, ids []state.Identity, bounds state.Bounds) error {
	if bounds.Fit(ids) {
		return nil
	}
	most, mostBytes := bounds.Identities()
	return zkerr.TooLarge(op, "", "%d identities of %d bytes, at most %d of %d are allowed",
		len(ids), state.IdentityBytes(ids), most, mostBytes)
}

func joinSchemes(auth []session.Auth) string {
	list := make([]string, len(auth))
	for i, a := range auth {
		list[i] = a.Scheme
	}
	return strings.Join(list, ",")
}

// AddAuth implements zk.Listener.AddAuth.
func (s *Session) AddAuth(ctx context.Context, auth []session.Auth) error {
	var out state.Outcome
	ids, err := s.m.identities(auth)
	if err = cmp.Or(s.Check(ctx, "auth", ""), err); err == nil {
		had := len(s.Identities())
		out, err = s.addIdentities(ctx, ids)
		if len(s.Identities()) > had {
			s.m.Replica.ReadAny(func(t *state.State) { s.m.Watches.IdentitiesChanged(&s.watcher, t.Zxid) })
		}
	}
	s.Audit.Auth(s.Caller(), joinSchemes(auth), ids, out, err)
	return err
}

func (s *Session) addIdentities(ctx context.Context, ids []state.Identity) (out state.Outcome, err error) {
	bounds := s.ListenerBounds()
	release := s.lockOrder()
	err = checkIdentities("auth", bounds.Joined(s.Identities(), ids), bounds)
	local := s.ReadOnly || s.isLocal()
	if err == nil && local {
		s.AddIdentities(ids)
	}
	release()
	if err != nil || local {
		return out, err
	}
	out, err = s.m.Ensemble.Writes.Request(ctx, "auth", &state.Request{
		Kind: state.ReqAuth, Bounds: bounds, Session: s.ID, AttachZxid: s.attachZxid, IDs: ids,
	})
	if err == nil {
		s.AddIdentities(ids)
	}
	return out, err
}
