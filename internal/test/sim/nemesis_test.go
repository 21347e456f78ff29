// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// nemesis injects faults and heals them. Its random source determines which.
type nemesis struct {
	r    *run
	c    *zktest.Cluster
	h    *history
	rand *rand.Rand

	paused map[int]bool
	joined int // members that were added, or were to be
	left   int // the member that is to be removed, or was; -1: none
}

func newNemesis(r *run, seed uint64) *nemesis {
	return &nemesis{r: r, c: r.c, h: r.h, rand: rand.New(rand.NewPCG(seed, 2)), paused: map[int]bool{}, left: -1}
}

func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// strikeAtRandom disturbs members and clients for the time of the run's faults.
func (n *nemesis) strikeAtRandom() {
	ctx, cancel := context.WithTimeout(n.r.ctx, n.r.faults)
	var disturbing sync.WaitGroup
	defer disturbing.Wait()
	defer cancel()
	disturbing.Go(func() { n.r.disturbRemotes(ctx, rand.New(rand.NewPCG(n.r.seed, 3))) })
	for sleep(ctx, millis(n.rand.IntN(4000))) {
		if err := n.strike(ctx); err != nil {
			n.r.t.Error(err)
			return
		}
	}
}

func (n *nemesis) strike(ctx context.Context) error {
	ids := n.r.members()
	x := n.rand.IntN(len(ids))
	i, j := ids[x], ids[(x+1+n.rand.IntN(len(ids)-1))%len(ids)]
	if leader, err := n.leader(ctx); err == nil && n.rand.IntN(2) == 0 && leader != i {
		i, j = leader, i
	}
	a, b := zktest.Name(i), zktest.Name(j)
	switch k := n.rand.IntN(24); k {
	case 0, 1:
		n.r.struck("crash", "%s", a)
		return n.c.Crash(i)
	case 2, 3:
		n.r.struck("isolate", "%s", a)
		n.c.Isolate(i)
	case 4:
		n.r.struck("cut", "%s -> %s", a, b)
		n.c.Network().Cut(a, b)
	case 5:
		n.r.struck("stall", "%s %s", a, b)
		n.c.Network().Stall(a, b)
	case 6:
		n.r.struck("reset", "%s %s", a, b)
		n.c.Network().Reset(a, b)
	case 7:
		n.r.struck("slow", "%s %s", a, b)
		n.c.Network().Slow(a, b, time.Duration(n.rand.IntN(200))*time.Millisecond)
	case 8:
		n.r.struck("pause", "%s", a)
		n.paused[i] = true
		n.c.Pause(i)
	case 9:
		n.r.struck("lose answers", "to %s", a)
		n.c.DropForwards(i, 1+n.rand.IntN(4))
	case 10:
		if n.c.Up(i) {
			n.r.struck("snapshot", "%s", a)
			tctx, cancel := context.WithTimeout(ctx, time.Second)
			n.c.Member(i).Compact(tctx)
			cancel()
		}
	case 11:
		if n.c.Up(i) {
			n.r.struck("transfer leadership", "from %s", a)
			tctx, cancel := context.WithTimeout(ctx, 2*time.Second)
			n.c.Member(i).TransferLeadership(tctx, "")
			cancel()
		}
	case 12:
		by := time.Duration(n.rand.Int64N(int64(4*time.Hour))) - 2*time.Hour
		n.r.struck("jump a clock", "of %s by %v", a, by)
		n.r.clocks.jump(i, by)
	case 13:
		by := millis(n.rand.IntN(20000) - 10000)
		n.r.struck("jump a clock", "of %s by %v", a, by)
		n.r.clocks.jump(i, by)
	case 14:
		if n.r.reshape {
			return n.change(ctx, i)
		}
	case 15:
		if n.c.Up(i) { // the next leader has writes that were never acknowledged
			n.r.struck("lose answers and transfer", "to %s, from %s", b, a)
			n.c.DropForwards(j, 1+n.rand.IntN(4))
			tctx, cancel := context.WithTimeout(ctx, 2*time.Second)
			n.c.Member(i).TransferLeadership(tctx, "")
			cancel()
		}
	case 16:
		n.kill(ctx, i)
	case 17:
		each := millis(20 + n.rand.IntN(8000)>>n.rand.IntN(8))
		n.r.struck("slow disk", "of %s: %v for each write", a, each)
		n.c.SlowDisk(i, each)
	case 18:
		d := millis(500 + n.rand.IntN(4500))
		n.r.struck("short pause", "of %s: %v", a, d)
		n.c.Pause(i)
		sleep(ctx, d)
		if !n.paused[i] {
			n.c.Resume(i)
		}
	case 19:
		at := moment(n.rand.IntN(moments))
		n.r.struck("lose an answer later", "of %s, when it receives a snapshot and %v", a, at)
		n.r.taps.await(i, at, func() {
			for _, j := range n.r.members() {
				n.c.Network().Reset(a, zktest.Name(j))
			}
		})
	case 20:
		d := millis(1000 + n.rand.IntN(14000))
		n.r.struck("stall a disk", "of %s: %v", a, d)
		n.c.StallDisk(i, d)
	case 21:
		d := millis(1000 + n.rand.IntN(9000))
		n.r.struck("stall all disks", "%v", d)
		for _, i := range ids {
			n.c.StallDisk(i, d)
		}
	case 22:
		each := millis(100 + n.rand.IntN(1400))
		n.r.struck("slow down all disks", "%v for each write", each)
		for _, i := range ids {
			n.c.SlowDisk(i, each)
		}
	case 23:
		n.r.struck("partial partition", "%s reaches only %s", a, b)
		for _, other := range ids {
			if other != i && other != j {
				n.c.CutLink(i, other)
			}
		}
	}
	if n.rand.IntN(3) == 0 {
		return n.heal(context.WithoutCancel(ctx))
	}
	return nil
}

// kill expires a session whose time of expiry is not checked.
func (n *nemesis) kill(ctx context.Context, i int) {
	if !n.c.Up(i) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	m := n.c.Member(i)
	list, err := m.Sessions(ctx)
	if err != nil {
		return
	}
	list = slices.DeleteFunc(list, func(info zk.SessionInfo) bool { return strings.HasSuffix(info.Name, lifeName) })
	if len(list) == 0 {
		return
	}
	id := list[n.rand.IntN(len(list))].ID
	n.r.struck("expire a session", "%v", id)
	n.r.killed.Store(id, true)
	m.KillSession(ctx, id)
}

// change adds a member, and later removes one.
func (n *nemesis) change(ctx context.Context, i int) error {
	switch {
	case n.joined == 0:
		n.joined++
		voter := n.rand.IntN(3) > 0
		n.r.struck("add a member", "voter: %v", voter)
		added, err := n.c.Add(ctx, voter)
		if err == nil {
			n.r.opened(added)
		}
		return err
	case n.left < 0:
		n.left = i
		n.r.struck("remove a member", "%s", zktest.Name(i))
		n.r.leaves(i)
		ctx, cancel := context.WithTimeout(ctx, millis(n.rand.IntN(4000)))
		defer cancel()
		if err := n.c.Remove(ctx, i); err != nil {
			n.h.note("remove %s: %v", zktest.Name(i), err)
		}
	}
	return nil
}

func (n *nemesis) leader(ctx context.Context) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
	defer cancel()
	return n.c.Leader(ctx)
}

// heal undoes everything.
func (n *nemesis) heal(ctx context.Context) error {
	n.h.note("heal")
	for i := range n.paused {
		n.c.Resume(i)
	}
	clear(n.paused)
	for i := range n.c.Len() {
		n.c.SlowDisk(i, 0)
		n.c.StallDisk(i, 0)
	}
	n.c.Heal()
	n.r.moveLastAway()
	for _, i := range n.r.members() { // a member that was paused for too long has stopped by itself
		if n.c.Up(i) {
			continue
		}
		n.h.note("restart %s", zktest.Name(i))
		if err := n.c.Restart(ctx, i); err != nil {
			return fmt.Errorf("restart %s: %w", zktest.Name(i), err)
		}
		n.r.opened(i)
	}
	return nil
}

// finish completes an unfinished membership change.
func (n *nemesis) finish() error {
	ctx, cancel := n.r.within(60 * time.Second)
	defer cancel()
	for n.left >= 0 {
		err := n.c.Remove(ctx, n.left)
		if err == nil {
			break
		}
		n.h.note("remove %s: %v", zktest.Name(n.left), err)
		if !sleep(ctx, time.Second) {
			return err
		}
	}
	for _, i := range n.r.members() {
		if err := n.c.Member(i).Ready(ctx); err != nil {
			return fmt.Errorf("member %d is not ready: %w", i, err)
		}
	}
	return nil
}
