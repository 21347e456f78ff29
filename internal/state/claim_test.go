// SPDX-License-Identifier: Apache-2.0

package state

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/util/zkpath"
)

func OpClaim(queue string) Op { return Op{Kind: Claim, Path: queue, Data: "me"} }

// modelJob is an entry as a scan of all entries sees it.
type modelJob struct {
	name, key  string
	priority   int
	since, seq int64
}

// modelQueue chooses the next job by brute force.
type modelQueue struct {
	jobs, claims map[string]modelJob
	limit        int // -1: none
}

func (m *modelQueue) claimable(now int64) (names []string) {
	jobs := slices.SortedFunc(maps.Values(m.jobs), func(a, b modelJob) int {
		return cmp.Or(cmp.Compare(a.priority, b.priority), cmp.Compare(a.since, b.since), cmp.Compare(a.seq, b.seq))
	})
	for _, j := range jobs {
		free := j.since <= now
		for _, c := range m.claims {
			free = free && c.name != j.name && (j.key == "" || c.key != j.key)
		}
		for _, o := range jobs {
			free = free && (j.key == "" || o.key != j.key || o.seq >= j.seq)
		}
		if free && (m.limit < 0 || len(names)+len(m.claims) < m.limit) {
			names = append(names, j.name)
		}
	}
	return names
}

// DM-131 to DM-133, also by way of snapshots.
func TestClaimsFollowTheModel(t *testing.T) {
	for seed := range uint64(20) {
		r, w := rand.New(rand.NewPCG(seed, 0)), newWorld()
		id, m := w.open(), &modelQueue{map[string]modelJob{}, map[string]modelJob{}, -1}
		w.must(t, id, OpCreate("/q", nil, Persistent))
		removeAny := func(dir string, from map[string]modelJob) {
			if names := slices.Sorted(maps.Keys(from)); len(names) > 0 {
				name := names[r.IntN(len(names))]
				w.must(t, id, OpDelete(dir+name, AnyVersion))
				delete(from, name)
			}
		}
		for step := range 400 {
			w.stamp.Now += r.Int64N(3)
			w.Advance(w.stamp)
			want := m.claimable(w.Now)
			if n, _ := w.Claimable("/q", w.Now, 1000); n != len(want) {
				t.Fatalf("seed %d, step %d: %d are claimable, want %q", seed, step, n, want)
			}
			switch n := r.IntN(100); {
			case n < 35:
				j := modelJob{key: []string{"", "", "a", "b"}[r.IntN(4)], priority: r.IntN(3), since: w.Now}
				prefix := fmt.Sprintf("/q/entries/entry-%03d-", j.priority)
				if r.IntN(3) == 0 {
					due := w.Now - 5 + r.Int64N(30)
					prefix, j.since = prefix+fmt.Sprintf("@%013d-", due), max(due, w.Now)
				}
				if j.key != "" || r.IntN(2) == 0 {
					prefix += "=" + j.key + ",id=-"
				}
				j.name = zkpath.Base(w.must(t, id, OpCreate(prefix, nil, Sequential|Parents)).Steps[0].Path)
				j.seq, _ = zkpath.Sequence(j.name)
				m.jobs[j.name] = j
			case n < 60:
				got := w.must(t, id, OpClaim("/q")).Steps[0].Path
				if len(want) == 0 && WaitsFor(got) != "/q" || len(want) > 0 && got != "/q/taken/"+want[0] {
					t.Fatalf("seed %d, step %d: got %s, want the first of %q", seed, step, got, want)
				}
				if len(want) > 0 {
					m.claims[want[0]] = m.jobs[want[0]]
				}
			case n < 75:
				removeAny("/q/entries/", m.jobs)
			case n < 93:
				removeAny("/q/taken/", m.claims)
			case n < 97:
				w.txn(id, OpDelete("/q/claim-limit", AnyVersion))
				m.limit = r.IntN(8) - 3
				if m.limit >= 0 {
					w.must(t, id, OpCreate("/q/claim-limit", fmt.Append(nil, m.limit, " 9"), Persistent))
				}
			default:
				w.State = restored(t, w.State)
			}
		}
		check(t, w.State)
		w.must(t, id, Op{Kind: DeleteTree, Path: "/q"})
		if len(w.queues) > 0 {
			t.Errorf("seed %d: the index outlives its queue", seed)
		}
	}
}

// queueWith returns a world whose queue /q has these entries.
func queueWith(t *testing.T, format uint64, names ...string) (*world, SessionID) {
	t.Helper()
	w := newWorldOf(format)
	id := w.open()
	for _, name := range names {
		w.must(t, id, OpCreate("/q/entries/"+name, nil, Parents))
	}
	return w, id
}

const (
	firstJob  = "entry-100-0000000001"
	secondJob = "entry-100-0000000002"
)

func TestClaimSeesItsTransaction(t *testing.T) {
	entry, claim := "/q/entries/"+firstJob, "/q/taken/"+firstJob
	for name, test := range map[string]struct {
		before []Op
		want   string
	}{
		"alone":                {nil, claim},
		"after a claim":        {[]Op{OpClaim("/q")}, "/q/taken/" + secondJob},
		"after two":            {[]Op{OpClaim("/q"), OpClaim("/q")}, "/q/waiting/w-0000000000"},
		"after a delete":       {[]Op{OpDelete(entry, AnyVersion)}, "/q/taken/" + secondJob},
		"after a replacement":  {[]Op{OpDelete(entry, AnyVersion), OpCreate(entry, nil, 0)}, "/q/taken/" + secondJob},
		"after an urgent job":  {[]Op{OpCreate("/q/entries/entry-000-", nil, Sequential)}, claim},
		"after its own return": {[]Op{OpClaim("/q"), OpDelete(claim, AnyVersion)}, claim},
	} {
		w, id := queueWith(t, NewestFormat, firstJob, secondJob)
		got := w.must(t, id, append(test.before, OpClaim("/q"))...).Steps[len(test.before)]
		if got.Path != test.want || got.Stat.Owner != id || w.Find(got.Path).Data() != "me" {
			t.Errorf("%s: %+v, want %s", name, got, test.want)
		}
		check(t, w.State)
	}
}

// A worker at the limit acknowledges and claims in one transaction.
func TestClaimAtTheLimit(t *testing.T) {
	w, id := queueWith(t, NewestFormat, firstJob, secondJob)
	w.must(t, id, OpCreate("/q/claim-limit", []byte("1"), 0), OpClaim("/q"))
	if st := w.statOf(t, "/q/entries/"+firstJob); st.Cversion != 2 || st.NumChildren != 0 {
		t.Errorf("the delivery is not counted: %+v, want Cversion 2 and no children", st)
	}
	out := w.must(t, id, OpDelete("/q/entries/"+firstJob, AnyVersion), OpDelete("/q/taken/"+firstJob, AnyVersion), OpClaim("/q"))
	if got := out.Steps[2].Path; got != "/q/taken/"+secondJob {
		t.Errorf("got %v, want the claim of %v", got, secondJob)
	}
	w.must(t, id, OpDelete("/q/taken/"+secondJob, AnyVersion))
	for _, limit := range []string{"", "x", "-1", " 5", "99999999999"} {
		w.must(t, id, OpSet("/q/claim-limit", []byte(limit), AnyVersion))
		if got := w.must(t, id, OpClaim("/q")).Steps[0].Path; WaitsFor(got) != "/q" {
			t.Errorf("with the limit %q: %s, want a wait for /q", limit, got)
		}
	}
}

// A member wakes its waiters when the next job is due, whatever its priority.
func TestClaimableNamesTheEarliestDueTime(t *testing.T) {
	const earliest = 9_000_000_000_000
	for soonest := range 3 {
		var names []string
		for priority := range 3 {
			due := earliest + 1000 + int64(priority)
			if priority == soonest {
				due = earliest
			}
			names = append(names, fmt.Sprintf("entry-%03d-@%d-%010d", priority, due, priority))
		}
		w, _ := queueWith(t, NewestFormat, names...)
		if n, next := w.Claimable("/q", w.Now, 1); n != 0 || next != earliest {
			t.Errorf("%q: got %d jobs and the next at %d, want none and %d", names, n, next, int64(earliest))
		}
	}
}

func TestClaimIgnoresOtherNames(t *testing.T) {
	w, id := queueWith(t, NewestFormat, "entry-10-0000000001", "entry-1x0-0000000001", "entry-100-1", "entry-100-x0000000001",
		"entry-100-@5-0000000001", "entry-100-@0000000000000-0000000001", "entry-100-==-0000000001", "entry-100-=a-0000000001",
		"item-100-0000000001", "100-0000000001")
	w.must(t, id, OpCreate("/q/other/"+firstJob, nil, Parents))
	if got := w.must(t, id, OpClaim("/q")).Steps[0].Path; WaitsFor(got) != "/q" || len(w.queues) > 0 {
		t.Errorf("got %v, want a waiter of /q, and no index of a queue", got)
	}
}

func TestClaimIsRefused(t *testing.T) {
	without := func(path string, p Perm) Op {
		return OpSetACL(path, []ACL{{PermAll &^ p, SchemeWorld, "anyone"}}, AnyVersion)
	}
	for _, change := range []Op{
		without("/q/entries", PermRead), without("/q", PermCreate),
		without("/q/entries/"+firstJob, PermCreate), without("/q/entries/"+firstJob, PermDelete),
	} {
		w, id := queueWith(t, NewestFormat, firstJob)
		w.must(t, id, change)
		if before := w.sum; w.code(id, OpClaim("/q")) != ErrNoAuth || w.sum != before {
			t.Errorf("after %v on %s the claim is not refused", change.ACL, change.Path)
		}
	}
	w, id := queueWith(t, formatClaims-1, firstJob)
	if code := w.code(id, OpClaim("/q")); code != ErrMarshalling {
		t.Errorf("in an earlier format: %v, want ErrMarshalling", code)
	}
	w.stamp.Format = formatClaims
	for _, path := range []string{"", "q", "/q/", "/q/.."} {
		if code := w.code(id, OpClaim(path)); code != ErrBadArguments {
			t.Errorf("%q: got %v, want ErrBadArguments", path, code)
		}
	}
	if got := w.must(t, id, OpClaim("/q")).Steps[0].Path; !strings.HasSuffix(got, firstJob) {
		t.Errorf("after the upgrade: %s, want %s", got, firstJob)
	}
}

// Q-L3
func TestClaimCostsTheSameBehindABacklog(t *testing.T) {
	testsize.LongOnly(t, "it builds large backlogs")
	const backlog = 20_000
	cost := func(prefix string, n int) float64 {
		w, id := queueWith(t, NewestFormat)
		for range n {
			w.must(t, id, OpCreate("/q/entries/entry-100-"+prefix, nil, Sequential|Parents))
			if prefix == "" {
				w.must(t, id, OpClaim("/q"))
			}
		}
		w.must(t, id, OpClaim("/q"))
		return float64(leastCost(200, func() {
			entry := w.must(t, id, OpCreate("/q/entries/entry-100-=,id=-", nil, Sequential|Parents)).Steps[0].Path
			w.must(t, id, OpClaim("/q"), OpDelete(entry, AnyVersion), OpDelete("/q/taken/"+zkpath.Base(entry), AnyVersion))
		}).time)
	}
	empty := cost("", 0)
	for what, prefix := range map[string]string{"claimed": "", "delayed": "@9000000000000-", "blocked": "=key,=-"} {
		if ratio := cost(prefix, backlog) / empty; ratio > 8 { // a scan would take hundreds of times as long
			t.Errorf("behind %d %s entries a job costs %.1f times as much, want at most 8", backlog, what, ratio)
		}
	}
}

// A claim allocates for each entry that it looks at.
func TestClaimCostsTheSameAmongMany(t *testing.T) {
	cost := func(claims int) float64 {
		w := newWorld()
		id := w.open()
		puts := slices.Repeat([]Op{OpCreate("/q/entries/entry-100-", nil, Sequential|Parents)}, claims)
		return testing.AllocsPerRun(1, func() {
			w.must(t, id, puts...)
			w.must(t, id, slices.Repeat([]Op{OpClaim("/q")}, claims)...)
		}) / float64(claims)
	}
	if few, many := cost(16), cost(512); many > 2*few {
		t.Errorf("got %.0f allocations for a claim among 512, want about the %.0f of one among 16", many, few)
	}
}
