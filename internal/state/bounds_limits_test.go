// SPDX-License-Identifier: Apache-2.0

package state

import (
	"fmt"
	"math"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
)

// Logs of older releases have ACLs of any length. They give the same results as
// before, in linear time, because every member and every restart pays for them.
func TestLongACLInAnOldLogTakesLinearTime(t *testing.T) {
	list := func(n int) (all, want []ACL) {
		seen := map[ACL]bool{}
		for i := range n {
			a := ACL{Perm(i / (n / 5) % 2), SchemeSASL, fmt.Sprint("user-", i%(n/5))} // two for each user, and then again
			all = append(all, a)
			if !seen[a] {
				seen[a] = true
				want = append(want, a)
			}
		}
		return all, want
	}
	for _, format := range []uint64{1, NewestFormat} {
		w := newWorldOf(format)
		id := w.open(Identity{SchemeSASL, "user-14"})
		all, want := list(25_000)
		w.must(t, id, OpCreate("/a", nil, Persistent).WithACL(all...))
		if got := w.nodes.get("/a").ACL().entries; !reflect.DeepEqual(got, want) || len(want) == len(all) {
			t.Errorf("format %d: %d entries, want %d", format, len(got), len(want))
		}
		if code := w.code(id, OpCheck("/a", AnyVersion)); code != 0 {
			t.Errorf("format %d: check: %v, want success", format, code)
		}
		check(t, w.State)
	}

	// A pairwise search would find equal entries at once, and take hundreds of
	// times as long for distinct ones.
	w := newWorld()
	id := w.open()
	fastest := func(list []ACL) time.Duration {
		return leastCost(5, func() {
			if code := w.code(id, OpSetACL("/none", list, AnyVersion)); code != ErrNoNode {
				t.Fatalf("got %v, want ErrNoNode", code)
			}
		}).time
	}
	_, different := list(50_000)
	equal := slices.Repeat(different[:1], len(different))
	a, b := fastest(equal), fastest(different)
	// The longer run is preempted more often, so give it more tries under load.
	for try := 0; try < 10 && b > 50*a; try++ {
		b = min(b, fastest(different))
	}
	if b > 50*a {
		t.Errorf("%d entries take %d times as long as equal ones, want at most 50", len(different), b/a)
	}
}

// cost is the least that one of several tries takes: other programs run too.
type cost struct {
	bytes uint64
	time  time.Duration
}

func leastCost(tries int, fn func()) cost {
	least := cost{math.MaxUint64, math.MaxInt64}
	for range tries {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		began := time.Now()
		fn()
		took := time.Since(began)
		runtime.ReadMemStats(&after)
		least = cost{min(least.bytes, after.TotalAlloc-before.TotalAlloc), min(least.time, took)}
	}
	return least
}

// From format 2 on a transaction creates at most 20,000 parents. A single
// create may always create its own. Earlier logs give the same results as
// before.
func TestParentsAreBounded(t *testing.T) {
	deep := func(n int) (ops []Op) {
		for i := range n {
			ops = append(ops, OpCreate(fmt.Sprint("/", i, strings.Repeat("/x", 500)), nil, Parents))
		}
		return ops
	}
	old := newWorldOf(1)
	if out := old.txn(old.open(), deep(60)...); out.Code != 0 || old.nodes.count < 60*501 {
		t.Errorf("format 1: %v, %d znodes; want success and at least %d", out.Code, old.nodes.count, 60*501)
	}

	w := newWorld()
	id := w.open()
	before := w.nodes.count
	out := w.txn(id, deep(1000)...)
	if out.Code != ErrTooLarge || w.nodes.count != before {
		t.Errorf("%v, %d znodes; want ErrTooLarge and %d", out.Code, w.nodes.count, before)
	}
	check(t, w.State)
	long := "/" + strings.Repeat("x", maxPathBytes-2*maxPathDepth+1) + strings.Repeat("/x", maxPathDepth-1)
	if out := w.txn(id, OpCreate(long, nil, Parents), OpCheck("/", AnyVersion)); len(long) != maxPathBytes || out.Code != 0 {
		t.Errorf("one of %d bytes: %v, want success with %d", len(long), out.Code, maxPathBytes)
	}
	check(t, w.State)
}

// Each limit accepts its maximum, and refuses more.
func TestLimitsAcceptTheirMaximum(t *testing.T) {
	w := newWorld()
	ids := func(n, size int) []Identity {
		list := make([]Identity, n)
		for i := range list {
			list[i] = Identity{SchemeIP, fmt.Sprintf("%0*d", size/n-2, i)}
		}
		return list
	}
	id := w.open()
	for name, c := range map[string]struct {
		q    Request
		want Code
	}{
		"identities":               {Request{Kind: ReqOpen, Timeout: 1, IDs: ids(MaxIdentities, 9000)}, 0},
		"too many":                 {Request{Kind: ReqOpen, Timeout: 1, IDs: ids(MaxIdentities+1, 9000)}, ErrTooLarge},
		"large ones":               {Request{Kind: ReqOpen, Timeout: 1, IDs: ids(4, MaxIdentityBytes)}, 0},
		"too large ones":           {Request{Kind: ReqOpen, Timeout: 1, IDs: ids(4, MaxIdentityBytes+4)}, ErrTooLarge},
		"too many added":           {Request{Kind: ReqAuth, Session: id, IDs: ids(MaxIdentities+1, 9000)}, ErrTooLarge},
		"too many attached":        {Request{Kind: ReqAttach, Session: id, Timeout: 1, Password: "pw", IDs: ids(MaxIdentities+1, 9000)}, ErrTooLarge},
		"no time":                  {Request{Kind: ReqOpen}, ErrMarshalling},
		"an address for clients":   {Request{Kind: ReqClients, Addr: strings.Repeat("a", 251) + ":2181"}, 0},
		"a longer one":             {Request{Kind: ReqClients, Addr: strings.Repeat("a", 252) + ":2181"}, ErrBadArguments},
		"one without a port":       {Request{Kind: ReqClients, Addr: "host"}, ErrBadArguments},
		"one without a host":       {Request{Kind: ReqClients, Addr: ":2181"}, ErrBadArguments},
		"one on port 0":            {Request{Kind: ReqClients, Addr: "host:0"}, ErrBadArguments},
		"one with another setting": {Request{Kind: ReqClients, Addr: "host;x=1:2181"}, ErrBadArguments},
	} {
		if c.q.Session != 0 {
			c.q.AttachZxid = w.Session(id).AttachZxid
		}
		if out, _ := w.do(c.q); out.Code != c.want {
			t.Errorf("%s: %v, want %v", name, out.Code, c.want)
		}
	}
}
