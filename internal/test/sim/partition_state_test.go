// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/sim/savings"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
)

const (
	savingsPart = "Partitioner state"
	savingsPath = "/savings"
	savers      = 16
)

// savingsFleet runs the service of docs/shards.md through the events of ordinary
// days, in addition to the faults of the simulation.
type savingsFleet struct {
	*run
	db        *savings.Database
	list      atomic.Pointer[[]string] // the shards that all instances should adopt
	instances sync.Map                 // *savings.Service, by Addr
	stops     sync.Map                 // the function that stops an instance, by ID
	ids       atomic.Int64             // of instances and deposits
}

func (r *run) savingsPart() part {
	f := &savingsFleet{run: r, db: savings.NewDatabase()}
	f.list.Store(&[]string{"s0", "s1", "s2", "s3"})
	return part{savingsPart, 5, func(client int, random *rand.Rand) {
		switch {
		case client == 0:
			f.operate(random)
		case client%4 == 1:
			f.sendDeposits(random)
		default:
			f.restartInstance(fmt.Sprint("instance-", client), random)
		}
	}, f.keptDeposits}
}

// TestShardsKeepTheirState runs the faults of TestSimulation with no other
// workload than a savingsFleet, so that many seeds are affordable.
func TestShardsKeepTheirState(t *testing.T) {
	t.Parallel()
	eachSeed(t, seedsOf(*seeds, testsize.Scale(1, 4, 4), 447637259), func(t *testing.T, seed uint64) {
		withRun(t, shaped(seed), func(r *run) { r.playAlone(r.savingsPart()) })
	})
}

func TestSavingsCheckFindsLostDeposits(t *testing.T) {
	for name, c := range map[string]struct {
		last    savings.Query
		crashed bool
		want    bool
	}{
		"saved":                 {savings.Query{Write: map[string]savings.Account{"ada": {7}}}, false, false},
		"saved twice":           {savings.Query{Write: map[string]savings.Account{"ada": {7, 7}}}, false, true},
		"never saved":           {savings.Query{}, false, true},
		"lost with its lock":    {savings.Query{Lost: true}, false, false},
		"lost in a crash":       {savings.Query{}, true, false},
		"missed before a crash": {savings.Query{Write: map[string]savings.Account{}}, true, true},
	} {
		db := savings.NewDatabase()
		db.Confirm(savings.Receipt{User: "ada", ID: 7})
		db.Query(t.Context(), c.last)
		if c.crashed {
			db.Crashed(0)
		}
		if _, _, err := db.Check(); (err != nil) != c.want {
			t.Errorf("%s: got %v, want an error: %t", name, err, c.want)
		}
	}
}

// operate changes the list and rolls it back, stops all instances, and takes the
// database away. An outage lasts through the next events.
func (f *savingsFleet) operate(random *rand.Rand) {
	defer f.db.Set(savings.Up)
	for before, outage := f.list.Load(), 0; f.idle(random, 5000); {
		if outage--; outage == 0 {
			f.h.note("the database of %s is up", savingsPath)
			f.db.Set(savings.Up)
		}
		switch random.IntN(7) {
		case 0, 1, 2:
			list := someShards(random)
			f.h.note("the shards of %s are now %v", savingsPath, list)
			before = f.list.Swap(&list)
		case 3, 4:
			f.h.note("the shards of %s are rolled back to %v", savingsPath, *before)
			before = f.list.Swap(before)
		case 5:
			f.h.note("all instances of %s stop", savingsPath)
			for _, stop := range f.stops.Range {
				stop.(context.CancelFunc)()
			}
		default:
			health := oneOf(random, savings.Failing, savings.Hanging)
			f.h.note("the database of %s is down, and hangs: %t", savingsPath, health == savings.Hanging)
			f.db.Set(health)
			outage = 1 + random.IntN(3)
		}
	}
}

// restartInstance runs one instance after another, and stops each gracefully.
func (f *savingsFleet) restartInstance(id string, random *rand.Rand) {
	for f.idle(random, 2000) {
		if host := f.anyProcess(random); host != nil {
			f.did(savingsPart)
			ctx, stop := context.WithTimeout(f.ctx, millis(2000+random.IntN(40_000)))
			f.stops.Store(id, stop)
			f.runInstance(ctx, host, id)
			stop()
		}
	}
}

func (f *savingsFleet) runInstance(ctx context.Context, src zk.SessionSource, id string) {
	s := &savings.Service{Partitioner: recipes.NewPartitioner(src, savingsPath, id, *f.list.Load()), Query: f.query}
	s.Addr, s.Quiet = fmt.Sprint(id, "#", f.ids.Add(1)), 200*time.Millisecond
	if f.seed%3 > 0 {
		s.Planner = recipes.Even(2)
	}
	f.instances.Store(s.Addr, s)
	var following sync.WaitGroup
	defer following.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	following.Go(func() {
		for sleep(ctx, millis(rand.IntN(1500))) {
			if err := s.SetItems(*f.list.Load()); err != nil {
				f.t.Error(err)
			}
		}
	})
	f.h.note("%s has stopped: %v", s.Addr, s.Run(ctx))
}

func (f *savingsFleet) query(ctx context.Context, h *recipes.Held, q savings.Query) (savings.Account, error) {
	time.Sleep(millis(rand.IntN(100)))
	account, err := f.db.Query(ctx, q)
	if errors.Is(err, savings.ErrFenced) && h.Valid() {
		f.t.Errorf("the fence of %s rejects its owner, whose token is %v", q.Read, q.Token)
	}
	return account, err
}

// sendDeposits is a gateway. A few of its requests outlast a drain.
func (f *savingsFleet) sendDeposits(random *rand.Rand) {
	var requests sync.WaitGroup
	defer requests.Wait()
	for f.idle(random, 300) {
		src, user, takes := f.anyProcess(random), random.IntN(savers), millis(random.IntN(200))
		if random.IntN(40) == 0 {
			takes = millis(random.IntN(10_000))
		}
		if src != nil {
			requests.Go(func() {
				ctx, cancel := context.WithTimeout(f.ctx, 8*time.Second)
				defer cancel()
				f.deposit(ctx, src, user, takes) // any error is possible during the faults
			})
		}
	}
}

func (f *savingsFleet) deposit(ctx context.Context, src zk.SessionSource, n int, takes time.Duration) error {
	user, id := fmt.Sprint("user-", n), f.ids.Add(1)
	return recipes.NewPartitioner(src, savingsPath, "", nil).Route(ctx, user, func(ctx context.Context, o recipes.Owner) error {
		s, ok := f.instances.Load(o.Addr)
		if !ok {
			return fmt.Errorf("the owner %+v has never run", o)
		}
		receipt, err := s.(*savings.Service).Deposit(ctx, user, id, takes)
		if err == nil {
			f.db.Confirm(receipt)
		}
		return err
	})
}

// keptDeposits makes one more deposit for each user on a new instance, stops the
// instance, and checks the database.
func (f *savingsFleet) keptDeposits(_ context.Context, s *zk.Session) (err error) {
	ctx, stop := f.within(time.Minute)
	var last sync.WaitGroup
	last.Go(func() { f.runInstance(ctx, s.Member(), "last") })
	for user := range savers {
		err = errors.Join(err, f.deposit(ctx, s.Member(), user, 0))
	}
	stop()
	last.Wait()
	confirmed, excused, lost := f.db.Check()
	f.t.Logf("%s: %d deposits were confirmed, and %d lost with their locks", savingsPart, confirmed, excused)
	return errors.Join(err, lost)
}
