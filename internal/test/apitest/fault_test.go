// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"slices"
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
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/zktest"
)

// openMixed opens an ensemble whose members differ, in a bubble, and closes it
// at its end.
func openMixed(t *testing.T, n int, change func(i int, cfg *zk.Config), fn func(t *testing.T, ctx context.Context, members []*zk.Member)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 24*time.Hour)
		defer cancel()
		net := memnet.New(1)
		var peers []zk.Peer
		for i := range n {
			peers = append(peers, zk.Peer{ID: zktest.Name(i), Addr: zktest.Name(i), Voter: true})
		}
		members := make([]*zk.Member, n)
		for i := range n {
			cfg := zk.Config{ID: peers[i].ID, Peers: peers, Transport: net.Host(peers[i].ID), Logger: slog.New(slog.DiscardHandler)}
			change(i, &cfg)
			m, err := zk.Open(ctx, cfg)
			must(t, err)
			members[i] = m
			defer m.Close()
		}
		for _, m := range members {
			must(t, m.Ready(ctx))
		}
		fn(t, ctx, members)
	})
}

// awaitLeader returns the leader, once the running members agree on it.
func awaitLeader(t *testing.T, members []*zk.Member) (at int) {
	t.Helper()
	rig.Eventually(t, "no leader", func() bool {
		votes := map[string]int{}
		for i, m := range members {
			info := m.RoleInfo()
			votes[info.Leader]++
			if info.Role == zk.RoleLeader {
				at = i
			}
		}
		return members[at].Role() == zk.RoleLeader && votes[members[at].ID()] > len(members)/2
	})
	return at
}

// badDisk is a store in memory that fails on demand.
type badDisk struct {
	*raft.InmemStore
	fault atomic.Pointer[func(op string) error]
}

func (d *badDisk) breaks(fn func(op string) error) { d.fault.Store(&fn) }

func (d *badDisk) try(op string) error {
	if fn := d.fault.Load(); fn != nil {
		return (*fn)(op)
	}
	return nil
}

func (d *badDisk) StoreLog(l *raft.Log) error { return d.StoreLogs([]*raft.Log{l}) }

func (d *badDisk) StoreLogs(l []*raft.Log) error {
	if err := d.try("append"); err != nil {
		return err
	}
	return d.InmemStore.StoreLogs(l)
}

func (d *badDisk) DeleteRange(min, max uint64) error {
	if err := d.try("delete"); err != nil {
		return err
	}
	return d.InmemStore.DeleteRange(min, max)
}

func (d *badDisk) Set(k, v []byte) error {
	if err := d.try("set"); err != nil {
		return err
	}
	return d.InmemStore.Set(k, v)
}

func (d *badDisk) SetUint64(k []byte, v uint64) error {
	if err := d.try("set"); err != nil {
		return err
	}
	return d.InmemStore.SetUint64(k, v)
}

// A disk that fails, panics or hangs stops its member, never the process. That
// member's callers learn why, and the other members keep working (P20, P22).
func TestDiskFailureStopsOnlyItsMember(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	full := errors.New("no space left on this device")
	for _, fault := range []string{"error", "panic", "hang"} {
		for _, who := range []string{"leader", "follower"} {
			t.Run(fault+" at the "+who, func(t *testing.T) {
				disks := make([]*badDisk, 3)
				openMixed(t, 3, func(i int, cfg *zk.Config) {
					disks[i] = &badDisk{InmemStore: raft.NewInmemStore()}
					cfg.Storage = zk.Storage{Log: disks[i], Stable: disks[i]}
				}, func(t *testing.T, ctx context.Context, members []*zk.Member) {
					l := awaitLeader(t, members)
					bad, good := l, members[(l+1)%3]
					if who == "follower" {
						bad = (l + 2) % 3
					}
					here, there := rig.Session(t, ctx, members[bad]), rig.Session(t, ctx, good)
					rig.Create(t, ctx, there, "/before", zk.Persistent)
					hung := make(chan struct{})
					defer close(hung)
					var broken atomic.Int64
					disks[bad].breaks(func(op string) error {
						if op != "append" {
							return nil
						}
						broken.Add(1)
						switch fault {
						case "panic":
							panic("the disk's driver")
						case "hang":
							<-hung
						}
						return full
					})
					began := time.Now()
					caller := make(chan error, 1)
					go func() {
						_, err := here.Create(ctx, "/here", nil, zk.Persistent)
						caller <- err
					}()
					synctest.Wait() // it has been sent
					rig.Create(t, ctx, there, "/there", zk.Persistent)
					if took := time.Since(began); took > 10*time.Second {
						t.Errorf("the others were served after %v, want at most 10s", took)
					}
					<-members[bad].Done()
					if took := time.Since(began); fault == "hang" != (took >= 2*time.Minute) || took > 130*time.Second {
						t.Errorf("it stopped after %v, want after DiskTimeout only if the disk hangs", took)
					}
					if broken.Load() > 1 {
						t.Errorf("after the failure the file was written to %d times more", broken.Load()-1)
					}
					cause := members[bad].Err()
					rig.Wants(t, cause, zk.ErrSystem)
					switch {
					case fault == "error" && !errors.Is(cause, full), fault == "panic" && !strings.Contains(cause.Error(), "the disk's driver"):
						t.Errorf("it stopped because of %v, want the disk's own error or panic", cause)
					}
					// A waiting caller gets an unknown outcome, unless the
					// others store the write and tell the member before it
					// notices. They cannot if the disk hangs at an earlier
					// entry. Later callers learn that the member has stopped,
					// and why.
					answered := []string{"/before", "/there"}
					err := <-caller
					if err == nil {
						answered = append(answered, "/here")
					} else if !errors.Is(err, zk.ErrClosed) || !zk.MaybeApplied(err) || !errors.Is(err, cause) {
						t.Errorf("a waiting caller gets %v; want ErrClosed and %v, maybe applied", err, cause)
					}
					_, err = here.Create(ctx, "/late", nil, zk.Persistent)
					if !errors.Is(err, fs.ErrClosed) || zk.MaybeApplied(err) || !errors.Is(err, cause) {
						t.Errorf("a late caller gets %v; want fs.ErrClosed and %v, certainly not applied", err, cause)
					}
					_, err = members[bad].NewSession(ctx, zk.SessionConfig{})
					if !errors.Is(err, zk.ErrClosed) || !errors.Is(err, cause) {
						t.Errorf("a new session there: %v, want ErrClosed and %v", err, cause)
					}
					if here.State() != zk.StateClosed || members[bad].Role() != zk.RoleStopped {
						t.Errorf("session %v, role %v; want closed and stopped", here.State(), members[bad].Role())
					}
					must(t, members[bad].Close())
					// Acknowledged writes are still there, and the ensemble
					// keeps working.
					for _, p := range answered {
						if _, ok, err := there.Exists(ctx, p, zk.Linearizable); !ok {
							t.Errorf("%s: got %v, want the znode to exist", p, err)
						}
					}
					rig.Create(t, ctx, there, "/after", zk.Persistent)
				})
			})
		}
	}
}

// A vote or a compaction that cannot be written stops the member as well (P19).
func TestFailedVoteOrCompactionStopsTheMember(t *testing.T) {
	for _, op := range []string{"set", "delete"} {
		t.Run(op, func(t *testing.T) {
			disks := make([]*badDisk, 3)
			openMixed(t, 3, func(i int, cfg *zk.Config) {
				disks[i] = &badDisk{InmemStore: raft.NewInmemStore()}
				cfg.Storage = zk.Storage{Log: disks[i], Stable: disks[i], Snapshots: raft.NewInmemSnapshotStore()}
			}, func(t *testing.T, ctx context.Context, members []*zk.Member) {
				l := awaitLeader(t, members)
				bad := (l + 1) % 3
				s := rig.Session(t, ctx, members[(l+2)%3])
				for range 300 { // more than stays in the log after a snapshot
					rig.Create(t, ctx, s, "/n-", zk.Sequential)
				}
				must(t, members[bad].Ready(ctx))
				disks[bad].breaks(func(at string) error {
					if at == op {
						return io.ErrShortWrite
					}
					return nil
				})
				if op == "set" {
					must(t, members[l].TransferLeadership(ctx, members[(l+2)%3].ID()))
				} else if err := members[bad].Compact(ctx); err == nil {
					t.Error("Compact succeeded, want an error")
				}
				<-members[bad].Done()
				if err := members[bad].Err(); !errors.Is(err, zk.ErrSystem) || !errors.Is(err, io.ErrShortWrite) {
					t.Errorf("it stopped because of %v, want ErrSystem and io.ErrShortWrite", err)
				}
				rig.Create(t, ctx, s, "/after", zk.Persistent)
			})
		})
	}
}

// badSnapshots cannot write snapshots.
type badSnapshots struct {
	raft.SnapshotStore
	broken atomic.Bool
}

func (b *badSnapshots) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, ci uint64, tr raft.Transport) (raft.SnapshotSink, error) {
	s, err := b.SnapshotStore.Create(v, index, term, c, ci, tr)
	if err == nil && b.broken.Load() {
		s = badSink{s}
	}
	return s, err
}

type badSink struct{ raft.SnapshotSink }

func (badSink) Write([]byte) (int, error) { return 0, io.ErrShortWrite }

// A snapshot that cannot be written means that the disk cannot be trusted. The
// member stops and leaves no partial snapshot. Acknowledged writes are there at
// the next start (P1, P19).
func TestFailedSnapshotStopsTheMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, log := t.Context(), raft.NewInmemStore()
		snaps := &badSnapshots{SnapshotStore: raftstore.NewMemory(slog.New(slog.DiscardHandler))}
		cfg := zk.Config{Storage: zk.Storage{Log: log, Stable: log, Snapshots: snaps}, Logger: slog.New(slog.DiscardHandler)}
		m := rig.Open(t, cfg)
		s := rig.Session(t, ctx, m)
		for range 300 {
			rig.Create(t, ctx, s, "/n-", zk.Sequential)
		}
		snaps.broken.Store(true)
		rig.Wants(t, m.Compact(ctx), zk.ErrSystem)
		<-m.Done()
		if err := m.Err(); !errors.Is(err, zk.ErrSystem) || !errors.Is(err, io.ErrShortWrite) {
			t.Errorf("it stopped because of %v, want ErrSystem and io.ErrShortWrite", err)
		}
		snaps.broken.Store(false)
		m = rig.Open(t, cfg)
		s = rig.Session(t, ctx, m)
		if names, _, err := s.Children(ctx, "/"); err != nil || len(names) != 301 {
			t.Errorf("%d children, %v; want 301", len(names), err)
		}
		must(t, m.Compact(ctx))
		must(t, m.Close())
		m = rig.Open(t, cfg)
		if names, _, err := rig.Session(t, ctx, m).Children(ctx, "/"); err != nil || len(names) != 301 {
			t.Errorf("%d children from the snapshot, %v; want 301", len(names), err)
		}
	})
}

// A member closes the connections of strangers that send garbage or nothing. It
// logs that, but not for each (P21).
func TestGarbageClosesOnlyItsConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		net := memnet.New(1)
		var said lines
		var warned slog.HandlerOptions
		warned.Level = slog.LevelWarn
		m := rig.Open(t, zk.Config{ID: "m", Transport: net.Host("m"), Logger: slog.New(slog.NewTextHandler(&said, &warned))})
		s := rig.Session(t, ctx, m)
		random := rand.NewChaCha8([32]byte{1})
		for i := range 300 {
			conn, err := net.Host("stranger").Dial(ctx, "m")
			must(t, err)
			b := make([]byte, 1+i*i%5000)
			switch i % 5 {
			case 0:
				random.Read(b)
			case 1:
				b = []byte("GET / HTTP/1.1\r\nHost: m\r\n\r\n")
			case 2:
				b = bytes.Repeat([]byte{0xff}, len(b))
			case 3:
				clear(b)
			case 4: // nothing at all
				b = nil
			}
			conn.Write(b)
			// It hangs up, at the latest when a stranger takes too long to
			// identify itself.
			began := time.Now()
			if _, err := io.Copy(io.Discard, conn); time.Since(began) > 10*time.Second {
				t.Fatalf("garbage %d held a connection for %v, want at most 10s: %v", i, time.Since(began), err)
			}
			conn.Close()
			if i%50 == 0 {
				rig.Create(t, ctx, s, "/n-", zk.Sequential)
			}
		}
		must(t, m.Err())
		if n := said.count(); n == 0 || n > 60 {
			t.Errorf("it said %d lines about 300 connections in %v, want 1 to 60", n, time.Since(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)))
		}
	})
}

// lines counts what is written.
type lines struct {
	mu sync.Mutex
	n  int
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.n += bytes.Count(p, []byte("\n"))
	return len(p), nil
}

func (l *lines) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.n
}

// fill sends one write of a partitioned member, and queues a number of others.
func fill(t *testing.T, ctx context.Context, s *zk.Session, more, size int) (first, queued chan *zk.Call) {
	t.Helper()
	l := s.Listener()
	first, queued = make(chan *zk.Call, 1), make(chan *zk.Call, more)
	l.Go(ctx, first, zk.OpCreate("/q/first", nil, zk.Persistent))
	synctest.Wait() // it is in a batch now
	for i := range more {
		l.Go(ctx, queued, zk.OpCreate(fmt.Sprint("/q/", i), make([]byte, size), zk.Persistent))
	}
	return first, queued
}

// The queue is bounded by count and by bytes. A write to a full queue waits
// until its context's deadline, or is refused at once if there is none. A
// refused write never takes effect (P21, P3).
func TestQueueIsBounded(t *testing.T) {
	for name, cfg := range map[string]zk.Config{
		"by count": {MaxQueuedWrites: 4},
		"by bytes": {MaxValueSize: 10_000, MaxQueuedBytes: 20_000},
	} {
		t.Run(name, func(t *testing.T) {
			rig.Bubble(t, 3, zktest.Config{Base: cfg}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				f := (rig.Leader(t, ctx, c) + 1) % 3
				s := rig.Session(t, ctx, c.Member(f))
				rig.Create(t, ctx, s, "/q", zk.Persistent)
				must(t, c.Quiesce(ctx))
				c.Isolate(f)
				first, queued := fill(t, ctx, s, 4, 4500)
				if name == "by count" && len(queued) > 0 {
					t.Fatalf("refused: %v, want no refusal", (<-queued).Error)
				}
				data := make([]byte, 4500)
				throttled := func(err error) {
					t.Helper()
					if !errors.Is(err, zk.ErrThrottled) || zk.MaybeApplied(err) || !strings.Contains(err.Error(), "throttled: the write queue is full (Config.MaxQueuedWrites") {
						t.Errorf("got %v, want ErrThrottled that names Config.MaxQueuedWrites and is not applied", err)
					}
				}
				// Without a deadline it is refused at once; with one, at the
				// deadline.
				_, err := s.Create(context.Background(), "/q/at-once", data, zk.Persistent)
				throttled(err)
				throttled((<-s.Listener().Go(ctx, nil, zk.OpCreate("/q/listener", data, zk.Persistent)).Done).Error)
				const far = 10_000
				var refused cost
				must(t, refused.of(func() error {
					for range far {
						_, err := s.Create(context.Background(), "/q/far", data, zk.Persistent)
						throttled(err)
					}
					return nil
				}))
				if refused.time != 0 || refused.bytes > far*3*uint64(len(data)) {
					t.Errorf("%d are refused for %+v, want no time and at most %d bytes", far, refused, far*3*uint64(len(data)))
				}
				began := time.Now()
				short, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
				_, err = s.Create(short, "/q/waited", data, zk.Persistent)
				cancel()
				throttled(err)
				if !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != 300*time.Millisecond {
					t.Errorf("after %v: %v, want context.DeadlineExceeded after 300ms", time.Since(began), err)
				}
				// Room comes when the batch in flight is done.
				waiting := make(chan error, 1)
				go func() {
					_, err := s.Create(ctx, "/q/patient", data, zk.Persistent)
					waiting <- err
				}()
				synctest.Wait()
				c.Heal()
				must(t, (<-first).Error)
				for range 4 {
					must(t, (<-queued).Error)
				}
				must(t, <-waiting)
				names, _, err := s.Children(ctx, "/q", zk.Linearizable)
				must(t, err)
				if got := strings.Join(names, " "); got != "0 1 2 3 first patient" {
					t.Errorf("there is %s, want %q", got, "0 1 2 3 first patient")
				}
			})
		})
	}
}

// A request that is withdrawn from a full queue makes room for the next one.
func TestWithdrawnRequestMakesRoom(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{MaxQueuedWrites: 1}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		f := (rig.Leader(t, ctx, c) + 1) % 3
		s := rig.Session(t, ctx, c.Member(f))
		rig.Create(t, ctx, s, "/q", zk.Persistent)
		must(t, c.Quiesce(ctx))
		c.Isolate(f)
		fill(t, ctx, s, 0, 0)
		impatient, cancel := context.WithCancel(ctx)
		gone, in := make(chan error, 1), make(chan error, 1)
		go func() {
			_, err := s.Create(impatient, "/q/withdrawn", nil, zk.Persistent)
			gone <- err
		}()
		synctest.Wait()
		go func() {
			_, err := s.Create(ctx, "/q/next", nil, zk.Persistent)
			in <- err
		}()
		synctest.Wait()
		cancel()
		if err := <-gone; !errors.Is(err, zk.ErrUnavailable) || !errors.Is(err, context.Canceled) || zk.MaybeApplied(err) {
			t.Errorf("withdrawn: %v; want ErrUnavailable and context.Canceled, certainly not applied", err)
		}
		synctest.Wait()
		_, err := s.Create(context.Background(), "/q/full", nil, zk.Persistent) // the next one has taken the place
		rig.Wants(t, err, zk.ErrThrottled)
		c.Heal()
		must(t, <-in)
		if names, _, _ := s.Children(ctx, "/q", zk.Linearizable); strings.Join(names, " ") != "first next" {
			t.Errorf("there is %v, want [first next]", names)
		}
	})
}

// The largest request that the limits allow gets through an empty queue,
// however small that is.
func TestLargestRequestFitsTheQueue(t *testing.T) {
	ctx, _, s := rig.Single(t, zk.Config{MaxValueSize: 1000, MaxQueuedBytes: 2000})
	var ops []zk.Op
	for i := range 20 {
		ops = append(ops, zk.OpCreate(fmt.Sprint("/n", i), make([]byte, 1000), zk.Persistent))
	}
	_, err := s.Txn(context.WithoutCancel(ctx), ops...)
	must(t, err)
}

// Without a majority nothing is written and nothing expires. A write that was
// sent has an unknown outcome, a queued one can be withdrawn, and local reads
// work. When the majority is back, the unknown writes complete, once (P3, P8).
func TestNothingIsWrittenOrExpiredWithoutAMajority(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		for _, here := range []int{l, (l + 1) % 3} {
			others := []int{(here + 1) % 3, (here + 2) % 3}
			m := c.Member(here)
			s := rig.Session(t, ctx, m)
			dir := fmt.Sprint("/of-", here)
			rig.Create(t, ctx, s, dir, zk.Persistent)
			rig.Create(t, ctx, s, dir+"/e", zk.Ephemeral)
			must(t, c.Quiesce(ctx))
			for _, o := range others {
				must(t, c.Crash(o))
			}
			within := func(fn func(ctx context.Context) error) error {
				ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
				defer cancel()
				return fn(ctx)
			}
			put := func(name string) error {
				return within(func(ctx context.Context) error {
					_, err := s.Create(ctx, dir+"/"+name, nil, zk.Sequential)
					return err
				})
			}
			if err := put("handed-over-"); !zk.MaybeApplied(err) || !errors.Is(err, zk.ErrUnavailable) || !errors.Is(err, zk.ErrTimeout) {
				t.Errorf("handed over: %v; want ErrUnavailable and ErrTimeout, maybe applied", err)
			}
			for range 3 {
				if err := put("queued-"); zk.MaybeApplied(err) || !errors.Is(err, zk.ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("queued: %v; want ErrUnavailable and context.DeadlineExceeded, certainly not applied", err)
				}
			}
			err := within(func(ctx context.Context) error { _, _, err := s.Get(ctx, dir, zk.Linearizable); return err })
			if !errors.Is(err, zk.ErrUnavailable) || zk.MaybeApplied(err) {
				t.Errorf("a linearizable read: %v; want ErrUnavailable, certainly not applied", err)
			}
			time.Sleep(3 * s.Timeout())
			if _, ok, err := s.Exists(ctx, dir+"/e"); !ok || s.State() != zk.StateSuspended { // no session expires
				t.Errorf("session %v, its ephemeral %v, %v; want suspended, with the ephemeral still there", s.State(), ok, err)
			}
			_, _, err = s.Get(ctx, dir, zk.Fresh(5*time.Second))
			rig.Wants(t, err, zk.ErrStale)
			_, _, err = s.Get(ctx, dir, zk.Fresh(time.Hour))
			must(t, err)
			for _, o := range others {
				must(t, c.Restart(ctx, o))
			}
			rig.Create(t, ctx, s, dir+"/after", zk.Persistent)
			if names, _, err := s.Children(ctx, dir); strings.Join(names, " ") != "after e handed-over-0000000001" {
				t.Errorf("there is %q, %v; want [after e handed-over-0000000001]", names, err)
			}
			rig.Eventually(t, "the session did not recover", func() bool { return s.State() == zk.StateActive })
			must(t, c.Quiesce(ctx))
		}
	})
}

// When a member closes, a write in a batch has an unknown outcome, and a queued
// one was never sent. That holds for every kind of call.
func TestCloseLeavesOnlySentWritesUnknown(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		f := (rig.Leader(t, ctx, c) + 1) % 3
		s := rig.Session(t, ctx, c.Member(f))
		rig.Create(t, ctx, s, "/q", zk.Persistent)
		must(t, c.Quiesce(ctx))
		c.Isolate(f)
		first, queued := fill(t, ctx, s, 2, 0)
		waiting := make(chan error, 1)
		go func() {
			_, err := s.Create(ctx, "/q/waiting", nil, zk.Persistent)
			waiting <- err
		}()
		synctest.Wait()
		must(t, c.Crash(f))
		if err := (<-first).Error; !errors.Is(err, zk.ErrClosed) || !zk.MaybeApplied(err) {
			t.Errorf("in a batch: %v; want ErrClosed, maybe applied", err)
		}
		if err := <-waiting; !errors.Is(err, zk.ErrClosed) || zk.MaybeApplied(err) {
			t.Errorf("waiting in the queue: %v; want ErrClosed, certainly not applied", err)
		}
		for range 2 {
			if err := (<-queued).Error; !errors.Is(err, zk.ErrClosed) || zk.MaybeApplied(err) {
				t.Errorf("a listener's call in the queue: %v; want ErrClosed, certainly not applied", err)
			}
		}
		_, err := s.Create(ctx, "/q/late", nil, zk.Persistent)
		if !errors.Is(err, zk.ErrClosed) || zk.MaybeApplied(err) {
			t.Errorf("after the close: %v; want ErrClosed, certainly not applied", err)
		}
	})
}

// A caller that stops waiting for a transaction in flight gets its outcome
// later, once. In no other case is late called (E10).
func TestTxnLateReportsTheOutcomeOnce(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		f := (rig.Leader(t, ctx, c) + 1) % 3
		s := rig.Session(t, ctx, c.Member(f))
		rig.Create(t, ctx, s, "/q", zk.Persistent)
		must(t, c.Quiesce(ctx))
		type end struct {
			results []zk.Result
			err     error
		}
		ends := make(chan end, 10)
		late := func(wait time.Duration, ops ...zk.Op) error {
			ctx, cancel := context.WithTimeout(ctx, wait)
			defer cancel()
			_, err := s.TxnLate(ctx, func(r []zk.Result, err error) { ends <- end{r, err} }, ops...)
			return err
		}
		none := func(when string) {
			t.Helper()
			synctest.Wait()
			if len(ends) != 0 {
				t.Errorf("%s: told of %+v, want nothing", when, <-ends)
			}
		}
		must(t, late(time.Minute, zk.OpCreate("/q/n-", nil, zk.Sequential)))
		rig.Wants(t, late(time.Minute, zk.OpCheckAbsent("/q")), zk.ErrGuard)
		rig.Wants(t, late(time.Minute, zk.OpCheckAbsent("bad")), zk.ErrBadArguments)
		none("answered in time")
		for i, k := range []struct {
			op   zk.Op
			path string
			code zk.Code
		}{{zk.OpCreate("/q/n-", nil, zk.Sequential), "/q/n-0000000001", 0}, {zk.OpCheckAbsent("/q"), "", zk.ErrGuard}} {
			c.Isolate(f)
			if err := late(100*time.Millisecond, k.op); !zk.MaybeApplied(err) {
				t.Fatalf("%d: got %v, want an unknown outcome", i, err)
			}
			if err := late(100*time.Millisecond, zk.OpCreate("/q/withdrawn", nil, zk.Persistent)); err == nil || zk.MaybeApplied(err) {
				t.Fatalf("%d, queued: %v; want an error that is certainly not applied", i, err)
			}
			none("nobody knows yet")
			c.Heal()
			e := <-ends
			if k.code == 0 && (e.err != nil || e.results[0].Path != k.path) || k.code != 0 && (!errors.Is(e.err, k.code) || zk.MaybeApplied(e.err)) {
				t.Errorf("%d ended with %+v; want path %q or code %v, certainly not applied", i, e, k.path, k.code)
			}
			none("told once")
		}
		c.Isolate(f)
		if err := late(100*time.Millisecond, zk.OpCreate("/q/n-", nil, zk.Sequential)); !zk.MaybeApplied(err) {
			t.Fatal(err)
		}
		must(t, c.Crash(f))
		if e := <-ends; !errors.Is(e.err, zk.ErrClosed) || !zk.MaybeApplied(e.err) {
			t.Errorf("at the member's end: %+v; want ErrClosed, maybe applied", e)
		}
		none("the end")
	})
}

// Close waits for the functions of TxnLate, so none runs after it returns. One
// that calls back into the member gets ErrClosed. One that hangs delays Close
// only up to its bound (P22).
func TestCloseWaitsForLateCallbacks(t *testing.T) {
	for _, stuck := range []bool{false, true} {
		rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			f := (rig.Leader(t, ctx, c) + 1) % 3
			s := rig.Session(t, ctx, c.Member(f))
			must(t, c.Quiesce(ctx))
			c.Isolate(f)
			short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			free, began := make(chan struct{}), make(chan struct{})
			var ended atomic.Bool
			_, err := s.TxnLate(short, func([]zk.Result, error) {
				close(began)
				_, err := s.Create(ctx, "/late", nil, zk.Persistent)
				rig.Wants(t, err, zk.ErrClosed)
				if stuck {
					<-free
				} else {
					time.Sleep(time.Second)
				}
				ended.Store(true)
			}, zk.OpCreate("/n", nil, zk.Persistent))
			if !zk.MaybeApplied(err) {
				t.Fatal(err)
			}
			at := time.Now()
			must(t, c.Crash(f))
			select {
			case <-began:
			default:
				t.Error("Close did not wait for the outcome to be told")
			}
			if ended.Load() == stuck || time.Since(at) > 6*time.Second {
				t.Errorf("stuck %v: Close returned after %v, the function had ended: %v; want at most 6s and %v", stuck, time.Since(at), ended.Load(), !stuck)
			}
			close(free)
			synctest.Wait()
		})
	}
}

// Timestamps continue from the newest one in the log by the leader's monotonic
// clock, whatever its wall clock says. They never go back, and no single clock
// moves them (D19).
func TestNoSingleClockMovesTimestamps(t *testing.T) {
	testsize.LongOnly(t, "little happens for long")
	var off [3]atomic.Int64
	openMixed(t, 3, func(i int, cfg *zk.Config) {
		cfg.Now = func() time.Time { return time.Now().Add(time.Duration(off[i].Load())) }
	}, func(t *testing.T, ctx context.Context, members []*zk.Member) {
		s := rig.Session(t, ctx, members[0])
		newest := time.Time{}
		stamp := func() time.Time {
			t.Helper()
			z := rig.Create(t, ctx, s, "/n-", zk.Sequential)
			if z.Stat.Ctime.Before(newest) {
				t.Errorf("timestamp %v after %v, want no earlier one", z.Stat.Ctime, newest)
			}
			newest = z.Stat.Ctime
			return newest
		}
		hour := int64(time.Hour)
		now := s.Now()
		later := func() { // the ensemble's time, as a session sees it, does not go back either
			t.Helper()
			next := s.Now()
			if next.Before(now) {
				t.Errorf("%v after %v, want no earlier one", next, now)
			}
			now = next
		}
		lead := func(i int) {
			t.Helper()
			time.Sleep(time.Minute) // the session's time advances without a write
			later()
			defer later()
			if awaitLeader(t, members) != i {
				must(t, members[awaitLeader(t, members)].TransferLeadership(ctx, members[i].ID()))
			}
			if awaitLeader(t, members) != i {
				t.Fatalf("member %d does not lead", i)
			}
		}
		lead(0)
		if got := stamp(); time.Until(got).Abs() > time.Millisecond {
			t.Errorf("timestamp %v, now %v; want at most 1ms between them", got, time.Now())
		}
		// Setting the clock of the leader has no effect.
		for _, d := range []int64{5 * hour, -5 * hour, 0} {
			off[0].Store(d)
			before := stamp()
			time.Sleep(10 * time.Second)
			if took := stamp().Sub(before); took < 10*time.Second || took > 10*time.Second+10*time.Millisecond {
				t.Errorf("a clock set by %v: 10 s are %v, want 10s to %v", time.Duration(d), took, 10*time.Second+10*time.Millisecond)
			}
		}
		// A clock is ahead or behind at an election: the others' clocks are
		// consulted, and the time since the last write counts.
		for i, d := range []int64{0, hour, -hour} {
			off[i].Store(d)
			lead(i)
			stamp()
			time.Sleep(time.Second)
			if got := stamp(); time.Until(got).Abs() > 10*time.Millisecond {
				t.Errorf("a leader's clock is wrong by %v: timestamp %v, now %v; want at most 10ms between them", time.Duration(d), got, time.Now())
			}
		}
		// Two of three are ahead: times follow.
		for i := range 2 {
			off[i].Store(int64(10 * time.Minute))
		}
		time.Sleep(5 * time.Second)
		if got := stamp(); got.Sub(time.Now().Add(10*time.Minute)).Abs() > 10*time.Millisecond {
			t.Errorf("ten minutes ahead: timestamp %v, now %v; want it ten minutes ahead, within 10ms", got, time.Now())
		}
		// They are set back a little: timestamps lose a thousandth, under any
		// leader, until they agree again.
		const ahead = 10*time.Minute - 1100*time.Millisecond
		for i := range off {
			off[i].Store(int64(ahead))
		}
		lead(0)
		before := stamp()
		time.Sleep(time.Minute)
		if took := stamp().Sub(before); took < 59900*time.Millisecond || took >= time.Minute {
			t.Errorf("a minute is %v, want a little less", took)
		}
		for range 20 {
			time.Sleep(100 * time.Millisecond)
			later()
			stamp()
			later()
		}
		time.Sleep(20 * time.Minute)
		if got := stamp(); (time.Until(got) - ahead).Abs() > 10*time.Millisecond {
			t.Errorf("20 minutes later: timestamp %v, clocks %v; want at most 10ms between them", got, time.Now().Add(ahead))
		}
		later()
	})
}

// No wrong clock expires a TTL znode, whether it is one of three that is ahead
// at an election or the only one. Sessions do not depend on clocks (D19,
// DM-82).
func TestTTLOutlivesWrongClock(t *testing.T) {
	testsize.LongOnly(t, "little happens for long")
	for _, n := range []int{1, 2, 3} {
		var off [3]atomic.Int64
		openMixed(t, n, func(i int, cfg *zk.Config) {
			cfg.ReapInterval = 10 * time.Second
			cfg.Now = func() time.Time { return time.Now().Add(time.Duration(off[i].Load())) }
		}, func(t *testing.T, ctx context.Context, members []*zk.Member) {
			l := awaitLeader(t, members)
			s := rig.Session(t, ctx, members[l])
			rig.Create(t, ctx, s, "/e", zk.Ephemeral)
			_, err := s.Do(ctx, zk.OpCreate("/ttl", nil, zk.Persistent).WithTTL(20*time.Minute))
			must(t, err)
			rig.Create(t, ctx, s, "/c", zk.Container)
			there := func(after time.Duration, path string, want bool) {
				t.Helper()
				_, ok, err := s.Exists(ctx, path)
				must(t, err)
				if ok != want {
					t.Errorf("%d members, after %v: %s is there: %v; want %v", n, after, path, ok, want)
				}
			}
			wrong := (l + 1) % n
			off[wrong].Store(int64(24 * time.Hour))
			if wrong != l {
				must(t, members[l].TransferLeadership(ctx, members[wrong].ID()))
			}
			time.Sleep(4 * time.Minute)
			there(4*time.Minute, "/ttl", true)
			there(4*time.Minute, "/c", true)
			time.Sleep(2 * time.Minute)
			there(6*time.Minute, "/c", false)
			off[wrong].Store(0)
			time.Sleep(13 * time.Minute)
			there(19*time.Minute, "/ttl", true)
			time.Sleep(20 * time.Minute)
			there(39*time.Minute, "/ttl", false)
			there(39*time.Minute, "/e", true)
			if s.State() != zk.StateActive {
				t.Errorf("the session is %v, want active", s.State())
			}
		})
	}
}

// An ensemble that was down for a night has the correct time at once. A znode
// with a TTL of ten minutes could not be renewed, so it gets the rest of that
// TTL.
func TestTimeIsCorrectAfterLongDowntime(t *testing.T) {
	testsize.LongOnly(t, "little happens for long")
	for _, n := range []int{1, 3} {
		rig.Bubble(t, n, zktest.Config{Base: zk.Config{ReapInterval: 10 * time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 48*time.Hour)
			defer cancel()
			_, err := rig.Session(t, ctx, c.Member(0)).Do(ctx, zk.OpCreate("/ttl", nil, zk.Persistent).WithTTL(10*time.Minute))
			must(t, err)
			for i := range n {
				must(t, c.Crash(i))
			}
			time.Sleep(10 * time.Hour)
			for i := range n {
				must(t, c.Restart(ctx, i))
			}
			s := rig.Session(t, ctx, c.Member(rig.Leader(t, ctx, c)))
			time.Sleep(time.Second)
			if z := rig.Create(t, ctx, s, "/morning", zk.Persistent); time.Until(z.Stat.Ctime).Abs() > 10*time.Millisecond {
				t.Errorf("%d members: timestamp %v, now %v; want at most 10ms between them", n, z.Stat.Ctime, time.Now())
			}
			for _, there := range []bool{true, false} {
				time.Sleep(8 * time.Minute)
				if _, ok, err := s.Exists(ctx, "/ttl"); ok != there || err != nil {
					t.Errorf("%d members: it is there: %v, %v; want %v", n, ok, err, there)
				}
			}
		})
	}
}

// A sweep deletes 256 znodes (DM-83). The leader alone looks for what is due
// (DM-80), so it takes one request, however many members there are.
func TestReapingSharesRequests(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{ReapInterval: 20 * time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		s := rig.Session(t, ctx, c.Member(l))
		const count, most = 3000, 1000
		var ops []zk.Op
		for i := range count {
			ops = append(ops, zk.OpCreate(fmt.Sprintf("/t%04d", i), nil, zk.Persistent).WithTTL(time.Millisecond))
		}
		var mu sync.Mutex
		reaped := 0
		o, err := c.Member(l).NewSession(ctx, zk.SessionConfig{Events: func(ev zk.Event) {
			if ev.Type == zk.EventDeleted {
				mu.Lock()
				defer mu.Unlock()
				reaped++
			}
		}})
		must(t, err)
		must(t, o.Listener().AddWatch("/", true))
		time.Sleep(time.Second)
		for part := range slices.Chunk(ops, most) {
			_, err := s.Txn(ctx, part...)
			must(t, err)
		}
		created := c.Member(l).Applied()
		time.Sleep(time.Minute)
		mu.Lock()
		defer mu.Unlock()
		if took := c.Member(l).Applied() - created; reaped != count || took != count/256+1 {
			t.Errorf("of %d znodes %d were reaped, with %d requests; want all, with %d", count, reaped, took, count/256+1)
		}
	})
}

// A session whose member is heard within its timeout never expires, however
// often the leader changes. Once its member is gone, it and its ephemerals go
// within twice the timeout and one election (P9, P10).
func TestExpiryIsNeitherEarlyNorLate(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{SessionTimeout: time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		steady := 0
		s := rig.Session(t, ctx, c.Member(steady))
		rig.Create(t, ctx, s, "/steady", zk.Ephemeral)
		for round := range 12 {
			l := rig.Leader(t, ctx, c)
			if l == steady {
				must(t, c.Member(l).TransferLeadership(ctx, zktest.Name(1+round%2)))
				l = rig.Leader(t, ctx, c)
			}
			o := rig.Session(t, ctx, c.Member(l))
			path := rig.Create(t, ctx, o, "/e-", zk.Ephemeral|zk.Sequential).Path
			must(t, s.Sync(ctx))
			_, ok, gone, err := s.ExistsW(ctx, path)
			must(t, err)
			if !ok {
				t.Fatalf("%s is not there", path)
			}
			if round == 5 { // heartbeats alone keep it alive as well
				time.Sleep(time.Minute)
				must(t, s.Err())
				must(t, o.Err())
			}
			must(t, c.Crash(l)) // the leader, and with it the session's member
			died := time.Now()
			if ev := rig.Next(t, gone); ev.Type != zk.EventDeleted {
				t.Fatalf("got %+v, want EventDeleted", ev)
			}
			if took := time.Since(died); took < o.Timeout()-o.Timeout()/3 || took > 2*o.Timeout()+3*time.Second {
				t.Errorf("round %d: gone after %v, the timeout is %v; want two thirds of it to twice it and 3s", round, took, o.Timeout())
			}
			must(t, c.Restart(ctx, l))
			must(t, c.Member(l).Ready(ctx))
		}
		must(t, s.Err())
		if _, ok, err := s.Exists(ctx, "/steady", zk.Linearizable); !ok {
			t.Errorf("/steady: %v, want it to exist", err)
		}
	})
}

// Sessions, watches, grants and waiters cost no goroutines (P21).
func TestGoroutinesAreBounded(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	rig.Create(t, ctx, s, "/r", zk.Persistent)
	st, _, err := s.Exists(ctx, "/r")
	must(t, err)
	before := runtime.NumGoroutine()
	cancels := []context.CancelFunc{}
	for range 300 {
		o := rig.Session(t, ctx, m)
		_, err := o.Watch(ctx, "/r", zk.WatchSubtree)
		must(t, err)
		_, _, _, err = o.GetW(ctx, "/r")
		must(t, err)
		_, cancel, err := o.ContextWhile(ctx, "/r", zk.Token(st.Czxid))
		must(t, err)
		cancels = append(cancels, cancel)
	}
	// The goroutines of the last writes may not have ended yet.
	rig.Eventually(t, "300 sessions, 600 watches and 300 grants cost no goroutines", func() bool {
		return runtime.NumGoroutine()-before <= 20
	})
	for _, cancel := range cancels {
		cancel()
	}
}

// The log is bounded by what is written between two snapshots, however much is
// written in total (P21).
func TestLogIsBounded(t *testing.T) {
	testsize.SkipByDefault(t, "it writes a long log")
	const each = 10_000
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{SnapshotBytes: 50 * each}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		rig.Create(t, ctx, s, "/v", zk.Persistent)
		for range 1500 {
			_, err := s.Set(ctx, "/v", make([]byte, each), zk.AnyVersion)
			must(t, err)
			time.Sleep(100 * time.Millisecond)
			for i := range 3 { // the entries since the snapshot, what a second may add, and 128 that stay
				if n := c.Member(i).Stats().LogBytes; n > (50+20+128)*(each+1000) {
					t.Fatalf("member %d has a log of %d bytes, want at most %d", i, n, (50+20+128)*(each+1000))
				}
			}
		}
	})
}

// A session has a bound on its ephemerals, and the error names it (P21).
func TestEphemeralsAreBounded(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	few, err := m.NewSession(ctx, zk.SessionConfig{MaxEphemerals: 2})
	must(t, err)
	rig.Create(t, ctx, few, "/1", zk.Ephemeral)
	rig.Create(t, ctx, few, "/2", zk.Ephemeral)
	_, err = few.Create(ctx, "/3", nil, zk.Ephemeral)
	if !errors.Is(err, zk.ErrThrottled) || zk.MaybeApplied(err) {
		t.Errorf("the third: %v; want ErrThrottled, certainly not applied", err)
	}
	rig.Create(t, ctx, few, "/3", zk.Persistent)
	must(t, few.Delete(ctx, "/1", zk.AnyVersion))
	rig.Create(t, ctx, few, "/1", zk.Ephemeral)
	for range 10 {
		var ops []zk.Op
		for range 1000 {
			ops = append(ops, zk.OpCreate("/e-", nil, zk.Ephemeral|zk.Sequential))
		}
		_, err := s.Txn(ctx, ops...)
		must(t, err)
	}
	_, err = s.Create(ctx, "/e-", nil, zk.Ephemeral|zk.Sequential) // the default is 10,000
	rig.Wants(t, err, zk.ErrThrottled)
	ctx, m, _ = rig.Single(t, zk.Config{MaxEphemerals: 1})
	s, err = m.Session(ctx) // the shared one has no other limit
	must(t, err)
	rig.Create(t, ctx, s, "/1", zk.Ephemeral)
	_, err = s.Create(ctx, "/2", nil, zk.Ephemeral)
	rig.Wants(t, err, zk.ErrThrottled)
}

// The tokens of one lock strictly increase from holder to holder, across
// leaders, snapshots and full restarts (P13).
func TestTokensIncrease(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		newest := zk.Token(0)
		hold := func(i int) {
			t.Helper()
			s := rig.Session(t, ctx, c.Member(i))
			z := rig.Create(t, ctx, s, "/grant", zk.Ephemeral)
			if token := zk.Token(z.Stat.Czxid); token <= newest {
				t.Errorf("token %d after %d, want a greater one", token, newest)
			} else {
				newest = token
			}
			must(t, s.Close())
		}
		for round := range 4 {
			for i := range 3 {
				hold(i)
			}
			l := rig.Leader(t, ctx, c)
			switch round {
			case 0:
				must(t, c.Crash(l))
				hold((l + 1) % 3)
				must(t, c.Restart(ctx, l))
			case 1: // a new leadership begins its zxids at the clock (DM-39)
				time.Sleep(time.Millisecond) // the writes so far may have taken no simulated time
				before := c.Member(l).Applied()
				must(t, c.Member(l).TransferLeadership(ctx, ""))
				s := rig.Session(t, ctx, c.Member((l+1)%3))
				if after := s.LastZxid(); after <= before || int64(after) > time.Now().UnixMicro()+10 {
					t.Errorf("zxid %v before the new leadership, %v after; want a greater one that is not ahead of the clock", before, after)
				}
			case 2:
				c.Isolate(l)
				hold((l + 1) % 3)
				for i := range 3 {
					if i != l {
						must(t, c.Member(i).Compact(ctx))
					}
				}
				c.Heal()
			case 3:
				for i := range 3 {
					must(t, c.Crash(i))
				}
				for i := range 3 {
					must(t, c.Restart(ctx, i))
				}
			}
			for i := range 3 {
				must(t, c.Member(i).Ready(ctx))
				hold(i)
			}
			must(t, c.Quiesce(ctx))
		}
	})
}

// A watch reports every change after its registration once and in order, while
// leaders crash and its member is partitioned. Registration is atomic with the
// read, and no read shows a change before its event is delivered (P14, P15,
// P17).
func TestWatchMissesNothingUnderFaults(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{WatchBuffer: 2000}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		f := (l + 1) % 3
		w, s := rig.Session(t, ctx, c.Member((l+2)%3)), rig.Session(t, ctx, c.Member(f))
		rig.Create(t, ctx, w, "/w", zk.Persistent)
		must(t, c.Quiesce(ctx))
		const count = 400
		stop := make(chan struct{})
		var readers sync.WaitGroup
		// Readers set a watch with each read, which reports what the read
		// missed.
		readers.Go(func() {
			for known := 0; known < count; {
				names, _, changed, err := s.ChildrenW(ctx, "/w")
				if err != nil {
					t.Error(err)
					return
				}
				known = len(names)
				if known == count {
					return
				}
				select {
				case <-changed:
				case <-stop:
					t.Errorf("a reader that watches knows %d of %d", known, count)
					return
				}
			}
		})
		watch, err := s.Watch(ctx, "/w", zk.WatchSubtree)
		must(t, err)
		from := watch.From()
		go func() {
			for i := range count {
				if _, err := w.Create(ctx, fmt.Sprintf("/w/%04d", i), nil, zk.Persistent); err != nil {
					t.Error(err)
				}
				switch i {
				case 100:
					c.Isolate(f)
				case 150:
					time.Sleep(2 * time.Second)
					c.Heal()
				case 250:
					if err := c.Crash(l); err != nil {
						t.Error(err)
					}
				case 350:
					if err := c.Restart(ctx, l); err != nil {
						t.Error(err)
					}
				}
			}
		}()
		last := from
		for i := range count {
			// Whatever a read shows, its events are in the channel.
			names, st, err := s.Children(ctx, "/w")
			must(t, err)
			if len(names) > i && len(watch.Events()) < len(names)-i {
				t.Fatalf("a read shows %d, of which %d were heard and %d wait; want each heard or waiting", len(names), i, len(watch.Events()))
			}
			ev := rig.Next(t, watch.Events())
			if want := fmt.Sprintf("/w/%04d", i); ev.Type != zk.EventCreated || ev.Path != want || ev.Zxid <= last {
				t.Fatalf("event %+v after zxid %v, want %s", ev, last, want)
			}
			last = ev.Zxid
			if st.Pzxid > last && len(names) <= i {
				t.Fatalf("read at %v shows %d, want more than %d", st.Pzxid, len(names), i)
			}
			if _, ok, err := s.Exists(ctx, ev.Path); !ok {
				t.Fatalf("%s was heard of and is not there: %v", ev.Path, err)
			}
		}
		time.Sleep(time.Second)
		close(stop)
		readers.Wait()
		select {
		case ev := <-watch.Events():
			t.Errorf("one event too many: %+v", ev)
		default:
		}
		must(t, c.Quiesce(ctx))
	})
}

// A consumer that does not read blocks neither writers nor other watchers. It
// learns that it missed events, and misses nothing after it reads again (P16).
func TestSlowConsumerBlocksNoOne(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{WatchBuffer: 4}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		f := (rig.Leader(t, ctx, c) + 1) % 3
		s, o := rig.Session(t, ctx, c.Member(f)), rig.Session(t, ctx, c.Member(f))
		rig.Create(t, ctx, s, "/w", zk.Persistent)
		slow, err := s.Watch(ctx, "/w", zk.WatchSubtree)
		must(t, err)
		fast, err := o.Watch(ctx, "/w", zk.WatchSubtree)
		must(t, err)
		heard := make(chan int, 1)
		const count = 100
		go func() {
			n := 0
			for ev := range fast.Events() {
				if ev.Type != zk.EventCreated || ev.Path != fmt.Sprintf("/w/%03d", n) {
					t.Errorf("event %d is %+v, want the creation of /w/%03d", n, ev, n)
				}
				n++
				if n == count {
					heard <- n
					return
				}
			}
		}()
		began := time.Now()
		for i := range count {
			rig.Create(t, ctx, s, fmt.Sprintf("/w/%03d", i), zk.Persistent)
			synctest.Wait() // the fast one has read
		}
		if took := time.Since(began); took > 30*time.Second {
			t.Errorf("%d writes took %v, want at most 30s", count, took)
		}
		<-heard
		// The first few, the marker, and nothing after it.
		n := 0
		for ev := range slow.Events() {
			if ev.Type == zk.EventOverflow {
				break
			}
			if ev.Path != fmt.Sprintf("/w/%03d", n) {
				t.Errorf("event %d is %+v, want the creation of /w/%03d", n, ev, n)
			}
			n++
		}
		if n < 1 || n > 4 || len(slow.Events()) != 0 {
			t.Errorf("%d events before the marker, %d after it; want 1 to 4, and none", n, len(slow.Events()))
		}
		if got := c.Member(f).Stats().WatchOverflows; got != 1 {
			t.Errorf("%d overflows, want 1", got)
		}
		names, _, err := s.Children(ctx, "/w") // reading again covers what was dropped
		must(t, err)
		if len(names) != count {
			t.Errorf("%d children, want %d", len(names), count)
		}
		rig.Create(t, ctx, s, "/w/new", zk.Persistent)
		if ev := rig.Next(t, slow.Events()); ev.Type != zk.EventCreated || ev.Path != "/w/new" {
			t.Errorf("after the drain: %+v, want the creation of /w/new", ev)
		}
	})
}

func TestTxnLateWithoutACallback(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		c.StallDisk(0, time.Second)
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		if _, err := s.TxnLate(short, nil, rig.OpCreate("/late")); !zk.MaybeApplied(err) {
			t.Fatalf("got %v, want an unknown outcome", err)
		}
		time.Sleep(2 * time.Second)
		_, _, err := s.Get(ctx, "/late")
		must(t, err)
	})
}
