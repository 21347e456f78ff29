// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/transport/memnet"
)

// holdData are the uses whose znodes the program has to delete, as docs/recipes.md says.
var holdData = []string{
	"Migrate", "NewBarrier", "NewCounter", "NewCron", "NewLatch", "NewModel", "NewQueue", "NewShardedQueue", "NewTree", "NewTwoPhase",
}

// soak is an ensemble on disk. A zktest.Cluster would keep every member that it ever
// had, which looks like a leak. The first member runs all the time, because a
// restart would hide one.
type soak struct {
	t       *testing.T
	dir     string
	net     *memnet.Network
	members [3]*zk.Member
	ahead   atomic.Int64

	clients *memnet.Network
	client  *zk.Remote // it lives as long as the first member
}

func (k *soak) open(i int, id string) {
	cfg := zk.Config{
		ID: id, Dir: filepath.Join(k.dir, id), Transport: k.net.Host(id), Advertise: id, Logger: slog.New(slog.DiscardHandler),
		SnapshotBytes: 128 << 10, FeedBytes: 128 << 10, ReapInterval: time.Second,
		Now: func() time.Time { return time.Now().Add(time.Duration(k.ahead.Load())) },
	}
	if i > 0 {
		cfg.Join = []string{k.members[0].ID()}
	}
	m, err := zk.Open(k.t.Context(), cfg)
	must(k.t, err)
	k.members[i] = m
	k.serve(m, fmt.Sprint("port", i))
	must(k.t, m.Ready(k.t.Context()))
	time.Sleep(3 * time.Second) // for its vote
}

// serve accepts clients until m stops.
func (k *soak) serve(m *zk.Member, addr string) {
	port := k.clients.Host(addr)
	go func() {
		<-m.Done()
		k.clients.Crash(addr)
	}()
	go func() {
		for nc, err := port.Accept(); err == nil; nc, err = port.Accept() {
			go m.ServeSession(context.Background(), nc, zk.SessionConfig{})
		}
	}()
}

func (k *soak) connect(ports ...string) *zk.Remote {
	r, err := zk.OpenRemote(k.t.Context(), zk.RemoteConfig{
		Servers: func(context.Context) ([]string, error) { return ports, nil }, ServersOnly: true,
		Dial: k.clients.Host("client").Dial, Logger: slog.New(slog.DiscardHandler),
	})
	must(k.t, err)
	return r
}

// soakHost is a member or a client.
type soakHost interface {
	NewSession(context.Context, zk.SessionConfig) (*zk.Session, error)
}

// soakUses adds to uses what programs leave unfinished, and jobs that leave records.
func soakUses() map[string]func(context.Context, *zk.Session, string) error {
	all := uses()
	all["unreleased"] = func(ctx context.Context, s *zk.Session, p string) error {
		_, lease := recipes.NewTimedLease(s, p+"/lease", "me", time.Second).Try(ctx)
		_, lock := recipes.NewLock(s, p+"/lock").Acquire(ctx)
		_, unit := recipes.NewSemaphore(s, p+"/units", 2).Acquire(ctx)
		return errors.Join(lease, lock, unit)
	}
	all["jobs"] = func(ctx context.Context, s *zk.Session, p string) error {
		q := recipes.NewQueue[int](s, p+"/it")
		if _, err := q.Enqueue(ctx, 1, recipes.EnqueueOptions{Key: "k", Window: time.Minute, ID: "id", Keep: time.Minute, OrderKey: "o", Delay: time.Second}); err != nil {
			return err
		}
		job, err := q.Receive(ctx)
		if err != nil {
			return err
		}
		return job.Ack(ctx)
	}
	return all
}

// work uses every recipe below root, and then deletes what is the program's.
func (k *soak) work(ctx context.Context, m soakHost, root string) error {
	s, err := m.NewSession(ctx, zk.SessionConfig{})
	if err != nil {
		return err
	}
	defer s.Close()
	for name, use := range soakUses() {
		p := root + "/" + name
		_, err := s.Do(ctx, zk.OpCreate(p, []byte(`"x"`), zk.Parents).WithTTL(time.Minute))
		if err == nil {
			err = use(ctx, s, p)
		}
		if err == nil && slices.Contains(holdData, name) {
			err = s.DeleteTree(ctx, p)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", p, err)
		}
	}
	return nil
}

// round works under new names, restarts or replaces the leader, lets two months
// pass, and waits until all has expired.
func (k *soak) round(n int) {
	ctx, cancel := context.WithTimeout(k.t.Context(), time.Hour)
	defer cancel()
	visitor := k.connect("port0")
	defer visitor.Close()
	hosts := slices.Repeat([]soakHost{k.members[0], k.members[1], k.members[2], k.client, visitor}, 3)
	if n == 0 { // durations have metrics for up to 64 paths, which is no leak
		hosts = slices.Repeat([]soakHost{k.members[0]}, 65)
	}
	var workers sync.WaitGroup
	for i, m := range hosts {
		workers.Go(func() {
			if err := k.work(ctx, m, fmt.Sprintf("/%d-%d", n, i)); err != nil {
				k.t.Error(err)
			}
		})
	}
	workers.Wait()
	i := 1 + n%2
	id := k.members[i].ID()
	if k.members[i].Role() != zk.RoleLeader {
		must(k.t, k.members[0].TransferLeadership(ctx, id))
	}
	must(k.t, k.members[i].Close())
	time.Sleep(5 * time.Second)
	if n%3 == 0 {
		must(k.t, k.members[0].RemoveMember(ctx, id))
		must(k.t, os.RemoveAll(filepath.Join(k.dir, id)))
		id = fmt.Sprint("new", n)
	}
	k.open(i, id)
	k.ahead.Add(int64(61 * 24 * time.Hour))
	time.Sleep(80 * time.Second)
}

// soakNoise is by how much each level may rise without a leak. The state remembers
// up to 1,024 leaderships and departed members, and the log grows by segments.
var soakNoise = map[string]int64{"heap": 1 << 20, "goroutines": 10, "znodes": 0, "snapshot": 4 << 10, "series": 8, "disk": 6 << 20}

func (k *soak) levels() map[string]int64 {
	m := k.members[0]
	var snapshot strings.Builder
	_, err := m.Backup(k.t.Context(), &snapshot)
	must(k.t, err)
	metrics := httptest.NewRecorder()
	(&admin.Handler{Member: m}).ServeHTTP(metrics, httptest.NewRequest("GET", "/metrics", nil))
	synctest.Wait()
	levels := map[string]int64{
		"goroutines": int64(runtime.NumGoroutine()), "znodes": int64(m.Stats().Znodes),
		"snapshot": int64(snapshot.Len()), "series": int64(strings.Count(metrics.Body.String(), "\nzk_")),
	}
	must(k.t, filepath.Walk(filepath.Join(k.dir, m.ID()), func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			levels["disk"] += info.Size()
		}
		return err
	}))
	var mem runtime.MemStats
	runtime.GC()
	runtime.GC() // pools take two
	runtime.ReadMemStats(&mem)
	levels["heap"] = int64(mem.HeapAlloc)
	return levels
}

// runSoak returns the levels whose lowest value is higher in the last third of the
// rounds than in the second. It calls after at the end of each round.
func runSoak(t *testing.T, rounds int, after func(k *soak, round int)) (rising []string) {
	testsize.LongOnly(t, "it lets years pass")
	if *onClients {
		t.Skip("it has its own clients")
	}
	seen := map[string][]int64{}
	synctest.Test(t, func(t *testing.T) {
		k := &soak{t: t, dir: t.TempDir(), net: memnet.New(1), clients: memnet.New(2)}
		for i := range k.members {
			k.open(i, fmt.Sprint("m", i))
			defer func() { k.members[i].Close() }()
		}
		k.client = k.connect("port1", "port2") // so it has to move in each round
		defer k.client.Close()
		for n := range rounds {
			k.round(n)
			after(k, n)
			for name, level := range k.levels() {
				seen[name] = append(seen[name], level)
			}
		}
		left := below(t, t.Context(), k.members[0], "/")
		t.Logf("the first znodes that are left: %q", left[:min(len(left), 20)])
	})
	for _, name := range slices.Sorted(maps.Keys(seen)) {
		middle, last := slices.Min(seen[name][rounds/3:2*rounds/3]), slices.Min(seen[name][2*rounds/3:])
		t.Logf("%-10s first %d, middle third %d, last third %d", name, seen[name][0], middle, last)
		if last > middle+soakNoise[name] {
			rising = append(rising, name)
		}
	}
	return rising
}

func TestSoak(t *testing.T) {
	if rising := runSoak(t, *soakRounds, func(*soak, int) {}); rising != nil {
		t.Errorf("%q keep rising, want all to level off", rising)
	}
}

func TestSoakFindsPlantedLeaks(t *testing.T) {
	rising := runSoak(t, 6, func(k *soak, round int) {
		for i := range 20 {
			go func() { <-k.t.Context().Done() }()
			forgotten := recipes.NewQueue[string](k.members[0], fmt.Sprintf("/leak/%d-%d", round, i%4))
			must(k.t, forgotten.Put(k.t.Context(), strings.Repeat("x", 200<<10)))
		}
	})
	if want := slices.Sorted(maps.Keys(soakNoise)); !slices.Equal(rising, want) {
		t.Errorf("%q keep rising, want %q", rising, want)
	}
}
