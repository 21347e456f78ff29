// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/adler32"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk/cmd/zkctl/internal/zoocfg"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

// writeSnapshot stores a snapshot with /invoice, whose version is its number. With
// a timeout, a session holds /lock.
func writeSnapshot(t *testing.T, dir string, zxid int64, invoice int, timeout time.Duration) {
	b := zkproto.AppendLong(zkproto.AppendInt([]byte("ZKSN"), 2), -1)
	b = zkproto.AppendInt(zkproto.AppendLong(zkproto.AppendInt(b, 1), 1), int32(timeout.Milliseconds())) // one session
	b = zkproto.AppendInt(b, 0)                                                                          // no ACLs
	znode := func(path, data string, czxid int64, version int, owner int64) {
		b = zkproto.AppendLong(zkproto.AppendString(zkproto.AppendString(b, path), data), -1)
		b = append(zkproto.AppendLong(zkproto.AppendLong(b, czxid), czxid), make([]byte, 16)...) // the times
		b = append(zkproto.AppendInt(b, int32(version)), make([]byte, 8)...)                     // cversion and aversion
		b = zkproto.AppendLong(zkproto.AppendLong(b, owner), czxid)
	}
	znode("", "", 0, 0, 0)
	znode("/invoice", fmt.Sprint(invoice), 1, invoice, 0)
	if timeout > 0 {
		znode("/lock", "", 1, 0, 1)
	}
	b = zkproto.AppendString(b, "/")
	b = binary.BigEndian.AppendUint64(b, uint64(adler32.Checksum(b)))
	must(t, os.WriteFile(filepath.Join(dir, fmt.Sprintf("snapshot.%x", zxid)), b, 0o600))
}

// inEpoch makes z a server of an ensemble.
func (z *zooKeeper) inEpoch(epoch int64) *zooKeeper {
	must(z.t, os.WriteFile(filepath.Join(z.dir, "currentEpoch"), fmt.Append(nil, epoch), 0o600))
	return z
}

// syncedFollower returns a server that has only a snapshot.
func syncedFollower(t *testing.T, zxid int64, invoice int) *zooKeeper {
	z := &zooKeeper{t: t, dir: t.TempDir()}
	writeSnapshot(t, z.dir, zxid, invoice, 0)
	return z.inEpoch(1)
}

// OP-81
func TestFollowerWithOnlyASnapshotCounts(t *testing.T) {
	for name, zxid := range map[string]int64{"after a write": 42, "at the start of the epoch": 1 << 32} {
		t.Run(name, func(t *testing.T) {
			run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				follower := start(t, ctx, c.Member(0), syncedFollower(t, zxid, 41), nil)
				start(t, ctx, c.Member(1), newZooKeeper(t, 41).inEpoch(1), nil).wantInvoice("41")
				follower.wantInvoice("41")
			})
		})
	}
}

// The log that the operator has not named may have writes that m1 lacks (OP-81).
func TestSnapshotThatMayLackItsLogDoesNotCount(t *testing.T) {
	run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		unnamed := start(t, ctx, c.Member(0), syncedFollower(t, 11, 10), nil)
		start(t, ctx, c.Member(1), newZooKeeper(t, 40).inEpoch(1), nil).wantHeld("none from: m0, m2")
		unnamed.wantHeld("name the server's dataLogDir")
		start(t, ctx, c.Member(2), newZooKeeper(t, 41).inEpoch(1), nil)
		unnamed.wantInvoice("41")
	})
}

func TestOnlyVoterRefusesASnapshotWithoutItsLog(t *testing.T) {
	run(t, 1, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		start(t, ctx, c.Member(0), syncedFollower(t, 42, 41), nil).wantRefusal("there is no transaction log")
	})
}

// Only m2 has weight, so it has gone on without the others. The member with the
// newest of the other files has a zoo.cfg from before the weights (OP-81).
func TestMembersWaitForAServerThatWasAQuorumAlone(t *testing.T) {
	run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		begin := func(i, last int, q zoocfg.Quorum) *attempt {
			z := newZooKeeper(t, last).inEpoch(1)
			return startGate(t, ctx, c.Member(i), nil, func(g *Gate) { g.Dirs, g.Quorum = []string{z.dir}, q })
		}
		weighted := zoocfg.Quorum{{"m2": 1}}
		begin(0, 40, weighted)
		outdated := begin(1, 41, zoocfg.Quorum{{"m0": 1, "m1": 1, "m2": 1}})
		outdated.wantHeld("waiting for ZooKeeper's files from: m2")
		begin(2, 42, weighted)
		outdated.wantInvoice("42")
	})
}

// By mistake m1 was given the directory of m0's server, which has missed a write
// (OP-81).
func TestFilesOfOneServerCountOnce(t *testing.T) {
	run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		stale := newZooKeeper(t, 40).inEpoch(1)
		must(t, os.WriteFile(filepath.Join(stale.dir, "myid"), []byte("1\n"), 0o600))
		first := start(t, ctx, c.Member(0), stale, nil)
		start(t, ctx, c.Member(1), stale, nil).wantHeld("none from: m1, m2 (members with the same myid")
		start(t, ctx, c.Member(2), newZooKeeper(t, 41).inEpoch(1), nil)
		first.wantInvoice("41")
	})
}

func TestCopyFromTooFewServersIsAnnounced(t *testing.T) {
	for name, row := range map[string]struct {
		epoch  int64
		quorum zoocfg.Quorum
		warns  bool
	}{
		"standalone":        {0, nil, false},
		"ensemble of one":   {1, zoocfg.Quorum{{"m0": 1}}, false},
		"one of three":      {1, zoocfg.Quorum{{"m0": 1, "m1": 1, "m2": 1}}, true},
		"without a zoo.cfg": {1, nil, true},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				z := newZooKeeper(t, 1).inEpoch(row.epoch)
				a := startGate(t, ctx, c.Member(0), nil, func(g *Gate) { g.Dirs, g.Quorum = []string{z.dir}, row.quorum })
				a.wantInvoice("1")
				if got := strings.Contains(a.log.String(), "may lack writes"); got != row.warns {
					t.Errorf("it warns: %v, want %v\n%s", got, row.warns, &a.log)
				}
			})
		})
	}
}

// wantRefusal waits until the member has given up, and checks its reason.
func (a *attempt) wantRefusal(why string) {
	a.t.Helper()
	<-a.ended
	if a.err == nil || !strings.Contains(a.err.Error(), why) {
		a.t.Errorf("%s: got %v, want an error with %q", a.member.ID(), a.err, why)
	}
}
