// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"fmt"
	"io"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// empty is a raft state machine that does nothing.
type empty struct{}

func (empty) Apply(*raft.Log) any                 { return nil }
func (empty) Snapshot() (raft.FSMSnapshot, error) { return empty{}, nil }
func (empty) Restore(r io.ReadCloser) error       { return r.Close() }
func (empty) Persist(s raft.SnapshotSink) error   { return s.Close() }
func (empty) Release()                            {}

// rawRaft starts n nodes of hashicorp/raft as its documentation does: TCP, a file of raft-boltdb, file snapshots, defaults.
func rawRaft(tb testing.TB, n int) (nodes []*raft.Raft, stop func()) {
	tb.Helper()
	var c raft.Configuration
	var trs []*raft.NetworkTransport
	for i := range n {
		tr, err := raft.NewTCPTransport("127.0.0.1:0", nil, 3, 10*time.Second, io.Discard)
		if err != nil {
			tb.Fatal(err)
		}
		trs = append(trs, tr)
		c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(fmt.Sprint(i)), Address: tr.LocalAddr()})
	}
	var closers []func()
	for i := range n {
		conf := raft.DefaultConfig()
		conf.LocalID = c.Servers[i].ID
		conf.Logger = hclog.NewNullLogger()
		d := tb.TempDir()
		store, err := raftboltdb.NewBoltStore(filepath.Join(d, "raft.db"))
		if err != nil {
			tb.Fatal(err)
		}
		snaps, err := raft.NewFileSnapshotStore(d, 2, io.Discard)
		if err != nil {
			tb.Fatal(err)
		}
		if err := raft.BootstrapCluster(conf, store, store, snaps, trs[i], c); err != nil {
			tb.Fatal(err)
		}
		r, err := raft.NewRaft(conf, empty{}, store, store, snaps, trs[i])
		if err != nil {
			tb.Fatal(err)
		}
		nodes = append(nodes, r)
		closers = append(closers, func() { r.Shutdown().Error(); trs[i].Close(); store.Close() })
	}
	return nodes, func() {
		for _, c := range closers {
			c()
		}
	}
}

// rawLeader waits until one of the nodes leads.
func rawLeader(tb testing.TB, nodes []*raft.Raft) *raft.Raft {
	tb.Helper()
	found := make(chan *raft.Raft, len(nodes))
	quit := make(chan struct{})
	defer close(quit)
	for _, r := range nodes {
		go func() {
			for {
				select {
				case yes := <-r.LeaderCh():
					if yes {
						found <- r
						return
					}
				case <-quit:
					return
				}
			}
		}()
	}
	select {
	case r := <-found:
		return r
	case <-time.After(30 * time.Second):
		tb.Fatal("raft elected no leader in 30 s")
		return nil
	}
}
