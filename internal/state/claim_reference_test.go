// SPDX-License-Identifier: Apache-2.0

package state

import (
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"testing"

	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/util/zkpath"
)

func childrenOf(s *State, dir string) (paths []string) {
	if n := s.Find(dir); n != nil {
		return inOrder(n.children())
	}
	return nil
}

// scanQueue reads a queue from the tree, without its index.
func scanQueue(s *State, queue string) *modelQueue {
	jobs := func(dir string) map[string]modelJob {
		all := map[string]modelJob{}
		for _, path := range childrenOf(s, queue+dir) {
			name := zkpath.Base(path)
			e, _ := layout.ParseEntry(name)
			key, _ := layout.SplitID(e.ID)
			all[name] = modelJob{name, key, e.Priority, max(e.Due, s.Find(path).ctime), e.Seq}
		}
		return all
	}
	return &modelQueue{jobs("/entries"), jobs("/taken"), -1}
}

// randomClaims returns a transaction on two queues, and the same with every
// claim spelled out as DM-131 says. Each claim searches from the beginning.
func randomClaims(r *rand.Rand, s *State) (ops, plain []Op) {
	add := func(o Op) { ops, plain = append(ops, o), append(plain, o) }
	queues := []string{"/p", "/q"}
	before, now, free := map[string]*modelQueue{}, map[string]*modelQueue{}, map[string][]string{}
	for _, q := range queues {
		before[q], now[q] = scanQueue(s, q), scanQueue(s, q)
		free[q] = before[q].claimable(s.Now)
		if n := s.Find(q + "/claim-limit"); n != nil {
			now[q].limit, _ = strconv.Atoi(n.Data())
		}
	}
	pick := func(from map[string]modelJob) string {
		names := append(slices.Sorted(maps.Keys(from)), "")
		return names[r.IntN(max(len(names)-1, 1))]
	}
	for range 1 + r.IntN(16) {
		q := queues[min(r.IntN(4), 1)]
		m, entry, claim := now[q], pick(now[q].jobs), pick(now[q].claims)
		switch n := r.IntN(100); {
		case n < 25:
			e := layout.Entry{Priority: r.IntN(3), ID: []string{"", "", ",id", "a,", "b,id"}[r.IntN(5)]}
			if r.IntN(4) == 0 {
				e.Due = s.Now - 5 + r.Int64N(30)
			}
			add(OpCreate(q+"/entries/"+e.Prefix(), nil, Sequential|Parents))
		case n < 58:
			ops = append(ops, OpClaim(q))
			i := slices.IndexFunc(free[q], func(name string) bool { return m.jobs[name].name != "" && m.claims[name].name == "" })
			if i < 0 || m.limit >= 0 && len(m.claims) >= m.limit {
				plain = append(plain, OpCreate(q+"/waiting/w-", []byte("me"), Ephemeral|Sequential|Parents))
				break
			}
			name := free[q][i]
			mark := q + "/entries/" + name + "/claimed"
			plain = append(plain, OpCreate(mark, nil, 0), OpDelete(mark, AnyVersion),
				OpCreate(q+"/taken/"+name, []byte("me"), Ephemeral|Parents))
			m.claims[name] = m.jobs[name]
		case n < 86 && claim != "": // a release, or an acknowledgement
			add(OpDelete(q+"/taken/"+claim, AnyVersion))
			delete(m.claims, claim)
			if n < 76 && m.jobs[claim].name != "" {
				add(OpDelete(q+"/entries/"+claim, AnyVersion))
				delete(m.jobs, claim)
			}
		case n >= 86 && n < 92 && entry != "":
			add(OpDelete(q+"/entries/"+entry, AnyVersion))
			delete(m.jobs, entry)
			if n < 89 {
				add(OpCreate(q+"/entries/"+entry, nil, 0))
			}
		case n >= 92 && n < 96 && entry != "" && m.claims[entry].name == "": // a consumer that races
			add(OpCreate(q+"/taken/"+entry, nil, Ephemeral|Parents))
			m.claims[entry] = m.jobs[entry]
		case n >= 96 && s.Find(q+"/claim-limit") != nil:
			add(OpSet(q+"/claim-limit", []byte(strconv.Itoa(r.IntN(8))), AnyVersion))
		}
	}
	return ops, plain
}

// effectsOf applies a transaction, and returns all that it shows to anybody.
func effectsOf(w *world, id SessionID, ops []Op) (code Code, effects []any) {
	w.Journal, w.OverSoft = Journal{On: true}, ""
	out, changes := w.do(Request{Kind: ReqTxn, Session: id, AttachZxid: w.Session(id).AttachZxid, Ops: ops})
	return out.Code, []any{out.Code, changes, w.Journal, w.OverSoft, w.Checkpoint()}
}

// DM-131
func TestClaimsEqualTheOperationsThatTheyStandFor(t *testing.T) {
	testsize.Search(t, testsize.Seeds{Count: 5}, func(t *testing.T, seed uint64) {
		r, a, b := rand.New(rand.NewPCG(seed, 1)), newWorld(), newWorld()
		var id SessionID
		for _, w := range []*world{a, b} {
			id = w.open()
			w.must(t, id, OpCreate("/p/claim-limit", []byte("2"), Parents), OpCreate("/q", nil, 0),
				OpCreate(QuotaPath+"/q/"+LimitsName, []byte("count=40"), Parents), OpCreate(QuotaPath+"/q/"+statsName, nil, 0))
		}
		for step := range 150 {
			a.stamp.Now += r.Int64N(4)
			b.stamp = a.stamp
			a.Advance(a.stamp)
			ops, plain := randomClaims(r, a.State)
			code, got := effectsOf(a, id, ops)
			if _, want := effectsOf(b, id, plain); code != 0 || !reflect.DeepEqual(got, want) {
				t.Fatalf("seed %d, step %d: %v gives\n%v, want success and those of %v:\n%v", seed, step, ops, got, plain, want)
			}
		}
		check(t, a.State)
		if !slices.Equal(written(t, a.State), written(t, b.State)) {
			t.Fatalf("seed %d: got the snapshot of %q, want that of %q", seed, listing(a.State), listing(b.State))
		}
	})
}

// DM-131: the child that counts a delivery fails as it would by itself.
func TestClaimFailsAsTheOperationsThatItStandsFor(t *testing.T) {
	const entry = "/q/entries/" + firstJob
	for want, before := range map[Code][]Op{
		0:                          {OpCreate(entry, nil, Parents), OpCreate(entry+"/other", nil, 0)},
		ErrNodeExists:              {OpCreate(entry+"/claimed", nil, Parents)},
		ErrNoChildrenForEphemerals: {OpCreate(entry, nil, Ephemeral|Parents)},
	} {
		w, id := queueWith(t, NewestFormat)
		w.must(t, id, before...)
		if got := w.code(id, OpClaim("/q")); got != want {
			t.Errorf("after %v: got %v, want %v", before, got, want)
		}
	}
}
