// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/ensemble/rank"
	"github.com/zk/zk/internal/platform/load"
	"github.com/zk/zk/transport/memnet"
)

// busyHosts opens three members whose goroutines wait for a processor as long as
// the returned delays say.
func busyHosts(t *testing.T, network *memnet.Network) ([]*member, map[string]*atomic.Int64) {
	delays := map[string]*atomic.Int64{"a": {}, "b": {}, "c": {}}
	return several(t, t.Context(), network, "a b c", func(p *plan) {
		delay := delays[p.ID]
		p.Yield = func() { time.Sleep(time.Duration(delay.Load())) }
	}), delays
}

// A leader on a busy host hands over within 10 s, to a member that is not busy.
func TestBusyLeaderHandsOver(t *testing.T) {
	for _, delay := range []time.Duration{rank.SluggishWait, 400 * time.Millisecond, time.Second} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New(1)
			m, delays := busyHosts(t, network)
			delays["a"].Store(int64(delay))
			delays["b"].Store(int64(delay))
			for _, id := range []string{"b", "c"} { // its messages wait too
				network.Slow("a", id, min(delay, 400*time.Millisecond)/2)
			}
			time.Sleep(10 * time.Second)
			if !m[2].Roles.Leading() {
				t.Errorf("with a delay of %v the leader is %q, want %s", delay, m[2].Roles.Role().Leader, m[2].cfg.ID)
			}
		})
	}
}

func TestBusyLeaderStays(t *testing.T) {
	for name, burden := range map[string]func(delays map[string]*atomic.Int64){
		"all hosts are busy": func(delays map[string]*atomic.Int64) {
			for _, d := range delays {
				d.Store(int64(4 * rank.BusyDelay))
			}
		},
		"it is only a little slow": func(delays map[string]*atomic.Int64) { delays["a"].Store(int64(rank.BusyDelay - 1)) },
		"it stalls now and then": func(delays map[string]*atomic.Int64) {
			for range 10 {
				delays["a"].Store(int64(2 * time.Second))
				time.Sleep(load.Every + time.Millisecond)
				delays["a"].Store(0)
				time.Sleep(5 * time.Second)
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			m, delays := busyHosts(t, memnet.New(1))
			term := m[0].Roles.Role().Term
			burden(delays)
			time.Sleep(10 * time.Second)
			if role := m[0].Roles.Role(); role.Role != RoleLeader || role.Term != term {
				t.Errorf("%s: got %+v, want the leader of term %v", name, role, term)
			}
		})
	}
}

// slowVotes is also slow for a vote, and for a test of the disk.
type slowVotes struct{ *slowDisk }

func (s slowVotes) Set(key, value []byte) error {
	time.Sleep(time.Duration(s.each.Load()))
	return s.slowDisk.Set(key, value)
}

func TestBusyLeaderPassesOverASlowDisk(t *testing.T) {
	var delay atomic.Int64
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, _, c *member) {
		time.Sleep(5 * time.Second)
		term := a.Roles.Role().Term
		if err := a.write(ctx, "/x"); err != nil {
			t.Fatal(err)
		}
		delay.Store(int64(4 * rank.BusyDelay))
		time.Sleep(10 * time.Second)
		if got := c.Roles.Role(); got.Role != RoleLeader || got.Term != term+1 {
			t.Errorf("the healthy voter is %+v, want the leader of term %d", got, term+1)
		}
	}, func(p *plan) {
		switch p.ID {
		case "a":
			p.Yield = func() { time.Sleep(time.Duration(delay.Load())) }
		case "b":
			p.disk = slowVotes{newSlowDisk(time.Second)}
		}
	})
}

// A leader whose disk is much slower than another voter's transfers leadership
// to that voter, and logs it (D36).
func TestSlowDiskDoesNotLead(t *testing.T) {
	var text lines
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		began := time.Now()
		for !b.Roles.Leading() && !c.Roles.Leading() && time.Since(began) < time.Minute {
			if err := b.write(ctx, "/x-"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(100 * time.Millisecond)
		}
		if took := time.Since(began); !c.Roles.Leading() || took < 2*pollEvery || took > 4*pollEvery {
			t.Errorf("after %v %q leads, want c after %v to %v", took, b.Roles.Role().Leader, 2*pollEvery, 4*pollEvery)
		}
		if text.count("slow disk: transferring leadership to a member with a faster one") != 1 || text.count("write=50ms to=c") != 1 || text.count("stays") != 0 || a.stats.Written.Summary().Max < 50*time.Millisecond {
			t.Errorf("it logs\n%s\nwant one transfer to c, because of writes of 50ms", text.b.String())
		}
	}, func(p *plan) {
		p.Log = text.logger()
		p.disk = slowVotes{newSlowDisk(map[string]time.Duration{"a": 50 * time.Millisecond, "b": 5 * time.Millisecond, "c": time.Millisecond}[p.ID])}
	})
}

func TestProbesEndWithTheFault(t *testing.T) {
	inBubble(t, func(t *testing.T, _ context.Context, network *memnet.Network, a, b, c *member) {
		probed := func() (links int) {
			time.Sleep(15 * time.Second)
			for _, m := range []*member{a, b, c} {
				links += len(m.handover.view().Peers)
			}
			return links
		}
		before := probed()
		network.Isolate("c")
		during := probed()
		network.Heal()
		if after := probed(); before != 0 || during != 2 || after != 0 {
			t.Errorf("%d, %d and %d links answer probes before, during and after a fault; want 0, 2 and 0", before, during, after)
		}
	})
}
