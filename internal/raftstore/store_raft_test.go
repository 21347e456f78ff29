// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/test/testsize"
)

// These tests run hashicorp/raft itself on a store that fails.

// machine is a state machine that lists what it was given.
type machine struct {
	mu   sync.Mutex
	list []string
}

func (m *machine) Apply(l *raft.Log) any {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.list = append(m.list, string(l.Data))
	return nil
}

func (m *machine) Snapshot() (raft.FSMSnapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return frozen(slices.Clone(m.list)), nil
}

func (m *machine) Restore(r io.ReadCloser) error {
	b, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.list = nil
	for line := range strings.Lines(string(b)) {
		m.list = append(m.list, strings.TrimSuffix(line, "\n"))
	}
	return nil
}

type frozen []string

func (f frozen) Persist(k raft.SnapshotSink) error {
	for _, line := range f {
		if _, err := io.WriteString(k, line+"\n"); err != nil {
			return errors.Join(err, k.Cancel())
		}
	}
	return k.Close()
}

func (frozen) Release() {}

// network is the transport of a node. It does not pipeline, and asks the stores
// when a response may be sent and counted.
type network struct {
	*raft.InmemTransport
	node *node
}

func (n network) AppendEntries(id raft.ServerID, at raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	err := n.InmemTransport.AppendEntries(id, at, args, resp)
	if l := len(args.Entries); err == nil && resp.Success && l > 0 {
		return n.node.store.Stored(id, args.Term, args.Entries[l-1].Index)
	}
	return err
}

// Consumer makes raft's responses wait for the disk.
func (n network) Consumer() <-chan raft.RPC {
	to, quit := make(chan raft.RPC), n.node.quit
	go func() {
		for {
			select {
			case rpc := <-n.InmemTransport.Consumer():
				if a, ok := rpc.Command.(*raft.AppendEntriesRequest); ok {
					rpc.RespChan = n.node.whenFlushed(a.PrevLogEntry+uint64(len(a.Entries)), rpc.RespChan)
				}
				select {
				case to <- rpc:
					continue
				case <-quit:
				}
			case <-quit:
			}
			return
		}
	}()
	return to
}

// whenFlushed returns the channel for raft's response to a leader. The response
// is passed on once the disk has the log up to index.
func (n *node) whenFlushed(index uint64, to chan<- raft.RPCResponse) chan<- raft.RPCResponse {
	from := make(chan raft.RPCResponse, 1)
	go func() {
		select {
		case r := <-from:
			if r.Response.(*raft.AppendEntriesResponse).Success {
				r.Error = n.store.Flushed(index)
			}
			to <- r
		case <-n.quit:
		}
	}()
	return from
}

func (network) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// node is a member that runs only raft.
type node struct {
	disk  *disk
	log   raft.LogStore // the disk, unless there is another one
	arm   func()        // called when the store is open and raft is not
	files *Files
	told  *failures
	store *Store
	fsm   *machine
	raft  *raft.Raft
	quit  chan struct{} // closed by stop
}

func newNode() *node { return &node{disk: newDisk(), files: NewMemory(quiet)} }

func (n *node) start(peers []string, id string, tr raft.Transport) error {
	n.told, n.fsm, n.raft, n.quit = &failures{}, &machine{}, nil, make(chan struct{})
	var err error
	log := n.log
	if log == nil {
		log = n.disk
	}
	if n.store, err = Open(Config{Log: log, Stable: n.disk, Fail: n.told.note, CacheBytes: -1}); err != nil {
		return err
	}
	snaps, err := n.store.GuardSnapshots(n.files)
	if err != nil {
		return err
	}
	if n.arm != nil {
		n.arm()
	}
	c := raft.DefaultConfig()
	c.LocalID, c.Logger, c.TrailingLogs = raft.ServerID(id), hclog.NewNullLogger(), 3
	return n.store.Guard(func() error {
		var members raft.Configuration
		for _, p := range peers {
			members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(p), Address: raft.ServerAddress(p)})
		}
		if err := raft.BootstrapCluster(c, n.store, n.store, snaps, tr, members); err != nil && err != raft.ErrCantBootstrap {
			return err
		}
		n.raft, err = raft.NewRaft(c, n.fsm, n.store, n.store, snaps, tr)
		if err == nil {
			n.store.Lead(c.LocalID, n.raft)
		}
		return err
	})
}

// stop ends raft, if it runs, within the time that a hanging call may take, and the store.
func (n *node) stop(t *testing.T) {
	t.Helper()
	began := time.Now()
	if n.raft != nil {
		n.store.BeginClose()
		if err := n.raft.Shutdown().Error(); err != nil {
			t.Error(err)
		}
	}
	if took := time.Since(began); took > 2*defaultStall {
		t.Errorf("shutdown took %v, want at most %v", took, 2*defaultStall)
	}
	close(n.quit)
	if n.store != nil {
		n.store.Close()
	}
}

// alone is a node that is its whole ensemble.
func alone(t *testing.T, n *node) error {
	_, tr := raft.NewInmemTransport("a")
	t.Cleanup(func() { tr.Close() })
	return n.start([]string{"a"}, "a", network{tr, n})
}

// work applies entries and takes a snapshot, until something fails. It returns
// what was acknowledged.
func (n *node) work(name string) (confirmed []string, err error) {
	for n.raft.State() != raft.Leader && !n.store.Failed() {
		time.Sleep(time.Second) // in a bubble
	}
	for i := range 6 {
		data := fmt.Sprint(name, " ", i)
		if err := n.raft.Apply([]byte(data), time.Minute).Error(); err != nil {
			return confirmed, err
		}
		confirmed = append(confirmed, data)
		if i == 3 {
			if err := n.raft.Snapshot().Error(); err != nil {
				return confirmed, err
			}
		}
	}
	return confirmed, nil
}

// Whichever call of the store fails, and in whatever way, raft ends without a
// panic. Every caller gets a result, Shutdown returns, and acknowledged entries
// are there at the next start (P19, P22, D16).
func TestRaftOverFailingStore(t *testing.T) {
	faults := []fault{failsBefore, failsAfter, failsHalf, panics, exits, hangs}
	for round := range 2 { // a new store, and one that has a log and a snapshot
		for n, more := 0, true; more; n++ {
			more = false
			for _, f := range faults {
				synctest.Test(t, func(t *testing.T) {
					node := newNode()
					var confirmed []string
					for i := range round {
						if err := alone(t, node); err != nil {
							t.Fatal(err)
						}
						done, err := node.work(fmt.Sprint("before ", i))
						if err != nil {
							t.Fatal(err)
						}
						confirmed = append(confirmed, done...)
						node.stop(t)
					}
					if f == hangs { // opening a store may be slow
						node.arm = func() { node.disk.failAt(n, f) }
					} else {
						node.disk.failAt(n, f)
					}
					err := alone(t, node)
					if err == nil {
						var done []string
						done, err = node.work("now")
						confirmed = append(confirmed, done...)
					}
					node.stop(t)
					reached := len(node.disk.log()) > n
					more = more || reached
					if failed := err != nil || len(node.told.errs) > 0; failed != reached {
						t.Errorf("call %d %v: reached %v, %v, Fail got %v; want a failure exactly if it was reached", n, f, reached, err, node.told.errs)
					}
					if f == hangs {
						close(node.disk.wake)
						synctest.Wait() // the lock is held as long
					}
					node.arm = nil
					node.disk.failAt(-1, fine)
					if err := alone(t, node); err != nil {
						t.Fatalf("call %d %v: the next start: %v", n, f, err)
					}
					after, err := node.work("after")
					if err != nil {
						t.Fatal(err)
					}
					for _, want := range append(confirmed, after...) {
						if !slices.Contains(node.fsm.list, want) {
							t.Errorf("call %d %v: %q is lost", n, f, want)
						}
					}
					node.stop(t)
				})
			}
		}
	}
}

// The same for every step of writing snapshots, and for all that a crash there may leave.
func TestRaftOverFailingSnapshots(t *testing.T) {
	for n, more := 0, true; more; n++ {
		synctest.Test(t, func(t *testing.T) {
			before := newNode()
			folder := newPlatter(1 << 30)
			var err error
			if before.files, err = openFiles(folder, quiet); err != nil {
				t.Fatal(err)
			}
			if err := alone(t, before); err != nil {
				t.Fatal(err)
			}
			confirmed, err := before.work("before")
			if err != nil {
				t.Fatal(err)
			}
			folder.failAt = len(folder.ops) + n
			done, err := before.work("now")
			confirmed = append(confirmed, done...)
			before.stop(t)
			more = len(folder.ops) > folder.failAt
			if more {
				if !errors.Is(before.told.only(t), errDisk) || err == nil {
					t.Errorf("step %d: %v, Fail got %v; want an error, and errDisk for Fail", n, err, before.told.errs)
				}
			} else if err != nil {
				t.Errorf("step %d: %v", n, err)
			}
			for found := range folder.crashed {
				after := &node{disk: before.disk}
				if after.files, err = openFiles(found, quiet); err != nil {
					t.Fatal(err)
				}
				if err := alone(t, after); err != nil {
					t.Fatalf("step %d, %s: %v", n, folder.ops[len(folder.ops)-1], err)
				}
				<-after.raft.LeaderCh()
				if err := after.raft.Barrier(0).Error(); err != nil {
					t.Fatal(err)
				}
				for _, want := range confirmed {
					if !slices.Contains(after.fsm.list, want) {
						t.Errorf("step %d, %s: %q is lost", n, folder.ops[len(folder.ops)-1], want)
					}
				}
				after.stop(t)
			}
		})
	}
}

// A leader or follower whose store fails stops. The others continue without it,
// and nothing hangs.
func TestEnsembleOverFailingStore(t *testing.T) {
	testsize.SkipByDefault(t, "it opens a store for each of many faults")
	ids := []string{"a", "b", "c"}
	for _, leads := range []bool{true, false} {
		for _, f := range []fault{failsBefore, hangs} {
			for _, op := range []string{"StoreLogs", "GetLog", "Set", "Get"} {
				synctest.Test(t, func(t *testing.T) {
					var trs []*raft.InmemTransport
					nodes := make([]*node, len(ids))
					for i, id := range ids {
						_, tr := raft.NewInmemTransport(raft.ServerAddress(id))
						for _, other := range trs {
							tr.Connect(other.LocalAddr(), other)
							other.Connect(tr.LocalAddr(), tr)
						}
						trs = append(trs, tr)
						nodes[i] = newNode()
						if err := nodes[i].start(ids, id, network{tr, nodes[i]}); err != nil {
							t.Fatal(err)
						}
					}
					leader := func(among []*node) *node {
						for {
							for _, n := range among {
								if n.raft.State() == raft.Leader && n.raft.VerifyLeader().Error() == nil {
									return n
								}
							}
							time.Sleep(100 * time.Millisecond)
						}
					}
					first := leader(nodes)
					if err := first.raft.Apply([]byte("one"), 0).Error(); err != nil {
						t.Fatal(err)
					}
					victim := first
					if !leads {
						victim = nodes[(slices.Index(nodes, first)+1)%3]
					}
					var reached atomic.Bool
					victim.disk.mu.Lock()
					victim.disk.plan = func(_ int, o string) fault {
						if o != op {
							return fine
						}
						reached.Store(true)
						return f
					}
					victim.disk.mu.Unlock()
					others := slices.DeleteFunc(slices.Clone(nodes), func(n *node) bool { return n == victim })
					// One try may miss the call: the store reads an entry from memory until it is flushed, and a
					// voter that has already heard the winner of an election casts no vote.
					var calls sync.WaitGroup
					for try := 0; !reached.Load(); try++ {
						if try == 100 {
							t.Fatalf("the disk got %v, want a call of %s", victim.disk.log(), op)
						}
						now := leader(nodes)
						calls.Go(func() { now.raft.Apply([]byte("two"), time.Minute).Error() })
						if op == "Set" || op == "Get" { // it takes an election
							next := ids[slices.IndexFunc(nodes, func(n *node) bool { return n != now && n != victim })]
							now.raft.LeadershipTransferToServer(raft.ServerID(next), raft.ServerAddress(next)).Error()
						}
						time.Sleep(time.Second) // in a bubble
					}
					<-victim.store.dead
					trs[slices.Index(nodes, victim)].DisconnectAll()
					last := leader(others)
					if last.raft.Apply([]byte("three"), 0).Error() != nil {
						t.Error("the others make no progress")
					}
					for _, n := range nodes {
						n.stop(t)
					}
					calls.Wait()
					if f == hangs {
						close(victim.disk.wake)
					}
					for _, n := range others {
						n.told.none(t)
					}
					if !slices.Contains(last.fsm.list, "one") {
						t.Errorf("an acknowledged entry is lost: %v", last.fsm.list)
					}
				})
			}
		}
	}
}
