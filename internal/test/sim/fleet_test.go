// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// workload is what the pods of a fleet keep when they are replaced.
type workload int

const (
	deployment     workload = iota // nothing
	statefulSet                    // their volumes and their ids
	unnamedVolumes                 // their volumes; zk generates the ids
)

// pod is one instance of the service. It keeps its slot for as long as it keeps
// its volume. The platform decides whether it also keeps its address.
type pod struct {
	id      string // "" has zk generate one
	slot    int    // -1 while it has no volume
	stopApp func() // nil while it does not run
	removed time.Time
	inPlace bool // only its container has stopped, so a Deployment starts it again
	retired bool // it never starts again

	hitUntil time.Time // when the last fault that hit it ended
	hit      bool      // a fault is hitting it now
}

func (p *pod) String() string { return zktest.Name(p.slot) + p.id }

func statefulID(ordinal int) string { return fmt.Sprint("/app-", ordinal) }

// grant is one acquisition of the lock. until is the last moment at which the
// holder saw it as valid.
type grant struct {
	holder      string
	token       zk.Token
	from, until time.Time
}

// fleet runs the pods of a service that embeds zk as docs/kubernetes.md shows.
// Each pod writes, and competes for one lock.
type fleet struct {
	t        *testing.T
	seed     uint64
	workload workload
	platform platform
	network  *podNetwork
	c        *zktest.Cluster
	h        *history

	writeEvery  time.Duration // on each pod
	lookUpTakes time.Duration
	emptyDirs   bool      // the pods of a Deployment have an EphemeralDir
	noLock      bool      // the pods only write
	peers       []zk.Peer // if set, the pods that start follow this list, and discover nobody
	meter       meter

	mu     sync.Mutex // guards the fields below, and those of the pods
	pods   []*pod
	writes []string // acknowledged since the data was last lost
	grants []grant

	dnsCache   []string
	dnsExpires time.Time
}

func newFleet(t *testing.T, seed uint64, w workload) *fleet {
	return newFleetOn(t, seed, w, platform{})
}

func newFleetOn(t *testing.T, seed uint64, w workload, on platform) *fleet {
	maxLatency := time.Millisecond << (seed / 3 % 5)
	f := &fleet{
		t: t, seed: seed, workload: w, platform: on, network: newPodNetwork(on, maxLatency),
		h: newHistory(), writeEvery: 500 * time.Millisecond,
	}
	var err error
	f.c, err = zktest.Open(t.Context(), 0, zktest.Config{Seed: seed, Base: zk.Config{
		Discover: discover.Func(f.lookUp), SnapshotBytes: 64 << 10, FeedBytes: 64 << 10, SessionTimeout: 4 * time.Second,
		Logger: slog.New(slog.NewTextHandler(recordWriter{f.h}, nil)),
	}, Configure: f.configure})
	if err != nil {
		t.Fatal(err)
	}
	f.c.Network().Latency(100*time.Microsecond, maxLatency)
	return f
}

func (f *fleet) configure(slot int, cfg *zk.Config) {
	f.network.attach(slot, cfg)
	f.meter.attach(slot, cfg)
	if f.platform.fewSnapshots {
		cfg.SnapshotBytes = 0
	}
	f.c.SlowDisk(slot, f.diskWrite(slot))
}

// diskWrite returns how long the disk of a slot takes for a write.
func (f *fleet) diskWrite(slot int) time.Duration {
	share := rand.New(rand.NewPCG(f.seed, uint64(slot))).Float64()
	return time.Duration(share * float64(f.platform.diskWrite))
}

func (f *fleet) close() {
	f.heal()
	for _, p := range f.running() {
		f.kill(p)
	}
	f.c.Close()
	if f.t.Failed() {
		path := filepath.Join(artifactDir(f.t, f.seed), "record.txt")
		f.t.Log("what happened is in", path, os.WriteFile(path, []byte(f.h.text()), 0o644))
	}
}

// lookUp is the DNS of a headless service. It drops a pod a little late, and
// answers from its cache for as long as the platform says.
func (f *fleet) lookUp(context.Context) (addrs []string, _ error) {
	time.Sleep(f.lookUpTakes)
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Now().Before(f.dnsExpires) {
		return slices.Clone(f.dnsCache), nil
	}
	for _, p := range f.pods {
		if p.slot >= 0 && (p.stopApp != nil || time.Since(p.removed) < 2*time.Second) {
			addrs = append(addrs, f.network.addrOf(p.slot))
		}
	}
	f.dnsCache, f.dnsExpires = slices.Clone(addrs), time.Now().Add(f.platform.dnsTTL)
	return addrs, nil
}

func (f *fleet) running() []*pod {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(f.pods), func(p *pod) bool { return p.stopApp == nil })
}

// leaderView returns the voters that run, the leader first, and how many voters
// the leader counts in all. Without a leader it returns nothing.
func (f *fleet) leaderView() (voters []*pod, total int) {
	var leader *zk.Member
	term, byID := uint64(0), map[string]*pod{}
	for _, p := range f.running() {
		m := f.c.Member(p.slot)
		if info := m.RoleInfo(); info.Term > term || info.Term == term && info.Role == zk.RoleLeader {
			leader, term = m, info.Term
		}
		if f.c.Up(p.slot) {
			byID[m.ID()+m.Addr()] = p
		}
	}
	if leader == nil || leader.Role() != zk.RoleLeader {
		return nil, 0
	}
	for _, m := range listMembers(leader) {
		if !m.Voter {
			continue
		}
		total++
		if p := byID[m.ID+m.Addr]; m.ID == leader.ID() {
			voters = slices.Insert(voters, 0, p)
		} else if p != nil {
			voters = append(voters, p)
		}
	}
	return voters, total
}

func (f *fleet) voters() []*pod {
	voters, _ := f.leaderView()
	return voters
}

// start starts one more pod. With volumes it is the last one that has stopped.
func (f *fleet) start() {
	f.mu.Lock()
	var p *pod
	for _, old := range f.pods {
		returns := f.workload != deployment || old.inPlace
		if returns && !old.retired && old.stopApp == nil && (p == nil || old.removed.After(p.removed)) {
			p = old
		}
	}
	if p == nil {
		p = &pod{slot: -1}
		if f.workload == statefulSet {
			p.id = statefulID(len(f.pods))
		}
		f.pods = append(f.pods, p)
	}
	fresh := p.slot < 0
	if fresh {
		p.slot = f.c.Len()
	}
	f.network.listen(p.slot)
	p.inPlace = false
	p.removed = time.Now() // the DNS has it from now on
	f.mu.Unlock()

	f.h.note("start %v at %s", p, f.network.addrOf(p.slot))
	// The pod's goroutines inherit the label, so a CPU profile tells the pods apart.
	pprof.SetGoroutineLabels(pprof.WithLabels(f.t.Context(), pprof.Labels("pod", f.label(p.slot))))
	defer pprof.SetGoroutineLabels(f.t.Context())
	var err error
	if fresh {
		_, err = f.c.Start(f.t.Context(), func(cfg *zk.Config) {
			cfg.ID = p.id
			cfg.EphemeralDir = f.emptyDirs
			if f.workload == deployment && !f.emptyDirs {
				cfg.Storage = zk.Storage{}
			}
			if f.peers != nil {
				cfg.Discover, cfg.Peers, cfg.FollowPeers = nil, f.peers, true
			}
		})
	} else {
		f.c.ResizeDisk(p.slot, 0) // a pod on a full volume would crash until there is room
		err = f.c.Restart(f.t.Context(), p.slot)
	}
	if err != nil {
		f.t.Fatalf("%v does not start: %v", p, err)
	}
	f.runApp(p)
}

// label names a pod in a CPU profile, which may cover several fleets.
func (f *fleet) label(slot int) string { return fmt.Sprint(f.seed, "/", zktest.Name(slot)) }

// restart starts a pod again whose member has stopped by itself.
func (f *fleet) restart(p *pod) {
	f.h.note("%v has stopped: %v", p, f.c.Member(p.slot).Err())
	p.inPlace = f.emptyDirs
	f.kill(p)
	time.Sleep(time.Second)
	f.start()
}

func (f *fleet) runApp(p *pod) {
	ctx, cancel := context.WithCancel(context.Background())
	m, name := f.c.Member(p.slot), p.String()
	var app sync.WaitGroup
	app.Go(func() { f.write(ctx, m) })
	if !f.noLock {
		app.Go(func() { f.compete(ctx, m, name) })
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	p.stopApp = func() { cancel(); app.Wait() }
}

func (f *fleet) write(ctx context.Context, m *zk.Member) {
	for ; ctx.Err() == nil; sleep(ctx, f.writeEvery) {
		s, err := m.Session(ctx)
		if err != nil {
			continue
		}
		name := fmt.Sprint(f.h.now())
		if _, err := s.Create(ctx, "/set/"+name, nil, zk.Parents); err == nil {
			f.mu.Lock()
			f.writes = append(f.writes, name)
			f.mu.Unlock()
		}
	}
}

func (f *fleet) compete(ctx context.Context, m *zk.Member, name string) {
	lock := recipes.NewLock(m, "/job")
	for ; ctx.Err() == nil; sleep(ctx, 100*time.Millisecond) {
		lock.Do(ctx, func(held context.Context, h *recipes.Held) error {
			g := grant{holder: name, token: h.Token(), from: time.Now()}
			for n := 0; n < 5 && h.Valid(); n++ {
				g.until = time.Now()
				sleep(held, 100*time.Millisecond)
			}
			if !g.until.IsZero() {
				f.mu.Lock()
				f.grants = append(f.grants, g)
				f.mu.Unlock()
			}
			return nil
		})
	}
}

// shutDown stops a pod gracefully, and returns the error of Shutdown.
func (f *fleet) shutDown(p *pod) error {
	f.h.note("terminate %v", p)
	ctx, cancel := context.WithTimeout(context.Background(), gracePeriod)
	defer cancel()
	if f.platform.onePort {
		f.network.closeListener(p.slot)
	}
	m := f.c.Member(p.slot)
	err := m.Err() // one that has stopped by itself cannot hand off its vote
	if err == nil {
		err = m.Shutdown(ctx)
	}
	f.h.note("Shutdown of %v: %v", p, err)
	if err != nil {
		f.t.Logf("Shutdown of %v: %.200v", p, err)
	}
	f.kill(p)
	return err
}

func (f *fleet) kill(p *pod) {
	if p.inPlace {
		f.network.closeListener(p.slot)
	} else {
		f.network.release(p.slot)
	}
	f.c.Crash(p.slot)
	p.stopApp()
	f.mu.Lock()
	defer f.mu.Unlock()
	p.stopApp, p.removed = nil, time.Now()
}

// destroy kills a pod, and loses its volume.
func (f *fleet) destroy(p *pod) {
	f.h.note("destroy %v", p)
	f.kill(p)
	f.deleteVolume(p)
}

func (f *fleet) deleteVolume(p *pod) {
	f.mu.Lock()
	defer f.mu.Unlock()
	p.slot = -1
}

// forgetStopped makes the pods that start next new ones, rather than stopped pods
// that return with their volumes.
func (f *fleet) forgetStopped() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.pods {
		p.retired = p.stopApp == nil
	}
}

// forgetData deletes all volumes, when no pod runs.
func (f *fleet) forgetData() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pods, f.writes = nil, nil
}

// pause holds a pod's traffic. Its timers keep running, unlike those of a
// process that is stopped.
func (f *fleet) pause(p *pod) {
	f.fault("pause", p, func(i int) { f.c.Network().Hold(zktest.Name(i)) })
}

func (f *fleet) isolate(p *pod) { f.fault("isolate", p, f.c.Isolate) }

func (f *fleet) fillDisk(p *pod) {
	f.fault("fill the disk of", p, func(i int) { f.c.ResizeDisk(i, f.c.DiskUsage(i)+int64(f.seed%4)<<10) })
}

func (f *fleet) fault(what string, p *pod, begin func(slot int)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if p.slot >= 0 {
		f.h.note("%s %v", what, p)
		p.hit = true
		begin(p.slot)
	}
}

// partition separates the pods in these slots from all others, including the
// pods that start later.
func (f *fleet) partition(side []int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.h.note("partition %v", side)
	for _, p := range f.pods {
		p.hit = p.hit || slices.Contains(side, p.slot)
	}
	f.c.Partition(side)
}

// hitSince returns the pods that a fault has hit at any time since t.
func (f *fleet) hitSince(t time.Time) []*pod {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(f.pods), func(p *pod) bool { return !p.hit && p.hitUntil.Before(t) })
}

func (f *fleet) heal() {
	f.h.note("heal")
	f.c.Heal()
	for i := range f.c.Len() {
		f.c.Resume(i)
		f.c.ResizeDisk(i, 0)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.pods {
		if p.hit {
			p.hit, p.hitUntil = false, time.Now()
		}
	}
}

func (f *fleet) allWrites() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.writes)
}

// allGrants returns the finished grants of the lock, in the order of their
// starts.
func (f *fleet) allGrants() []grant {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.SortedFunc(slices.Values(f.grants), func(a, b grant) int { return a.from.Compare(b.from) })
}
