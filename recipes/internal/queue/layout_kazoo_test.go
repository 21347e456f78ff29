// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"pgregory.net/rapid"
)

var oddIDs = []string{"a", "=", "==", "-", "@", "a-b", "a=-", "%", "%3D", "0000000000", "-0000000000", "@0000000000001-", "/", ".", "..", "é\U0001F600", " ", "\x00\xff", "entry-100-"}

var kz = &kazooNames{}

func parseEntry(name string) (entry, bool) { return kz.parse(name) }
func escapeID(id string) string            { return kz.id(id) }

func placed(t interface{ Fatal(...any) }, n naming, p placement, now time.Time) string {
	prefix, err := n.prefix(p, now)
	if err != nil {
		t.Fatal(err)
	}
	return prefix
}

func idRun(prio int, id string) string { return namePrefix(prio, "="+escapeID(id)+"=-") }

func dueRun(prio int, due time.Time) string {
	return namePrefix(prio, fmt.Sprintf("@%013d-", dueMillis(due)))
}

// A job is found under its id, and under no other.
func TestEntryIDs(t *testing.T) {
	for _, id := range append(oddIDs, strings.Repeat("/", maxIDBytes)) {
		name := idRun(100, id) + "0000000007"
		e, ok := parseEntry(name)
		if raw, err := url.PathUnescape(e.id); !ok || err != nil || raw != id || e.seq != 7 || e.prio != 100 || e.due != 0 {
			t.Errorf("%q: %q is %+v, %v, %v, want that id, number 7, priority 100 and no due time", id, name, e, ok, err)
		}
		if err := zk.ValidPath("/" + name); err != nil {
			t.Errorf("%q: got %v, want a valid name", id, err)
		}
		for _, other := range oddIDs {
			if other != id && strings.HasPrefix(name, idRun(100, other)) && e.id == escapeID(other) {
				t.Errorf("%q is taken for %q", id, other)
			}
		}
	}
}

// Times always have 13 digits, so that names sort by time.
func TestEntryDue(t *testing.T) {
	last := ""
	for _, at := range []time.Time{{}, time.UnixMilli(1), time.UnixMilli(999), time.UnixMilli(1e12), time.UnixMilli(2e12), time.Date(2286, 1, 1, 0, 0, 0, 0, time.UTC),
		time.Date(2300, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC), time.Unix(1<<55, 0)} {
		name := dueRun(100, at) + "0000000001"
		e, ok := parseEntry(name)
		if !ok || e.due < 1 || e.seq != 1 || name < last {
			t.Errorf("%v: %q after %q is %+v, %v, want a due time, number 1 and no earlier name", at, name, last, e, ok)
		}
		last = name
	}
}

// An accepted name is determined by its parsed parts, and sorts where a scan
// looks for it.
func FuzzParseEntry(f *testing.F) {
	for _, name := range []string{
		"", "entry-", "entry-100-", "entry-100-0000000000", "entry-100-4294967296", "entry-000-00000000001", "entry-1000-0000000000", "entry--10-0000000000",
		"entry-+10-0000000000", "entry-100-@0000000000001-0000000000", "entry-100-@1-0000000000", "entry-100-@-0000000000", "entry-100-@0000000000000-0000000000",
		"entry-100-=a=-0000000000", "entry-100-=-0000000000", "entry-100-==-0000000000", "entry-100-=a-0000000000", "entry-100-=a=0000000000", "entry-100-=a=-x0000000000",
		"entry-100-99999999999999999999", "entry-100--0000000000", "lock-0000000000", "entry-100-0000000000x", "queue-0000000000",
	} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		e, ok := parseEntry(name)
		if !ok {
			return
		}
		if e.name != name || e.prio < 0 || e.prio > maxPriority || e.seq < 0 || e.due < 0 {
			t.Fatalf("%q: got %+v, want the name, and fields within their bounds", name, e)
		}
		lo := namePrefix(e.prio, "")
		switch {
		case e.due > 0:
			lo = namePrefix(e.prio, fmt.Sprintf("@%013d-", e.due))
			if e.id != "" {
				lo += "=" + e.id + "=-"
			}
		case e.id != "":
			lo = namePrefix(e.prio, "="+e.id+"=-")
		default:
			if hi := namePrefix(e.prio, "="); name >= hi {
				t.Fatalf("%q is plain and stands behind %q", name, hi)
			}
		}
		if !strings.HasPrefix(name, lo) || name >= layout.AfterPriority(e.prio) || e.prio > 0 && name <= layout.AfterPriority(e.prio-1) {
			t.Fatalf("%q: %+v is not below %q", name, e, lo)
		}
		if seq, ok := zk.Sequence(name); !ok || seq != e.seq {
			t.Fatalf("%q: got %d, want %d", name, seq, e.seq)
		}
		again, ok := parseEntry(fmt.Sprintf("%s%010d", lo, e.seq))
		again.name = name
		if !ok || again != e {
			t.Fatalf("%q: %+v, then %+v, want the same", name, e, again)
		}
	})
}

// naive is the reference for first. It takes the best priority that has a due,
// unclaimed entry. There it compares how long two have waited: the lowest number
// without a delay, and the earliest delayed one.
func naive(names []string, now int64, free map[string]bool, created map[string]int64) (best, next string) {
	list := parsed(kz, names)
	prio := -1
	var head []entry // candidates: of the delayed ones only the first
	delayed := false
	soonest := int64(0)
	for _, e := range list {
		if e.due > now {
			if soonest == 0 || e.due < soonest {
				soonest = e.due
			}
			continue
		}
		if !free[e.name] || prio >= 0 && e.prio != prio || e.due > 0 && delayed {
			continue
		}
		prio, delayed = e.prio, delayed || e.due > 0
		head = append(head, e)
	}
	if len(head) == 0 {
		return "", fmt.Sprint(soonest)
	}
	slices.SortStableFunc(head, lowest)
	plain := slices.IndexFunc(head, func(e entry) bool { return e.due == 0 })
	head = slices.DeleteFunc(slices.Clone(head), func(e entry) bool { return e.due == 0 && e != head[plain] })
	return slices.MinFunc(head, func(a, b entry) int {
		return cmp.Or(cmp.Compare(max(a.due, created[a.name]), max(b.due, created[b.name])), cmp.Compare(a.seq, b.seq), cmp.Compare(a.due, b.due))
	}).name, "0"
}

// lowest orders by number, and prefers an entry without an id.
func lowest(a, b entry) int {
	named := func(e entry) int {
		if e.id != "" && e.due == 0 {
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(a.seq, b.seq), named(a)-named(b))
}

// parsed returns the entries among names, sorted by prefix and then by number.
func parsed(n naming, names []string) (list []entry) {
	for _, name := range names {
		if e, ok := n.parse(name); ok {
			list = append(list, e)
		}
	}
	stem := func(e entry) string { return strings.TrimSuffix(e.name, fmt.Sprintf("%010d", e.seq)) }
	slices.SortFunc(list, func(a, b entry) int {
		return cmp.Or(strings.Compare(stem(a), stem(b)), lowest(a, b))
	})
	return list
}

// A scan with cursors finds the same entry as a look at all of them.
func TestKazooLayoutFindsFirstEntry(t *testing.T) {
	ctx := t.Context()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	s, err := m.NewSession(ctx, zk.SessionConfig{})
	if err != nil {
		t.Fatal(err)
	}
	dir := 0
	rapid.Check(t, func(t *rapid.T) {
		dir++
		h := entryDir{s: s, path: fmt.Sprint("/entries", dir), names: kz}
		var names []string
		free, created := map[string]bool{}, map[string]int64{}
		// Jobs are due long before the others were created, or long after.
		times := []int64{1, 2, 3, 4, 5, maxDue - 5, maxDue - 4, maxDue - 3, maxDue - 2, maxDue - 1}
		add := func(name string, mode zk.CreateMode) {
			z, err := s.Create(ctx, zkpath.Join(h.path, name), nil, mode|zk.Parents)
			if err != nil && !errors.Is(err, zk.ErrNodeExists) {
				t.Fatalf("got %v, want no error or ErrNodeExists", err)
			} else if err == nil {
				names, created[zkpath.Base(z.Path)] = append(names, zkpath.Base(z.Path)), z.Stat.Ctime.UnixMilli()
			}
		}
		for range rapid.IntRange(0, 12).Draw(t, "entries") {
			prio := rapid.SampledFrom([]int{0, 99, 100, 101, 999}).Draw(t, "prio")
			// Some numbers have grown past ten digits.
			far := rapid.SampledFrom([]int64{9_999_999_998, 9_999_999_999, 10_000_000_000, 10_000_000_001, 99_999_999_999, 100_000_000_000, 1_000_000_000}).Draw(t, "far")
			due := time.UnixMilli(rapid.SampledFrom(times).Draw(t, "due"))
			switch rapid.IntRange(0, 8).Draw(t, "kind") {
			case 0, 1:
				add(namePrefix(prio, ""), zk.Sequential)
			case 2:
				add(dueRun(prio, due), zk.Sequential)
			case 3:
				add(idRun(prio, rapid.SampledFrom([]string{"a", "=", "@", "%", "z"}).Draw(t, "id")), zk.Sequential)
			case 4:
				add(dueRun(prio, due)+rapid.SampledFrom([]string{"=a=-", "=z=-"}).Draw(t, "late id"), zk.Sequential)
			case 5:
				add(fmt.Sprint(namePrefix(prio, ""), far), zk.Persistent)
			case 6:
				add(fmt.Sprint(dueRun(prio, due), far), zk.Persistent)
			case 7:
				add(fmt.Sprint(idRun(prio, "z"), far), zk.Persistent)
			case 8:
				add(rapid.SampledFrom([]string{"entry-100-==-0000000000", "entry-100-", "entry-100-@1-0000000000", "entry-100-@0000000000000-0000000003", "entry-99-0000000000", "zzz", "entry-100-=",
					"entry-100-=x-0000000001", "aaa-0000000000", "entry-1000-0000000000"}).Draw(t, "foreign"), zk.Persistent)
			}
		}
		for _, name := range names {
			free[name] = rapid.IntRange(0, 3).Draw(t, "free") > 0
		}
		now := rapid.SampledFrom(times).Draw(t, "now") - rapid.Int64Range(0, 1).Draw(t, "just before")
		want, next := naive(names, now, free, created)
		got, due, err := kz.first(context.Background(), h, time.UnixMilli(now), func(e entry) bool { return free[e.name] })
		if err != nil || got.name != want || want == "" && fmt.Sprint(due) != next { // Q-S4
			t.Fatalf("at %d of %q, free %v: %q, due %d, %v; want %q, due %s", now, names, free, got.name, due, err, want, next)
		}
	})
}

// namePrefix spells the beginning of an entry's name without the code under test.
func namePrefix(prio int, mark string) string { return fmt.Sprintf("entry-%03d-%s", prio, mark) }
