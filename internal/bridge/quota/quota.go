// SPDX-License-Identifier: Apache-2.0

// Package quota lets the REST API ask its member whether a quota can reject a
// write. The API cannot work that out from the tree, because the answer depends
// on the member's Config.EnforceQuota, and an ACL may hide the quota from the
// caller. A member stores the means to answer in the contexts of its sessions.
package quota

import "context"

type key struct{}

// NewContext returns a context for which [Enforced] calls enforced.
func NewContext(ctx context.Context, enforced func(path string) bool) context.Context {
	return context.WithValue(ctx, key{}, enforced)
}

// Enforced reports whether a quota can reject writes at the absolute path,
// according to the member's copy of the tree. It returns false unless ctx is the
// context of a member's session.
func Enforced(ctx context.Context, path string) bool {
	enforced, ok := ctx.Value(key{}).(func(string) bool)
	return ok && enforced(path)
}
