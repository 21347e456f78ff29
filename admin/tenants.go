// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"net/http"
	"time"

	"github.com/zk/zk/internal/bridge/jobjson"
)

// This file serves the queue requests that have ?tenant=, and so apply to only
// one tenant of the queue.

// tenantJSON is the state of one tenant of a queue.
type tenantJSON struct {
	Name      string    `json:"name"`
	Items     int       `json:"items"`
	Taken     int       `json:"taken"`
	Limit     int       `json:"limit,omitempty"`
	Paused    bool      `json:"paused,omitempty"`
	HeldUntil time.Time `json:"heldUntil,omitzero"`
}

func showTenant(ctx context.Context, q *rawQueue, name string) (*tenantJSON, error) {
	st, err := q.Tenant(name).Stats(ctx)
	return &tenantJSON{
		Name: name, Items: st.Jobs, Taken: st.Claimed, Limit: st.Limit, Paused: st.Paused,
		HeldUntil: st.HeldUntil.UTC(),
	}, err
}

// patchTenant changes one setting of a tenant.
func patchTenant(c *call, q *rawQueue) error {
	var body struct {
		Limit  *int    `json:"limit"`
		Paused *bool   `json:"paused"`
		Hold   *string `json:"hold"`
	}
	ctx, tenant := c.r.Context(), q.Tenant(c.query.Get("tenant"))
	switch err := c.decodeBody(&body); {
	case err != nil:
		return err
	case !exactlyOne(body.Limit != nil, body.Paused != nil, body.Hold != nil):
		return badRequest(`for a tenant, the body needs either "limit", "paused" or "hold"`)
	case body.Limit != nil:
		return tenant.SetLimit(ctx, *body.Limit)
	case body.Paused != nil:
		return tenant.SetPaused(ctx, *body.Paused)
	}
	d, err := parseDuration("hold", *body.Hold)
	if err != nil || d <= 0 {
		return badRequest(`hold is a positive time such as 30s; to end a hold, send "paused": false`)
	}
	return tenant.Hold(ctx, d)
}

// cancelTenant cancels all jobs of a tenant.
func cancelTenant(c *call) error {
	if c.query.Has("id") {
		return badRequest("the parameters id and tenant exclude each other")
	}
	q, err := openQueue(c)
	if err != nil {
		return err
	}
	if err := c.rejectBody(); err != nil {
		return err
	}
	c.clearWriteDeadline() // the tenant may have very many jobs
	n, err := q.Tenant(c.query.Get("tenant")).Cancel(c.r.Context())
	if err != nil {
		p := problemOf(err)
		p.Count, p.Step = n, nil
		return p
	}
	if n == 0 && jobjson.Unused(c.r.Context(), q) {
		return c.writeJSON(http.StatusOK, map[string]any{"count": n, "warning": jobjson.UnusedWarning})
	}
	return c.writeJSON(http.StatusOK, map[string]int{"count": n})
}
