// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

// resume writes as a ZooKeeper does after a restart: in a new epoch and a new file.
func (z *zooKeeper) resume(epoch int64, invoice string) {
	z.inEpoch(epoch)
	z.first, z.zxid, z.log = epoch<<32+1, epoch<<32, z.log[:logHeader]
	z.set("/invoice", invoice)
}

// holdLock makes the takeover wait for a session with that timeout.
func (z *zooKeeper) holdLock(timeout time.Duration) *zooKeeper {
	z.append(zkproto.OpCreateSession, zkproto.AppendInt(nil, int32(timeout.Milliseconds())))
	z.create("/lock", true)
	return z
}

// recall does what zkctl serve does before it opens the member in dir.
func recall(dir string, isNew bool, z *zooKeeper) (Memo, error) {
	memo, err := ReadMemo(dir, isNew)
	if err == nil {
		err = memo.Check([]string{z.dir})
	}
	if err == nil && !memo.Served() {
		err = memo.Begin([]string{z.dir})
	}
	return memo, err
}

// startIn runs the gate of a member that keeps its memo in dir.
func startIn(t *testing.T, ctx context.Context, m *zk.Member, dir string, isNew bool, z *zooKeeper) *attempt {
	t.Helper()
	memo, err := recall(dir, isNew, z)
	must(t, err)
	return startGate(t, ctx, m, nil, func(g *Gate) { g.Dirs, g.Memo = []string{z.dir}, memo })
}

func wantResumed(t *testing.T, dir string, z *zooKeeper) {
	t.Helper()
	if _, err := recall(dir, false, z); err == nil || !strings.Contains(err.Error(), "ZooKeeper has written") {
		t.Errorf("the next start: got %v, want a refusal because ZooKeeper has written", err)
	}
}

// While m0 waits for ZooKeeper's sessions, the others go back to it (OP-89).
func TestWritesDuringTheCopyAreServed(t *testing.T) {
	run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var files []*zooKeeper
		var attempts []*attempt
		for i, last := range []int{41, 40, 40} {
			files = append(files, newZooKeeper(t, last).inEpoch(1).holdLock(4*time.Second))
			attempts = append(attempts, start(t, ctx, c.Member(i), files[i], nil))
			time.Sleep(time.Second)
		}
		for i := 1; i < 3; i++ {
			attempts[i].stop()
			must(t, c.Crash(i))
			files[i].resume(2, "42")
		}
		for i := 1; i < 3; i++ {
			must(t, c.Restart(ctx, i))
			attempts[i] = start(t, ctx, c.Member(i), files[i], nil)
		}
		for _, a := range attempts {
			a.wantInvoice("42")
		}
	})
}

// The others may end the takeover on its word while a member is down (OP-86).
func TestSecondOfferBindsAMember(t *testing.T) {
	run(t, 1, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := look(ctx, c.Member(0))
		must(t, err)
		s.record = record{Phase: offering, From: "away", Copied: true, Offers: map[string]*offer{"away": {}}}
		s.Offers["away"].Epoch, s.Offers["away"].Zxid = 1, 42
		must(t, s.store(ctx, c.Member(0)))
		dir, z := t.TempDir(), newZooKeeper(t, 41).inEpoch(1)
		a := startIn(t, ctx, c.Member(0), dir, true, z)
		a.wantHeld("member away")
		a.stop()
		_, err = recall(dir, false, z) // a restart alone changes nothing
		must(t, err)
		z.resume(2, "42")
		wantResumed(t, dir, z)
	})
}

// ZooKeeper has run again on m1 and m2, after the others had taken over (OP-86).
func TestMemberThatMissedTheTakeoverRefusesAnOldCopy(t *testing.T) {
	for _, sameLog := range []bool{false, true} {
		t.Run(fmt.Sprint("same log file=", sameLog), func(t *testing.T) {
			run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				start(t, ctx, c.Member(0), newZooKeeper(t, 41).inEpoch(1), nil)
				start(t, ctx, c.Member(1), newZooKeeper(t, 41).inEpoch(1), nil).wantInvoice("41")
				dir, z := t.TempDir(), newZooKeeper(t, 41)
				if sameLog { // this server was never stopped
					z.zxid = 2 << 32
					z.inEpoch(2).set("/invoice", "42")
				} else {
					z.resume(2, "42")
				}
				startIn(t, ctx, c.Member(2), dir, true, z).wantRefusal("ZooKeeper has written")
				wantResumed(t, dir, z)

				must(t, os.Remove(filepath.Join(dir, memoFile)))
				startIn(t, ctx, c.Member(2), dir, false, z).wantInvoice("41")
			})
		})
	}
}

// An election without a write has lost nothing.
func TestLaterEpochAloneIsNoReasonToRefuse(t *testing.T) {
	run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		start(t, ctx, c.Member(0), newZooKeeper(t, 41).inEpoch(1), nil)
		start(t, ctx, c.Member(1), newZooKeeper(t, 41).inEpoch(1), nil).wantInvoice("41")
		start(t, ctx, c.Member(2), newZooKeeper(t, 41).inEpoch(2), nil).wantInvoice("41")
	})
}

// Stored directories have these texts.
func TestMemosOfEarlierReleasesAreRead(t *testing.T) {
	for text, want := range map[string]string{
		"waiting\n":                         "true false false",
		"waiting, with ZooKeeper's files\n": "true true false",
		"done, after ZooKeeper's log.1f\n":  "false false true",
	} {
		dir := t.TempDir()
		must(t, os.WriteFile(filepath.Join(dir, "takeover"), []byte(text), 0o600))
		m, err := ReadMemo(dir, false)
		if got := fmt.Sprint(m.Waiting(), m.NeedsFiles(), m.Served()); got != want || err != nil {
			t.Errorf("%q: waiting, needs files, served: got %s, %v, want %s", text, got, err, want)
		}
	}
}
