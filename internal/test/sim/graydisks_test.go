// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// A leader needs no disk to renew leases, so it stays if all disks stall (P25).
func TestAllDisksStall(t *testing.T) {
	for _, length := range []time.Duration{6 * time.Second, testsize.Pick(15*time.Second, 100*time.Second)} {
		t.Run(length.String(), func(t *testing.T) {
			runGray(t, grayShape{}, func(g *grayRun) {
				g.stallDisks(length + 300*time.Millisecond)
				sleep(g.ctx, 10*time.Millisecond) // for writes that are on the disks already
				if median, _ := g.watch(length, g.all()...); median != 0 {
					g.t.Errorf("a write took %v, want none while no disk works", median)
				}
				for i := range 3 {
					if h := g.Member(i).Health(g.ctx); h.Live != nil || length > 10*time.Second && !errors.Is(h.Ready, zk.ErrStalled) {
						g.t.Errorf("%s is %+v, want live and stalled", zktest.Name(i), h)
					}
				}
				g.wantNamed(g.follower, g.other, "disk")
				g.wantWrites(time.Second, g.all()...)
				g.wantLocks(g.all()...)
				if h := g.Member(g.leader).Health(g.ctx); h.Ready != nil || g.terms(g.leader) != 0 {
					g.t.Errorf("afterwards the leader is %+v and %d terms later, want ready and none", h, g.terms(g.leader))
				}
			})
		})
	}
}

func TestStalledLeaderHandsOver(t *testing.T) {
	for name, blockRaft := range map[string]bool{"raft runs": false, "raft waits for the disk": true} {
		t.Run(name, func(t *testing.T) {
			runGray(t, grayShape{}, func(g *grayRun) {
				g.StallDisk(g.leader, 20*time.Second)
				if blockRaft { // it stores a new configuration before it does anything else
					go g.Member(g.leader).SetMember(g.ctx, zk.Peer{ID: "new", Addr: "new"}, "")
				}
				g.wantWrites(9*time.Second, g.follower)
				if l := g.Member(g.follower).RoleInfo().Leader; l == zktest.Name(g.leader) {
					g.t.Errorf("%s still leads, want another", l)
				}
				if role := g.Member(g.leader).Role(); role == zk.RoleLeader {
					g.t.Errorf("the stalled member says that it is the %v, want another role", role)
				}
				g.wantNamed(g.follower, g.leader, "disk")
				sleep(g.ctx, 7*time.Second)
				g.wantWrites(2*time.Second, g.leader)
				g.wantLocks(g.follower, g.other)
			})
		})
	}
}

func TestHungDiskStopsItsMemberAfterDiskTimeout(t *testing.T) {
	shape := grayShape{configure: func(_ int, cfg *zk.Config) { cfg.DiskTimeout = 12 * time.Second }}
	runGray(t, shape, func(g *grayRun) {
		m, began := g.Member(g.follower), time.Now()
		g.StallDisk(g.follower, time.Hour)
		<-m.Done()
		if took := time.Since(began); took < 12*time.Second || took > 13*time.Second || !errors.Is(m.Err(), zk.ErrSystem) {
			g.t.Errorf("it stopped after %v with %v, want 12 s and ErrSystem", took, m.Err())
		}
		g.wantLocks(g.leader, g.other)
	})
}

func TestCloseDoesNotWaitForDiskTimeout(t *testing.T) {
	for _, stalled := range []time.Duration{time.Second, 8 * time.Second} {
		runGray(t, grayShape{}, func(g *grayRun) {
			g.stallDisks(time.Hour)
			sleep(g.ctx, stalled)
			for i := range 3 {
				began := time.Now()
				if err := g.Member(i).Close(); time.Since(began) > 5*time.Second {
					g.t.Errorf("Close took %v and returned %v, want at most 5 s", time.Since(began), err)
				}
			}
		})
	}
}

// Close must not return nil while a call that had stalled earlier keeps the store open.
func TestCloseReportsADiskThatHadStalled(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.stallDisks(20 * time.Second)
		sleep(g.ctx, 2*time.Second)
		if err := g.Member(0).Close(); !errors.Is(err, zk.ErrStalled) {
			g.t.Errorf("during the stall, Close returned %v, want ErrStalled", err)
		}
		sleep(g.ctx, 20*time.Second)
		if err := g.Member(0).Close(); err != nil {
			g.t.Errorf("after the stall, Close returned %v, want nil", err)
		}
	})
}

// slowSnapshots takes long to complete a snapshot.
type slowSnapshots struct {
	raft.SnapshotStore
	takes *atomic.Int64
}

type slowSink struct {
	raft.SnapshotSink
	takes time.Duration
}

func (s slowSnapshots) Create(
	v raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(v, index, term, c, at, t)
	return &slowSink{sink, time.Duration(s.takes.Load())}, err
}

func (s *slowSink) Close() error {
	time.Sleep(s.takes) // simulated
	s.takes = 0         // raft closes it twice
	return s.SnapshotSink.Close()
}

func withSlowSnapshots(takes *atomic.Int64) grayShape {
	return grayShape{configure: func(_ int, cfg *zk.Config) {
		cfg.Storage.Snapshots = slowSnapshots{cfg.Storage.Snapshots, takes}
	}}
}

func TestSlowSnapshotsHoldUpNoWrite(t *testing.T) {
	var takes atomic.Int64
	runGray(t, withSlowSnapshots(&takes), func(g *grayRun) {
		takes.Store(int64(8 * time.Second))
		results := make(chan error, 3)
		for i := range 3 {
			go func() { results <- g.Member(i).Compact(g.ctx) }()
		}
		g.wantWrites(time.Second, g.all()...)
		for i := range 3 {
			g.must(g.Member(i).Health(g.ctx).Ready)
		}
		for i := range 3 {
			g.wantNamed(i, i, "disk")
		}
		for range 3 {
			g.must(<-results)
		}
		g.wantLocks(g.all()...)
	})
}

// Whichever follower is slow, and whenever in its write the leader crashes (P25).
func TestElectionWaitsForSlowVoter(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for _, slowFor := range []time.Duration{10 * time.Millisecond, 250 * time.Millisecond, 5700 * time.Millisecond} {
		for swap := range 2 {
			t.Run(fmt.Sprint(slowFor, "/", swap), func(t *testing.T) {
				runGray(t, grayShape{}, func(g *grayRun) {
					slow, healthy := g.follower, g.other
					if swap == 1 {
						slow, healthy = healthy, slow
					}
					g.SlowDisk(slow, time.Second)
					sleep(g.ctx, slowFor)
					g.must(g.Crash(g.leader))
					g.wantWrites(writeWithin, healthy)
					g.wantLocks(slow, healthy)
					g.wantNamed(healthy, slow, "disk")
				})
			})
		}
	}
}

func TestElectionEndsOnSlowDisks(t *testing.T) {
	type row struct {
		voters      int
		each, limit time.Duration
	}
	rows := []row{{3, time.Second, 10 * time.Second}, {5, time.Second, 15 * time.Second}}
	if testsize.Long() {
		rows = append(rows, row{3, 300 * time.Millisecond, 5 * time.Second}, row{3, 3 * time.Second, time.Minute},
			row{3, 7 * time.Second, 3 * time.Minute}, row{5, 7 * time.Second, 3 * time.Minute})
	}
	for _, r := range rows {
		t.Run(fmt.Sprintf("%d voters/%v/the leader crashes", r.voters, r.each), func(t *testing.T) {
			runGray(t, grayShape{voters: r.voters}, func(g *grayRun) {
				g.slowDisks(r.each)
				sleep(g.ctx, 2500*time.Millisecond)
				g.must(g.Crash(g.leader))
				g.wantWrites(r.limit, g.all()...)
				g.wantNamed(g.follower, g.other, "disk")
			})
		})
		t.Run(fmt.Sprintf("%d voters/%v/all restart", r.voters, r.each), func(t *testing.T) {
			runGray(t, grayShape{voters: r.voters}, func(g *grayRun) {
				g.slowDisks(r.each)
				results := make(chan error, g.Len())
				for i := range g.Len() {
					g.must(g.Crash(i))
				}
				for i := range g.Len() {
					go func() { results <- g.Restart(g.ctx, i) }()
				}
				for range g.Len() {
					g.must(<-results)
				}
				// Raft's random timeouts begin the campaigns here, so a tie may need a second election.
				limit := 2 * r.limit
				ctx, cancel := context.WithTimeout(g.ctx, limit)
				defer cancel()
				for i := range g.Len() { // opening a session is a write
					go func() {
						_, err := g.Member(i).NewSession(ctx, zk.SessionConfig{})
						results <- err
					}()
				}
				if err := <-results; err != nil {
					g.t.Errorf("no write within %v: %v", limit, err)
				}
			})
		})
	}
}

// A voter that hangs holds up no election that can do without it.
func TestElectionDoesWithoutHungVoter(t *testing.T) {
	runGray(t, grayShape{voters: 5}, func(g *grayRun) {
		g.StallDisk(g.follower, time.Minute)
		sleep(g.ctx, time.Second)
		g.must(g.Crash(g.leader))
		g.wantWrites(2*time.Second, g.other)
		g.wantLocks(g.except(g.leader)...)
	})
}

func TestStuckElectionBlamesTheDisk(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.StallDisk(g.follower, time.Minute)
		sleep(g.ctx, time.Second)
		g.must(g.Crash(g.leader))
		sleep(g.ctx, 30*time.Second)
		g.wantNamed(g.other, g.follower, "disk")
		said := fmt.Sprint(g.Member(g.other).Health(g.ctx).Ready)
		want := fmt.Sprintf("the disk of %q is stalled", zktest.Name(g.follower))
		if !strings.Contains(said, want) || strings.Contains(said+g.logged(), "RecoverQuorum") {
			g.t.Errorf("it says %q, want %q and no advice to recover", said, want)
		}
		g.StallDisk(g.follower, 0)
		g.wantWrites(3*time.Second, g.other)
	})
}

// Its writes take longer than they count as recent.
func TestVerySlowLeaderHandsOver(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for _, each := range []time.Duration{4 * time.Second, 4500 * time.Millisecond, 4900 * time.Millisecond} {
		for _, every := range []time.Duration{0, 7 * time.Second} {
			t.Run(fmt.Sprint(each, "/", every), func(t *testing.T) {
				runGray(t, grayShape{every: every}, func(g *grayRun) {
					s, err := g.Member(g.follower).Session(g.ctx)
					g.must(err)
					g.SlowDisk(g.leader, each)
					_, err = s.Set(g.ctx, "/", nil, -1)
					g.must(err)
					sleep(g.ctx, 10*time.Second)
					if l := g.Member(g.follower).RoleInfo().Leader; l == zktest.Name(g.leader) || l == "" {
						g.t.Errorf("after 10 s the leader is %q, want a member with a fast disk", l)
					}
					sleep(g.ctx, 10*time.Second)
					g.wantLocks(g.all()...)
				})
			})
		}
	}
}

// Voters that have nothing to write do not know that their disks have stalled too.
func TestLeaderStaysIfIdleDisksStall(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for _, voters := range []int{3, 5} {
		for _, lag := range []time.Duration{50 * time.Millisecond, 3900 * time.Millisecond} {
			runGray(t, grayShape{voters: voters, every: time.Hour}, func(g *grayRun) {
				s, err := g.Member(g.follower).Session(g.ctx)
				g.must(err)
				g.StallDisk(g.leader, 15*time.Second)
				_, err = s.Set(g.ctx, "/", nil, -1)
				g.must(err)
				sleep(g.ctx, lag)
				g.stallDisks(15 * time.Second)
				sleep(g.ctx, 17*time.Second)
				g.wantLocks(g.all()...)
			})
		}
	}
}

func TestSlowLeaderMindsCutLinks(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	t.Run("no other voter reaches a quorum", func(t *testing.T) {
		runGray(t, grayShape{}, func(g *grayRun) {
			g.CutLink(g.follower, g.other)
			g.StallDisk(g.leader, 20*time.Second)
			g.wantWrites(15*time.Second, g.follower)
			g.wantLocks(g.all()...)
		})
	})
	t.Run("some reach everyone", func(t *testing.T) {
		runGray(t, grayShape{voters: 5}, func(g *grayRun) {
			others := g.except(g.leader)
			g.CutLink(others[0], others[1])
			g.StallDisk(g.leader, 20*time.Second)
			sleep(g.ctx, 10*time.Second)
			if got := g.Member(others[0]).RoleInfo().Leader; got != zktest.Name(others[2]) && got != zktest.Name(others[3]) {
				g.t.Errorf("%q leads, want member %d or %d", got, others[2], others[3])
			}
			sleep(g.ctx, 12*time.Second)
			g.wantLocks(others...)
		})
	})
}

func TestLeaderThatStallsAgainHandsOverAgain(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	runGray(t, grayShape{}, func(g *grayRun) {
		for round := range 3 {
			l := g.leads()
			g.StallDisk(l, 9*time.Second)
			sleep(g.ctx, 11*time.Second)
			if g.leads() == l {
				g.t.Fatalf("in round %d member %d still leads, want another", round, l)
			}
		}
		g.wantLocks(g.all()...)
	})
}

// Three of five voters are left, and only the one with a fast disk has the log to win.
// The other two find each other first, and write nothing until there is a leader.
func TestElectionFindsTheOnlyVoterThatCanWin(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates a lasting fault")
	for name, c := range map[string]struct{ before, after, limit time.Duration }{
		"the disks were slow": {4 * time.Second, 0, 4 * time.Second},
		"the disks are slow":  {time.Second, time.Second, 9 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			runGray(t, grayShape{voters: 5}, func(g *grayRun) {
				others := g.except(g.leader)
				ahead, slow, spare := others[0], others[1:3], others[3]
				for _, i := range slow {
					g.SlowDisk(i, c.before)
				}
				sleep(g.ctx, 14*time.Second)
				for _, i := range slow {
					g.SlowDisk(i, c.after)
					g.CutLink(ahead, i)
				}
				g.must(g.Crash(spare))
				g.must(g.Crash(g.leader))
				sleep(g.ctx, 8*time.Second)
				g.Heal()
				g.wantWrites(c.limit, ahead)
			})
		})
	}
}

// Elections wait for a disk that counts as slow, and a member without a leader has
// nothing to write.
func TestMemberWithoutALeaderNoticesThatItsDiskIsFastAgain(t *testing.T) {
	runGray(t, grayShape{}, func(g *grayRun) {
		g.SlowDisk(g.follower, time.Second)
		sleep(g.ctx, 5*time.Second)
		g.must(g.Crash(g.other))
		g.must(g.Crash(g.leader))
		sleep(g.ctx, 20*time.Second)
		g.wantNamed(g.follower, g.follower, "disk")
		g.SlowDisk(g.follower, 0)
		sleep(g.ctx, 10*time.Second)
		if got := g.Member(g.follower).SlowMembers(); len(got) > 0 {
			g.t.Errorf("it lists %v, want nothing", got)
		}
	})
}
