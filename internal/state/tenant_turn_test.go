// SPDX-License-Identifier: Apache-2.0

package state

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/util/zkpath"
)

func opScheduledJob(tenant string, due int64) Op {
	e := layout.Entry{Priority: 100, Due: due, ID: layout.JoinID(layout.WithTenant("", tenant), "")}
	return OpCreate("/q/entries/"+e.Prefix(), nil, Sequential|Parents)
}

// overload runs a queue that gets more jobs than its workers can do. It checks
// each claim against the model, and counts the turns that others get while a
// tenant waits, which is while it has an offer and no claim.
type overload struct {
	*tenantPair
	passed map[string]map[string]int // for each waiting tenant, the turns of each other tenant
	most   int                       // the highest of those counts so far
	waits  int                       // how many waits have ended with a turn
}

// playOverload returns the most turns that one tenant has had while another waited.
func playOverload(t *testing.T, format, seed uint64) int {
	const tenants, steps = 8, 120
	p := &tenantPair{T: t, Rand: rand.New(rand.NewPCG(seed, 0)), a: newWorldOf(format), b: newWorldOf(format)}
	p.id, _ = p.a.open(), p.b.open()
	o := &overload{tenantPair: p, passed: map[string]map[string]int{}}

	// One job ends in each step, which takes 10 ms, and 5 to 50% more become due.
	jobs, workers := steps*(105+p.IntN(46))/100, 1+p.IntN(3)
	for i := range jobs {
		p.txn(opScheduledJob(fmt.Sprint(i%tenants), p.a.Now-30+int64(i*10*steps/jobs)))
	}
	for range 30 * p.IntN(2) {
		p.txn(opTenantJob("burst"))
	}
	for range steps {
		p.a.stamp.Now += 10
		p.b.stamp = p.a.stamp
		p.a.Advance(p.a.stamp)
		p.b.Advance(p.b.stamp)
		if p.IntN(30) == 0 {
			p.b.State = restored(t, p.b.State)
		}
		o.disturb()
		var ack []Op
		if claims := childrenOf(p.a.State, "/q/taken"); len(claims) >= workers {
			claim := p.pick("/q/taken")
			ack = []Op{OpDelete("/q/entries/"+zkpath.Base(claim), AnyVersion), OpDelete(claim, AnyVersion)}
		}
		if p.IntN(2) == 0 && ack != nil {
			p.txn(ack...)
			ack = nil
		}
		o.claimAfter(ack)
	}
	if o.waits < steps/2 {
		t.Errorf("only %d of %d turns went to a waiting tenant", o.waits, steps)
	}
	check(t, p.a.State)
	return o.most
}

// disturb sometimes adds a job that is due immediately, cancels a tenant's oldest
// job, or holds a tenant.
func (o *overload) disturb() {
	tenant := []string{"", "small", "burst", "0", "1"}[o.IntN(5)]
	switch n := o.IntN(20); {
	case n < 2:
		o.txn(opTenantJob([]string{"", "small"}[n]))
	case n < 8:
		free := scanTenants(o.a.State).free
		if i := slices.IndexFunc(free, func(name string) bool { return tenantOfJob(name) == tenant }); i >= 0 {
			o.txn(OpDelete("/q/entries/"+free[i], AnyVersion))
			delete(o.passed, tenant) // its next job may have become due later
		}
	case n < 9:
		o.txn(OpCreate("/q/tenant-controls/hold-"+tenant, nil, Parents).WithTTL(1 + o.Int64N(100)))
	}
}

// claimAfter claims a job, in one transaction with an acknowledgement if there is one.
func (o *overload) claimAfter(ack []Op) {
	m := scanTenants(o.a.State)
	waiting := map[string]map[string]int{}
	for _, name := range m.free {
		if u := tenantOfJob(name); m.running[u] == 0 && m.heldTil(u) <= o.a.Now {
			if waiting[u] = o.passed[u]; waiting[u] == nil {
				waiting[u] = map[string]int{}
			}
		}
	}
	if ack != nil {
		m.count(zkpath.Base(ack[1].Path), -1)
	}
	want := m.claim()
	got := o.txn(append(ack, OpClaim("/q"))...).Steps[len(ack)].Path
	if zkpath.Base(got) != want && (want != "" || WaitsFor(got) == "") {
		o.Fatalf("claimed %q, want %q", got, want)
	}
	winner := tenantOfJob(want)
	if waiting[winner] != nil {
		o.waits++
		delete(waiting, winner)
	}
	for _, turns := range waiting {
		turns[winner]++
		o.most = max(o.most, turns[winner])
	}
	o.passed = waiting
}

// DM-142
func TestNoTenantGetsTwoTurnsWhileAnotherWaits(t *testing.T) {
	testsize.Search(t, testsize.Seeds{Count: 8}, func(t *testing.T, seed uint64) {
		if most := playOverload(t, formatTimedTurns, seed); most != 1 {
			t.Errorf("a tenant has had %d turns while another waited, want 1", most)
		}
	})
}

// A log must replay with its original results, however unfair they were.
func TestFormat11KeepsItsTurnsUnderOverload(t *testing.T) {
	if most := playOverload(t, formatTimedTurns-1, 0); most < 3 {
		t.Errorf("a tenant has had at most %d turns while another waited, want 3 or more", most)
	}
}

// DM-142. Both jobs are offered before the format is raised.
func TestOffersAreSortedAgainWhenTurnsBecomeTimed(t *testing.T) {
	for name, c := range map[string]struct {
		then func(*world)
		want string
	}{
		"format 11": {func(*world) {}, "ab"},
		"raised":    {func(w *world) { w.stamp.Format = formatTimedTurns }, "ba"},
		"raised after a snapshot": {func(w *world) {
			w.State, w.stamp.Format = restored(t, w.State), formatTimedTurns
		}, "ba"},
		"restored from a backup of format 11": {func(w *world) {
			backup := string(written(t, w.State))
			*w = *newWorldOf(formatTimedTurns)
			w.part(1, 0, backup)
			if code, _ := w.restoreCode(1, 1); code != 0 {
				t.Fatal(code)
			}
		}, "ba"},
	} {
		w, id := queueWith(t, formatTimedTurns-1)
		w.must(t, id, opScheduledJob("a", w.Now+500))
		w.must(t, id, opTenantJob("b"))
		w.stamp.Now += 1000
		w.txn(id, OpClaim("/q"), OpCheckAbsent("/q")) // fails, but updates the offers
		c.then(w)
		if got := w.work(t, w.open(), 2); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

// DM-142
func TestCancelingAJobDoesNotMoveItsTenant(t *testing.T) {
	for name, job := range map[string]int{"its offer": 0, "its newest job": 2} {
		w, id := tenantQueue(t, formatTimedTurns, "aaaab")
		w.stamp.Now += 10
		w.work(t, id, 1)
		w.stamp.Now += 10
		w.must(t, id, opTenantJob("c"))
		w.stamp.Now += 10
		w.must(t, id, OpDelete(childrenOf(w.State, "/q/entries")[job], AnyVersion))
		if got := w.work(t, id, 4); got != "baca" {
			t.Errorf("after canceling %s: got %s, want baca", name, got)
		}
	}
}
