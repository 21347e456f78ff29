// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/zkerr"
	"github.com/zk/zk/transport/memnet"
)

// written is what a caller knows of a write.
type written struct {
	path    string
	zxid    state.Zxid // 0 if it does not know any
	unknown bool       // whether it was applied
}

// history has the results of all callers, and the members, any of which may
// restart.
type history struct {
	members [3]atomic.Pointer[member]
	newest  atomic.Int64 // the highest acknowledged zxid

	mu     sync.Mutex // guards the fields below
	writes map[string]*written
	late   int // outcomes that arrived after the caller had given up
}

func (h *history) note(t *testing.T, path string, out state.Outcome, err error) (unknown bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	w := h.writes[path]
	if w == nil {
		w = &written{path: path}
		h.writes[path] = w
	} else {
		h.late++
	}
	e, _ := errors.AsType[*zkerr.Error](err)
	switch {
	case err == nil && out.Code != 0: // it can only be there if it was applied twice
		t.Errorf("%s is answered %v, want success", path, out.Code)
	case err == nil:
		w.zxid, w.unknown = out.Zxid, false
		for have := h.newest.Load(); have < int64(out.Zxid) && !h.newest.CompareAndSwap(have, int64(out.Zxid)); have = h.newest.Load() {
		}
	default:
		w.unknown = e == nil || e.MaybeApplied
	}
	return w.unknown
}

// write creates znodes one after the other on a member, each once, and
// sometimes gives up.
func (h *history) write(t *testing.T, ctx context.Context, rnd *rand.Rand, i int, name string) {
	last := state.Zxid(0)
	for n := 0; ctx.Err() == nil; n++ {
		time.Sleep(time.Duration(rnd.IntN(40)) * time.Millisecond)
		path := fmt.Sprintf("/%s-%04d", name, n)
		brief, cancel := context.WithTimeout(context.Background(), time.Duration(1+rnd.IntN(4000))*time.Millisecond)
		call := NewCall(state.AppendRequest(nil, request(create(path))))
		out, err := h.members[i].Load().Writes.Submit(brief, "create", path, call, func(out state.Outcome, err error) { h.note(t, path, out, err) })
		cancel()
		h.note(t, path, out, err)
		if err == nil && out.Zxid <= last {
			t.Errorf("%s has %v, after %v; want a greater zxid", path, out.Zxid, last)
		}
		last = max(last, out.Zxid)
	}
}

// read makes linearizable reads on the members.
func (h *history) read(t *testing.T, ctx context.Context, rnd *rand.Rand) {
	for ctx.Err() == nil {
		time.Sleep(time.Duration(rnd.IntN(100)) * time.Millisecond)
		m := h.members[rnd.IntN(3)].Load()
		newest := state.Zxid(h.newest.Load())
		brief, cancel := context.WithTimeout(context.Background(), time.Second)
		if err := m.Reads.Barrier(brief); err == nil && m.zxid() < newest {
			t.Errorf("%s passed a barrier at %v, although %v was acknowledged before", m.cfg.ID, m.zxid(), newest)
		}
		cancel()
	}
}

// injectFault injects one fault, and heals it.
func (h *history) injectFault(t *testing.T, ctx context.Context, network *memnet.Network, rnd *rand.Rand) {
	i := rnd.IntN(3)
	m := h.members[i].Load()
	if l := h.members[(i+1)%3].Load(); l.Roles.Leading() { // leaders are hit most often
		i, m = (i+1)%3, l
	}
	id, other := m.cfg.ID, h.members[(i+2)%3].Load().cfg.ID
	while := time.Duration(rnd.IntN(3000)) * time.Millisecond
	switch rnd.IntN(8) {
	case 0, 1:
		h.members[i].Store(m.crash(t, network, while))
	case 2:
		network.Hold(id)
		time.Sleep(while)
		network.Release(id)
	case 3:
		network.Isolate(id)
		time.Sleep(while)
	case 4:
		network.Cut(id, other)
		time.Sleep(while)
	case 5:
		network.Reset(id, other)
	case 6:
		brief, cancel := context.WithTimeout(ctx, while)
		m.Membership.Transfer(brief, "op", "")
		cancel()
	case 7:
		m.Snapshots.Take()
	}
	network.Heal()
}

// Whatever happens to processes and links, an acknowledged write is applied
// once, in its caller's order. A withdrawn write is not applied. An unknown
// outcome is reported later if the member survives. A linearizable read sees
// all earlier acknowledged writes (P1 to P5, D11, D15).
func TestWritesSurviveFaults(t *testing.T) {
	testsize.SkipByDefault(t, "it writes much")
	for seed := range testsize.Pick[uint64](1, 3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				network := memnet.New(seed)
				h := &history{writes: map[string]*written{}}
				for i, m := range several(t, ctx, network, "a b c", func(p *plan) { p.SnapshotBytes = 20_000 }) {
					h.members[i].Store(m)
				}
				network.Latency(time.Millisecond, 4*time.Millisecond)
				busy, end := context.WithCancel(ctx)
				var callers sync.WaitGroup
				for i := range 6 {
					callers.Go(func() { h.write(t, busy, rand.New(rand.NewPCG(seed, uint64(i))), i%3, fmt.Sprint("w", i)) })
				}
				callers.Go(func() { h.read(t, busy, rand.New(rand.NewPCG(seed, 77))) })
				rnd := rand.New(rand.NewPCG(seed, 88))
				for range 10 {
					h.injectFault(t, ctx, network, rnd)
					time.Sleep(time.Duration(rnd.IntN(1500)) * time.Millisecond)
				}
				end()
				callers.Wait()
				time.Sleep(10 * time.Second)
				var digest uint64
				for i := range h.members {
					m := h.members[i].Load()
					if err := m.Reads.Barrier(ctx); err != nil {
						t.Fatal(err)
					}
					m.plainMachine.ReadAny(func(st *state.State) {
						if i == 0 {
							digest = st.Digest()
						} else if st.Digest() != digest {
							t.Errorf("%s has another state", m.cfg.ID)
						}
					})
				}
				h.mu.Lock()
				defer h.mu.Unlock()
				sure, unknown := 0, 0
				h.members[0].Load().plainMachine.ReadAny(func(st *state.State) {
					for path, w := range h.writes {
						n := st.Find(path)
						switch {
						case w.unknown:
							unknown++
						case (n != nil) != (w.zxid != 0) || n != nil && n.Czxid != w.zxid:
							t.Errorf("%s has the result %v, and exists: %t; want a znode exactly if there is a result, created at that zxid", path, w.zxid, n != nil)
						case n != nil:
							sure++
						}
					}
				})
				t.Logf("%d writes have a result, %d a late one, and %d an unknown outcome", sure, h.late, unknown)
				if sure < 500 {
					t.Error("hardly anything was written")
				}
			})
		})
	}
}
