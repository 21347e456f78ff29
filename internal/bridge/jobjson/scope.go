// SPDX-License-Identifier: Apache-2.0

package jobjson

import (
	"context"
	"fmt"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/recipes"
)

// A Scope is a whole queue or one of its tenants. Its methods change all of its
// jobs that have a status.
type Scope interface {
	RunNow(context.Context, recipes.JobStatus) (int, error)
	Purge(context.Context, recipes.JobStatus) (int, error)
	Redrive(ctx context.Context, to *recipes.Queue[[]byte]) (int, error)
}

// ScopeOf returns the tenant of q, or q itself if tenant is nil. names holds the
// jobs that the operator has selected, if any. ScopeOf fails with
// zk.ErrBadArguments if one of them is outside the scope.
func ScopeOf(q *recipes.Queue[[]byte], tenant *string, names []string) (Scope, error) {
	if tenant == nil {
		return q, nil
	}
	for _, name := range names {
		if owner := tenantOf(name); owner == "" || owner != *tenant {
			why := fmt.Errorf("%q is not a job of the tenant %q", name, *tenant)
			return nil, &zk.Error{Op: "select jobs", Path: q.Path, Code: zk.ErrBadArguments, Err: why}
		}
	}
	return q.Tenant(*tenant), nil
}

// Cancel cancels the job with the given name, even if it is running. The job must
// have a tenant, because the worker of any other job without an ID would not
// notice.
func Cancel(ctx context.Context, q *recipes.Queue[[]byte], name string) error {
	tenant := tenantOf(name)
	if tenant == "" {
		why := fmt.Errorf("%q is not the name of a tenant's job: cancel other jobs by their id", name)
		return &zk.Error{Op: "cancel job", Path: q.Path, Code: zk.ErrBadArguments, Err: why}
	}
	return q.Tenant(tenant).CancelJob(ctx, name)
}

// tenantOf returns the tenant that is part of a job's name, or "".
func tenantOf(name string) string {
	e, _ := layout.ParseEntry(name[:max(strings.LastIndexByte(name, '.'), 0)])
	return layout.Unescape(layout.TenantOf(e.ID))
}
