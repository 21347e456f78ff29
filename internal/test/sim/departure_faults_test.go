// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// The followers can hold their election only over connections that they opened
// before their listeners were closed.
func TestFollowersWithClosedListenersElectALeader(t *testing.T) {
	for name, before := range map[string]func(d *departureRun, a, b int){
		"soon after their promotion": func(*departureRun, int, int) {},
		"after a long time": func(d *departureRun, _, _ int) {
			time.Sleep(testsize.Pick(time.Minute, 12*time.Minute)) // an unused connection is closed after 10 minutes
		},
		"after a proxy has reset their connections": func(d *departureRun, a, b int) {
			d.Network().Reset(zktest.Name(a), zktest.Name(b))
			time.Sleep(11 * time.Second)
		},
		"after both have restarted": func(d *departureRun, a, b int) {
			for _, i := range []int{a, b} {
				testkit.Must(d.t, d.Crash(i))
				d.restart(i)
			}
			time.Sleep(3 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runDepartures(t, 3, nil, func(d *departureRun) {
				for i := range 3 { // the founders have met in the bootstrap
					d.addObserver()
					testkit.Must(d.t, d.shutDown(i, 20*time.Second))
				}
				time.Sleep(2 * time.Second)
				leader := d.leader()
				a, b := 3+(leader+1)%3, 3+(leader+2)%3
				before(d, a, b)
				for i := 3; i < 6; i++ {
					d.closed.Store(zktest.Name(i), true)
				}
				testkit.Must(d.t, d.Crash(leader))
				if took := d.write(a); took > 5*time.Second {
					d.t.Errorf("a write waited for %v, want at most 5s", took)
				}
			})
		})
	}
}

// distantTransport makes a dial of one address take as long as TCP and TLS do.
type distantTransport struct {
	zk.Transport
	addr string
	trip time.Duration
}

func (d distantTransport) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if addr == d.addr {
		time.Sleep(2 * d.trip)
	}
	return d.Transport.Dial(ctx, addr)
}

func TestLeadersVoteGoesToADistantObserver(t *testing.T) {
	for _, trip := range []time.Duration{130 * time.Millisecond, 180 * time.Millisecond, 320 * time.Millisecond} {
		t.Run(trip.String(), func(t *testing.T) {
			far := func(_ int, cfg *zk.Config) { cfg.Transport = distantTransport{cfg.Transport, zktest.Name(3), trip} }
			runDepartures(t, 3, far, func(d *departureRun) {
				for i := range 3 {
					d.Network().Slow(zktest.Name(i), zktest.Name(3), trip/2)
				}
				observer := d.addObserver()
				time.Sleep(15 * time.Second)
				testkit.Must(d.t, d.shutDown(d.leader(), 20*time.Second))
				d.wantVoter(observer)
			})
		})
	}
}

// A restart of all members forgets that the observers have shut down. The last
// three voters must keep their votes all the same.
func TestSecondStopOfAllKeepsThreeVoters(t *testing.T) {
	for _, uptime := range []time.Duration{0, 3 * time.Second, 7 * time.Second, 30 * time.Second} {
		for _, together := range []bool{false, true} {
			t.Run(fmt.Sprintf("after %v, together: %t", uptime, together), func(t *testing.T) {
				testsize.LongUnless(t, uptime == 0 || uptime == 30*time.Second)
				runDepartures(t, 3, lastingDisks, func(d *departureRun) {
					stop := func(members ...int) {
						errs := make([]error, d.Len())
						var all sync.WaitGroup
						for _, i := range members {
							all.Go(func() { errs[i] = d.shutDown(i, 20*time.Second); d.Crash(i) })
							if !together {
								all.Wait()
							}
						}
						all.Wait()
						testkit.Must(d.t, errors.Join(errs...))
					}
					start := func(members ...int) {
						for _, i := range members {
							testkit.Must(d.t, d.Restart(d.ctx, i))
						}
						d.write(members[0])
					}
					stop(d.addObserver(), d.addObserver(), d.addObserver())
					time.Sleep(5 * time.Second)
					stop(2, 1, 0)
					start(0, 1, 2)
					time.Sleep(uptime)
					began := time.Now()
					stop(2, 1, 0)
					if took := time.Since(began); took > 10*time.Second {
						d.t.Errorf("the second stop took %v, want at most 10s", took)
					}
					start(1, 2)
				})
			})
		}
	}
}

// Observers that have only just fallen silent may come back, so a voter that
// leaves for good must not keep its vote. The new leader has never met them.
func TestObserversThatFellSilentStillCountAsRemaining(t *testing.T) {
	runDepartures(t, 3, lastingDisks, func(d *departureRun) {
		observers := []int{d.addObserver(), d.addObserver()}
		time.Sleep(20 * time.Second)
		for _, i := range observers {
			d.Isolate(i)
		}
		time.Sleep(3 * time.Second)
		leader := d.leader()
		testkit.Must(d.t, d.shutDown(leader, 20*time.Second))
		time.Sleep(time.Second)
		for _, m := range listMembers(d.Member((leader + 1) % 3)) {
			if m.ID == zktest.Name(leader) && m.Voter {
				d.t.Error("the member that has left has kept its vote")
			}
		}
	})
}
