// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
	"go.uber.org/goleak"
)

var (
	seeds       = flag.Int("sim.seeds", 0, "seeds of TestSimulation; 0 lets the size of the run decide")
	first       = flag.Uint64("sim.first", 1, "the first seed")
	seconds     = flag.Int("sim.seconds", 0, "virtual seconds of faults for each seed; 0 lets the size of the run decide")
	withRemotes = flag.Bool("sim.remotes", false, "processes that are not members in every run")
	five        = flag.Bool("sim.five", false, "five members in every run")
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // ensembles are small and make much garbage: a fifth of the time
	goleak.VerifyTestMain(m)
}

// TestSimulation runs work under faults, one seed after the other, and checks
// what happened.
func TestSimulation(t *testing.T) {
	t.Parallel()
	t.Cleanup(func() { t.Log(&total) })
	list := seedsOf(*seeds, 2)
	if *seeds == 0 && *first == 1 {
		list.First, list.Count, list.Known = 2, 1, []uint64{15} // one has clients, and the other five members that change
	}
	testsize.Search(t, list, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) { simulate(t, shaped(seed)) })
	})
}

// TestSimulationOnDisk runs one seed on real files and in real time.
func TestSimulationOnDisk(t *testing.T) {
	testsize.LongOnly(t, "it takes real time")
	t.Parallel()
	simulate(t, shape{seed: *first, members: 3, faults: 4 * time.Second, timeout: time.Second, dir: t.TempDir()})
}

// shape is what a seed runs on.
type shape struct {
	seed        uint64
	members     int
	observers   int           // of the members
	remotes     int           // processes that are not members
	reshape     bool          // one member is added and one removed
	voters      int           // Config.Voters
	trip        time.Duration // the mean round trip between members
	far         time.Duration // what the last member's round trips take more
	faults      time.Duration
	degradedFor time.Duration // for which a minority stays degraded after that; see TestLastingFaults
	waits       *waits        // takes the waits of the healthy members meanwhile
	timeout     time.Duration // of a session
	dir         string        // "": disks in memory
}

func shaped(seed uint64) shape {
	faults := time.Duration(cmp.Or(*seconds, 60)) * time.Second
	if *seconds == 0 && testsize.Default() {
		faults = 20 * time.Second
	}
	s := shape{seed: seed, members: 3, reshape: seed%3 == 0, trip: drawTrip(seed), faults: faults, timeout: 4 * time.Second}
	s.far = drawFar(seed)
	if *five || seed%5 == 0 {
		s.members = 5
	}
	if seed%2 == 0 || *withRemotes {
		s.remotes = 3
	}
	if seed%4 == 0 {
		s.observers = 1
		s.members++
	}
	return s
}

// drawTrip returns a round trip of 0 to 40 ms. On far links a member's batches overlap.
func drawTrip(seed uint64) time.Duration {
	return millis(oneOf(rand.New(rand.NewPCG(seed, 11)), 0, 0, 2, 5, 10, 20, 40))
}

// drawFar returns how much further away one member is than the others.
func drawFar(seed uint64) time.Duration {
	return millis(oneOf(rand.New(rand.NewPCG(seed, 12)), 0, 0, 0, 0, 80, 150))
}

// spreadOut gives the links a round trip, which varies so much that batches overtake each other.
func (r *run) spreadOut(trip time.Duration) { r.c.Network().Latency(trip/4, 3*trip/4) }

// moveLastAway makes one member far from the others. Heal undoes that.
func (r *run) moveLastAway() {
	last := r.shape.members - 1
	for i := range last {
		r.c.Network().Slow(zktest.Name(i), zktest.Name(last), r.far/2)
	}
}

// run is one simulation.
type run struct {
	shape
	t       *testing.T
	c       *zktest.Cluster
	h       *history           // the record
	left    string             // the directory of its histories, once there is one
	ctx     context.Context    // ends with the faults
	endWork context.CancelFunc // ends ctx
	whole   context.Context    // ends with the run
	work    sync.WaitGroup     // ends with the faults
	watch   sync.WaitGroup     // ends with the run
	settle  time.Duration      // after that the sessions of who is gone are gone
	clocks  *clocks

	bottlenecks bottlenecks // only where faults last

	asksEarly bool // see beginAskingEarly

	taps    *taps
	outside remotes
	killed  sync.Map     // has the ids of the sessions that the nemesis has killed
	parts   map[int]part // by index among all parts

	mu      sync.Mutex
	leaving map[int]bool

	registers, bank, barrier *history
	moves                    *history
	counts                   *countCheck
	locks                    *lockCheck
	queues                   *queueCheck
	grants                   *grantCheck
	doubleBarriers           *doubleBarrierCheck
	proposals                *twoPhaseCheck
	lives                    *sessionCheck
	timestamps               *timestampCheck
	digests                  *digestCheck
	numbers                  numberCheck
	mirrors                  map[int][]*mirror
}

func simulate(t *testing.T, sh shape) { withRun(t, sh, (*run).playAllParts) }

// withRun opens an ensemble and its clients for play.
func withRun(t *testing.T, sh shape, play func(*run)) {
	r := &run{
		shape: sh, t: t, h: newHistory(), settle: 2*longestLife*sh.timeout + 2*time.Second, clocks: newClocks(sh.seed, 3*time.Hour), taps: newTaps(), leaving: map[int]bool{},
		registers: newHistory(), bank: newHistory(), barrier: newHistory(), moves: newHistory(), counts: &countCheck{h: newHistory()}, locks: &lockCheck{h: newHistory(), holds: map[*hold]struct{}{}},
		grants:         &grantCheck{h: newHistory(), open: map[*recipes.Held]*grantSpan{}},
		proposals:      &twoPhaseCheck{list: map[string]*proposal{}},
		doubleBarriers: &doubleBarrierCheck{h: newHistory()}, lives: newSessionCheck(), timestamps: newTimestampCheck(), digests: newDigestCheck(), mirrors: map[int][]*mirror{},
	}
	r.queues = newQueueCheck(r.anySession())
	logger := slog.New(slog.NewTextHandler(recordWriter{r.h}, &slog.HandlerOptions{Level: slog.LevelInfo, ReplaceAttr: r.digests.heard}))
	ctx := context.Background()
	var err error
	r.c, err = zktest.Open(ctx, sh.members, zktest.Config{Seed: sh.seed, OnDisk: sh.dir, NonVoters: sh.observers, Configure: r.configure, Base: zk.Config{
		SessionTimeout: sh.timeout, Logger: logger, SnapshotBytes: 64 << 10, WatchBuffer: 8, ReapInterval: 5 * time.Second,
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if t.Failed() {
			r.saveHistories()
		}
	}()
	defer func() {
		if err := r.c.Close(); err != nil {
			t.Error(err)
		}
	}()
	if sh.trip+sh.far > 0 {
		r.spreadOut(sh.trip)
		r.moveLastAway()
		time.Sleep(time.Minute) // the members forget how near they were
	}
	r.setUp()
	r.openRemotes()
	whole, end := context.WithCancel(ctx)
	r.whole = whole
	defer r.watch.Wait()
	defer end()
	r.ctx, r.endWork = context.WithCancel(ctx)
	defer r.endWork()
	play(r)
}

// playAllParts runs all clients under faults, and makes all checks.
func (r *run) playAllParts() {
	t, sh, whole, ctx := r.t, r.shape, r.whole, context.Background()
	if r.degradedFor == 0 { // lasting faults are measured by the members' traffic and waits
		r.beginAskingEarly()
	}
	r.parts = r.chosen()
	for i, p := range r.parts {
		for client := range p.clients {
			r.work.Go(func() { p.work(client, rand.New(rand.NewPCG(sh.seed, uint64(100*(i+1)+client)))) })
		}
	}
	for i := range sh.members + 1 { // one may be added
		for n, root := range mirrored {
			m := &mirror{root: root, leaves: map[string]leaf{}}
			r.mirrors[i] = append(r.mirrors[i], m)
			r.watch.Go(func() { r.follow(whole, i, m, rand.New(rand.NewPCG(sh.seed, uint64(2000+10*i+n)))) })
		}
		r.watch.Go(func() { r.watchEphemerals(whole, i) })
		r.watch.Go(func() { r.observe(whole, i) })
	}
	r.watch.Go(func() { r.sample(whole) })
	r.watch.Go(func() { r.count(whole) })
	n := r.injectFaults()
	total.ran(r.parts, sh.faults)
	if err := n.heal(ctx); err != nil {
		t.Fatal(err)
	}
	r.alive()
	r.rest()
	if err := n.finish(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(r.settle)
	r.recipesAlive()
	r.rest()
	r.check()
}

// injectFaults returns when the faults are over, and ends the work.
func (r *run) injectFaults() *nemesis {
	defer r.endWork()
	n := newNemesis(r, r.seed)
	if r.degradedFor > 0 {
		n.strikeAndLeaveDegraded()
	} else {
		n.strikeAtRandom()
	}
	return n
}

// rest waits for the clients. With everything healed, none of their calls may
// hang.
func (r *run) rest() {
	done := make(chan struct{})
	go func() {
		r.work.Wait()
		close(done)
	}()
	ctx, cancel := r.within(5 * r.settle)
	defer cancel()
	select {
	case <-done:
	case <-ctx.Done():
		r.t.Fatal("a client does not come to its end")
	}
}

func (r *run) configure(i int, cfg *zk.Config) {
	r.clocks.configure(i, cfg)
	if r.degradedFor > 0 {
		cfg.Voters, cfg.NonVoter, cfg.DiskTimeout = r.voters, false, time.Hour
		r.bottlenecks.configure(i, cfg)
	}
	if r.dir == "" {
		r.taps.configure(i, cfg)
	}
}

type recordWriter struct{ h *history }

func (w recordWriter) Write(p []byte) (int, error) {
	w.h.note("%s", strings.TrimSpace(string(p)))
	return len(p), nil
}

// setUp creates what the clients work on.
func (r *run) setUp() {
	ctx := context.Background()
	s, err := r.c.Member(0).Session(ctx)
	if err != nil {
		r.t.Fatal(err)
	}
	var ops []zk.Op
	for _, path := range []string{"/register", "/bank", "/live", "/ttl", "/tree", "/seq", "/fenced", "/order"} {
		ops = append(ops, zk.OpCreate(path, nil, zk.Persistent))
	}
	for i := range registerKeys {
		ops = append(ops, zk.OpCreate(fmt.Sprint("/register/", i), nil, zk.Persistent))
	}
	ops = append(ops, zk.OpCreate("/purse", nil, zk.Persistent), zk.OpCreate(purseOf(0), []byte(strconv.Itoa(coins)), zk.Persistent))
	for i := range accounts {
		ops = append(ops, zk.OpCreate(fmt.Sprint("/bank/", i), []byte(strconv.Itoa(deposit)), zk.Persistent))
	}
	if _, err := s.Txn(ctx, ops...); err != nil {
		r.t.Fatal(err)
	}
}

// members lists those that belong to the ensemble, or may, and are not about to
// leave it.
func (r *run) members() []int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.membersLocked()
}

func (r *run) membersLocked() (ids []int) {
	for i := range r.c.Len() {
		if !r.leaving[i] && r.c.Member(i) != nil {
			ids = append(ids, i)
		}
	}
	return ids
}

func (r *run) leaves(i int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.leaving[i] = true
}

// member is member i, nil if there is none.
func (r *run) member(i int) *zk.Member {
	if !slices.Contains(r.members(), i) {
		return nil
	}
	return r.c.Member(i)
}

// source returns a session of any member that is up, or of a remote process.
func (r *run) source(random *rand.Rand) (*zk.Session, error) {
	m := r.c.Member(random.IntN(r.c.Len()))
	if m == nil {
		return nil, zk.ErrClosed
	}
	ctx, cancel := context.WithTimeout(r.ctx, 2*time.Second)
	defer cancel()
	p := r.orRemote(m, random)
	s, err := p.Session(ctx)
	if err == nil && s.Member() == nil {
		r.outside.origins.Store(s, p)
	}
	return s, err
}

func millis(n int) time.Duration { return time.Duration(n) * time.Millisecond }

// idle waits for a random time, up to a number of milliseconds. It returns
// false when the workload ends.
func (r *run) idle(random *rand.Rand, most int) bool { return sleep(r.ctx, millis(random.IntN(most))) }

// watchEphemerals watches one member for the deletion of ephemerals.
func (r *run) watchEphemerals(ctx context.Context, i int) {
	for ctx.Err() == nil {
		if m := r.member(i); m != nil {
			if s, err := m.Session(ctx); err == nil {
				if w, err := s.Watch(ctx, "/live", zk.WatchSubtree); err == nil {
					for ev := range w.Events() {
						if ev.Type == zk.EventDeleted {
							r.lives.heard(ev.Path)
						}
					}
				}
			}
		}
		sleep(ctx, 100*time.Millisecond)
	}
}

// sample samples all members, repeatedly.
func (r *run) sample(ctx context.Context) {
	said := map[int]*reportedTime{}
	for n := 0; sleep(ctx, 50*time.Millisecond); n++ {
		for _, i := range r.members() {
			m := r.c.Member(i)
			if !r.c.Up(i) {
				continue
			}
			if n%8 == 0 {
				if sum, zxid, err := fingerprint(m, r.timestamps.seeZnode); err == nil {
					if err := r.digests.take(m.ID(), sum, zxid); err != nil {
						r.t.Error(err)
					}
				}
			}
			look, cancel := context.WithTimeout(ctx, time.Nanosecond)
			s, err := m.Session(look)
			cancel()
			if err != nil {
				continue
			}
			if said[i] == nil {
				said[i] = &reportedTime{}
			}
			if err := said[i].says(m, s.Now()); err != nil {
				r.t.Error(err)
			}
			r.bounded(ctx, s)
		}
	}
}

func (r *run) check() {
	ctx, cancel := r.within(10 * r.settle)
	defer cancel()
	s, err := r.c.Member(r.members()[0]).Session(ctx)
	if err != nil {
		r.t.Fatal(err)
	}
	if err := s.Sync(ctx); err != nil {
		r.t.Fatal(err)
	}
	r.drain(ctx, s)
	r.awaitTTLs(ctx, s)
	r.agrees(ctx)
	r.counted(ctx, s)
	for _, i := range slices.Sorted(maps.Keys(r.parts)) {
		if p := r.parts[i]; p.check != nil {
			if err := p.check(ctx, s); err != nil {
				r.t.Errorf("%s: %v", p.name, err)
			}
		}
	}
	// Ephemerals go with their sessions, everywhere; then all members agree
	// (P10, P18, P7).
	time.Sleep(r.settle)
	if err := r.c.Quiesce(ctx); err != nil {
		r.t.Error(err)
	}
	r.same(ctx)
	r.sameTime()
	sessions, err := s.Member().Sessions(ctx)
	if err != nil {
		r.t.Error(err)
	}
	alive := map[zk.SessionID]bool{}
	for _, info := range sessions {
		alive[info.ID] = true
	}
	for z, err := range s.Walk(ctx, "/") {
		if err != nil {
			r.t.Error(err)
			break
		}
		if z.Path != "/zookeeper/config" { // it changes without a zxid
			r.timestamps.seeZnode(z)
		}
		if o := z.Stat.EphemeralOwner; o != 0 && !alive[o] { // DM-124
			r.t.Errorf("%s outlived its session %v", z.Path, o)
		}
	}
	lives := r.lives.list()
	for _, err := range []error{early(lives), checkEnded(lives, alive), r.timestamps.check(), r.numbers.check(), checkVisits(r.doubleBarriers.visits(), doubleBarrierSize), checkOverlap(r.grants.stays(), mostUnits), r.proposals.check()} {
		if err != nil {
			r.t.Error(err)
		}
	}
	committed, aborted := r.proposals.count()
	r.t.Logf("operations: registers %d, bank %d, counter %d, transactions %d, locks and elections %d, read-write locks and semaphores %d, queues %d, barrier %d, double barrier %d; %d proposals committed, %d aborted; %d sessions, %d numbers, %d timestamps, %d digests compared",
		len(r.registers.ops), len(r.bank.ops), len(r.counts.list), len(r.moves.ops), len(r.locks.h.ops), len(r.grants.stays()), len(r.queues.h.ops), len(r.barrier.ops), len(r.doubleBarriers.list), committed, aborted, len(lives), len(r.numbers.list), len(r.timestamps.seen), r.digests.compared)
	r.linearizable("registers", registers, r.registers)
	r.linearizable("bank", transfers, r.bank)
	r.linearizable("transactions", serial, r.moves)
	r.linearizable("lock", lockModel, r.locks.h)
	r.linearizable("queue", queueModel, r.queues.h)
	r.linearizable("barrier", barriers, r.barrier)
}
