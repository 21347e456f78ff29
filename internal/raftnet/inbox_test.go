// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// While raft is busy with a leader's request, the Net answers that leader's
// heartbeats in that term, and no others. It stops after the store's time
// limit, and when the store has failed.
func TestBusyRaftsHeartbeatsAreAnswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		var stalled atomic.Bool
		b, _ := member(t, h, "b", func(c *Config) { c.Stalled = stalled.Load })
		a, _ := member(t, h, "a", nil)
		c, _ := member(t, h, "c", nil)
		beats := func(from *Net, id string, term uint64) bool {
			t.Helper()
			began := time.Now()
			args := heartbeat(id)
			args.Term = term
			var resp raft.AppendEntriesResponse
			err := from.Raft().AppendEntries("b", "b", args, &resp)
			if took := time.Since(began); err == nil && (took > heartbeatTimeout || !resp.Success || resp.Term != term) {
				t.Errorf("a heartbeat took %v: %+v, want success in term %d within %v", took, resp, term, heartbeatTimeout)
			}
			synctest.Wait() // until the other end has noticed that the caller has left
			return err == nil
		}
		busy := func(send func() error) (raft.RPC, *sync.WaitGroup) {
			var sent sync.WaitGroup
			sent.Go(func() { send() })
			return <-b.Raft().Consumer(), &sent
		}

		rpc, sent := busy(func() error {
			args := &raft.AppendEntriesRequest{RPCHeader: header("a"), Term: 5, Entries: []*raft.Log{{Index: 1, Term: 5}}}
			return a.Raft().AppendEntries("b", "b", args, new(raft.AppendEntriesResponse))
		})
		if !beats(a, "a", 5) {
			t.Error("the leader waits for the disk")
		}
		if beats(a, "a", 6) || beats(c, "c", 5) {
			t.Error("the Net answers another leadership")
		}
		stalled.Store(true)
		if beats(a, "a", 5) {
			t.Error("the Net answers although the store has failed")
		}
		stalled.Store(false)
		sent.Wait()
		if beats(a, "a", 5) {
			t.Error("the Net keeps answering for ever")
		}
		rpc.Respond(&raft.AppendEntriesResponse{Term: 5, Success: true}, nil)

		rpc, sent = busy(func() error {
			return a.Raft().RequestVote("b", "b", vote("a"), new(raft.RequestVoteResponse))
		})
		if beats(a, "a", 2) {
			t.Error("the Net answers while raft handles an election")
		}
		rpc.Respond(&raft.RequestVoteResponse{}, nil)
		sent.Wait()

		rpc, sent = busy(func() error {
			return a.Raft().InstallSnapshot("b", "b", snapshotOf(3, 5, 3), new(raft.InstallSnapshotResponse), strings.NewReader("abc"))
		})
		lacks(rpc)
		rpc = <-b.Raft().Consumer()
		time.Sleep(time.Minute) // it may take any time
		if !beats(a, "a", 5) {
			t.Error("the leader waits for a snapshot")
		}
		io.Copy(io.Discard, rpc.Reader)
		rpc.Respond(&raft.InstallSnapshotResponse{Term: 5}, nil)
		sent.Wait()
	})
}

// snapshotOf returns a request of member a in term 5.
func snapshotOf(index, term uint64, size int64) *raft.InstallSnapshotRequest {
	return &raft.InstallSnapshotRequest{
		RPCHeader: header("a"), SnapshotVersion: 1, Term: 5, LastLogIndex: index, LastLogTerm: term,
		Configuration: raft.EncodeConfiguration(configuration("a", "b", "c")), ConfigurationIndex: 1, Size: size,
	}
}

// A snapshot is not sent if raft has it already. It does not replace a newer
// state, and is refused from a deposed leader.
func TestUnneededSnapshotIsNotInstalled(t *testing.T) {
	for name, c := range map[string]struct {
		answer  *raft.AppendEntriesResponse
		applied uint64
		want    raft.InstallSnapshotResponse
		err     string
	}{
		"raft has it":       {&raft.AppendEntriesResponse{Term: 5, Success: true}, 0, raft.InstallSnapshotResponse{Term: 5, Success: true}, ""},
		"a newer term":      {&raft.AppendEntriesResponse{Term: 6}, 0, raft.InstallSnapshotResponse{Term: 6}, ""},
		"it is older":       {&raft.AppendEntriesResponse{Term: 5}, 7, raft.InstallSnapshotResponse{}, "7 are applied"},
		"raft has an error": {nil, 0, raft.InstallSnapshotResponse{}, "no answer"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHub()
				a, _ := member(t, h, "a", nil)
				b, _ := member(t, h, "b", func(cfg *Config) { cfg.Applied = func() uint64 { return c.applied } })
				consume(t, b, func(rpc raft.RPC) {
					cmd, ok := rpc.Command.(*raft.AppendEntriesRequest)
					if !ok || cmd.Term != 5 || cmd.PrevLogEntry != 7 || cmd.PrevLogTerm != 4 || len(cmd.Entries) > 0 {
						t.Errorf("raft was asked %+v; want an append without entries in term 5, after entry 7 of term 4", rpc.Command)
					}
					if c.answer == nil {
						rpc.Respond(nil, errors.New("no answer"))
					} else {
						rpc.Respond(c.answer, nil)
					}
				})
				data := strings.NewReader("abc")
				var resp raft.InstallSnapshotResponse
				err := a.Raft().InstallSnapshot("b", "b", snapshotOf(7, 4, 3), &resp, data)
				if c.err == "" && err != nil || c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err)) {
					t.Error(err)
				}
				if resp.Term != c.want.Term || resp.Success != c.want.Success || data.Len() != 3 {
					t.Errorf("%+v, %d bytes left; want %+v and 3", resp, data.Len(), c.want)
				}
			})
		})
	}
}

// slowRaft is a raft that lacks the snapshot, and takes that long for every 4
// KiB of it.
func slowRaft(t *testing.T, size int, each time.Duration) func(raft.RPC) {
	return func(rpc raft.RPC) {
		if lacks(rpc) {
			return
		}
		p := make([]byte, 4<<10)
		for got := 0; got < size; got += len(p) {
			time.Sleep(each)
			if _, err := io.ReadFull(rpc.Reader, p); err != nil {
				t.Errorf("after %d bytes: %v", got, err)
				break
			}
		}
		rpc.Respond(&raft.InstallSnapshotResponse{Term: 5, Success: true}, nil)
	}
}

// A snapshot arrives at the first attempt, however slow a working disk is.
func TestSnapshotReachesSlowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 256 << 10
		h := newHub()
		a, _ := member(t, h, "a", nil)
		b, _ := member(t, h, "b", nil)
		consume(t, b, slowRaft(t, size, 4900*time.Millisecond))
		var resp raft.InstallSnapshotResponse
		if err := a.Raft().InstallSnapshot("b", "b", snapshotOf(7, 4, size), &resp, bytes.NewReader(make([]byte, size))); err != nil || !resp.Success {
			t.Errorf("got %v, %v, want success", resp, err)
		}
	})
}

// Raft takes no requests while it reads a snapshot. So a stalled snapshot is
// abandoned soon if the others elect a leader or have one.
func TestStalledSnapshotYieldsToNewerTerm(t *testing.T) {
	asks := func(term uint64, election bool) func(*Net) error {
		return func(c *Net) error {
			if election {
				v := vote("c")
				v.Term = term
				return c.Raft().RequestVote("b", "b", v, new(raft.RequestVoteResponse))
			}
			beat := heartbeat("c")
			beat.Term = term
			return c.Raft().AppendEntries("b", "b", beat, new(raft.AppendEntriesResponse))
		}
	}
	for name, c := range map[string]struct {
		ask  func(*Net) error
		want time.Duration
	}{
		"no other member calls":  {func(*Net) error { return nil }, stallTimeout},
		"a vote in its own term": {asks(5, true), stallTimeout},
		"a vote in a newer term": {asks(6, true), outdatedTimeout},
		"a newer leader":         {asks(6, false), outdatedTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHub()
				a, _ := member(t, h, "a", nil)
				b, _ := member(t, h, "b", nil)
				other, _ := member(t, h, "c", nil)
				reads, gaveUp := make(chan struct{}), make(chan time.Duration, 1)
				consume(t, b, func(rpc raft.RPC) {
					if _, ok := rpc.Command.(*raft.InstallSnapshotRequest); !ok {
						if !lacks(rpc) {
							rpc.Respond(nil, errors.New("no matter"))
						}
						return
					}
					close(reads)
					began := time.Now()
					_, err := io.Copy(io.Discard, rpc.Reader)
					gaveUp <- time.Since(began)
					rpc.Respond(&raft.InstallSnapshotResponse{Term: 5}, err)
				})
				data, feed := io.Pipe()
				var sent sync.WaitGroup
				sent.Go(func() {
					if err := a.Raft().InstallSnapshot("b", "b", snapshotOf(7, 4, 3), new(raft.InstallSnapshotResponse), data); err == nil {
						t.Error("the snapshot has arrived, want an error")
					}
				})
				<-reads
				synctest.Wait() // until the Net has noted what raft does: a real leader would ask again
				sent.Go(func() { c.ask(other) })
				if took := <-gaveUp; took < c.want || took > c.want+heartbeatTimeout {
					t.Errorf("raft waited %v for the rest, want %v", took, c.want)
				}
				feed.Close()
				sent.Wait()
			})
		})
	}
}

// While the Net is closing, a request may still reach raft after the Net has
// stopped waiting for the response to the previous one.
func TestLateResponseIsNotTakenForTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		closed, cancel := context.WithCancel(t.Context())
		cancel()
		in := newInbox(closed, Config{}, nil)
		go in.appendOwn(t.Context(), raftRequest{}, &raft.AppendEntriesRequest{})
		first := <-in.consumer
		synctest.Wait()
		first.Respond(&raft.AppendEntriesResponse{Success: true}, nil)

		want := &raft.AppendEntriesResponse{}
		go func() {
			second := <-in.consumer
			second.Respond(want, nil)
		}()
		if got, err := in.deliver(t.Context(), raftRequest{}, &raft.AppendEntriesRequest{}); got.Response != want {
			t.Errorf("got %+v, %v; want the second response", got.Response, err)
		}
	})
}
