// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"slices"
	"testing"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testkit/samples"
	"github.com/zk/zk/internal/util/codec"
)

var (
	tenantQuery = state.TenantQuery{Select: state.TenantsStopped, Name: "a", Max: 2}
	tenantPage  = []state.TenantInfo{{Name: "a", Jobs: 1, Claimed: 2, Limit: 3, Paused: true, HeldUntil: 4}, {}}
)

func TestFormatsOfTenantListings(t *testing.T) {
	f := samples.Open(t, "testdata/formats/tenants.txt")
	f.Pin("mark", []byte(tenantQueryMark))
	f.Pin("selections", numbers(state.TenantsByName, state.TenantsStopped, state.TenantsLargest, state.TenantNamed))
	samples.Of(f, appendTenantQuery, readTenantQuery).Pin("query", tenantQuery)
	samples.Of(f, appendTenantPage, readTenantPage).Pin("page", tenantPage)
}

func FuzzTenantListing(f *testing.F) {
	f.Add(appendTenantPage(appendTenantQuery(nil, tenantQuery), tenantPage))
	f.Fuzz(func(t *testing.T, b []byte) {
		r := codec.NewReader(b)
		q, page := readTenantQuery(&r), readTenantPage(&r)
		if r.Done() != nil {
			return
		}
		r = codec.NewReader(appendTenantPage(appendTenantQuery(nil, q), page))
		if q2, page2 := readTenantQuery(&r), readTenantPage(&r); q2 != q || !slices.Equal(page2, page) || r.Done() != nil {
			t.Errorf("%+v and %+v come back as %+v and %+v, %v", q, page, q2, page2, r.Err())
		}
	})
}
