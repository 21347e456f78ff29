// SPDX-License-Identifier: Apache-2.0

package state

import (
	"strings"
	"testing"
)

// DM-137. Before its format every row is refused, or members would diverge.
func TestConsumersPassAHardQuota(t *testing.T) {
	const (
		entry, claim = "/q/entries/" + firstJob, "/q/taken/" + firstJob
		delayed      = "/q/entries/entry-100-@9000000000000-0000000001"
		limits       = "countHardLimit=4;byteHardLimit=10"
	)
	data := func(n int) []byte { return make([]byte, n) }
	labeled := func(n int) Op { return Op{Kind: Claim, Path: "/q", Data: strings.Repeat("x", n)} }
	next, remove := OpClaim("/q"), OpDelete(entry, AnyVersion)
	for name, test := range map[string]struct {
		ops  []Op
		want Code
	}{
		"a claim":                   {[]Op{next}, 0},
		"a claim and a waiter":      {[]Op{next, next}, 0},
		"a race":                    {[]Op{OpCreate(claim, data(9), Ephemeral|Parents)}, 0},
		"the longest label":         {[]Op{labeled(maxTicketBytes)}, 0},
		"a longer label":            {[]Op{labeled(maxTicketBytes + 1)}, ErrQuotaExceeded},
		"a lasting claim":           {[]Op{OpCreate(claim, nil, Parents)}, ErrQuotaExceeded},
		"a waiter of no queue":      {[]Op{OpClaim("/q/record")}, ErrQuotaExceeded},
		"a put beside a claim":      {[]Op{next, OpCreate("/q/entries/"+secondJob, nil, 0)}, ErrQuotaExceeded},
		"a set beside a claim":      {[]Op{next, OpSet("/q/record", data(1), AnyVersion)}, ErrQuotaExceeded},
		"a znode for a claim":       {[]Op{next, OpDelete(claim, AnyVersion), OpCreate("/q/a", nil, 0)}, ErrQuotaExceeded},
		"a znode for a job":         {[]Op{remove, OpCreate("/q/a", data(10), 0)}, 0},
		"a larger znode for a job":  {[]Op{remove, OpCreate("/q/a", data(11), 0)}, ErrQuotaExceeded},
		"two znodes for a job":      {[]Op{remove, OpCreate("/q/a/b", nil, Parents)}, ErrQuotaExceeded},
		"a znode in another quota":  {[]Op{remove, OpCreate("/other/a", nil, 0)}, ErrQuotaExceeded},
		"a znode for another znode": {[]Op{OpDelete("/q/record", AnyVersion), OpCreate("/q/a", nil, 0)}, ErrQuotaExceeded},
		"a delay":                   {[]Op{remove, OpSet("/q/record", data(15), AnyVersion), OpCreate(delayed, data(10), 0)}, 0},
		"a delay and more":          {[]Op{remove, OpSet("/q/record", data(16), AnyVersion), OpCreate(delayed, data(10), 0)}, ErrQuotaExceeded},
		"another failure":           {[]Op{next, OpCheckAbsent(entry)}, ErrGuard},
	} {
		for format, want := range map[uint64]Code{formatDraining - 1: ErrQuotaExceeded, formatDraining: test.want} {
			w, id := queueWith(t, format, firstJob)
			w.must(t, id, OpSet(entry, data(10), AnyVersion), OpCreate("/q/record", nil, 0), OpCreate("/other", nil, 0))
			for root, limits := range map[string]string{"/q": limits, "/other": "countHardLimit=1"} {
				w.must(t, id, OpCreate(QuotaPath+root+"/"+LimitsName, []byte(limits), Parents),
					OpCreate(QuotaPath+root+"/"+statsName, nil, 0))
			}
			w.stamp.Quota = true
			before := w.sum
			if got := w.txn(id, test.ops...).Code; got != want || (w.sum == before) != (want != 0) {
				t.Errorf("%s in format %d: got %v, changed: %t, want %v", name, format, got, w.sum != before, want)
			}
			check(t, w.State)
		}
	}
}

// A quota that was lowered below the usage must not stop the queue either.
func TestQueueDrainsFarAboveItsQuota(t *testing.T) {
	w, id := queueWith(t, NewestFormat, firstJob, secondJob)
	w.must(t, id, OpCreate(QuotaPath+"/q/"+LimitsName, []byte("countHardLimit=0;byteHardLimit=0"), Parents),
		OpCreate(QuotaPath+"/q/"+statsName, nil, 0))
	w.stamp.Quota = true
	w.must(t, id, OpClaim("/q"))
	w.must(t, id, OpDelete("/q/entries/"+firstJob, AnyVersion), OpDelete("/q/taken/"+firstJob, AnyVersion), OpClaim("/q"))
	if got, want := w.Find(QuotaPath+"/q/"+statsName).Data(), "count=5,bytes=2"; got != want {
		t.Errorf("got the usage %q, want %q, with the claim", got, want)
	}
}
