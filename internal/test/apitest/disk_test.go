// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/zktest"
)

// These tests use real files and loopback sockets, and so real time.

// openThree opens an ensemble of three on loopback TCP, with files below dir.
// The ports are new each time, and stay free for a member that restarts on its
// own.
func openThree(t *testing.T, dir string, base zk.Config) []*zk.Member {
	t.Helper()
	var peers []zk.Peer
	var trs []zk.Transport
	for i := range 3 {
		port, err := testproc.FreePort("127.0.0.1")
		must(t, err)
		tr, err := transport.TCP(fmt.Sprint("127.0.0.1:", port))
		must(t, err)
		trs = append(trs, tr)
		peers = append(peers, zk.Peer{ID: fmt.Sprint("m", i), Addr: tr.Addr(), Voter: true})
	}
	members := make([]*zk.Member, 3)
	for i := range 3 {
		cfg := base
		cfg.ID, cfg.Dir, cfg.Transport, cfg.Peers = peers[i].ID, filepath.Join(dir, peers[i].ID), trs[i], peers
		members[i] = rig.Open(t, cfg)
	}
	for _, m := range members {
		must(t, m.Ready(t.Context()))
	}
	return members
}

// The zero Config works, and needs no socket and no file.
func TestZeroConfigNeedsNoSocketOrFile(t *testing.T) {
	m := rig.Open(t, zk.Config{})
	s, err := m.Session(t.Context())
	must(t, err)
	rig.Create(t, t.Context(), s, "/a", zk.Persistent)
	if m.Addr() != "" {
		t.Errorf("it listens on %s, want none", m.Addr())
	}
}

// A member on disk starts again with all acknowledged writes (P1, P19), and
// keeps its id.
func TestRestartKeepsWritesAndID(t *testing.T) {
	dir := t.TempDir()
	id := ""
	for i := range 5 {
		m := rig.Open(t, zk.Config{Dir: dir})
		if i > 0 && m.ID() != id {
			t.Fatalf("id %s was %s, want no change", m.ID(), id)
		}
		id = m.ID()
		s, err := m.Session(t.Context())
		must(t, err)
		names, _, err := s.Children(t.Context(), "/")
		must(t, err)
		if len(names) != i+1 {
			t.Fatalf("round %d: %v, want %d names", i, names, i+1)
		}
		rig.Create(t, t.Context(), s, "/n-", zk.Sequential)
		if i == 2 {
			must(t, m.Compact(t.Context()))
		}
		must(t, m.Close())
	}
}

// Opening a directory twice fails at once and names the holder.
func TestDirectoryCannotBeOpenedTwice(t *testing.T) {
	dir := t.TempDir()
	m := rig.Open(t, zk.Config{Dir: dir})
	_, err := zk.Open(t.Context(), zk.Config{Dir: dir})
	rig.Wants(t, err, zk.ErrLocked)
	if !strings.Contains(err.Error(), strconv.Itoa(os.Getpid())) {
		t.Errorf("%v does not name the process", err)
	}
	must(t, m.Close())
	must(t, m.Close())
	must(t, rig.Open(t, zk.Config{Dir: dir}).Close())
	_, err = zk.Open(t.Context(), zk.Config{Dir: dir, ID: "another"})
	rig.Wants(t, err, zk.ErrBadArguments)
}

// Many open and close cycles of an ensemble under load leave no waiter and
// nothing behind (P22).
//
// Bug to avoid: an embedded server cannot be closed, or opened again
// (etcd #5981, etcd #7019, etcd #6042, etcd #10600, etcd #14745).
func TestOpenCloseUnderLoadLeaksNothing(t *testing.T) {
	dir := t.TempDir()
	for range size(testsize.Scale(1, 2, 2), 4, 1000) {
		members := openThree(t, dir, zk.Config{})
		admin := rig.Session(t, t.Context(), members[0])
		if err := admin.DeleteTree(t.Context(), "/load"); !errors.Is(err, zk.ErrNoNode) {
			must(t, err)
		}
		var all sync.WaitGroup
		for _, m := range members {
			s, err := m.Session(t.Context())
			must(t, err)
			for range 20 {
				all.Go(func() {
					for {
						if _, err := s.Create(t.Context(), "/load/n-", nil, zk.Sequential|zk.Parents); err != nil {
							if !errors.Is(err, zk.ErrClosed) && !errors.Is(err, fs.ErrClosed) {
								t.Error(err)
							}
							return
						}
					}
				})
			}
		}
		for from := admin.LastZxid(); admin.LastZxid() < from+200; {
			must(t, admin.Sync(t.Context()))
		}
		for _, m := range members {
			began := time.Now()
			must(t, m.Close())
			t.Logf("closed in %v", time.Since(began))
		}
		all.Wait()
	}
}

// All members come back on other ports and find each other (D18).
func TestMembersFindEachOtherOnNewPorts(t *testing.T) {
	testsize.SkipByDefault(t, "it restarts members on disks, in real time")
	dir := t.TempDir()
	for round := range 2 {
		members := openThree(t, dir, zk.Config{})
		s, err := members[round].Session(t.Context())
		must(t, err)
		rig.Create(t, t.Context(), s, fmt.Sprint("/round-", round), zk.Persistent)
		for _, m := range members {
			must(t, m.Close())
		}
	}
}

// A single durable member grows into an ensemble of three without losing data.
func TestDurableMemberGrowsToThree(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	m := rig.Open(t, zk.Config{ID: "a", Dir: filepath.Join(dir, "a")})
	s, err := m.Session(ctx)
	must(t, err)
	rig.Create(t, ctx, s, "/kept", zk.Persistent)
	must(t, m.Close())
	m = rig.Open(t, zk.Config{ID: "a", Dir: filepath.Join(dir, "a"), Addr: "127.0.0.1:0"})
	b := rig.Open(t, zk.Config{ID: "b", Dir: filepath.Join(dir, "b"), Addr: "127.0.0.1:0", Join: []string{m.Addr()}})
	must(t, b.Ready(ctx))
	c := rig.Open(t, zk.Config{ID: "c", Dir: filepath.Join(dir, "c"), Addr: "127.0.0.1:0", Join: []string{b.Addr()}})
	must(t, c.Ready(ctx))
	for _, o := range []*zk.Member{b, c} { // the change must be committed, and by the members that remain
		s, err := o.Session(ctx)
		must(t, err)
		for z, err := range s.WatchValue(ctx, "/zookeeper/config") {
			must(t, err)
			if strings.Count(z.Data, ":participant") == 3 {
				break
			}
		}
	}
	must(t, m.Close())
	n, err := c.Session(ctx)
	must(t, err)
	if _, ok, err := n.Exists(ctx, "/kept", zk.Linearizable); !ok {
		t.Fatalf("/kept: %v, want it to exist", err)
	}
	rig.Create(t, ctx, n, "/after", zk.Persistent)
}

// A member that lost its directory rejoins under its old id (D18).
func TestWipedMemberRejoinsUnderItsID(t *testing.T) {
	dir := t.TempDir()
	rig.Bubble(t, 3, zktest.Config{OnDisk: dir}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		rig.Create(t, ctx, rig.Session(t, ctx, c.Member(0)), "/there", zk.Persistent)
		must(t, c.Crash(2))
		must(t, os.RemoveAll(filepath.Join(dir, "m2")))
		must(t, c.Restart(ctx, 2))
		must(t, c.Member(2).Ready(ctx))
		if _, ok, err := rig.Session(t, ctx, c.Member(2)).Exists(ctx, "/there"); !ok || err != nil {
			t.Errorf("it does not have what was there: %v", err)
		}
	})
}

// A clean start and a clean close log nothing, and one process holds several
// ensembles.
//
// Bug to avoid: an embedded library changes global loggers, or panics (etcd
// PR #12861, etcd #9373).
func TestCleanStartAndShutdownLogNothing(t *testing.T) {
	var out bytes.Buffer
	old := slog.Default()
	slog.SetDefault(slog.New(slog.NewTextHandler(&syncWriter{w: &out}, nil)))
	defer slog.SetDefault(old)
	for range 2 {
		for _, m := range openThree(t, t.TempDir(), zk.Config{}) {
			defer m.Close()
		}
	}
	members := openThree(t, t.TempDir(), zk.Config{})
	for _, m := range members {
		s, err := m.Session(t.Context())
		must(t, err)
		rig.Create(t, t.Context(), s, "/n-", zk.Sequential)
	}
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	for _, m := range members {
		must(t, m.Shutdown(ctx))
	}
	if out.Len() > 0 {
		t.Errorf("it said:\n%s\nwant nothing", out.String())
	}
}

type syncWriter struct {
	mu sync.Mutex
	w  *bytes.Buffer
}

func (s *syncWriter) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.w.Write(p)
}

// A damaged log is detected by Open and never served (P19).
func TestDamagedLogIsRefusedByOpen(t *testing.T) {
	dir := t.TempDir()
	m := rig.Open(t, zk.Config{Dir: dir})
	s, err := m.Session(t.Context())
	must(t, err)
	marker := []byte("a value that is easy to find in a file")
	_, err = s.Create(t.Context(), "/v", marker, zk.Persistent)
	must(t, err)
	must(t, m.Close())
	hit := false
	must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for i := bytes.Index(b, marker); i >= 0; i = bytes.Index(b, marker) {
			b[i] ^= 1
			hit = true
		}
		return os.WriteFile(path, b, 0o600)
	}))
	if !hit {
		t.Fatal("the value is nowhere in the files")
	}
	_, err = zk.Open(t.Context(), zk.Config{Dir: dir})
	rig.Wants(t, err, zk.ErrDataInconsistency)
}

// Bad configurations are refused with a reason and change nothing.
func TestInvalidConfigIsRefused(t *testing.T) {
	for name, cfg := range map[string]zk.Config{
		"peers without self": {ID: "a", Addr: "127.0.0.1:0", Peers: []zk.Peer{{ID: "b", Voter: true}}},
		"peers without id":   {Peers: []zk.Peer{{ID: "b", Voter: true}}},
		"join without addr":  {ID: "a", Join: []string{"x"}},
		"peers without addr": {ID: "a", Peers: []zk.Peer{{ID: "a"}, {ID: "b"}}},
		"join and peers":     {ID: "a", Addr: "127.0.0.1:0", Join: []string{"x"}, Peers: []zk.Peer{{ID: "a", Voter: true}}},
		"short heartbeat":    {Heartbeat: time.Millisecond},
		"timeouts":           {MinTimeout: time.Minute, MaxTimeout: time.Second},
		"id":                 {ID: "has space"},
		"value size":         {MaxValueSize: 1 << 30},
		"no room for events": {WatchBuffer: -1},
		"room beyond memory": {WatchBuffer: 1<<20 + 1},
		"room beyond count":  {WatchBuffer: math.MaxInt},
		"steps":              {MaxTxnOps: 1<<16 + 1},
		"queue":              {MaxQueuedBytes: 1 << 20},
	} {
		if m, err := zk.Open(t.Context(), cfg); !errors.Is(err, zk.ErrBadArguments) {
			t.Errorf("%s: got %v, want ErrBadArguments", name, err)
			if err == nil {
				m.Close()
			}
		}
	}
	if _, err := zk.Open(nil, zk.Config{}); !errors.Is(err, zk.ErrBadArguments) {
		t.Errorf("nil context: %v, want ErrBadArguments", err)
	}
}

// Calls with a nil or canceled context, on a closed session or member, return
// typed errors and do nothing.
func TestInvalidCallsReturnTypedErrors(t *testing.T) {
	m := rig.Open(t, zk.Config{})
	ctx := t.Context()
	s, err := m.Session(ctx)
	must(t, err)
	_, err = s.Create(nil, "/a", nil, zk.Persistent)
	rig.Wants(t, err, zk.ErrBadArguments)
	ended, cancel := context.WithCancel(ctx)
	cancel()
	_, err = s.Create(ended, "/a", nil, zk.Persistent)
	if !errors.Is(err, context.Canceled) || zk.MaybeApplied(err) {
		t.Error(err)
	}
	for _, p := range []string{"", "a", "/a/", "//", "/a/../b", "/\x00", "/\U0001F600"} { // DM-2, DM-4
		_, err := s.Create(ctx, p, nil, zk.Persistent)
		rig.Wants(t, err, zk.ErrBadArguments)
		_, _, err = s.Get(ctx, p)
		rig.Wants(t, err, zk.ErrBadArguments)
	}
	_, err = s.Create(ctx, "/big", make([]byte, 1<<20+1), zk.Persistent) // DM-93
	rig.Wants(t, err, zk.ErrTooLarge)
	_, err = s.Txn(ctx, make([]zk.Op, 2000)...)
	rig.Wants(t, err, zk.ErrTooLarge)
	_, err = s.Do(ctx, zk.Op{})
	rig.Wants(t, err, zk.ErrBadArguments)
	must(t, s.Close())
	_, err = s.Create(ctx, "/a", nil, zk.Persistent)
	if !errors.Is(err, fs.ErrClosed) {
		t.Error(err)
	}
	must(t, m.Close())
	_, err = m.NewSession(ctx, zk.SessionConfig{})
	rig.Wants(t, err, zk.ErrClosed)
	_, err = m.Session(ctx)
	rig.Wants(t, err, zk.ErrClosed)
}

// A port that is in use is an error, and nothing worse.
func TestAddrInUseFailsOpen(t *testing.T) {
	tr, err := transport.TCP(":0")
	must(t, err)
	defer tr.Close()
	_, err = zk.Open(t.Context(), zk.Config{Addr: tr.Addr()})
	rig.Wants(t, err, zk.ErrBadArguments)
}

// A follower whose disk hung catches up soon after the disk works again, or
// after its restart if it stopped. That holds however much was written
// meanwhile: the leader never backs off for long.
func TestHungDiskCatchesUp(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	for _, c := range []struct {
		hung  time.Duration
		stops bool
	}{{100 * time.Millisecond, false}, {3 * time.Second, false}, {110 * time.Second, false}, {130 * time.Second, true}} {
		for _, writes := range []int{1, 200} {
			t.Run(fmt.Sprintf("%v, %d writes", c.hung, writes), func(t *testing.T) {
				testsize.LongUnless(t, c.hung < time.Minute || c.stops && writes == 1)
				disks := make([]badDisk, 3)
				for i := range disks {
					disks[i].InmemStore = raft.NewInmemStore()
				}
				cfg := zktest.Config{Configure: func(i int, cfg *zk.Config) { cfg.Storage.Log, cfg.Storage.Stable = &disks[i], &disks[i] }}
				rig.Bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, cl *zktest.Cluster) {
					l := rig.Leader(t, ctx, cl)
					f := (l + 1) % 3
					s := rig.Session(t, ctx, cl.Member(l))
					for range 3 {
						works := make(chan struct{})
						disks[f].breaks(func(string) error { <-works; return nil })
						for range writes {
							_, err := s.Set(ctx, "/", nil, zk.AnyVersion)
							must(t, err)
							time.Sleep(c.hung / time.Duration(writes))
						}
						z := cl.Member(l).Applied()
						has, _ := disks[f].LastIndex()
						if all, _ := disks[l].LastIndex(); has >= all {
							t.Fatalf("its disk did not hang: it has %d of %d entries", has, all)
						}
						close(works)
						if err := cl.Member(f).Err(); errors.Is(err, zk.ErrSystem) != c.stops {
							t.Errorf("the disk hung, and the member says %v; want ErrSystem: %t", err, c.stops)
						}
						if c.stops {
							must(t, cl.Crash(f))
							must(t, cl.Restart(ctx, f))
						}
						began := time.Now()
						rig.Eventually(t, "the member has caught up", func() bool { return cl.Member(f).Applied() >= z })
						if took := time.Since(began); took > 500*time.Millisecond {
							t.Errorf("it has caught up after %v, want at most 500ms", took)
						}
					}
				})
			})
		}
	}
}

// A leader stays the leader, however long its followers' disks take for each
// write, as long as they count as healthy (P20).
func TestSlowFollowersKeepTheirLeader(t *testing.T) {
	testsize.LongOnly(t, "little happens for long")
	for _, each := range []time.Duration{300 * time.Millisecond, 1500 * time.Millisecond, 4 * time.Second} {
		rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			l := rig.Leader(t, ctx, c)
			s := rig.Session(t, ctx, c.Member(l))
			term := c.Member(l).RoleInfo().Term
			for i := range 3 {
				if i != l {
					c.SlowDisk(i, each)
				}
			}
			for began := time.Now(); time.Since(began) < 5*time.Minute; {
				_, err := s.Set(ctx, "/", nil, zk.AnyVersion)
				must(t, err)
			}
			for i := range 3 {
				c.SlowDisk(i, 0)
				if info := c.Member(i).RoleInfo(); info.Term != term || info.Leader != c.Member(l).ID() {
					t.Errorf("disks take %v: member %d is in term %d with leader %q, after %d; want the same term and leader %q", each, i, info.Term, info.Leader, term, c.Member(l).ID())
				}
			}
		})
	}
}

var errFull = errors.New("nearly full")

// tightSnapshots may be short of room.
type tightSnapshots struct {
	raft.SnapshotStore
	full  atomic.Bool
	asked atomic.Int64 // the most
}

func (s *tightSnapshots) Room(bytes int64) error {
	s.asked.Store(max(s.asked.Load(), bytes))
	if s.full.Load() {
		return errFull
	}
	return nil
}

// A snapshot that does not fit is postponed with occasional warnings, and the
// member keeps running. It is taken as soon as there is room, without further
// writes.
func TestSnapshotWaitsForRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log logLines
		ctx, store := t.Context(), raft.NewInmemStore()
		snaps := &tightSnapshots{SnapshotStore: raftstore.NewMemory(auditTo(&log))}
		snaps.full.Store(true)
		m := rig.Open(t, zk.Config{SnapshotBytes: 1 << 20, Storage: zk.Storage{Log: store, Stable: store, Snapshots: snaps}, Logger: auditTo(&log)})
		s := rig.Session(t, ctx, m)
		for range 5 {
			_, err := s.Create(ctx, "/n-", []byte(strings.Repeat("x", 1<<19)), zk.Sequential)
			must(t, err)
		}
		taken := func() int {
			list, err := snaps.List()
			must(t, err)
			return len(list)
		}
		if err := m.Compact(ctx); !errors.Is(err, zk.ErrSystem) || !errors.Is(err, errFull) {
			t.Errorf("Compact: %v, want ErrSystem and errFull", err)
		}
		time.Sleep(25 * time.Second) // of the bubble
		rig.Create(t, ctx, s, "/alive", zk.Persistent)
		if n := log.count("snapshot postponed"); n != 3 || taken() != 0 {
			t.Errorf("%d snapshots, %d warnings, want 0 and 3: %s", taken(), n, log.take())
		}
		if n := snaps.asked.Load(); n < 5<<19 || n > 6<<19 {
			t.Errorf("asked for room for %d bytes, want %d to %d", n, 5<<19, 6<<19)
		}
		snaps.full.Store(false)
		time.Sleep(2 * time.Second)
		if taken() != 1 {
			t.Errorf("%d snapshots when there is room, want 1", taken())
		}
		must(t, m.Compact(ctx))
	})
}

// A copy of a running member's directory refuses to open elsewhere, and says
// where the member runs. No member is harmed, even when they reconnect later
// (D18).
func TestCopyOfARunningMemberIsRefused(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	for name, x := range map[string]struct{ peers, compact bool }{
		"Peers has its address":       {true, false},
		"only the log has it":         {false, false},
		"only the last snapshot does": {false, true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				network := memnet.New(1)
				open := func(id, at, dir string, peers []zk.Peer) (*zk.Member, error) {
					return zk.Open(ctx, zk.Config{ID: id, Dir: dir, Peers: peers, Transport: network.Host(at), Logger: slog.New(slog.DiscardHandler)})
				}
				members := map[string]*zk.Member{}
				for _, id := range []string{"a", "b", "c"} {
					m, err := open(id, id, filepath.Join(dir, id), voters("a", "b", "c"))
					must(t, err)
					defer func() { members[id].Close() }()
					members[id] = m
				}
				for _, m := range members {
					must(t, m.Ready(ctx))
				}
				time.Sleep(5 * time.Second) // by then all have announced their addresses
				if x.compact {
					must(t, members["b"].Compact(ctx))
				}
				time.Sleep(time.Second) // nobody writes to a file
				twin := filepath.Join(dir, "copy")
				must(t, os.CopyFS(twin, os.DirFS(filepath.Join(dir, "b"))))
				rig.Create(t, ctx, rig.Session(t, ctx, members["b"]), "/since", zk.Persistent)

				var peers []zk.Peer
				if x.peers {
					peers = voters("a", "b", "c")
				}
				m, err := open("b", "elsewhere", twin, peers)
				if err == nil {
					m.Close()
				}
				rig.Wants(t, err, zk.ErrLocked)
				if !strings.Contains(err.Error(), `"b" runs on it at b, or on a copy of it: stop that one first, or start this one with an empty directory`) {
					t.Errorf("it does not say what to do: %v, want an error with %q", err, `"b" runs on it at b, or on a copy of it: stop that one first, or start this one with an empty directory`)
				}

				for _, id := range []string{"a", "c"} { // they talk to b on new connections
					must(t, members[id].Close())
					members[id], err = open(id, id, filepath.Join(dir, id), voters("a", "b", "c"))
					must(t, err)
					must(t, members[id].Ready(ctx))
					time.Sleep(5 * time.Second)
				}
				must(t, members["b"].Ready(ctx))
				must(t, members["b"].Err())

				must(t, members["b"].Close()) // now the copy is the older one, and the original can run again
				m, err = open("b", "elsewhere", filepath.Join(dir, "b"), peers)
				must(t, err)
				members["b"] = m
				must(t, m.Ready(ctx))
			})
		})
	}
}

// watchLog counts the records with one message.
type watchLog struct {
	slog.Handler
	msg  string
	seen *atomic.Int64
}

func (w watchLog) Handle(_ context.Context, r slog.Record) error {
	if r.Message == w.msg {
		w.seen.Add(1)
	}
	return nil
}

func (w watchLog) WithAttrs([]slog.Attr) slog.Handler { return w }

func (w watchLog) WithGroup(string) slog.Handler { return w }

// The loss of a leader is detected from its closed sockets even while the
// followers' disks are busy. Raft may still be processing its earlier messages
// after its connections have closed (D17).
func TestLostLeaderIsDetectedWhileDisksAreBusy(t *testing.T) {
	for range size(1, 3, 100) {
		var seen atomic.Int64
		log := slog.New(watchLog{slog.NewTextHandler(t.Output(), nil), "the leader's process is gone", &seen})
		members := openThree(t, t.TempDir(), zk.Config{Logger: log})
		ctx, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		var done atomic.Int64
		var lead, follow *zk.Member
		for _, m := range members {
			if m.Role() == zk.RoleLeader {
				lead = m
				continue
			}
			follow = m
			s := rig.Session(t, ctx, m)
			for range 32 {
				all.Go(func() {
					for {
						if _, err := s.Create(ctx, "/load-", make([]byte, 2000), zk.Sequential); err != nil {
							return
						}
						done.Add(1)
					}
				})
			}
		}
		rig.Eventually(t, "no load", func() bool { return done.Load() > 300 })
		must(t, lead.Close())
		s := rig.Session(t, t.Context(), follow)
		rig.Create(t, t.Context(), s, "/after", zk.Persistent)
		if seen.Load() == 0 {
			t.Error("the crash was left to raft's timeouts")
		}
		cancel()
		all.Wait()
		for _, m := range members {
			must(t, m.Close())
		}
	}
}
