// SPDX-License-Identifier: Apache-2.0

package audit

import (
	"context"
	"log/slog"
	"strconv"
	"strings"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/subject"
)

// Caller describes the session that has requested a change.
type Caller struct {
	Session    state.SessionID
	Identities []state.Identity
	Name       string // the user on whose behalf the program acts, or ""
}

type nameKey struct{}

// WithName returns a copy of ctx that carries the name of the user on whose
// behalf the program acts.
func WithName(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, nameKey{}, name)
}

// NameOf returns the name that [WithName] has stored in ctx, or "" if there is
// none. ctx may be nil.
func NameOf(ctx context.Context) (name string) {
	if ctx != nil {
		name, _ = ctx.Value(nameKey{}).(string)
	}
	return name
}

// attrs returns the attributes that identify the caller in an audit record. IP
// addresses are listed separately from the other identities, as in ZooKeeper's
// audit log. A certificate is listed only once, even if the session has
// identities for several spellings of its subject.
func (c Caller) attrs() []slog.Attr {
	var users, ips []string
	for _, id := range c.Identities {
		switch {
		case id.Scheme == state.SchemeIP:
			ips = append(ips, id.ID)
		case id.Scheme == state.SchemeSuper:
			users = append(users, state.SchemeSuper)
		case id.Scheme == state.SchemeX509 && len(users) > 0 && users[len(users)-1] == subject.Usual(id.ID):
		default:
			users = append(users, formatID(id.Scheme, id.ID))
		}
	}
	return append([]slog.Attr{
		slog.String("session", c.Session.String()), slog.String("user", strings.Join(users, ",")),
		slog.String("ip", strings.Join(ips, ",")),
	}, nameAttrs(c.Name)...)
}

func nameAttrs(name string) []slog.Attr {
	if name == "" {
		return nil
	}
	return []slog.Attr{slog.String("caller", name)}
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
	case o.Kind == state.Advance:
		attrs = append(attrs, slog.Int64("next", o.N))
	}
	return attrs
}

func formatACL(list []state.ACL) string {
	parts := make([]string, len(list))
	for i, a := range list {
		perms := a.Perm.String()
		if a.Perm&^state.PermAll != 0 {
			perms = strconv.Itoa(int(a.Perm))
		}
		parts[i] = a.Scheme + ":" + formatID(a.Scheme, a.ID) + ":" + perms
	}
	return strings.Join(parts, ",")
}

// formatID formats an identity for a comma-separated list. A digest identity is
// shown with its hash, because the user name alone proves nothing: any client
// can call itself alice. Commas in a digest identity are escaped, so that one
// name cannot appear to be two.
func formatID(scheme, id string) string {
	if scheme == state.SchemeDigest {
		return strings.ReplaceAll(id, ",", `\,`)
	}
	return id
}
