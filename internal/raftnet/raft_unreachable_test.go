// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"bytes"
	"errors"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/test/testsize"
)

// Raft backs off after each failure. So a request to an unreachable member
// fails only once, when the member is back. Heartbeats fail at once, and
// nothing waits once leadership or the Net has ended.
func TestReplicationFailsOncePerOutage(t *testing.T) {
	entries := func() *raft.AppendEntriesRequest {
		a := heartbeat("a")
		a.Term, a.PrevLogEntry, a.PrevLogTerm = 5, 3, 5
		return a
	}
	send := map[string]func(*RaftTransport) error{
		"entries": func(r *RaftTransport) error {
			return r.AppendEntries("b", "b", entries(), new(raft.AppendEntriesResponse))
		},
		"first entry": func(r *RaftTransport) error {
			a := heartbeat("a")
			a.Term, a.Entries = 5, []*raft.Log{{Index: 1, Term: 5}}
			return r.AppendEntries("b", "b", a, new(raft.AppendEntriesResponse))
		},
		"snapshot": func(r *RaftTransport) error {
			s := &raft.InstallSnapshotRequest{RPCHeader: header("a"), SnapshotVersion: 1, Term: 5, LastLogIndex: 3, LastLogTerm: 5}
			return r.InstallSnapshot("b", "b", s, new(raft.InstallSnapshotResponse), new(bytes.Reader))
		},
	}
	for name, send := range send {
		ends := map[string]func(t *testing.T, h *hub, a *Net, leads *atomic.Bool){
			"member is back": func(t *testing.T, h *hub, _ *Net, _ *atomic.Bool) { member(t, h, "b", nil) },
			"deposed":        func(_ *testing.T, _ *hub, _ *Net, leads *atomic.Bool) { leads.Store(false) },
			"closed":         func(_ *testing.T, _ *hub, a *Net, _ *atomic.Bool) { a.Close() },
		}
		for what, end := range ends {
			t.Run(name+", "+what, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					h := newHub()
					var leads atomic.Bool
					leads.Store(true)
					a, _ := member(t, h, "a", func(c *Config) {
						c.Leads = func(id string, term uint64) bool { return id == "b" && term == 5 && leads.Load() }
					})
					done := make(chan error, 1)
					go func() { done <- send(a.Raft()) }()
					time.Sleep(testsize.Pick(time.Minute, 10*time.Minute)) // longer than every timeout
					select {
					case err := <-done:
						t.Fatalf("did not wait: %v", err)
					default:
					}
					began := time.Now()
					if err := a.Raft().AppendEntries("b", "b", heartbeat("a"), new(raft.AppendEntriesResponse)); !errors.Is(err, syscall.ECONNREFUSED) {
						t.Errorf("heartbeat: %v, want ECONNREFUSED", err)
					}
					if took := time.Since(began); took > 0 {
						t.Errorf("the heartbeat took %v, want 0", took)
					}
					end(t, h, a, &leads)
					if err := <-done; err == nil {
						t.Error("a request from before the outage is reported as delivered")
					}
					if took := time.Since(began); took > redialEvery {
						t.Errorf("returned after %v, want at most %v", took, redialEvery)
					}
				})
			})
		}
	}
}

// A stranger at a member's address does not end the outage, or raft would back off.
func TestStrangerDoesNotEndAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, _ := member(t, h, "a", func(c *Config) { c.Leads = func(string, uint64) bool { return true } })
		stranger, _ := member(t, h, "b", announce(func(id *Identity) { id.Cluster = "another" }))
		request := heartbeat("a")
		request.Term, request.PrevLogEntry, request.PrevLogTerm = 5, 3, 5
		done := make(chan error, 1)
		go func() { done <- a.Raft().AppendEntries("b", "b", request, new(raft.AppendEntriesResponse)) }()
		time.Sleep(time.Minute)
		if len(done) > 0 {
			t.Fatalf("did not wait: %v", <-done)
		}
		stranger.Close()
		member(t, h, "b", nil)
		time.Sleep(redialAfterRejection)
		synctest.Wait()
		if len(done) == 0 {
			t.Error("still waits although the member is back")
		}
	})
}

// However long a member was away, it catches up a moment after it is back.
func TestClusterCatchesUpAfterLongAbsence(t *testing.T) {
	testsize.SkipByDefault(t, "it writes much")
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, true, nil)
		c.apply("before")
		c.wait(1)
		lead := c.leader()
		away := c.all[slices.IndexFunc(c.all, func(v *voter) bool { return v != lead })]
		c.stop(away)
		all := c.all
		c.all = slices.DeleteFunc(slices.Clone(all), func(v *voter) bool { return v == away })
		for range 10 {
			time.Sleep(time.Minute)
			c.apply("meanwhile")
		}
		c.start(away)
		c.all = all
		start := time.Now()
		c.wait(11)
		if took := time.Since(start); took > time.Second {
			t.Errorf("caught up after %v, want at most 1s", took)
		}
	})
}

// Installing is true from when raft takes a snapshot until it responds, even if
// the connection breaks meanwhile.
func TestInstallingLastsUntilRaftResponds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, port := member(t, h, "a", nil)
		b, _ := member(t, h, "b", nil)
		s := &raft.InstallSnapshotRequest{
			RPCHeader: header("a"), SnapshotVersion: 1, Term: 5, LastLogIndex: 3, LastLogTerm: 5,
			Configuration: raft.EncodeConfiguration(configuration("a", "b")), ConfigurationIndex: 1, Size: 3,
		}
		failed := make(chan error, 1)
		go func() {
			failed <- a.Raft().InstallSnapshot("b", "b", s, new(raft.InstallSnapshotResponse), bytes.NewReader([]byte("abc")))
		}()
		if b.Installing() {
			t.Error("installs before it was sent anything")
		}
		lacks(<-b.Raft().Consumer())
		rpc := <-b.Raft().Consumer()
		synctest.Wait()
		if !b.Installing() {
			t.Error("not installing while raft reads the snapshot")
		}
		if id, incarnation, term := b.Leader(); id != "a" || incarnation != 1 || term != 5 {
			t.Errorf("led by %q of incarnation %d in term %d; want a, 1 and 5", id, incarnation, term)
		}
		port.reset()
		if err := <-failed; err == nil {
			t.Error("the snapshot is said to be installed")
		}
		time.Sleep(time.Minute)
		if !b.Installing() {
			t.Error("does not install although raft has not answered")
		}
		rpc.Respond(&raft.InstallSnapshotResponse{Term: 5, Success: true}, nil)
		rpc = <-b.Raft().Consumer()
		if !b.Installing() {
			t.Error("does not install although raft does not know yet where its log ends")
		}
		lacks(rpc)
		synctest.Wait()
		if b.Installing() {
			t.Error("installs although raft has answered")
		}
	})
}
