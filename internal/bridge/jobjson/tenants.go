// SPDX-License-Identifier: Apache-2.0

package jobjson

import (
	"context"
	"errors"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes"
)

// Tenants returns a page of up to limit tenants of q, and whether more follow.
// With opt.Largest, it ignores limit and returns all selected tenants.
func Tenants(
	ctx context.Context, q *recipes.Queue[[]byte], opt recipes.TenantsOptions, limit int,
) (page []recipes.TenantInfo, more bool, err error) {
	for tenant, err := range q.Tenants(ctx, opt) {
		if err != nil {
			return nil, false, err
		}
		if opt.Largest == 0 && len(page) == limit {
			return page, true, nil
		}
		page = append(page, tenant)
	}
	return page, false, nil
}

// HasStoppedTenants reports whether a tenant of q is known to be paused or held.
// Like recipes.Queue.Stats, it needs no quorum.
func HasStoppedTenants(ctx context.Context, q *recipes.Queue[[]byte]) (bool, error) {
	s, err := q.Session.Session(ctx)
	if err != nil || q.Layout != recipes.Kazoo {
		return false, err
	}
	page, err := s.QueueTenants(ctx, q.Path, zk.TenantQuery{Max: 1, Stopped: true})
	if errors.Is(err, zk.ErrNoAuth) {
		return false, nil
	}
	return len(page) > 0, err
}

// LacksOwnLimit reports whether a tenant of q is known to have no limit of its
// own. recipes.TenantStats does not tell such a limit from the queue's.
func LacksOwnLimit(ctx context.Context, q *recipes.Queue[[]byte], tenant string) bool {
	s, err := q.Session.Session(ctx)
	if err != nil {
		return false
	}
	dir := zkpath.Join(q.Path, layout.QueueTenants)
	data, _, err := s.GetString(ctx, zkpath.Join(dir, layout.TenantLimit+layout.EscapeField(tenant)))
	return errors.Is(err, zk.ErrNoNode) || data == "0 0" // a pause without a limit
}

// DeleteTenant calls recipes.Tenant.Delete with the dead-letter queues at the
// given paths.
func DeleteTenant(ctx context.Context, q *recipes.Queue[[]byte], tenant string, deadLetters []string) (int, error) {
	queues := make([]*recipes.Queue[[]byte], len(deadLetters))
	for i, path := range deadLetters {
		var err error
		if queues[i], err = recipes.OpenQueue(ctx, q.Session, path, 0); err != nil {
			return 0, err
		}
	}
	return q.Tenant(tenant).Delete(ctx, queues...)
}
