// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// closedPorts fails dials to some addresses. Open connections stay.
type closedPorts struct {
	zk.Transport
	closed *sync.Map // by address: whether a dial hangs, or else is refused
}

func (p closedPorts) Dial(ctx context.Context, addr string) (net.Conn, error) {
	switch hangs, closed := p.closed.Load(addr); {
	case !closed:
		return p.Transport.Dial(ctx, addr)
	case hangs.(bool):
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return nil, syscall.ECONNREFUSED
}

// withClosedPorts runs fn on three voters and an observer that could vote.
func withClosedPorts(t *testing.T, fn func(*testing.T, context.Context, *zktest.Cluster, *sync.Map)) {
	closed := new(sync.Map)
	cfg := zktest.Config{Base: zk.Config{Voters: 3}, Configure: func(_ int, cfg *zk.Config) {
		cfg.Transport = closedPorts{cfg.Transport, closed}
	}}
	rig.Bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(time.Millisecond, 2*time.Millisecond)
		i, err := c.Start(ctx, func(cfg *zk.Config) { cfg.Join = []string{zktest.Name(0)} })
		must(t, err)
		must(t, c.Member(i).Ready(ctx))
		time.Sleep(15 * time.Second) // until the observer may be promoted, and earlier offers have ended
		fn(t, ctx, c, closed)
	})
}

func withRole(t *testing.T, c *zktest.Cluster, role zk.Role) int {
	t.Helper()
	for i := range c.Len() {
		if c.Member(i).Role() == role {
			return i
		}
	}
	t.Fatalf("no member is a %v", role)
	return 0
}

func resetConns(c *zktest.Cluster, i int) {
	for j := range c.Len() {
		c.Network().Reset(zktest.Name(i), zktest.Name(j))
	}
}

// A member that can dial, but cannot be dialed, stops as gracefully as any
// other (D38).
func TestAMemberThatCannotBeDialedStopsGracefully(t *testing.T) {
	stops := map[string]func(*zk.Member, context.Context) error{
		"Shutdown": (*zk.Member).Shutdown, "Leave": (*zk.Member).Leave,
	}
	for _, role := range []zk.Role{zk.RoleLeader, zk.RoleFollower, zk.RoleNonVoter} {
		for how, stop := range stops {
			for _, fault := range []string{"refused", "dropped", "refused and reset"} {
				t.Run(fmt.Sprint(role, "/", how, "/", fault), func(t *testing.T) {
					testsize.LongUnless(t, how == "Shutdown" && fault == "dropped")
					withClosedPorts(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, closed *sync.Map) {
						i := withRole(t, c, role)
						m, other := c.Member(i), c.Member((i+1)%c.Len())
						rig.Create(t, ctx, rig.Session(t, ctx, m), "/held", zk.Ephemeral)
						closed.Store(m.Addr(), fault == "dropped")
						if fault == "refused and reset" {
							resetConns(c, i)
						}
						grace, cancel := context.WithTimeout(ctx, 5*time.Second)
						defer cancel()
						must(t, stop(m, grace))
						must(t, grace.Err())

						if _, held, err := rig.Session(t, ctx, other).Exists(ctx, "/held", zk.Linearizable); held || err != nil {
							t.Errorf("its session was not closed: %v", err)
						}
						list, err := other.Members(ctx)
						must(t, err)
						stays := slices.DeleteFunc(slices.Clone(list), func(p zk.MemberInfo) bool { return p.ID == m.ID() })
						for _, p := range list {
							if p.Voter == (p.ID == m.ID()) || how == "Leave" && len(stays) != len(list) {
								t.Fatalf("%s has stopped, and the members are %+v; want it to be removed after Leave, and otherwise the only one without a vote", m.ID(), list)
							}
						}
					})
				})
			}
		}
	}
}

// An HTTP server finishes its requests after it has closed its listener. They
// need the member, whoever comes to lead meanwhile.
func TestAMemberThatCannotBeDialedOutlastsAChangeOfLeader(t *testing.T) {
	for _, itself := range []bool{false, true} {
		t.Run(fmt.Sprint("it leads: ", itself), func(t *testing.T) {
			withClosedPorts(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, closed *sync.Map) {
				i, l := withRole(t, c, zk.RoleFollower), withRole(t, c, zk.RoleLeader)
				next := 3 - i - l // the third voter
				if itself {
					next = i
				}
				closed.Store(c.Member(i).Addr(), false)
				must(t, c.Member(l).TransferLeadership(ctx, zktest.Name(next)))
				ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
				defer cancel()
				for j := range c.Len() {
					rig.Create(t, ctx, rig.Session(t, ctx, c.Member(j)), "/n-", zk.Sequential)
				}
			})
		})
	}
}
