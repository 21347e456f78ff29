// SPDX-License-Identifier: Apache-2.0

package state

import "testing"

// DM-144. Before its format every row is refused, or members would diverge.
func TestControlsOfAQueuePassAHardQuota(t *testing.T) {
	const controls = "/q/tenant-controls/"
	create := func(path string, bytes int) Op { return OpCreate(path, make([]byte, bytes), Parents) }
	for name, test := range map[string]struct {
		ops  []Op
		want Code
	}{
		"a hold":                  {[]Op{create(controls+"hold-a", 5).WithTTL(200)}, 0},
		"a tenant's limit":        {[]Op{create(controls+"limit-a", 1)}, 0},
		"the limit for each":      {[]Op{create(controls+"limit-", 1)}, 0},
		"a pause of the queue":    {[]Op{OpSet("/q/claim-limit", []byte("0 4"), AnyVersion)}, 0},
		"the most data":           {[]Op{create(controls+"limit-a", maxControlBytes)}, 0},
		"more data":               {[]Op{create(controls+"limit-a", maxControlBytes+1)}, ErrQuotaExceeded},
		"a set of far more":       {[]Op{OpSet("/q/claim-limit", make([]byte, 1<<16), AnyVersion)}, ErrQuotaExceeded},
		"a tenant without jobs":   {[]Op{create(controls+"hold-b", 5).WithTTL(200)}, ErrQuotaExceeded},
		"a hold of no tenant":     {[]Op{create(controls+"hold-", 5).WithTTL(200)}, ErrQuotaExceeded},
		"a sequential znode":      {[]Op{OpCreate(controls+"limit-a", nil, Sequential|Parents)}, ErrQuotaExceeded},
		"a child of a control":    {[]Op{create(controls+"limit-a/x", 0)}, ErrQuotaExceeded},
		"the limit of no queue":   {[]Op{create("/q/p/claim-limit", 1)}, ErrQuotaExceeded},
		"a job beside a control":  {[]Op{create(controls+"limit-a", 1), opTenantJob("a")}, ErrQuotaExceeded},
		"the default of no queue": {[]Op{create("/q/p/tenant-controls/limit-", 1)}, ErrQuotaExceeded},
	} {
		for format, want := range map[uint64]Code{formatControls - 1: ErrQuotaExceeded, formatControls: test.want} {
			w, id := tenantQueue(t, format, "a")
			w.must(t, id, OpCreate("/q/claim-limit", []byte("4"), 0),
				OpCreate(QuotaPath+"/q/"+LimitsName, []byte("countHardLimit=4;byteHardLimit=1"), Parents),
				OpCreate(QuotaPath+"/q/"+statsName, nil, 0))
			w.stamp.Quota = true
			if got := w.txn(id, test.ops...).Code; got != want {
				t.Errorf("%s in format %d: got %v, want %v", name, format, got, want)
			}
			check(t, w.State)
		}
	}
}
