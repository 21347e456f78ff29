// SPDX-License-Identifier: Apache-2.0

package state

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/util/zkpath"
)

// list computes by brute force the tenants that have jobs or settings.
func (m *modelTenants) list() (all []TenantInfo) {
	for _, name := range []string{"a", "b", "c"} {
		u := TenantInfo{Name: name, Paused: m.limit(name) == 0}
		for _, entry := range childrenOf(m.s, "/q/entries") {
			if tenantOfJob(zkpath.Base(entry)) == name {
				u.Jobs++
				if m.s.Find("/q/taken/"+zkpath.Base(entry)) != nil {
					u.Claimed++
				}
			}
		}
		own, shared := m.s.Find("/q/tenant-controls/limit-"+name), m.s.Find("/q/tenant-controls/limit-")
		for _, n := range []*Znode{shared, own} {
			if limit := limitOf(n); limit != 0 && limit != math.MaxInt64 {
				u.Limit = int(limit)
			}
		}
		if m.heldTil(name) > m.s.Now {
			u.HeldUntil = m.heldTil(name)
		}
		if u.Jobs > 0 || own != nil || u.HeldUntil != 0 {
			all = append(all, u)
		}
	}
	return all
}

// checkListings compares each selection with the model, on both members.
func (p *tenantPair) checkListings() {
	all := scanTenants(p.a.State).list()
	without := func(drop func(TenantInfo) bool) []TenantInfo { return slices.DeleteFunc(slices.Clone(all), drop) }
	largest := without(func(u TenantInfo) bool { return u.Jobs == 0 })
	slices.SortStableFunc(largest, func(a, b TenantInfo) int { return cmp.Compare(b.Jobs, a.Jobs) })
	want := map[TenantQuery][]TenantInfo{
		{TenantsByName, "", 9}:  all,
		{TenantsByName, "a", 1}: without(func(u TenantInfo) bool { return u.Name == "a" }),
		{TenantsStopped, "", 9}: without(func(u TenantInfo) bool { return !u.Paused && u.HeldUntil == 0 }),
		{TenantsLargest, "", 2}: largest,
		{TenantsLargest, "", 9}: largest,
	}
	for _, u := range all {
		want[TenantQuery{TenantNamed, u.Name, 1}] = []TenantInfo{u}
	}
	for q, want := range want {
		for _, w := range []*world{p.a, p.b} {
			got, code := w.ListTenants("/q/entries", q, w.Now, nil)
			if want := want[:min(len(want), q.Max)]; !slices.Equal(got, want) || code != 0 {
				p.Fatalf("%+v gives %+v, %v, want %+v", q, got, code, want)
			}
		}
	}
}

// DM-143. The model has too few tenants to fill several levels of the heap.
func TestLargestBacklogsFollowTheJobs(t *testing.T) {
	var tenants string
	for i, name := range "qwertyuiopasdfghjklzxcvbnm" {
		tenants += strings.Repeat(string(name), 1+i*7%9)
	}
	w, id := tenantQueue(t, NewestFormat, tenants)
	for tenants != "" {
		names := slices.Compact(slices.Sorted(strings.SplitSeq(tenants, "")))
		slices.SortStableFunc(names, func(a, b string) int { return strings.Count(tenants, b) - strings.Count(tenants, a) })
		page, _ := w.ListTenants("/q/entries", TenantQuery{Select: TenantsLargest, Max: 20}, w.Now, nil)
		var got []string
		for _, u := range page {
			got = append(got, u.Name)
		}
		if want := names[:min(len(names), 20)]; !slices.Equal(got, want) {
			t.Fatalf("the largest of %s are %s, want %s", tenants, got, want)
		}
		tenants = strings.Replace(tenants, w.work(t, id, 1), "", 1)
	}
	if len(w.rosters) > 0 {
		t.Errorf("an empty queue leaves a roster: %v", w.rosters)
	}
}

func TestListTenantsRejectsBadQueries(t *testing.T) {
	w, _ := tenantQueue(t, NewestFormat, "a")
	for q, want := range map[TenantQuery]Code{
		{Max: MaxTenantPage}: 0, {Max: MaxTenantPage + 1}: ErrBadArguments, {Max: math.MaxInt32}: ErrBadArguments,
		{}: ErrBadArguments, {Select: TenantNamed + 1, Max: 1}: ErrBadArguments,
	} {
		if _, code := w.ListTenants("/q/entries", q, w.Now, nil); code != want {
			t.Errorf("%+v gives %v, want %v", q, code, want)
		}
	}
	if _, code := w.ListTenants("/q/taken", TenantQuery{Max: 1}, w.Now, nil); code != ErrBadArguments {
		t.Errorf("another directory, whose ACL may be more open, gives %v", code)
	}
}

// The time of one page is also how long it keeps a write waiting. Every tenant
// has its own limit, and ten are paused.
func BenchmarkTenantPage(b *testing.B) {
	const jobs = 500_000
	for _, tenants := range []int{2000, 20_000} {
		b.Run(fmt.Sprint("tenants=", tenants), func(b *testing.B) {
			w := newWorld()
			id := w.open()
			write := func(o Op) {
				if out := w.txn(id, o); out.Code != 0 {
					b.Fatal(out.Code)
				}
			}
			for i := range jobs {
				write(opTenantJob(fmt.Sprint("customer-", i%tenants)))
			}
			for i := range tenants {
				limit := "4"
				if i%(tenants/10) == 0 {
					limit = "0 4"
				}
				write(OpCreate(fmt.Sprint("/q/tenant-controls/limit-customer-", i), []byte(limit), Parents))
			}
			for _, c := range []struct {
				name string
				q    TenantQuery
				want int
			}{
				{"names", TenantQuery{TenantsByName, "customer-5", 256}, 256},
				{"stopped", TenantQuery{TenantsStopped, "", 256}, 10},
				{"largest10", TenantQuery{TenantsLargest, "", 10}, 10},
				{"largest1000", TenantQuery{TenantsLargest, "", MaxTenantPage}, MaxTenantPage},
				{"stats", TenantQuery{TenantNamed, "customer-5", 1}, 1},
			} {
				b.Run(c.name, func(b *testing.B) {
					for b.Loop() {
						if page, _ := w.ListTenants("/q/entries", c.q, w.Now, nil); len(page) != c.want {
							b.Fatalf("got %d tenants, want %d", len(page), c.want)
						}
					}
				})
			}
		})
	}
}
