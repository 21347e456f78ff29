// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// The phases of a participant of a double barrier.
const (
	phaseEntering = iota
	phaseWorking
	phaseLeaving
	phaseGone
)

// participant is one call of DoubleBarrier.Do, on a session of its own.
type participant struct {
	phase   atomic.Int32
	session *zk.Session
	giveUp  context.CancelFunc
	finish  func() // lets its function return
}

// A double barrier has no timers, so a participant that has missed a wake-up is
// still waiting when everything has come to rest. Participants on members and on
// distant clients arrive, finish, give up and crash, less than a round trip apart.
// Between them are silent znodes, which stand for processes that have died right
// after their create. These disappear one by one, in any order.
func TestDoubleBarrierMissesNoWakeup(t *testing.T) {
	testsize.Search(t, testsize.Seeds{Count: testsize.Scale(4, 16, 16)}, func(t *testing.T, seed uint64) {
		bubble(t, 1, zktest.Config{Seed: seed}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			holdClients(c)
			c.ClientNetwork().Latency(time.Millisecond, 2*time.Millisecond)
			far, err := c.Client(ctx, "far", 0)
			must(t, err)
			r := rand.New(rand.NewPCG(seed, 0))
			size, late := 2+r.IntN(4), seed%4 == 3
			operator, err := c.Member(0).Session(ctx)
			must(t, err)
			if r.IntN(3) == 0 { // a stray that sorts before all participants
				_, err = operator.Create(ctx, "/db/+stray", nil, zk.Parents)
				must(t, err)
			}

			var running sync.WaitGroup
			var crowd []*participant
			var silent []string
			arrive := func() {
				open := c.Member(0).NewSession
				if r.IntN(2) == 0 {
					open = far.NewSession
				}
				s, err := open(ctx, zk.SessionConfig{})
				must(t, err)
				calling, giveUp := context.WithCancel(ctx)
				working, finish := context.WithCancel(ctx)
				p := &participant{session: s, giveUp: giveUp, finish: finish}
				crowd = append(crowd, p)
				running.Go(func() {
					defer p.phase.Store(phaseGone)
					b := &recipes.DoubleBarrier{Session: s, Path: "/db", Size: size, AllowLate: late}
					b.Do(calling, func(ctx context.Context) error {
						p.phase.Store(phaseWorking)
						defer p.phase.Store(phaseLeaving)
						select {
						case <-working.Done():
						case <-ctx.Done():
						}
						return ctx.Err()
					})
				})
			}
			in := func(phase int32) []*participant {
				return slices.DeleteFunc(slices.Clone(crowd), func(p *participant) bool { return p.phase.Load() != phase })
			}
			withAny := func(phase int32, do func(*participant)) {
				if list := in(phase); len(list) > 0 {
					do(list[r.IntN(len(list))])
				}
			}
			dropSilent := func() {
				i := r.IntN(len(silent))
				must(t, operator.Delete(ctx, silent[i], zk.AnyVersion))
				silent = slices.Delete(silent, i, i+1)
			}
			rest := func() {
				time.Sleep(300 * time.Millisecond)
				synctest.Wait()
			}

			for burst := range 12 {
				for range 1 + r.IntN(4*size) {
					switch n := r.IntN(20); {
					case n < 8:
						arrive()
					case n < 12: // the name shows the size, as that of a participant does
						path := fmt.Sprintf("/db/%08x-0000-8000-d000-0000%08x", r.Uint32(), size)
						_, err := operator.Create(ctx, path, nil, zk.Ephemeral|zk.Parents)
						must(t, err)
						silent = append(silent, path)
					case n < 13 && len(silent) > 0:
						dropSilent()
					case n < 17:
						withAny(phaseWorking, func(p *participant) { p.finish() })
					case n < 18:
						withAny(phaseEntering, func(p *participant) { p.giveUp() })
					default:
						withAny(r.Int32N(phaseGone), func(p *participant) { running.Go(func() { p.session.Close() }) })
					}
					time.Sleep(time.Duration(r.IntN(3)*r.IntN(3)) * time.Millisecond)
				}
				for rest(); len(silent) > 0; rest() {
					dropSilent()
				}
				for {
					entering, working, leaving := len(in(phaseEntering)), len(in(phaseWorking)), len(in(phaseLeaving))
					if working == 0 && (leaving > 0 || entering >= size) || !late && working+leaving > size {
						t.Fatalf("burst %d, size %d: %d enter, %d work and %d leave", burst, size, entering, working, leaving)
					}
					if working == 0 || r.IntN(2*size) == 0 {
						break
					}
					withAny(phaseWorking, func(p *participant) { p.finish() })
					rest()
				}
			}
			for _, p := range crowd {
				p.giveUp()
				p.finish()
			}
			running.Wait()
		})
	})
}

// A newer participant comes and goes before the one that completes the round has
// had its first look. That one must still begin the round.
func TestDoubleBarrierBeginsAfterANewerParticipantHasGone(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		s, err := c.Member(0).Session(ctx)
		must(t, err)
		first, far := entering(ctx, recipes.NewDoubleBarrier(s, "/db", 2)), recipes.NewDoubleBarrier(client(t, ctx, c), "/db", 2)
		const roundTrip = 100 * time.Millisecond
		c.ClientNetwork().Latency(roundTrip/2, roundTrip/2)
		last := entering(ctx, far)
		time.Sleep(roundTrip) // its znode exists
		_, err = s.Txn(ctx, zk.OpCreate("/db/newer", nil, zk.Ephemeral), zk.OpDelete("/db/newer", zk.AnyVersion))
		must(t, err)
		admitted(t, first)
		admitted(t, last)
	})
}

// A participant reads only a few of the others' znodes, however many there are.
func TestDoubleBarrierReadsFewZnodes(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		n := testsize.Pick(500, 2000)
		b := recipes.NewDoubleBarrier(source(ctx, c.Member(0)), "/db", n)
		p := spend(t, ctx, c, func() {
			all(t, "all have had their round", n, started(n, func(int) error { return b.Do(ctx, context.Context.Err) }))
		})
		if each := p.Scanned / int64(n); each > 200 { // it is under 100, and n if each lists all others once
			t.Errorf("each of %d participants has read %d znodes, want at most 200", n, each)
		}
	})
}
