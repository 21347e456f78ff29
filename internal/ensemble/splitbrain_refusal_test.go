// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport/memnet"
)

// A member without a list runs at the address of c, with an empty directory.
func TestEmptiedFounderYieldsToItsEnsemble(t *testing.T) {
	for id, want := range map[string]error{"c": state.ErrClusterMismatch, "unrelated": nil} {
		t.Run(id, func(t *testing.T) {
			inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
				network.Crash("c")
				c.Close()
				founder := open(t, plan{Config: Config{ID: id, Advertise: "c", Transport: network.Host("c")}})
				for range 3 {
					time.Sleep(splitBrainEvery / 2)
					if err := founder.Leases.Withheld(); !errors.Is(err, want) {
						t.Fatalf("the new ensemble: got %v, want %v", err, want)
					}
					if err := a.Leases.Withheld(); err != nil {
						t.Fatalf("the old ensemble: got %v, want it to serve", err)
					}
				}
			})
		})
	}
}

// joining opens a member that joins through the given addresses, or runs alone.
func joining(t *testing.T, network *memnet.Network, id string, join ...string) *member {
	return open(t, plan{Config: Config{ID: id, Join: join, Transport: network.Host(id)}})
}

func checkYields(t *testing.T, smaller, larger *member) {
	t.Helper()
	if err := smaller.Leases.Withheld(); !errors.Is(err, state.ErrClusterMismatch) {
		t.Errorf("the smaller ensemble: got %v, want %v", err, state.ErrClusterMismatch)
	}
	if err := larger.Leases.Withheld(); err != nil {
		t.Errorf("the larger ensemble: got %v, want it to serve", err)
	}
}

// The founder is no longer a member, as after a recovery, but is still in Join.
func TestEmptiedFounderYieldsToThoseThatJoinedIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		a := joining(t, network, "a")
		joining(t, network, "b", "a", "founder")
		time.Sleep(5 * time.Second)
		a.plan.Join = []string{"founder"}
		a = a.crash(t, network, 0)
		time.Sleep(5 * time.Second)
		founder := joining(t, network, "founder")
		time.Sleep(splitBrainEvery + 2*time.Second)
		checkYields(t, founder, a)
	})
}

// rivalOfThree puts a new ensemble of two beside a, b and d. Only its follower has
// an address that they know, that of c. It returns the leader.
func rivalOfThree(t *testing.T, network *memnet.Network, c *member) *member {
	joining(t, network, "d", "a")
	time.Sleep(5 * time.Second)
	network.Crash("c")
	c.Close()
	network.Partition([]string{"c", "founder"})
	founder := joining(t, network, "founder")
	joining(t, network, "c", "founder")
	time.Sleep(5 * time.Second)
	network.Heal()
	time.Sleep(2 * splitBrainEvery)
	return founder
}

func TestLeaderHearsOfAnEnsembleThatCallsItsFollower(t *testing.T) {
	inBubble(t, func(t *testing.T, _ context.Context, network *memnet.Network, a, _, c *member) {
		checkYields(t, rivalOfThree(t, network, c), a)
	})
}

// The two look at different times, so either may be the first to see the change.
func TestEnsembleThatBecomesLargerWaitsForTheOther(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	for delay := time.Duration(0); delay < splitBrainEvery; delay += splitBrainEvery / 2 {
		inBubble(t, func(t *testing.T, _ context.Context, network *memnet.Network, a, _, c *member) {
			founder := rivalOfThree(t, network, c)
			time.Sleep(delay)
			joining(t, network, "e", "founder")
			joining(t, network, "f", "founder")
			for began := time.Now(); time.Since(began) < resumeAfter+2*splitBrainEvery; time.Sleep(100 * time.Millisecond) {
				if founder.Leases.Withheld() == nil && a.Leases.Withheld() == nil {
					t.Fatalf("after %v both ensembles give leases, want at most one", time.Since(began))
				}
			}
			checkYields(t, a, founder)
		})
	}
}

// The leader has joined through another member, so it knows the founder only as a member.
func TestEmptiedFounderWithAGeneratedIDYields(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		at := func(addr, letter string, join ...string) *member {
			id := letter
			for !raftstore.IsGenerated(id) {
				id += letter
			}
			defer time.Sleep(2 * time.Second)
			return open(t, plan{Config: Config{ID: id, Advertise: addr, Join: join, Transport: network.Host(addr)}})
		}
		a, _, c := at("a", "a"), at("b", "b", "a"), at("c", "c", "b")
		if err := a.Membership.Transfer(t.Context(), "op", c.cfg.ID); err != nil {
			t.Fatal(err)
		}
		a.Close()
		founder := at("a", "x")
		time.Sleep(3 * splitBrainEvery)
		checkYields(t, founder, c)
		at("d", "d", "a") // it was a neighbour, which now grows
		at("e", "e", "a")
		for range 2 * recentFor / time.Second {
			if err := c.Leases.Withheld(); err != nil {
				t.Fatalf("beside a larger neighbour: got %v, want leases", err)
			}
			time.Sleep(time.Second)
		}
	})
}

// The text of a refusal is cut off if it is long, and may be reworded.
func TestRivalIsReadFromItsFields(t *testing.T) {
	want := rival{running: 3, twin: true, lostSeeds: 31}
	err := fmt.Errorf("call: %w", &raftnet.RefusedError{Reason: "no", Detail: appendRival(nil, want)})
	if got := rivalIn(err); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// The log begins with a configuration of one. A neighbour would take that for a proof (D70).
func TestMemberWithAPartOfTheLogDoesNotSayThatItIsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		a := alone(t, Config{ID: "a", Advertise: "a", Transport: network.Host("a")})
		for i := range 600 { // more than are copied at once
			if err := a.write(t.Context(), fmt.Sprint("/", i)); err != nil {
				t.Fatal(err)
			}
		}
		network.Latency(10*time.Millisecond, 10*time.Millisecond)
		b := open(t, plan{Config: Config{ID: "b", Advertise: "b", Join: []string{"a"}, Transport: network.Host("b")}})
		for began := time.Now(); len(b.servers()) != 1; time.Sleep(time.Millisecond) {
			if time.Since(began) > 10*time.Second {
				t.Fatal("b has never had only the first configuration")
			}
		}
		if s := b.bootstrapper.status(); s.Alone() {
			t.Errorf("its status names %q, want both members", s.Members)
		}
		if got := b.splitBrain.running(); got != 2 {
			t.Errorf("it counts %d running members, want 2", got)
		}
	})
}
