// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/util/logging"
)

// These tests check rows of docs/internals/raft.md against hashicorp/raft itself.

// tappedStore is a store in memory that calls tap, if set, before each write.
type tappedStore struct {
	*raft.InmemStore
	tap atomic.Pointer[func(call string)]
}

func (s *tappedStore) onWrite(f func(call string)) { s.tap.Store(&f) }

func (s *tappedStore) before(call string) {
	if f := s.tap.Load(); f != nil {
		(*f)(call)
	}
}

func (s *tappedStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

func (s *tappedStore) StoreLogs(logs []*raft.Log) error {
	s.before("StoreLogs")
	return s.InmemStore.StoreLogs(logs)
}

func (s *tappedStore) DeleteRange(from, to uint64) error {
	s.before("DeleteRange")
	return s.InmemStore.DeleteRange(from, to)
}

func (s *tappedStore) SetUint64(key []byte, v uint64) error {
	s.before(string(key))
	return s.InmemStore.SetUint64(key, v)
}

// tappedTransport lets a test change a request before the Net sends it.
type tappedTransport struct {
	*RaftTransport
	change func(to raft.ServerID, args *raft.AppendEntriesRequest)
}

func (t tappedTransport) AppendEntries(id raft.ServerID, addr raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if t.change != nil && len(args.Entries) > 0 {
		t.change(id, args)
	}
	return t.RaftTransport.AppendEntries(id, addr, args, resp)
}

// tappedRaft is a raft on a Net, with its store.
type tappedRaft struct {
	*raft.Raft
	net   *Net
	store *tappedStore
}

// startTapped starts one of the voters a and b, which reads one entry at a time.
// change may be nil.
func startTapped(t *testing.T, h *hub, id string, change func(raft.ServerID, *raft.AppendEntriesRequest)) *tappedRaft {
	t.Helper()
	r := &tappedRaft{store: &tappedStore{InmemStore: raft.NewInmemStore()}}
	r.net, _ = member(t, h, id, nil)
	conf := raft.DefaultConfig()
	conf.LocalID, conf.Logger, conf.MaxAppendEntries = raft.ServerID(id), hclog.NewNullLogger(), 1
	conf.CommitTimeout = 500 * time.Millisecond
	snapshots, transport := raft.NewInmemSnapshotStore(), tappedTransport{r.net.Raft(), change}
	err := raft.BootstrapCluster(conf, r.store, r.store, snapshots, transport, configuration("a", "b"))
	if err != nil {
		t.Fatal(err)
	}
	if r.Raft, err = raft.NewRaft(conf, &journal{}, r.store, r.store, snapshots, transport); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		r.net.Close()
		if err := r.Shutdown().Error(); err != nil {
			t.Error(err)
		}
	})
	return r
}

// elect makes r the leader, and waits until its log is committed.
func (r *tappedRaft) elect(t *testing.T) {
	t.Helper()
	if err := r.net.TimeoutNow(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	<-r.LeaderCh()
	if err := r.Barrier(0).Error(); err != nil {
		t.Fatal(err)
	}
}

// If the transport cuts an entry from a request, raft does not count it as
// replicated, and sends it again.
func TestRaftCountsOnlyTheEntriesLeftInARequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		var cutting atomic.Bool
		a := startTapped(t, h, "a", func(_ raft.ServerID, args *raft.AppendEntriesRequest) {
			if cutting.Load() {
				args.Entries = args.Entries[:0]
				time.Sleep(10 * time.Millisecond) // raft calls again at once
			}
		})
		b := startTapped(t, h, "b", nil)
		a.elect(t)
		want := a.CommitIndex()

		cutting.Store(true)
		applied := a.Apply([]byte("x"), 0)
		time.Sleep(time.Second)
		if got := a.CommitIndex(); got != want {
			t.Errorf("the commit index is %d, want %d, because only the leader has more", got, want)
		}
		cutting.Store(false)
		if err := applied.Error(); err != nil || b.LastIndex() != want+1 {
			t.Errorf("the follower's log ends at %d: %v, want %d", b.LastIndex(), err, want+1)
		}
	})
}

// If the transport adds an entry to a request, raft does not send it again.
func TestRaftCountsTheEntriesAddedToARequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		var sent []string // the entries that raft itself has put into requests
		var a *tappedRaft
		stored := make(chan struct{})
		a = startTapped(t, h, "a", func(_ raft.ServerID, args *raft.AppendEntriesRequest) {
			own := args.Entries[0]
			if own.Type == raft.LogCommand {
				sent = append(sent, string(own.Data))
			}
			if string(own.Data) == "first" {
				<-stored
				added := new(raft.Log)
				if err := a.store.GetLog(own.Index+1, added); err != nil {
					t.Error(err)
				}
				args.Entries = append(args.Entries, added)
			}
		})
		startTapped(t, h, "b", nil)
		a.elect(t)

		a.Apply([]byte("first"), 0)
		second := a.Apply([]byte("second"), 0)
		synctest.Wait()
		close(stored)
		err := second.Error()
		synctest.Wait()
		if want := []string{"first"}; err != nil || !slices.Equal(sent, want) {
			t.Errorf("raft sent %q: %v, want %q", sent, err, want)
		}
	})
}

// While a follower's raft waits for its disk, the Net answers heartbeats. That
// satisfies the leader's raft, and the follower's does not campaign afterwards.
func TestRaftKeepsItsLeaderWhileAFollowerStores(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, b := startTapped(t, h, "a", nil), startTapped(t, h, "b", nil)
		a.elect(t)
		changes := make(chan raft.Observation, 16)
		observer := raft.NewObserver(changes, false, func(o *raft.Observation) bool {
			_, ok := o.Data.(raft.RaftState)
			return ok
		})
		a.RegisterObserver(observer)
		b.RegisterObserver(observer)

		b.store.onWrite(func(string) { time.Sleep(4 * time.Second) })
		err := a.Apply([]byte("x"), 0).Error()
		time.Sleep(5 * time.Second)
		if err != nil || len(changes) > 0 {
			t.Errorf("the write returns %v after %d changes of role, want success and none", err, len(changes))
		}
	})
}

// Raft has the next heartbeat ready within a fifth of its timeout, so AwaitHeartbeat sets the pace.
func TestRaftIsNeverSilentForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, b := startTapped(t, h, "a", nil), startTapped(t, h, "b", nil)
		a.elect(t)
		for range 1000 {
			time.Sleep(5 * time.Millisecond)
			if got, want := time.Since(b.net.LeaderHeard()), 200*time.Millisecond; got > want {
				t.Fatalf("the leader is silent for %v, want at most %v", got, want)
			}
		}
	})
}

// Raft would count an error with the text "unexpected command" as a granted
// pre-vote, and begin a new term.
func TestRaftCountsNoErrorAsAPreVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		var asked atomic.Int32
		member(t, h, "b", func(c *Config) {
			c.AdmitRaft = func(Identity, any) error {
				asked.Add(1)
				return errors.New("unexpected command")
			}
		})
		a := startTapped(t, h, "a", nil)
		time.Sleep(10 * time.Second)
		if term := a.CurrentTerm(); term != 1 || asked.Load() == 0 {
			t.Errorf("the term is %d after %d requests, want 1 after some", term, asked.Load())
		}
	})
}

// Raft responds to a snapshot whose connection has broken. Until then no other request
// would reach it.
func TestRaftRespondsToABrokenSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, _ := member(t, h, "a", nil)
		b := startTapped(t, h, "b", nil)
		snapshot := snapshotOf(7, 4, 100)
		err := a.Raft().InstallSnapshot("b", "b", snapshot, new(raft.InstallSnapshotResponse), strings.NewReader("a part"))
		if err == nil {
			t.Fatal("sending a part of a snapshot succeeds, want an error")
		}
		synctest.Wait()
		if b.net.Installing() || b.LastIndex() != 1 || b.CurrentTerm() != snapshot.Term {
			t.Errorf("installing: %t, the log ends at %d in term %d, want false, 1 and %d",
				b.net.Installing(), b.LastIndex(), b.CurrentTerm(), snapshot.Term)
		}
	})
}

// Raft stores a new term before it touches the log in that term, also when it
// bootstraps.
func TestRaftStoresATermBeforeItsEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var calls []string
		record := func(call string) {
			mu.Lock()
			defer mu.Unlock()
			calls = append(calls, call)
		}
		check := func(what string, err error, want ...string) {
			t.Helper()
			mu.Lock()
			defer mu.Unlock()
			if err != nil || !slices.Equal(calls, want) {
				t.Errorf("%s calls %q: %v, want %q", what, calls, err, want)
			}
			calls = nil
		}
		b := startTapped(t, newHub(), "b", nil)

		empty, conf := &tappedStore{InmemStore: raft.NewInmemStore()}, raft.DefaultConfig()
		empty.onWrite(record)
		conf.LocalID = "b"
		err := raft.BootstrapCluster(conf, empty, empty, raft.NewInmemSnapshotStore(), b.net.Raft(), configuration("a", "b"))
		check("a bootstrap", err, "CurrentTerm", "StoreLogs")

		b.store.onWrite(record)
		err = b.net.Extend(t.Context(), nil, 2, 1, &raft.Log{Index: 2, Term: 2})
		check("an entry of a new term", err, "CurrentTerm", "StoreLogs")
		err = b.net.Extend(t.Context(), nil, 3, 1, &raft.Log{Index: 2, Term: 3})
		check("an entry that replaces it", err, "CurrentTerm", "DeleteRange", "StoreLogs")
	})
}

// Raft reports a peer that is down as an error, and only to the logger that it was
// given. That logger makes it a debug record.
func TestRaftLogsOnlyDebugRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		n, _ := member(t, newHub(), "a", nil)
		conf, store := raft.DefaultConfig(), raft.NewInmemStore()
		conf.LocalID = "a"
		conf.Logger = logging.ForRaft(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug})))
		r, err := raft.NewRaft(conf, &journal{}, store, store, raft.NewInmemSnapshotStore(), n.Raft())
		if err != nil {
			t.Fatal(err)
		}
		err = r.BootstrapCluster(configuration("a", "b")).Error()
		time.Sleep(5 * time.Second)
		if err := errors.Join(err, r.Shutdown().Error()); err != nil {
			t.Fatal(err)
		}
		got := log.String()
		if !strings.Contains(got, "failed to make requestVote RPC") || strings.Count(got, "level=DEBUG") != strings.Count(got, "\n") {
			t.Errorf("the log has\n%s\nwant a failed request for a vote, and only debug records", got)
		}
	})
}

// The Net encodes raft's messages field by field, so it would drop a new one.
// Members of other releases reject a snapshot of a new version.
func TestRaftHasOnlyTheFieldsAndVersionsThatWeKnow(t *testing.T) {
	for message, want := range map[any]string{
		new(raft.RPCHeader):               "ProtocolVersion ID Addr",
		new(raft.Log):                     "Index Term Type Data Extensions AppendedAt",
		new(raft.AppendEntriesRequest):    "RPCHeader Term Leader PrevLogEntry PrevLogTerm Entries LeaderCommitIndex",
		new(raft.AppendEntriesResponse):   "RPCHeader Term LastLog Success NoRetryBackoff",
		new(raft.RequestVoteRequest):      "RPCHeader Term Candidate LastLogIndex LastLogTerm LeadershipTransfer",
		new(raft.RequestVoteResponse):     "RPCHeader Term Peers Granted",
		new(raft.RequestPreVoteRequest):   "RPCHeader Term LastLogIndex LastLogTerm",
		new(raft.RequestPreVoteResponse):  "RPCHeader Term Granted",
		new(raft.InstallSnapshotRequest):  "RPCHeader SnapshotVersion Term Leader LastLogIndex LastLogTerm Peers Configuration ConfigurationIndex Size",
		new(raft.InstallSnapshotResponse): "RPCHeader Term Success",
		new(raft.TimeoutNowRequest):       "RPCHeader",
		new(raft.TimeoutNowResponse):      "RPCHeader",
	} {
		var fields []string
		for f := range reflect.TypeOf(message).Elem().Fields() {
			fields = append(fields, f.Name)
		}
		if got := strings.Join(fields, " "); got != want {
			t.Errorf("%T has the fields %s, want %s", message, got, want)
		}
	}
	if got, want := fmt.Sprint(raft.ProtocolVersionMax, raft.SnapshotVersionMax), "3 1"; got != want {
		t.Errorf("raft's versions of the protocol and of snapshots are %s, want %s", got, want)
	}
}
