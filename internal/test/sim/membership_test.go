// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

var (
	memberSeeds = flag.Int("sim.members", 0, "seeds of TestMembershipChangesLoseNoWrite; 0 lets the size of the run decide")
	eventCount  = flag.Int("sim.events", 6, "membership events in each of them")
)

// TestMembershipChangesLoseNoWrite runs ensembles whose members bootstrap,
// join, and are replaced, moved and restored, with slow disks and wrong clocks,
// one event after the other.
func TestMembershipChangesLoseNoWrite(t *testing.T) {
	testsize.SkipByDefault(t, "each ensemble runs for minutes of simulated time")
	t.Parallel()
	t.Cleanup(func() { t.Logf("the ensembles ran for %v", time.Duration(simulatedTime.Load())) })
	testsize.Search(t, seedsOf(*memberSeeds, 3), func(t *testing.T, seed uint64) {
		runMembers(t, seed, func(e *memberRun) error {
			for range *eventCount {
				if err := e.runEvent(); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// simulatedTime is how long all ensembles have run, in virtual time.
var simulatedTime atomic.Int64

// memberRun is a run of an ensemble whose members join and leave.
type memberRun struct {
	t       *testing.T
	seed    uint64
	c       *zktest.Cluster
	rand    *rand.Rand
	h       *history
	clocks  *clocks
	places  *addresses
	taps    *taps
	writes  *writeCheck
	stamps  *timestampCheck
	digests *digestCheck
	newer   func(raft.SnapshotStore) raft.SnapshotStore // has written the snapshots of the member that starts now
	whole   context.Context                             // ends with the run
	work    sync.WaitGroup

	mu      sync.Mutex
	ids     []int        // who belongs to it
	rolled  map[int]bool // members started from an older copy, which may refuse to run
	mute    map[int]bool // members without a vote
	spared  map[int]bool // members that lost leadership to a slow disk, which does not recur soon
	seats   int          // Config.Voters of who starts now
	told    bool         // each member that starts is given the present list of Peers
	follows bool         // and the ensemble follows that list
	bare    map[int]bool // members that lose their disk at each start
}

// runMembers bootstraps an ensemble of three in a bubble, runs play on it, and
// checks the result.
func runMembers(t *testing.T, seed uint64, play func(*memberRun) error) {
	synctest.Test(t, func(t *testing.T) {
		e := &memberRun{
			t: t, seed: seed, rand: rand.New(rand.NewPCG(seed, 5)), h: newHistory(), clocks: newClocks(seed, 100*time.Millisecond), places: newAddresses(), taps: newTaps(),
			writes: newWriteCheck(), stamps: newTimestampCheck(), digests: newDigestCheck(), rolled: map[int]bool{}, mute: map[int]bool{}, spared: map[int]bool{}, bare: map[int]bool{},
		}
		logger := slog.New(slog.NewTextHandler(recordWriter{e.h}, &slog.HandlerOptions{Level: slog.LevelInfo, ReplaceAttr: e.digests.heard}))
		var err error
		e.c, err = zktest.Open(t.Context(), 0, zktest.Config{Seed: seed, Configure: e.configure, Base: zk.Config{
			SessionTimeout: 4 * time.Second, Logger: logger, SnapshotBytes: 128 << 10, ReapInterval: time.Second,
		}})
		if err != nil {
			t.Fatal(err)
		}
		var end context.CancelFunc
		e.whole, end = context.WithCancel(context.Background())
		defer func() {
			end()
			e.work.Wait()
			if err := e.c.Close(); err != nil {
				t.Error(err)
			}
			if t.Failed() {
				e.saveLog()
			}
		}()
		if err := e.bootstrap(); err != nil {
			t.Fatal(err)
		}
		e.work.Go(e.sample)
		if eventEnabled("containers") {
			e.work.Go(e.parentData)
		}
		if err := play(e); err != nil {
			t.Fatal(err)
		}
		if err := e.heal(); err != nil {
			t.Fatal(err)
		}
		end()
		e.work.Wait()
		if err := e.atRest(); err != nil {
			t.Fatal(err)
		}
		simulatedTime.Add(int64(time.Since(e.h.began)))
	})
}

// saveLog saves the log of the run.
func (e *memberRun) saveLog() {
	path := filepath.Join(artifactDir(e.t, e.seed), "record.txt")
	e.t.Log("what happened is in", path, os.WriteFile(path, []byte(e.h.text()), 0o644))
}

func (e *memberRun) configure(i int, cfg *zk.Config) {
	e.clocks.configure(i, cfg)
	e.taps.configure(i, cfg)
	e.places.configure(i, cfg)
	cfg.Voters = e.seats
	if e.bare[i] {
		cfg.Storage = zk.Storage{}
	}
	if e.newer != nil {
		cfg.Storage.Snapshots = e.newer(cfg.Storage.Snapshots)
	}
	if e.told && e.belongs(i) {
		cfg.Join, cfg.Peers, cfg.FollowPeers = nil, e.peers(e.members()...), e.follows
	}
}

// voters are the members that have a vote.
func (e *memberRun) voters() []int {
	return slices.DeleteFunc(e.members(), func(i int) bool { return e.mute[i] })
}

// otherVoters returns all voters but one.
func (e *memberRun) otherVoters(but int) []int {
	return slices.DeleteFunc(e.voters(), func(i int) bool { return i == but })
}

// members lists the members of the ensemble.
func (e *memberRun) members() []int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.ids)
}

func (e *memberRun) belongs(i int) bool { return slices.Contains(e.members(), i) }

// addWriter records i as a member, and has a client write there until it
// leaves.
func (e *memberRun) addWriter(i int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.ids = append(e.ids, i)
	random := rand.New(rand.NewPCG(e.rand.Uint64(), uint64(i)))
	e.work.Go(func() { e.write(i, random) })
}

func (e *memberRun) leaves(i int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.ids = slices.DeleteFunc(e.ids, func(j int) bool { return j == i })
}

// others lists all members except some.
func (e *memberRun) others(but ...int) []int {
	return slices.DeleteFunc(e.members(), func(i int) bool { return slices.Contains(but, i) })
}

// any picks one.
func (e *memberRun) any(of []int) int { return of[e.rand.IntN(len(of))] }

// upTo is a random duration.
func (e *memberRun) upTo(most time.Duration) time.Duration {
	return time.Duration(e.rand.Int64N(int64(most)))
}

// peers lists the members, and any others named, in the form of Config.Peers.
func (e *memberRun) peers(ids ...int) (list []zk.Peer) {
	for _, i := range ids {
		list = append(list, zk.Peer{ID: zktest.Name(i), Addr: e.places.of(i), Voter: true})
	}
	return list
}

// bootstrap opens three members, which bootstrap the ensemble. They start one
// after the other, and may be far from each other. One may have another list of
// Peers at first.
func (e *memberRun) bootstrap() error {
	ctx, cancel := context.WithTimeout(e.whole, time.Minute)
	defer cancel()
	far, wrong := e.upTo(300*time.Millisecond), -1
	if eventEnabled("bootstrap") && e.rand.IntN(3) == 0 {
		wrong = e.rand.IntN(3)
	}
	e.h.note("bootstrap the ensemble, with a latency of %v; the Peers of m%d are wrong", far, wrong)
	e.c.Network().Latency(far/2, far)
	for i := range 3 {
		if _, err := e.c.Start(ctx, func(cfg *zk.Config) {
			cfg.Peers = e.peers(0, 1, 2)
			if i == wrong {
				cfg.Peers = e.peers([][]int{{i, (i + 1) % 3}, {0, 1, 2, 3}}[e.seed%2]...)
			}
		}); err != nil {
			return fmt.Errorf("bootstrap: %w", err)
		}
		e.addWriter(i)
		sleep(ctx, e.upTo(time.Second))
	}
	if i := wrong; i >= 0 {
		sleep(ctx, e.upTo(5*time.Second))
		wrong = -1
		if err := e.c.Crash(i); err != nil {
			return err
		}
		if err := e.up(i); err != nil {
			return err
		}
	}
	if err := e.awaitReady(20 * time.Second); err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	e.c.Network().Latency(100*time.Microsecond, 2*time.Millisecond)
	return nil
}

// leader returns the current leader.
func (e *memberRun) leader() (int, error) {
	ctx, cancel := context.WithTimeout(e.whole, 20*time.Second)
	defer cancel()
	l, err := e.c.Leader(ctx)
	if err != nil {
		return 0, fmt.Errorf("nobody leads: %w", err)
	}
	return l, nil
}

// session is the shared session of a member that runs.
func (e *memberRun) session(ctx context.Context, i int) (*zk.Session, error) {
	if !e.c.Up(i) {
		return nil, zk.ErrClosed
	}
	return e.c.Member(i).Session(ctx)
}

// writeThrough writes one znode through a member, and returns how long that
// took. An error means that it could not be done in time.
func (e *memberRun) writeThrough(i int, most time.Duration) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(e.whole, most)
	defer cancel()
	began, err := time.Now(), error(nil)
	for {
		var s *zk.Session
		if s, err = e.session(ctx, i); err == nil {
			if _, err = s.Create(ctx, "/alive-", nil, zk.Sequential); err == nil {
				return time.Since(began), nil
			}
		}
		if !sleep(ctx, 5*time.Millisecond) { // its session may have expired
			return 0, fmt.Errorf("no write through %s in %v: %w", zktest.Name(i), most, err)
		}
	}
}

// burst writes a number of znodes through a member, each in its own log entry.
func (e *memberRun) burst(i, n int) error {
	ctx, cancel := context.WithTimeout(e.whole, 30*time.Second)
	defer cancel()
	for done := 0; done < n; {
		s, err := e.session(ctx, i)
		if err == nil {
			err = e.writes.one(ctx, s, fmt.Sprintf("/burst%d", i))
		}
		if err == nil {
			done++
		} else if !sleep(ctx, 5*time.Millisecond) {
			return fmt.Errorf("%d of %d writes through %s: %w", done, n, zktest.Name(i), err)
		}
	}
	return nil
}

// awaitReady waits until each member accepts writes and has the earlier writes
// of the others.
func (e *memberRun) awaitReady(most time.Duration) error {
	var all sync.WaitGroup
	ids := e.members()
	errs := make([]error, len(ids))
	for n, i := range ids {
		all.Go(func() {
			_, errs[n] = e.writeThrough(i, most)
			if errs[n] != nil {
				return
			}
			ctx, cancel := context.WithTimeout(e.whole, most)
			defer cancel()
			if err := e.c.Member(i).Ready(ctx); err != nil {
				errs[n] = fmt.Errorf("%s does not catch up: %w", zktest.Name(i), err)
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

// heal undoes every fault, and waits until all members are ready (P20).
func (e *memberRun) heal() error {
	e.h.note("heal")
	for _, i := range e.members() {
		e.c.Resume(i)
		e.c.SlowDisk(i, 0)
	}
	e.c.Heal()
	for _, i := range e.members() {
		if err := e.up(i); err != nil {
			return err
		}
	}
	err := e.awaitReady(20 * time.Second)
	if err == nil && len(e.rolled) > 0 { // one that has lost data may be ready until it reads the log or is told
		sleep(e.whole, time.Second)
	}
	return e.replaceRolled(err)
}

// up starts a member that is down, or has stopped by itself.
func (e *memberRun) up(i int) error {
	if e.c.Up(i) {
		return nil
	}
	e.h.note("start %s", zktest.Name(i))
	ctx, cancel := context.WithTimeout(e.whole, time.Minute)
	defer cancel()
	if err := e.c.Restart(ctx, i); err != nil {
		return e.replaceRolled(fmt.Errorf("start %s: %w", zktest.Name(i), err))
	}
	return nil
}

// replaceRolled replaces the members that were started from an older copy and
// refuse to run. They may refuse if they say why. Otherwise it returns err.
func (e *memberRun) replaceRolled(err error) error {
	for _, i := range e.members() {
		if !e.rolled[i] || e.c.Up(i) {
			continue
		}
		e.h.note("%s, started from an older copy, has refused to go on: %v", zktest.Name(i), err)
		if err := e.replace(i); err != nil {
			return fmt.Errorf("replacing a member that was started from an older copy: %w", err)
		}
		return e.heal()
	}
	return err
}

// replace removes a member and has a new one join.
func (e *memberRun) replace(i int) error {
	if err := e.remove(i); err != nil {
		return err
	}
	return e.arrive(asks, noFault, true)
}

// remove removes a member permanently.
func (e *memberRun) remove(i int) error {
	e.h.note("remove %s", zktest.Name(i))
	e.leaves(i)
	if err := e.ask(func(ctx context.Context, m *zk.Member) error { return m.RemoveMember(ctx, zktest.Name(i)) }); err != nil {
		return fmt.Errorf("removing %s: %w", zktest.Name(i), err)
	}
	return e.c.Crash(i)
}

// ask runs an operation on a member, and on another one if that fails.
func (e *memberRun) ask(do func(ctx context.Context, m *zk.Member) error) error {
	whole, cancel := context.WithTimeout(e.whole, 30*time.Second)
	defer cancel()
	for n := e.rand.IntN(most); ; n++ {
		ids, err := e.members(), error(zk.ErrClosed)
		if i := ids[n%len(ids)]; e.c.Up(i) {
			ctx, cancel := context.WithTimeout(whole, 5*time.Second)
			err = do(ctx, e.c.Member(i))
			cancel()
			e.h.note("asked %s: %v", zktest.Name(i), err)
		}
		if err == nil || errors.Is(err, zk.ErrClusterMismatch) || !sleep(whole, 100*time.Millisecond) {
			return err
		}
	}
}
