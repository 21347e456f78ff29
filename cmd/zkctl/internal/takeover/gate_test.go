// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

// The server that was stopped first has missed writes (OP-80, OP-81).
func TestNewestFilesOfAMajorityAreTaken(t *testing.T) {
	run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		stale := start(t, ctx, c.Member(0), newZooKeeper(t, 40), nil)
		stale.wantHeld("none from: m1, m2")
		start(t, ctx, c.Member(1), newZooKeeper(t, 41), nil).wantInvoice("41")
		stale.wantInvoice("41")

		s, err := c.Member(0).Session(ctx)
		must(t, err)
		_, err = s.Set(ctx, "/invoice", []byte("50"), zk.AnyVersion)
		must(t, err)
		start(t, ctx, c.Member(2), newZooKeeper(t, 42), nil).wantInvoice("50")
	})
}

// A server of an earlier epoch may have logged writes that were never committed.
func TestLaterEpochBeatsLongerLog(t *testing.T) {
	run(t, 2, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		later := newZooKeeper(t, 41)
		must(t, os.WriteFile(filepath.Join(later.dir, "currentEpoch"), []byte("2"), 0o600))
		start(t, ctx, c.Member(0), later, nil)
		start(t, ctx, c.Member(1), newZooKeeper(t, 42), nil).wantInvoice("41")
	})
}

func TestMembersWithoutFilesWaitForThoseThatMayHaveSome(t *testing.T) {
	run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		first := start(t, ctx, c.Member(0), nil, nil)
		first.wantHeld("whether these members have ZooKeeper's files: m1, m2")
		second := start(t, ctx, c.Member(1), nil, nil)
		time.Sleep(patience / 2)
		start(t, ctx, c.Member(2), newZooKeeper(t, 41), nil)
		first.wantInvoice("41")
		second.wantInvoice("41")
	})
}

func TestEnsembleWithoutFilesServesAndWritesNoRecord(t *testing.T) {
	run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		start(t, ctx, c.Member(0), nil, nil)
		start(t, ctx, c.Member(1), nil, nil).wantInvoice("")
		if s, err := look(ctx, c.Member(0)); err != nil || s.stat.Version != 0 {
			t.Errorf("got %+v, %v, want a record that was never written", s, err)
		}
	})
}

func TestEnsembleThatWasUsedIsNeverReplaced(t *testing.T) {
	run(t, 1, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := c.Member(0).Session(ctx)
		must(t, err)
		_, err = s.Txn(ctx, zk.OpCreate("/invoice", nil, 0), zk.OpDelete("/invoice", zk.AnyVersion))
		must(t, err)
		start(t, ctx, c.Member(0), newZooKeeper(t, 41), nil).wantInvoice("")
	})
}

// A member of an earlier release serves at once.
func TestWritesThroughAnotherMemberAreNotOverwritten(t *testing.T) {
	run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		start(t, ctx, c.Member(0), newZooKeeper(t, 41), nil).wantHeld("majority")
		s, err := c.Member(2).Session(ctx)
		must(t, err)
		_, err = s.Create(ctx, "/invoice", nil, 0)
		must(t, err)
		start(t, ctx, c.Member(1), newZooKeeper(t, 41), nil).wantHeld("finish with zkctl migrate")
	})
}

// OP-83
func TestFailedVerificationKeepsAllMembersClosed(t *testing.T) {
	run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		running := newZooKeeper(t, 41)
		other := start(t, ctx, c.Member(1), newZooKeeper(t, 40), nil)
		failed := start(t, ctx, c.Member(0), running, func(line string) {
			if strings.Contains(line, "copying") {
				for i := range c.Len() {
					c.SlowDisk(i, 50*time.Millisecond)
				}
				time.AfterFunc(time.Millisecond, func() { running.set("/invoice", "42") }) // during the restore
			}
		})
		<-failed.ended
		if !errors.Is(failed.err, exit.ErrDiffers) || !strings.Contains(failed.err.Error(), "verifying") {
			t.Fatalf("got %v, want ErrDiffers from the verification\n%.2000s", failed.err, &failed.log)
		}
		other.wantHeld("member m0 has the newest files")
		start(t, ctx, c.Member(0), running, nil).wantInvoice("42")
		other.wantInvoice("42")
	})
}

// A member may take long to read its files, and then offers them too late.
func TestLateOfferDoesNotReplaceTheRecord(t *testing.T) {
	run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		start(t, ctx, c.Member(0), newZooKeeper(t, 41), nil).wantHeld("majority")
		slow, err := look(ctx, c.Member(2))
		must(t, err)
		start(t, ctx, c.Member(1), newZooKeeper(t, 41), nil).wantInvoice("41")
		for ; slow.stat.Version >= 0; slow.stat.Version-- {
			if err := slow.store(ctx, c.Member(2)); !errors.Is(err, zk.ErrBadVersion) {
				t.Errorf("an offer for version %d: %v, want ErrBadVersion", slow.stat.Version, err)
			}
		}
	})
}

func TestMemberWithoutAQuorumSaysSo(t *testing.T) {
	run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Isolate(0)
		alone := start(t, ctx, c.Member(0), newZooKeeper(t, 41), nil)
		alone.wantHeld("no leader")
	})
}

// OP-84
func TestOldLocksHaveExpiredBeforeAnyMemberServes(t *testing.T) {
	run(t, 1, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const timeout = 30 * time.Second
		z, began := newZooKeeper(t, 41), time.Now()
		z.append(zkproto.OpCreateSession, zkproto.AppendInt(nil, int32(timeout.Milliseconds())))
		z.create("/lock", true)
		start(t, ctx, c.Member(0), z, nil).wantInvoice("41")
		if took := time.Since(began); took < timeout || took > 2*timeout {
			t.Errorf("it serves after %v, want %v to %v", took, timeout, 2*timeout)
		}
	})
}

// Whenever members crash or are partitioned, none serves anything but the whole
// tree (OP-80).
func TestTakeoverSurvivesFaults(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates many takeovers")
	testsize.Search(t, testsize.Seeds{Count: 3}, func(t *testing.T, seed uint64) {
		run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			random := rand.New(rand.NewPCG(seed, 0))
			files := []*zooKeeper{newZooKeeper(t, 3), newZooKeeper(t, 4), newZooKeeper(t, 4)}
			var attempts []*attempt
			for i, z := range files {
				c.SlowDisk(i, 50*time.Millisecond)
				attempts = append(attempts, start(t, ctx, c.Member(i), z, nil))
			}
			for range 6 {
				time.Sleep(time.Duration(random.IntN(400)) * time.Millisecond)
				i := random.IntN(3)
				if random.IntN(3) == 0 {
					c.Isolate(i)
					time.Sleep(3 * time.Second)
					c.Heal()
					continue
				}
				attempts[i].stop()
				if attempts[i].err == nil {
					attempts[i].wantInvoice("4")
				}
				must(t, c.Crash(i))
				must(t, c.Restart(ctx, i))
				attempts[i] = start(t, ctx, c.Member(i), files[i], nil)
			}
			for _, a := range attempts {
				a.wantInvoice("4")
			}
		})
	})
}

func TestVerificationFindsEveryKindOfDifference(t *testing.T) {
	want := []*backup.Record{{Path: "/"}, {Path: "/a", Data: []byte{}, Creates: 2}, {Path: "/box", Container: true}}
	for _, row := range []struct {
		have []*backup.Record
		at   string
	}{
		{want, ""},
		{want[:2], ""}, // reaped
		{want[:1], "/a"},
		{[]*backup.Record{want[0], {Path: "/A"}, want[1]}, "/A"},
		{[]*backup.Record{want[0], want[1], {Path: "/z"}}, "/z"},
		{[]*backup.Record{want[0], {Path: "/a", Creates: 2}}, "/a"},
		{[]*backup.Record{want[0], {Path: "/a", Data: []byte("x"), Creates: 2}}, "/a"},
		{[]*backup.Record{want[0], {Path: "/a", Data: []byte{}, Creates: 1}}, "/a"},
		{[]*backup.Record{want[0], {Path: "/a", Data: []byte{}, Creates: 2, ACL: []backup.ACL{{}}}}, "/a"},
		{[]*backup.Record{want[0], want[1], {Path: "/box"}}, "/box"},
	} {
		if at := firstDifference(want, row.have); at != row.at {
			t.Errorf("the difference is at %q, want at %q", at, row.at)
		}
	}
}

// The members wait for zkctl migrate through crashes, although the tree has
// znodes. So does one that was not told of the migration (OP-87).
func TestMembersWaitForAMigration(t *testing.T) {
	run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const why = "waiting until zkctl migrate"
		copyInvoice := func(g *Gate) {
			g.Admit = func(ctx context.Context) error {
				s, err := g.Member.Session(ctx)
				if err == nil {
					_, err = s.Create(ctx, "/invoice", []byte("41"), 0)
				}
				return err
			}
		}
		first := startGate(t, ctx, c.Member(0), nil, copyInvoice)
		first.wantHeld(why)
		attempts := []*attempt{first, start(t, ctx, c.Member(1), nil, nil), start(t, ctx, c.Member(2), newZooKeeper(t, 40), nil)}
		first.stop()
		must(t, c.Crash(0))
		must(t, c.Restart(ctx, 0))
		attempts[0] = start(t, ctx, c.Member(0), nil, nil)
		for _, a := range attempts {
			a.wantHeld(why)
		}
		s, err := look(ctx, c.Member(1))
		must(t, err)
		s.Phase = done
		must(t, s.store(ctx, c.Member(1)))
		for _, a := range attempts {
			a.wantInvoice("41")
		}
	})
}

func TestEnsembleInUseAwaitsNoMigration(t *testing.T) {
	run(t, 1, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := c.Member(0).Session(ctx)
		must(t, err)
		_, err = s.Create(ctx, "/invoice", []byte("7"), 0)
		must(t, err)
		startGate(t, ctx, c.Member(0), nil, func(g *Gate) {
			g.Admit = func(context.Context) error { return errors.New("admitted") }
		}).wantInvoice("7")
	})
}
