// SPDX-License-Identifier: Apache-2.0

package state

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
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

// A feed carries the data of what is deleted, so neither a request nor a round
// deletes much of it. Small znodes still share requests (DM-83).
func TestReapsAreBoundedByBytes(t *testing.T) {
	const limit, mib = 4096, 1 << 20
	for _, c := range []struct {
		name            string
		count, requests int
		size            func(i int) int
	}{
		{"small", limit, limit / sweepSize, func(int) int { return 900 }},
		{"medium", 1024, 4, func(int) int { return 15 << 10 }},
		{"large", 200, 200, func(int) int { return 64 << 10 }},
		{"huge", 12, 12, func(int) int { return 1000 << 10 }},
		{"small before huge", 312, 14, func(i int) int { return i / 300 * 1000 << 10 }},
		{"mixed", 40, 21, func(i int) int { return i % 2 * 1000 << 10 }},
	} {
		w := newWorld()
		id := w.open()
		for i := range c.count {
			o := createWithTTL(fmt.Sprintf("/%04d", i), 1)
			o.Data = strings.Repeat("x", c.size(i))
			w.must(t, id, o)
		}
		if got, want := w.DeadlinesSet(ExpiringTTL), w.Size().Bytes/2048; got < want {
			t.Errorf("%s: the writes add %d to a round, want at least %d, or they outrun it", c.name, got, want)
		}
		w.stamp.Now += 2
		requests := 0
		for more := true; more; {
			var round []Request
			round, more = w.Reaps(ExpiringTTL, limit, func(int64) int64 { return w.stamp.Now })
			before := w.Size().Bytes
			for _, q := range round {
				q.Term = w.Term
				w.do(q)
			}
			requests += len(round)
			if gone := before - w.Size().Bytes; gone == 0 || gone > 6*mib {
				t.Fatalf("%s: a round deletes %d bytes, want some, and at most 6 MiB", c.name, gone)
			}
		}
		if left := len(w.withDeadlines()); left != 0 || requests != c.requests {
			t.Errorf("%s: %d are left after %d requests, want none after %d", c.name, left, requests, c.requests)
		}
	}
}

// A round that grew with every renewal would delete more than a feed holds (DM-83).
func TestOnlyNewWorkMakesARoundGrow(t *testing.T) {
	w := newWorld()
	id, big := w.open(), createWithTTL("/big", 1)
	big.Data = strings.Repeat("x", 100<<10)
	w.must(t, id, big)
	want := w.DeadlinesSet(ExpiringTTL)
	w.must(t, id, Op{Kind: Set, Path: big.Path, Data: big.Data, Version: -1})
	w.must(t, id, OpCreate("/big/child", nil, 0))
	if got := w.DeadlinesSet(ExpiringTTL); got != want {
		t.Errorf("got %d beside a child, want %d as before, or its deletion would count as new work", got, want)
	}
	w.must(t, id, Op{Kind: Delete, Path: "/big/child", Version: -1})
	w.stamp.Now += 2
	round, _ := w.Reaps(ExpiringTTL, 1, func(int64) int64 { return w.stamp.Now })
	round[0].Term = w.Term
	w.do(round[0])
	if got := w.DeadlinesSet(ExpiringTTL); got != want || w.Find(big.Path) != nil {
		t.Errorf("got %d after a set, a child and the expiry, want %d as before, and the znode gone", got, want)
	}
}
