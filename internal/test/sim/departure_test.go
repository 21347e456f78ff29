// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// departureRun is an ensemble whose members shut down gracefully (D38).
type departureRun struct {
	*zktest.Cluster
	t      *testing.T
	ctx    context.Context
	closed sync.Map // the addresses whose listeners are closed
}

// closingTransport refuses dials to closed listeners, and keeps the connections
// that are open. A dial takes two round trips of 2 ms, as with TCP and TLS.
type closingTransport struct {
	zk.Transport
	closed *sync.Map
}

func (c closingTransport) Dial(ctx context.Context, addr string) (net.Conn, error) {
	time.Sleep(time.Millisecond)
	if _, is := c.closed.Load(addr); is {
		time.Sleep(time.Millisecond)
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	defer time.Sleep(3 * time.Millisecond)
	return c.Transport.Dial(ctx, addr)
}

// runDepartures runs play on the given number of voters, which is also their
// Config.Voters. The log has too many entries for a new leader to assume that an
// observer is up to date. configure may be nil.
func runDepartures(t *testing.T, voters int, configure func(int, *zk.Config), play func(d *departureRun)) {
	d := &departureRun{}
	cfg := zktest.Config{Base: zk.Config{Voters: voters, EphemeralDir: true, Logger: slog.New(slog.DiscardHandler)}}
	cfg.Configure = func(i int, cfg *zk.Config) {
		cfg.Transport = closingTransport{cfg.Transport, &d.closed}
		if configure != nil {
			configure(i, cfg)
		}
	}
	zktest.Run(t, voters, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		ctx, cancel := context.WithCancel(ctx)
		defer time.Sleep(time.Minute) // for writes that a slow disk still holds
		defer c.Close()
		defer cancel()
		d.Cluster, d.t, d.ctx = c, t, ctx
		c.Network().Latency(200*time.Microsecond, 600*time.Microsecond)
		for i := range 100 {
			d.write(i % voters)
		}
		play(d)
	})
}

func lastingDisks(_ int, cfg *zk.Config) { cfg.EphemeralDir = false }

func (d *departureRun) leader() int { return rig.Leader(d.t, d.ctx, d.Cluster) }

// addObserver adds a member that could become a voter, and waits until it is ready.
func (d *departureRun) addObserver() int {
	d.t.Helper()
	i, err := d.Add(d.ctx, true)
	testkit.Must(d.t, err)
	testkit.Must(d.t, d.Member(i).Ready(d.ctx))
	return i
}

func (d *departureRun) restart(i int) {
	d.t.Helper()
	testkit.Must(d.t, d.Restart(d.ctx, i))
	testkit.Must(d.t, d.Member(i).Ready(d.ctx))
}

func (d *departureRun) shutDown(i int, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(d.ctx, limit)
	defer cancel()
	return d.Member(i).Shutdown(ctx)
}

// write writes through member i, and returns how long that took.
func (d *departureRun) write(i int) time.Duration {
	d.t.Helper()
	ctx, cancel := context.WithTimeout(d.ctx, time.Minute)
	defer cancel()
	began := time.Now()
	_, err := rig.Session(d.t, ctx, d.Member(i)).Set(ctx, "/", nil, zk.AnyVersion)
	testkit.Must(d.t, err)
	return time.Since(began)
}

// wantQuickWrites shuts the leader down, and checks that the writes of a
// follower never wait for more than 0.1 s meanwhile.
func (d *departureRun) wantQuickWrites(leader int, limit time.Duration) {
	d.t.Helper()
	var stopping sync.WaitGroup
	defer stopping.Wait()
	stopping.Go(func() { d.shutDown(leader, limit) })
	var longest time.Duration
	for end := time.Now().Add(limit + 2*time.Second); time.Now().Before(end); {
		time.Sleep(200 * time.Millisecond)
		longest = max(longest, d.write((leader+1)%3))
	}
	if longest > 100*time.Millisecond {
		d.t.Errorf("a write waited for %v, want at most 0.1s", longest)
	}
}

func (d *departureRun) wantVoter(i int) {
	d.t.Helper()
	time.Sleep(time.Second) // much less than the autopilot takes
	if role := d.Member(i).Role(); role == zk.RoleNonVoter {
		d.t.Errorf("the role of m%d is %v, want a vote for it", i, role)
	}
}

func (d *departureRun) slowDisks(each time.Duration) {
	for i := range d.Len() {
		d.SlowDisk(i, each)
	}
}

// All voters close their listeners and then shut down, the leader a little earlier.
func TestRolloutOverOnePortKeepsItsQuorum(t *testing.T) {
	for lead := time.Duration(0); lead <= 30*time.Millisecond; lead += testsize.Pick(15*time.Millisecond, 5*time.Millisecond) {
		t.Run(lead.String(), func(t *testing.T) {
			runDepartures(t, 3, nil, func(d *departureRun) {
				d.Network().Latency(time.Millisecond, time.Millisecond)
				for i := range 6 { // the founders are replaced first, because they are all connected to each other
					d.write(d.addObserver())
					if i < 3 {
						testkit.Must(d.t, d.shutDown(i, 20*time.Second))
					}
				}
				d.slowDisks(2 * time.Millisecond)
				time.Sleep(15 * time.Second)
				var old sync.WaitGroup
				defer old.Wait()
				leader := d.leader()
				for i := 3; i < 6; i++ {
					old.Go(func() {
						if i != leader {
							time.Sleep(lead)
						}
						d.closed.Store(zktest.Name(i), true)
						if err := d.shutDown(i, 20*time.Second); err != nil {
							d.t.Errorf("m%d: %v", i, err)
						}
					})
				}
				time.Sleep(100 * time.Millisecond)
				if took := d.write(8); took > time.Second {
					d.t.Errorf("a write waited for %v, want at most 1s", took)
				}
			})
		})
	}
}

// The newest observer closes its listener along with two voters, but drains its
// requests for longer than the leader, so it does not report yet that it stops.
func TestScaleDownOverOnePortPassesOverAClosingObserver(t *testing.T) {
	for _, drain := range []time.Duration{30 * time.Millisecond, time.Second} {
		runDepartures(t, 3, nil, func(d *departureRun) {
			d.Network().Latency(time.Millisecond, time.Millisecond)
			d.addObserver()
			closing := d.addObserver()
			d.slowDisks(2 * time.Millisecond)
			time.Sleep(20 * time.Second)
			leader := d.leader()
			var others sync.WaitGroup
			defer others.Wait()
			for _, i := range []int{closing, (leader + 2) % 3, leader} {
				d.closed.Store(zktest.Name(i), true)
				others.Go(func() {
					if i != leader {
						time.Sleep(drain)
					}
					d.shutDown(i, 10*time.Second)
				})
			}
			for range 30 {
				time.Sleep(100 * time.Millisecond)
				if took := d.write((leader + 1) % 3); took > 700*time.Millisecond {
					d.t.Errorf("with a drain of %v, a write waited for %v, want at most 0.7s", drain, took)
				}
			}
		})
	}
}

// All three voters stop together, and only an observer remains. The last of them
// to lead must hand over although it is one of only two voters by then.
func TestScaleDownToOneObserverKeepsItsQuorum(t *testing.T) {
	for write := 10 * time.Millisecond; write <= 50*time.Millisecond; write += testsize.Pick(5*time.Millisecond, time.Millisecond) {
		t.Run(write.String(), func(t *testing.T) {
			runDepartures(t, 3, nil, func(d *departureRun) {
				observer := d.addObserver()
				d.slowDisks(write)
				var stopping sync.WaitGroup
				for i := range 3 {
					stopping.Go(func() {
						if err := d.shutDown(i, 20*time.Second); err != nil {
							d.t.Errorf("m%d: %v", i, err)
						}
					})
				}
				stopping.Wait()
				d.write(observer)
			})
		})
	}
}

// The successor gets the request before the observer has acknowledged its first entry.
func TestLeadersVoteGoesToAnObserverWithASlowerDisk(t *testing.T) {
	runDepartures(t, 3, nil, func(d *departureRun) {
		observer := d.addObserver()
		d.slowDisks(2 * time.Millisecond)
		d.SlowDisk(observer, 20*time.Millisecond)
		time.Sleep(15 * time.Second)
		testkit.Must(d.t, d.shutDown(d.leader(), 20*time.Second))
		d.wantVoter(observer)
	})
}

func TestLostMemberDoesNotSlowDownEachDeparture(t *testing.T) {
	const old = 9
	runDepartures(t, 3, nil, func(d *departureRun) {
		lost := d.addObserver()
		d.Isolate(lost)
		testkit.Must(d.t, d.Crash(lost))
		time.Sleep(time.Minute)
		for d.Len() <= old+3 {
			d.addObserver()
		}
		var stopping sync.WaitGroup
		leader, began := d.leader(), time.Now()
		for i := range old + 1 {
			if i != lost && i != leader { // the first departure under a new leader still waits
				stopping.Go(func() {
					if err := d.shutDown(i, 10*time.Second); err != nil {
						d.t.Errorf("m%d: %v", i, err)
					}
				})
			}
		}
		stopping.Wait()
		if took := time.Since(began); took > 3*time.Second {
			d.t.Errorf("the departures took %v, want at most 3s", took)
		}
	})
}

// The next leader knows only the address that the ensemble has recorded.
func TestObserverThatJoinedUnderThisLeaderRecordsEachAddress(t *testing.T) {
	for _, replacesDisk := range []bool{false, true} {
		runDepartures(t, 3, lastingDisks, func(d *departureRun) {
			addr := "10.0.0.4:7000"
			join := func() int {
				i, err := d.Start(d.ctx, func(cfg *zk.Config) {
					cfg.ID, cfg.Advertise, cfg.Transport = "pod", addr, d.Network().Host(addr)
					cfg.Discover = discover.Func(func(context.Context) ([]string, error) {
						return []string{zktest.Name(0), zktest.Name(1), zktest.Name(2), cfg.Advertise}, nil
					})
				})
				testkit.Must(d.t, err)
				d.write(i)
				return i
			}
			observer := join()
			if replacesDisk {
				testkit.Must(d.t, d.Member(d.leader()).TransferLeadership(d.ctx, ""))
				testkit.Must(d.t, d.shutDown(observer, 10*time.Second))
				time.Sleep(20 * time.Second)
				observer = join()
			}
			for _, addr = range []string{"10.0.0.4:7001", "10.0.0.4:7000"} { // a rollout, and its rollback
				testkit.Must(d.t, d.shutDown(observer, 10*time.Second))
				d.restart(observer)
				time.Sleep(15 * time.Second)
				config, _, err := rig.Session(d.t, d.ctx, d.Member(0)).GetString(d.ctx, "/zookeeper/config")
				if err != nil || !strings.Contains(config, addr) {
					d.t.Errorf("the configuration is %q, %v; want the address %s in it", config, err, addr)
				}
			}
		})
	}
}

// The voters that stay near each other are still a quorum, so one of them should lead.
func TestFarSubstituteDoesNotLead(t *testing.T) {
	for _, zones := range [][]string{{"", "", "", ""}, {"a", "a", "b", "b", "far", "far"}} {
		voters := len(zones) - 1
		far := func(i int) bool { return i == voters || zones[i] == "far" }
		configure := func(i int, cfg *zk.Config) { cfg.Zone, cfg.EphemeralDir = zones[i], false }
		runDepartures(t, voters, configure, func(d *departureRun) {
			d.addObserver()
			testkit.Must(d.t, d.Member(0).TransferLeadership(d.ctx, zktest.Name(0)))
			for i := range zones {
				for j := range zones {
					if far(i) && !far(j) {
						d.Network().Slow(zktest.Name(i), zktest.Name(j), 40*time.Millisecond)
					}
				}
			}
			time.Sleep(30 * time.Second)
			d.write(0)
			if voters == 5 {
				d.closed.Store(zktest.Name(0), true)
			}
			testkit.Must(d.t, d.shutDown(0, 20*time.Second))
			time.Sleep(15 * time.Second)
			if leader := d.leader(); far(leader) {
				d.t.Errorf("of %d voters, the far m%d leads", voters, leader)
			}
		})
	}
}

// The successor must not use up a short Shutdown by waiting for an observer that
// still loads the tree, whether or not another observer is ready.
func TestJoinerDoesNotHoldUpAShutdown(t *testing.T) {
	for ready := range 2 {
		runDepartures(t, 3, nil, func(d *departureRun) {
			_, err := rig.Session(d.t, d.ctx, d.Member(0)).Create(d.ctx, "/large", make([]byte, 500<<10), zk.Persistent)
			testkit.Must(d.t, err)
			for i := range 3 {
				testkit.Must(d.t, d.Member(i).Compact(d.ctx))
			}
			for range ready {
				d.addObserver()
			}
			time.Sleep(15 * time.Second)
			for i := range d.Len() {
				d.Network().Narrow(zktest.Name(i), zktest.Name(d.Len()), 20<<10)
			}
			_, err = d.Add(d.ctx, true)
			testkit.Must(d.t, err)
			time.Sleep(time.Second)
			began := time.Now()
			if err := d.shutDown(d.leader(), time.Second); err != nil || time.Since(began) > 700*time.Millisecond {
				d.t.Errorf("beside %d ready observers, Shutdown returned %v after %v, want nil within 0.7s", ready, err, time.Since(began))
			}
		})
	}
}

func TestSubstituteWithASlowDiskDoesNotLead(t *testing.T) {
	for _, closed := range []bool{false, true} {
		t.Run(fmt.Sprint("closed=", closed), func(t *testing.T) {
			runDepartures(t, 3, lastingDisks, func(d *departureRun) {
				observer := d.addObserver()
				d.slowDisks(2 * time.Millisecond)
				d.SlowDisk(observer, 150*time.Millisecond)
				leader := d.leader()
				d.write(leader)
				time.Sleep(30 * time.Second)
				if closed {
					d.closed.Store(zktest.Name(leader), true)
					testkit.Must(d.t, d.shutDown(leader, 20*time.Second))
				} else {
					d.wantQuickWrites(leader, 5*time.Second)
				}
				if d.leader() == observer {
					d.t.Error("the member with the slow disk leads")
				}
			})
		})
	}
}

// sidecarTransport hides whether an address refuses connections, so the others
// would have to wait for a leader that has closed without a transfer.
type sidecarTransport struct{ zk.Transport }

func (s sidecarTransport) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := s.Transport.Dial(ctx, addr)
	if err != nil {
		return nil, errors.New("no healthy upstream")
	}
	return conn, nil
}

func TestShortShutdownTransfersLeadershipBesideAStalledObserver(t *testing.T) {
	for _, closed := range []bool{false, true} {
		t.Run(fmt.Sprint("closed=", closed), func(t *testing.T) {
			configure := func(_ int, cfg *zk.Config) { cfg.EphemeralDir, cfg.Transport = false, sidecarTransport{cfg.Transport} }
			runDepartures(t, 3, configure, func(d *departureRun) {
				observer, leader := d.addObserver(), d.leader()
				time.Sleep(30 * time.Second)
				d.StallDisk(observer, 10*time.Second)
				if closed {
					d.closed.Store(zktest.Name(leader), true)
				}
				d.wantQuickWrites(leader, 3*time.Second)
			})
		})
	}
}

// A transfer needs no write on the leader's disk, whereas a promotion does.
func TestLeaderWithASlowDiskTransfersFirst(t *testing.T) {
	for _, write := range []time.Duration{500 * time.Millisecond, 20 * time.Second} {
		runDepartures(t, 3, lastingDisks, func(d *departureRun) {
			d.addObserver()
			time.Sleep(30 * time.Second)
			leader := d.leader()
			d.SlowDisk(leader, write)
			d.wantQuickWrites(leader, 10*time.Second)
		})
	}
}

// A voter shuts down the moment that the only observer is ready again. The
// observer's absence varies, so that it returns at any point between two polls.
func TestReturnedObserverGetsTheVote(t *testing.T) {
	stops := map[string]func(d *departureRun, observer int) error{
		"crash":    func(d *departureRun, observer int) error { return d.Crash(observer) },
		"shutdown": func(d *departureRun, observer int) error { return d.shutDown(observer, 10*time.Second) },
	}
	for how, stop := range stops {
		for away := 5 * time.Second; away < 7*time.Second; away += testsize.Pick(1100*time.Millisecond, 130*time.Millisecond) {
			for afterLeader, who := range []string{"leader", "follower"} {
				t.Run(fmt.Sprint(how, "/", away, "/", who), func(t *testing.T) {
					runDepartures(t, 3, lastingDisks, func(d *departureRun) {
						observer := d.addObserver()
						time.Sleep(15 * time.Second)
						voter := (d.leader() + afterLeader) % 3
						testkit.Must(d.t, stop(d, observer))
						time.Sleep(away)
						d.restart(observer)
						testkit.Must(d.t, d.shutDown(voter, 10*time.Second))
						d.wantVoter(observer)
					})
				})
			}
		}
	}
}

// While a voter is lost, each poll of the leader lasts a second, and so does an
// observer's goodbye. The observer can thus answer that it is stopping, and be
// running again before the poll ends. That answer must not count for its new
// process. The time of the shutdown varies over one cycle of polls.
func TestObserverThatRestartsDuringAPollGetsTheVote(t *testing.T) {
	for phase := time.Duration(0); phase < 3*time.Second; phase += testsize.Pick(750*time.Millisecond, 250*time.Millisecond) {
		t.Run(fmt.Sprint(phase), func(t *testing.T) {
			runDepartures(t, 3, lastingDisks, func(d *departureRun) {
				observer := d.addObserver()
				follower, lost := (d.leader()+1)%3, (d.leader()+2)%3
				d.Isolate(lost)
				testkit.Must(d.t, d.Crash(lost))
				time.Sleep(15*time.Second + phase)
				testkit.Must(d.t, d.shutDown(observer, 10*time.Second))
				d.restart(observer)
				time.Sleep(time.Second)
				testkit.Must(d.t, d.shutDown(follower, 10*time.Second))
				d.wantVoter(observer)
			})
		})
	}
}

// An observer can stop twice during one slow poll. What its first process has
// answered must not replace the goodbye of its second process. The contexts are
// short so that the goodbyes don't wait a whole second for the lost voter.
func TestObserverThatStopsTwiceDuringAPollCountsAsShutDown(t *testing.T) {
	for phase := time.Duration(0); phase < 3*time.Second; phase += 250 * time.Millisecond {
		t.Run(fmt.Sprint(phase), func(t *testing.T) {
			runDepartures(t, 3, lastingDisks, func(d *departureRun) {
				observer, leader := d.addObserver(), d.leader()
				lost, id := (leader+1)%3, d.Member(observer).ID()
				d.Isolate(lost)
				testkit.Must(d.t, d.Crash(lost))
				time.Sleep(15*time.Second + phase)
				testkit.Must(d.t, d.shutDown(observer, 300*time.Millisecond))
				d.restart(observer)
				testkit.Must(d.t, d.shutDown(observer, 100*time.Millisecond))
				time.Sleep(10 * time.Second)
				members, err := d.Member(leader).Members(d.ctx)
				testkit.Must(d.t, err)
				if !slices.ContainsFunc(members, func(m zk.MemberInfo) bool { return m.ID == id && m.ShutDown }) {
					d.t.Errorf("Members = %+v, want %s to be shut down", members, id)
				}
			})
		})
	}
}
