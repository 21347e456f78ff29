// SPDX-License-Identifier: Apache-2.0

package state

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
)

// MaxTenantPage is the most tenants that ListTenants returns. It is limited
// because writes wait while a page is read.
const MaxTenantPage = 1000

// TenantSelection says which tenants a TenantQuery asks for. Its values are part
// of the protocol of Go clients.
type TenantSelection uint8

// These are the selections of a TenantQuery.
const (
	TenantsByName  TenantSelection = iota // those with jobs or settings whose names follow Name
	TenantsStopped                        // like TenantsByName, but only those that are paused or held
	TenantsLargest                        // those with jobs, by falling number of jobs and then by name
	TenantNamed                           // the tenant Name, even if it has neither jobs nor settings
)

// TenantQuery asks for one page of a queue's tenants.
type TenantQuery struct {
	Select TenantSelection
	Name   string // escaped
	Max    int    // from 1 to MaxTenantPage
}

// TenantInfo describes one tenant of a queue.
type TenantInfo struct {
	Name          string // escaped
	Jobs, Claimed int
	Limit         int // the tenant's own limit, or else the default; 0 means no limit
	Paused        bool
	HeldUntil     int64 // 0 if the tenant is not held
}

// ListTenants answers q for the queue whose entries are in dir, at the given
// time (DM-143). It reads no entry, and its cost grows with the size of the
// page, but only with the logarithm of the number of tenants.
//
// The identities ids need PermRead on dir. An empty queue may lack that
// directory, and the directory of the tenants' settings then stands in for it.
// A queue that lacks both has no tenants, which is not an error.
func (t *tree) ListTenants(dir string, q TenantQuery, now int64, ids []Identity) (page []TenantInfo, code Code) {
	queue, kind := zkpath.Split(dir)
	if kind != layout.QueueEntries || q.Select > TenantNamed || q.Max < 1 || q.Max > MaxTenantPage {
		return nil, ErrBadArguments
	}
	guard := cmp.Or(t.Find(dir), t.Find(zkpath.Join(queue, layout.QueueTenants)))
	if guard != nil && !guard.ACL().Allows(PermRead, ids) {
		return nil, ErrNoAuth
	}
	shared, _ := t.controlsOf(queue, "")
	// describe also reports whether the tenant has jobs or settings.
	describe := func(name string) (TenantInfo, bool) {
		own, hold := t.controlsOf(queue, name)
		info := TenantInfo{
			Name: name, Limit: cmp.Or(limitWhenResumed(own), limitWhenResumed(shared)),
			Paused: limitOf(cmp.Or(own, shared)) == 0,
		}
		if u := t.tenantNamed(queue, name); u != nil {
			info.Jobs, info.Claimed = u.backlog(), u.claimed
		}
		if end := endOfHold(hold); end > now {
			info.HeldUntil = end
		}
		return info, info.Jobs > 0 || own != nil || info.HeldUntil != 0
	}
	switch f, r := t.tenantsOf(queue), t.rosters[queue]; {
	case q.Select == TenantNamed:
		info, _ := describe(q.Name)
		page = append(page, info)
	case q.Select == TenantsLargest && f != nil:
		f.all.ascend(func(u *tenant) bool {
			if u.backlog() == 0 {
				return false
			}
			info, _ := describe(u.name)
			page = append(page, info)
			return len(page) < q.Max
		})
	case q.Select != TenantsLargest && r != nil:
		names := r.all
		if q.Select == TenantsStopped && limitOf(shared) != 0 { // a default of 0 pauses tenants too
			names = r.stopped
		}
		btreeOf(names).AscendGreaterOrEqual(q.Name, func(name string) bool {
			info, exists := describe(name)
			selected := q.Select == TenantsByName || info.Paused || info.HeldUntil != 0
			if exists && selected && layout.CompareUnescaped(name, q.Name) > 0 {
				page = append(page, info)
			}
			return len(page) < q.Max
		})
	}
	return page, 0
}

// limitWhenResumed returns the limit in the znode n regardless of a pause, or 0
// if there is none. A paused tenant keeps its limit in a second number.
func limitWhenResumed(n *Znode) int {
	if n == nil {
		return 0
	}
	if second, ok := strings.CutPrefix(n.Data(), "0 "); ok {
		if limit, err := strconv.ParseUint(second, 10, 31); err == nil {
			return int(limit)
		}
	}
	return int(limitOf(n))
}
