// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/transport/memnet"
)

// openAt returns three voters whose logs continue after an index and a term.
func openAt(t *testing.T, index, term uint64) []*zk.Member {
	quiet := slog.New(slog.DiscardHandler)
	var peers []zk.Peer
	var servers raft.Configuration
	var disks []zk.Storage
	for _, id := range []string{"a", "b", "c"} {
		peers = append(peers, zk.Peer{ID: id, Addr: id})
		servers.Servers = append(servers.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
		disks = append(disks, zk.Storage{Stable: raft.NewInmemStore(), Snapshots: raftstore.NewMemory(quiet)})
	}
	start := func() (members []*zk.Member) {
		network := memnet.New(1)
		for i, p := range peers {
			cfg := zk.Config{ID: p.ID, Advertise: p.Addr, Peers: peers, Transport: network.Host(p.ID), Storage: disks[i], Logger: quiet}
			cfg.Dir, cfg.Storage.Log = t.TempDir(), raft.NewInmemStore()
			m, err := zk.Open(t.Context(), cfg)
			must(t, err)
			t.Cleanup(func() { m.Close() })
			members = append(members, m)
		}
		awaitLeader(t, members)
		return members
	}
	young := start()
	var snapshot bytes.Buffer
	_, err := young[0].Backup(t.Context(), &snapshot)
	must(t, err)
	for i, disk := range disks {
		must(t, young[i].Close())
		store, err := raftstore.Open(raftstore.Config{Log: raft.NewInmemStore(), Stable: disk.Stable, Logger: quiet})
		must(t, err)
		must(t, store.SetUint64([]byte("CurrentTerm"), term))
		must(t, store.Close())
		sink, err := disk.Snapshots.Create(raft.SnapshotVersionMax, index, term, servers, 1, nil)
		must(t, err)
		_, err = sink.Write(snapshot.Bytes())
		must(t, err)
		must(t, sink.Close())
	}
	return start()
}

func TestLogIndexesPassTheEndsOfSmallerIntegers(t *testing.T) {
	for _, end := range []uint64{1 << 31, 1 << 32, 1 << 63} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			members := openAt(t, end-20, 1<<31-2)
			for _, m := range members {
				s := rig.Session(t, ctx, m)
				for range 10 {
					rig.Create(t, ctx, s, "/n-", zk.Sequential)
				}
				must(t, m.TransferLeadership(ctx, ""))
				must(t, s.Sync(ctx))
			}
		})
	}
}

// The upper half of a term counts recoveries, so the next term can separate the voters.
func TestLastTermLosesNoWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		members := openAt(t, 100, 1<<32-5)
		l := awaitLeader(t, members)
		for members[l].Stats().Term < 1<<32-1 {
			must(t, members[l].TransferLeadership(ctx, ""))
			l = awaitLeader(t, members)
		}
		m := members[(l+1)%3]
		rig.Create(t, ctx, rig.Session(t, ctx, m), "/kept", zk.Persistent)
		var lost []string
		for _, other := range []*zk.Member{members[l], members[(l+2)%3]} {
			must(t, other.Close())
			lost = append(lost, other.ID())
			time.Sleep(20 * time.Second)
		}
		_, err := m.RecoverQuorum(ctx, zk.QuorumOptions{Lost: lost, MaxTimeout: 10 * time.Second})
		must(t, err)
		rig.DoAll(t, ctx, rig.Session(t, ctx, m), rig.OpSet("/kept"))
	})
}
