// SPDX-License-Identifier: Apache-2.0

package state

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/util/zkpath"
)

func opRun(jobs int32, bytes int64) Op {
	return Op{Kind: ClaimRun, Path: "/q", Data: "me", Jobs: jobs, N: bytes}
}

// runOf returns the names that the run at the end of a transaction has claimed.
func runOf(out Outcome) []string { return strings.Split(out.Steps[len(out.Steps)-1].Path, "/")[3:] }

// DM-138
func TestRunEnds(t *testing.T) {
	jobs := []string{firstJob, secondJob, "entry-100-0000000003"}
	first, second := "/q/entries/"+firstJob, "/q/entries/"+secondJob
	deliver := func(entry string) []Op {
		return []Op{OpCreate(entry+"/claimed", nil, 0), OpDelete(entry+"/claimed", AnyVersion)}
	}
	grow := func(entry string) Op { return OpSet(entry, make([]byte, 10), AnyVersion) }
	for name, test := range map[string]struct {
		ops  []Op
		want int
	}{
		"with the queue":          {[]Op{opRun(MaxRunJobs, 0)}, 3},
		"at its count":            {[]Op{opRun(2, 0)}, 2},
		"not at its bytes":        {[]Op{grow(first), grow(second), opRun(9, 20)}, 3},
		"beyond its bytes":        {[]Op{grow(first), grow(second), opRun(9, 19)}, 1},
		"after a large first job": {[]Op{grow(first), opRun(9, 1)}, 1},
		"before an attempt":       {append(deliver(second), opRun(9, 0)), 1},
		"before it has begun":     {append(deliver(first), opRun(9, 0)), 0},
		"not before a refund":     {append(deliver(second), grow(second), opRun(9, 10)), 3},
		"at the limit":            {[]Op{OpCreate("/q/claim-limit", []byte("2"), 0), opRun(9, 0)}, 2},
		"at a pause":              {[]Op{OpCreate("/q/claim-limit", []byte("0 5"), 0), opRun(9, 0)}, 0},
		"before a closed job":     {[]Op{OpSetACL(second, ReadACL(), AnyVersion), opRun(9, 0)}, 1},
	} {
		w, id := queueWith(t, NewestFormat, jobs...)
		got := runOf(w.must(t, id, test.ops...))
		if !slices.Equal(got, jobs[:test.want]) || w.OwnedBy(id) != int64(test.want) {
			t.Errorf("%s: got %q and %d ephemerals, want the first %d jobs", name, got, w.OwnedBy(id), test.want)
		}
		check(t, w.State)
	}
}

// DM-138
func TestRunTakesAsManyRetriesAsItMay(t *testing.T) {
	jobs := []string{"entry-099-0000000001", "entry-099-0000000002", "entry-099-0000000003", "entry-100-0000000004"}
	for _, test := range []struct {
		retried       []int
		retries, want int
	}{
		{[]int{0, 2}, 0, 0},
		{[]int{0, 2}, 1, 2},
		{[]int{0, 2}, 2, 4},
		{[]int{0, 2}, MaxRunJobs, 4},
		{[]int{1, 3}, 2, 3}, // the last job is less urgent than the first
	} {
		w, id := queueWith(t, formatTenants, jobs...)
		for _, i := range test.retried {
			mark := "/q/entries/" + jobs[i] + "/claimed"
			w.must(t, id, OpCreate(mark, nil, 0), OpDelete(mark, AnyVersion))
		}
		if got := runOf(w.must(t, id, opRun(RunJobs(9, test.retries), 0))); !slices.Equal(got, jobs[:test.want]) {
			t.Errorf("%+v: got %q", test, got)
		}
		check(t, w.State)
	}
}

// A member without formatTenants reads the retries as too many jobs, and this
// build must give the same result until the format is raised.
func TestBadRetriesChangeNothing(t *testing.T) {
	for format, counts := range map[uint64][]int32{
		formatRuns:    {RunJobs(1, 1), RunJobs(MaxRunJobs, MaxRunJobs), -1, -1<<16 | 1},
		formatTenants: {RunJobs(0, 1), RunJobs(1<<16+1, 1), RunJobs(1, -1), RunJobs(1, MaxRunJobs+1), (MaxRunJobs+1)<<16 | 1, -1<<16 | 1},
	} {
		w, id := queueWith(t, format, firstJob)
		for _, jobs := range counts {
			if before, code := w.sum, w.code(id, opRun(jobs, 0)); code != ErrBadArguments || w.sum != before {
				t.Errorf("format %d, %#x: got %v, want ErrBadArguments and no change", format, jobs, code)
			}
		}
	}
}

func TestRunGetsTheJobThatItsTransactionFrees(t *testing.T) {
	jobs := []string{"entry-100-=k,=-0000000001", "entry-100-=k,=-0000000002", "entry-100-=k,=-0000000003"}
	w, id := queueWith(t, NewestFormat, jobs...)
	var ack []Op
	for _, job := range jobs {
		if got := runOf(w.must(t, id, append(ack, opRun(9, 0))...)); !slices.Equal(got, []string{job}) {
			t.Fatalf("got %q, want only %s", got, job)
		}
		ack = []Op{OpDelete("/q/entries/"+job, AnyVersion), OpDelete("/q/taken/"+job, AnyVersion)}
	}
}

// DM-138
func TestRunsLeaveAQuarterOfTheEphemerals(t *testing.T) {
	var jobs []string
	for i := range 10 {
		jobs = append(jobs, fmt.Sprintf("entry-100-%010d", i))
	}
	w, _ := queueWith(t, NewestFormat, jobs...)
	opened, _ := w.do(Request{Kind: ReqOpen, Timeout: 10_000, Password: "pw", Limit: 8})
	for i, step := range []struct {
		before []Op
		want   int
	}{
		{[]Op{OpCreate("/lock", nil, Ephemeral)}, 5},
		{nil, 0},
		{[]Op{OpDelete("/lock", AnyVersion)}, 1},
		{[]Op{OpCreate("/lock", nil, Ephemeral), OpClaim("/q")}, 0},
	} {
		if got := runOf(w.must(t, opened.ID, append(step.before, opRun(9, 0))...)); len(got) != step.want {
			t.Fatalf("step %d: got %q, want %d jobs", i, got, step.want)
		}
	}
}

func TestRunBoundsItsResult(t *testing.T) {
	var jobs []string
	for i := range 70 { // With its slash, each name has 1 KiB.
		jobs = append(jobs, fmt.Sprintf("entry-100-=%01000d=-%010d", i, i))
	}
	w, id := queueWith(t, NewestFormat, jobs...)
	if got := len(runOf(w.must(t, id, opRun(MaxRunJobs, 0)))); got != 64 {
		t.Errorf("got %d jobs, want 64", got)
	}
}

func TestBadRunChangesNothing(t *testing.T) {
	w, id := queueWith(t, formatRuns-1, firstJob)
	if code := w.code(id, opRun(1, 0)); code != ErrMarshalling {
		t.Errorf("in the format before: got %v, want ErrMarshalling", code)
	}
	w.stamp.Format = formatRuns
	for want, txns := range map[Code][][]Op{
		ErrBadArguments: {
			{opRun(0, 0)}, {opRun(MaxRunJobs+1, 0)}, {opRun(1, -1)}, {opRun(1, 0), opRun(1, 0)},
			{{Kind: ClaimRun, Path: "q", Jobs: 1}}, {{Kind: ClaimRun, Path: QuotaPath, Jobs: 1}},
			{{Kind: ClaimRun, Path: "/q", Jobs: 1, Data: strings.Repeat("x", maxTicketBytes+1)}},
		},
		ErrInvalidACL: {{{Kind: ClaimRun, Path: "/q", Jobs: 1, ACL: []ACL{{PermAll, "none", ""}}}}},
		ErrNoAuth:     {{OpSetACL("/q/entries", []ACL{{PermAll &^ PermRead, SchemeWorld, "anyone"}}, AnyVersion), opRun(1, 0)}},
	} {
		for _, ops := range txns {
			before := w.sum
			if got, _ := effectsOf(w, id, ops); got != want || w.sum != before {
				t.Errorf("%v: got %v, want %v and no change", ops, got, want)
			}
		}
	}
}

// DM-138
func TestRunEqualsSingleClaims(t *testing.T) {
	testsize.Search(t, testsize.Seeds{Count: 20}, func(t *testing.T, seed uint64) {
		r, a, b := rand.New(rand.NewPCG(seed, 2)), newWorld(), newWorld()
		id := a.open()
		b.open()
		for step := range 20 {
			ops, _ := randomClaims(r, a.State)
			a.must(t, id, ops...)
			b.must(t, id, ops...)
			most, singles := 1+r.IntN(4), []Op{}
			for _, name := range scanQueue(a.State, "/q").claimable(a.Now) {
				if len(singles) == most || a.Find("/q/entries/"+name).Stat().Cversion > 0 {
					break
				}
				singles = append(singles, OpClaim("/q"))
			}
			got, want := runOf(a.must(t, id, opRun(int32(most), 0))), []string{}
			for _, claim := range b.must(t, id, singles...).Steps {
				name := zkpath.Base(claim.Path)
				want = append(want, name)
				if n := a.Find(claim.Path); n == nil || n.Stat() != claim.Stat || a.Find("/q/entries/"+name).Stat().Cversion != 2 {
					t.Fatalf("seed %d, step %d: got %+v, want the claim %+v and one delivery", seed, step, n, claim)
				}
			}
			if !slices.Equal(got, want) {
				t.Fatalf("seed %d, step %d: got %q, want %q", seed, step, got, want)
			}
		}
		check(t, a.State)
	})
}
