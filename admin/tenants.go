// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/zk/zk/internal/bridge/jobjson"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/recipes"
)

// This file serves the requests that list the tenants of a queue, or that apply
// to only one of them.

// tenantJSON is the state of one tenant of a queue.
type tenantJSON struct {
	Name      string    `json:"name"`
	Items     int       `json:"items"`
	Taken     int       `json:"taken"`
	Limit     int       `json:"limit,omitempty"`
	Paused    bool      `json:"paused,omitempty"`
	HeldUntil time.Time `json:"heldUntil,omitzero"`

	LimitInherited bool `json:"limitInherited,omitempty"` // Limit is the queue's limit for each tenant

	DeadLetters int `json:"deadLetters,omitempty"` // not counted for a list of tenants
}

func newTenantJSON(ctx context.Context, q *rawQueue, name string, st recipes.TenantStats) tenantJSON {
	return tenantJSON{
		Name: name, Items: st.Jobs, Taken: st.Claimed, Limit: st.Limit, Paused: st.Paused,
		HeldUntil: st.HeldUntil.UTC(), LimitInherited: st.Limit != 0 && jobjson.LacksOwnLimit(ctx, q, name),
	}
}

// showTenant returns the state of one tenant of q, given that of the whole queue.
func showTenant(ctx context.Context, q *rawQueue, name string, whole queueJSON) (*tenantJSON, error) {
	st, err := q.Tenant(name).Stats(ctx)
	if err != nil {
		return nil, err
	}
	shown := newTenantJSON(ctx, q, name, st)
	shown.DeadLetters, err = jobjson.CountDeadLetters(ctx, q.Tenant(name), st.Jobs,
		recipes.QueueStats{Jobs: whole.Items, DeadLetters: whole.DeadLetters})
	return &shown, err
}

// listTenants responds with one page of a queue's tenants.
func listTenants(c *call) error {
	limit, err := c.number("limit", 100, 1000)
	if err != nil {
		return err
	}
	// The cursor is escaped, because JSON would change a name that is not UTF-8.
	opt := recipes.TenantsOptions{After: layout.Unescape(c.query.Get("after")), Stopped: c.has("stopped")}
	if c.query.Has("largest") {
		if opt.Largest, err = c.number("largest", 1, 1000); err != nil {
			return err
		}
		if opt.After != "" || opt.Stopped || c.query.Has("limit") {
			return badRequest("largest cannot be combined with after, limit or stopped")
		}
	}
	q, err := openQueue(c)
	if err != nil {
		return err
	}
	ctx, cancel := withLeaderTimeout(c.r.Context(), c.h.Member, leaderTimeout) // the listing is linearizable
	defer cancel()
	tenants, more, err := jobjson.Tenants(ctx, q, opt, limit)
	if err != nil {
		return err
	}
	s, err := q.Session.Session(ctx)
	if err != nil {
		return err
	}
	page := struct {
		Path    string       `json:"path"`
		Tenants []tenantJSON `json:"tenants"`
		Next    string       `json:"next,omitempty"`
		Now     time.Time    `json:"now"`
	}{Path: q.Path, Tenants: []tenantJSON{}, Now: s.Now().UTC()}
	for _, tenant := range tenants {
		page.Tenants = append(page.Tenants, newTenantJSON(ctx, q, tenant.Name, tenant.TenantStats))
	}
	if more {
		page.Next = layout.Escape(tenants[limit-1].Name)
	}
	return c.writeJSON(http.StatusOK, page)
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
	return writeCount(c, q, n)
}

// tenantField is the field "tenant" of a request that changes many jobs.
//
// The tenant is in the body because every release rejects a field that it does
// not know. An unknown query parameter can be mistaken for a credential (see
// Handler.Auth), and the request would then change the jobs of all tenants.
type tenantField struct {
	name *string // nil if the body does not have the field
}

// UnmarshalJSON rejects null and an empty name, which most likely come from an
// unset variable, and must not select all tenants.
func (f *tenantField) UnmarshalJSON(data []byte) error {
	if json.Unmarshal(data, &f.name) != nil || f.name == nil || *f.name == "" {
		return errors.New(`"tenant" is a string that is not empty`)
	}
	return nil
}

// deleteTenant removes a tenant's jobs, dead letters and settings.
func deleteTenant(c *call) error {
	q, err := openQueue(c)
	if err != nil {
		return err
	}
	var body struct {
		Tenant           tenantField `json:"tenant"`
		DeadLetterQueues []string    `json:"deadLetterQueues"`
	}
	if err := c.decodeBody(&body); err != nil {
		return err
	}
	if body.Tenant.name == nil {
		return missingField("tenant")
	}
	n, p := changeJobs(c, func(ctx context.Context) (int, error) {
		return jobjson.DeleteTenant(ctx, q, *body.Tenant.name, body.DeadLetterQueues)
	})
	if p != nil {
		p.Count = n
		return p
	}
	return writeCount(c, q, n)
}
