// SPDX-License-Identifier: Apache-2.0

package state

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

// withDeadlines returns the sorted paths that the index finds at the end of time.
func (s *State) withDeadlines() (paths []string) {
	for i := range s.expiring {
		s.expiring[i].eachDue(func(int64) int64 { return math.MaxInt64 }, func(n *Znode, _ int64) bool {
			paths = append(paths, n.Path())
			return true
		})
	}
	slices.Sort(paths)
	return paths
}

func createWithTTL(path string, millis int64) Op {
	return Op{Kind: Create, Path: path, HasTTL: true, N: millis}
}

// In both formats the reaps delete exactly what a scan finds due, also if the
// clocks have jumped.
func TestReapsDeleteExactlyWhatIsDue(t *testing.T) {
	for seed := range uint64(6) {
		w, random := newWorldOf(formatSweeps-seed%2), rand.New(rand.NewPCG(seed, 0))
		id := w.open()
		for range 3000 {
			w.stamp.Now += random.Int64N(3)
			path := fmt.Sprint("/", random.IntN(1500))
			w.txn(id, createWithTTL(path, 1+random.Int64N(1500)))
			w.txn(id, []Op{{Kind: Set, Path: path}, {Kind: Create, Path: path + "/c"}, {Kind: Delete, Path: path + "/c"}, {Kind: Check, Path: path}}[random.IntN(4)])
		}
		now := func(mtime int64) int64 { return w.Now - 700*max(3-mtime/1000, 0) }
		var want []string
		Descendants(w.root, func(n *Znode) bool {
			if n.kind == nodeTTL && n.NumChildren() == 0 && now(n.mtime)-n.mtime <= n.extra().ttl {
				want = append(want, n.Path())
			}
			return true
		})
		before := len(w.withDeadlines())
		for more := true; more; {
			var round []Request
			round, more = w.Reaps(ExpiringTTL, 100, now)
			for _, q := range round {
				if out, _ := w.do(q); out.Code != ErrUnavailable {
					t.Fatalf("a reap of another term: got %v, want ErrUnavailable", out.Code)
				}
				q.Term = w.Term
				w.do(q)
			}
		}
		if got := w.withDeadlines(); !slices.Equal(got, want) || len(want) == before {
			t.Errorf("seed %d: %d of %d znodes are left, want %d", seed, len(got), before, len(want))
		}
	}
}

func TestReapsCostWhatIsDue(t *testing.T) {
	const year = 365 * 86_400_000
	w := newWorld()
	id := w.open()
	for i := range 20_000 {
		w.must(t, id, createWithTTL(fmt.Sprint("/", i), 60_000))
	}
	w.stamp.Now += year // a jump, which takes the time beyond all those deadlines
	w.must(t, id, createWithTTL("/due", 1))
	visits := 0
	round, _ := w.Reaps(ExpiringTTL, 1000, func(mtime int64) int64 {
		visits++
		if mtime < year {
			return w.Now + 2 - year
		}
		return w.Now + 2
	})
	if len(round) != 1 || visits > 200 {
		t.Errorf("%d requests after %d visits, want 1 after at most 200", len(round), visits)
	}
}

func TestSweepsAndTenDigitsNeedTheirFormat(t *testing.T) {
	w := newWorldOf(formatSweeps - 1)
	for _, q := range []Request{{Kind: ReqSweep, Term: w.Term}, {Kind: ReqLocal, TenDigits: true}} {
		if out, _ := w.do(q); out.Code != ErrMarshalling {
			t.Errorf("%+v: got %v, want ErrMarshalling, as earlier releases answer", q, out.Code)
		}
	}
}

func TestReplayNamesWhatASweepDeleted(t *testing.T) {
	w := newWorld()
	w.must(t, w.open(), createWithTTL("/due", 1), createWithTTL("/later", 1000))
	w.stamp.Now += 2
	b := w.batch("m1", 1, 1)
	b.Requests = [][]byte{AppendRequest(nil, &Request{Kind: ReqSweep, Term: w.Term, Sweep: Sweep{Before: math.MaxInt64}})}
	out, err := w.Replay(AppendBatch(nil, b), w.stamp)
	if err != nil || len(out) != 1 || !slices.Equal(out[0].Steps, []Result{{Path: "/due"}}) {
		t.Errorf("got %+v, %v, want one step, for /due", out, err)
	}
}
