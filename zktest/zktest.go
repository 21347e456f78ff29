// SPDX-License-Identifier: Apache-2.0

package zktest

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/transport/memnet"
)

// Config describes an ensemble. The zero value works.
type Config struct {
	// Base is the template of each member's configuration. ID, Peers, Join,
	// Transport, Advertise, and Storage or Dir are filled in. Secret is ignored.
	Base zk.Config

	// Configure, if not nil, changes the configuration of member i, which is Base
	// with everything filled in, each time before that member is opened: a clock
	// of its own, say, or a Transport or Storage around the one that is there. It
	// is called for several members at once.
	Configure func(i int, cfg *zk.Config)

	// Seed fixes the network's random choices.
	Seed uint64

	// OnDisk is a directory below which each member keeps its files; "" keeps them
	// in memory, where they survive Crash but not Close. Real files do not go with
	// a synctest bubble's idea of time, but work.
	OnDisk string

	// NonVoters makes the last so many members observers.
	NonVoters int
}

// Cluster is an ensemble of members named "m0", "m1", and so on. Its methods
// are safe for concurrent use, but two faults on one member at the same time
// make no sense.
type Cluster struct {
	cfg     Config
	net     *memnet.Network
	clients clients

	advanced atomic.Int64 // nanoseconds that Advance has added to the wall clocks

	mu    sync.Mutex
	slots []*slot
}

// slot is one member through all its incarnations.
type slot struct {
	name    string
	begin   func(cfg *zk.Config) // says how it bootstraps or joins an ensemble
	disk    *disk
	member  *zk.Member
	host    *host
	down    bool
	removed bool
}

func newSlot(i int, begin func(cfg *zk.Config)) *slot {
	return &slot{name: Name(i), begin: begin, disk: newDisk(), down: true}
}

// Open opens an ensemble, and returns once a leader is ready and every member
// is up to date. With 0 members there is only a network: open members one after
// the other with Start.
func Open(ctx context.Context, members int, cfg Config) (*Cluster, error) {
	if members < 0 || cfg.NonVoters < 0 || cfg.NonVoters >= max(members, 1) {
		return nil, fmt.Errorf("zktest: %d members, %d of them observers", members, cfg.NonVoters)
	}
	c := &Cluster{cfg: cfg, net: memnet.New(cfg.Seed)}
	c.clients.net = memnet.New(cfg.Seed)
	var peers []zk.Peer
	for i := range members {
		peers = append(peers, zk.Peer{ID: Name(i), Addr: Name(i), Voter: i < members-cfg.NonVoters})
	}
	for i := range members {
		c.slots = append(c.slots, newSlot(i, func(cfg *zk.Config) { cfg.Peers = peers }))
	}
	var all sync.WaitGroup
	errs := make([]error, members)
	for i := range members {
		all.Go(func() { errs[i] = c.Restart(ctx, i) })
	}
	all.Wait()
	err := errors.Join(errs...)
	for i := 0; i < members && err == nil; i++ {
		err = c.Member(i).Ready(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// Name returns the id of member i, which is also its address.
func Name(i int) string { return fmt.Sprintf("m%d", i) }

// Len returns the number of members.
func (c *Cluster) Len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.slots)
}

// Member returns member i. If it is down, this is the member as it last ran.
func (c *Cluster) Member(i int) *zk.Member {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.slots[i].member
}

// Network returns the network, for faults that Cluster does not have. Hosts
// have the names of members.
func (c *Cluster) Network() *memnet.Network { return c.net }

// Up reports whether member i runs: it has neither crashed nor stopped by
// itself.
func (c *Cluster) Up(i int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.slots[i]
	if s.down {
		return false
	}
	select {
	case <-s.member.Done():
		return false
	default:
		return true
	}
}

// Leader returns the leader, once there is one that most running members agree
// on.
func (c *Cluster) Leader(ctx context.Context) (int, error) {
	for {
		votes := map[string]int{}
		up := 0
		n := c.Len()
		for i := range n {
			if m := c.Member(i); c.Up(i) {
				up++
				if info := m.RoleInfo(); info.Leader != "" {
					votes[info.Leader]++
				}
			}
		}
		for i := range n {
			if votes[Name(i)] > up/2 && c.Up(i) && c.Member(i).Role() == zk.RoleLeader {
				return i, nil
			}
		}
		t := time.NewTimer(5 * time.Millisecond)
		select {
		case <-t.C:
		case <-ctx.Done():
			t.Stop()
			return 0, context.Cause(ctx)
		}
	}
}

// Crash stops member i as if its process were killed: its connections break, it
// loses what it has not synced, and its callers get no answer from the
// ensemble. It ends a pause.
func (c *Cluster) Crash(i int) error {
	c.mu.Lock()
	s := c.slots[i]
	if s.down {
		c.mu.Unlock()
		return nil
	}
	s.down = true
	c.mu.Unlock()
	c.net.Crash(s.name)
	c.clients.net.Crash(s.name)
	c.net.Release(s.name) // a crash ends a pause
	c.clients.net.Release(s.name)
	s.disk.crash()
	return c.close(s.member)
}

// close waits for a member whose store calls return again, even if it has given
// up on them itself.
func (c *Cluster) close(m *zk.Member) error {
	err := m.Close()
	if errors.Is(err, zk.ErrStalled) && c.cfg.OnDisk == "" {
		<-m.Done()
		return nil
	}
	return err
}

// Restart opens member i again, with what it had synced. It is then no longer
// paused.
func (c *Cluster) Restart(ctx context.Context, i int) error {
	if c.Up(i) {
		return nil
	}
	s := c.slot(i)
	c.mu.Lock()
	removed := s.removed
	c.mu.Unlock()
	if removed {
		return fmt.Errorf("zktest: %s was removed", s.name)
	}
	s.disk.resume()
	c.net.Release(s.name)
	c.clients.net.Release(s.name)
	cfg := c.cfg.Base
	cfg.ID, cfg.Peers, cfg.Join = s.name, nil, nil
	s.host = &host{Host: c.net.Host(s.name)}
	cfg.Transport, cfg.Advertise, cfg.Secret = s.host, s.name, nil // the network in memory needs no secret
	if c.cfg.OnDisk != "" {
		cfg.Dir = filepath.Join(c.cfg.OnDisk, s.name)
	} else {
		cfg.Storage = s.disk.open()
	}
	s.begin(&cfg)
	if c.cfg.Configure != nil {
		c.cfg.Configure(i, &cfg)
	}
	cfg.Now = c.wallClock(cfg.Now)
	m, err := zk.Open(ctx, cfg)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s.member, s.down = m, false
	return nil
}

// Add opens one more member, which joins as a voter or as an observer. It does
// not wait until the member has joined.
func (c *Cluster) Add(ctx context.Context, voter bool) (int, error) {
	var join []string
	c.mu.Lock()
	for _, o := range c.slots {
		if !o.removed {
			join = append(join, o.name)
		}
	}
	c.mu.Unlock()
	return c.Start(ctx, func(cfg *zk.Config) { cfg.Join, cfg.NonVoter = join, !voter })
}

// Start opens one more member, in the way that begin says. begin sets Peers or
// Join in a configuration that is otherwise complete, now and whenever the
// member restarts. So a member can bootstrap an ensemble, or join one in any
// way, even a wrong one. If it cannot be opened, it is down, and Restart tries
// again.
func (c *Cluster) Start(ctx context.Context, begin func(cfg *zk.Config)) (int, error) {
	c.mu.Lock()
	i := len(c.slots)
	c.slots = append(c.slots, newSlot(i, begin))
	c.mu.Unlock()
	return i, c.Restart(ctx, i)
}

// Remove removes member i from the ensemble permanently, and stops it. If it
// fails, the member may still belong to the ensemble. Call it again before you
// do anything else with that member.
func (c *Cluster) Remove(ctx context.Context, i int) error {
	s := c.slot(i)
	err := fmt.Errorf("zktest: no running member can remove %s", s.name)
	for j := range c.Len() {
		if j == i || !c.Up(j) {
			continue
		}
		if err = c.Member(j).RemoveMember(ctx, s.name); err == nil || ctx.Err() != nil {
			break
		}
	}
	if err != nil {
		return err
	}
	c.mu.Lock()
	s.removed = true
	c.mu.Unlock()
	return c.Crash(i)
}

// Isolate partitions member i from all others.
func (c *Cluster) Isolate(i int) { c.net.Isolate(Name(i)) }

// CutLink cuts the link between members i and j, which both still reach the others.
// That is a partial partition. Network has slow links, and links cut in one direction.
func (c *Cluster) CutLink(i, j int) { c.net.Stall(Name(i), Name(j)) }

// Partition lets members talk only to those in the same group.
func (c *Cluster) Partition(groups ...[]int) {
	var names [][]string
	for _, g := range groups {
		var list []string
		for _, i := range g {
			list = append(list, Name(i))
		}
		names = append(names, list)
	}
	c.net.Partition(names...)
}

// Heal ends every fault of both networks, but keeps their latency. Crashed
// members stay down, and paused ones stay paused.
func (c *Cluster) Heal() {
	c.net.Heal()
	c.clients.net.Heal()
}

// Pause makes member i stop, as far as a process can do that to a part of
// itself: its store calls do not return, and its links stand still. Its timers
// go on. For a complete stop use SIGSTOP on a real process.
//
// The member survives a pause of any length. But if Configure has wrapped its
// Storage.Log, a store call that hangs counts as it does with StallDisk.
func (c *Cluster) Pause(i int) {
	c.slot(i).disk.pause()
	c.net.Hold(Name(i))
	c.clients.net.Hold(Name(i))
}

// Resume ends a pause, and everything that was held is delivered.
func (c *Cluster) Resume(i int) {
	c.net.Release(Name(i))
	c.clients.net.Release(Name(i))
	c.slot(i).disk.resume()
}

// SlowDisk makes each write of member i to its disk take that long, until you
// call it again with 0. It slows down appends to the log, votes, and each part
// of a snapshot. With OnDisk it does nothing.
func (c *Cluster) SlowDisk(i int, each time.Duration) { c.slot(i).disk.slowDown(each) }

// StallDisk holds all writes of member i to its disk for that long from now on, as
// a cloud volume may. 0 ends a stall. The member is not ready once a write has
// waited for 5 s, and stops after Config.DiskTimeout. With OnDisk it does nothing.
func (c *Cluster) StallDisk(i int, length time.Duration) { c.slot(i).disk.stall(length) }

// ResizeDisk sets the capacity of member i's disk in bytes; 0 means no limit,
// as at first. The log and the snapshots count against it, and a write that
// does not fit fails with syscall.ENOSPC. A capacity at or below DiskUsage is a
// volume that another program has filled. With OnDisk it does nothing.
func (c *Cluster) ResizeDisk(i int, bytes int64) { c.slot(i).disk.resize(bytes) }

// DiskUsage returns how many bytes the log and the snapshots of member i take.
// With OnDisk it is 0.
func (c *Cluster) DiskUsage(i int) int64 { return c.slot(i).disk.used() }

// CopyDisk copies what member i has on its disk now. restore puts that copy
// back, as if a virtual machine or the member's directory were reset to an
// older state. You can call it any number of times, while the member is down.
// With OnDisk it is an error: copy the files instead.
func (c *Cluster) CopyDisk(i int) (restore func() error, err error) {
	s := c.slot(i)
	if c.cfg.OnDisk != "" {
		return nil, fmt.Errorf("zktest: %s keeps files", s.name)
	}
	old, err := s.disk.copy()
	if err != nil {
		return nil, err
	}
	return func() error {
		if c.Up(i) {
			return fmt.Errorf("zktest: %s is running", s.name)
		}
		return s.disk.restore(old)
	}, nil
}

func (c *Cluster) slot(i int) *slot {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.slots[i]
}

// DropForwards loses the next n answers that member i gets from others. What it
// has asked for was done, but its connection breaks instead of saying so.
func (c *Cluster) DropForwards(i, n int) { c.slot(i).host.drop.Store(int64(n)) }

// Expire makes a session expire, as if its owner had stopped renewing it, and
// waits for that. It takes the session's timeout, or twice as long.
func (c *Cluster) Expire(ctx context.Context, s *zk.Session) error {
	m := s.Member()
	if m == nil { // a client's
		i, err := c.Leader(ctx)
		if err != nil {
			return err
		}
		m = c.Member(i)
	}
	if err := m.KillSession(ctx, s.ID()); err != nil {
		return err
	}
	select {
	case <-s.Done():
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Quiesce waits until all running members have applied the same, which means
// that the digests of their states are equal. If other members of the ensemble
// do not run, it then returns an error that names them, and says why they have
// stopped if they did so by themselves. Restart them first. Members that were
// removed or have left do not count.
func (c *Cluster) Quiesce(ctx context.Context) error {
	for {
		digests := map[uint64][]string{}
		zxids := map[zk.Zxid]bool{}
		var up *zk.Member
		var down []int
		for i := range c.Len() {
			if !c.Up(i) {
				down = append(down, i)
				continue
			}
			up = c.Member(i)
			d, z := up.Digest()
			digests[d] = append(digests[d], Name(i))
			zxids[z] = true
		}
		if up == nil {
			return errors.New("zktest: no member is running")
		}
		if len(zxids) == 1 && len(digests) == 1 {
			return c.missing(ctx, up, down)
		}
		t := time.NewTimer(20 * time.Millisecond)
		select {
		case <-t.C:
		case <-ctx.Done():
			t.Stop()
			return fmt.Errorf("members differ: digests %x, zxids %v", digests, zxids)
		}
	}
}

// missing returns an error if members that are down belong to the ensemble, as
// m knows it.
func (c *Cluster) missing(ctx context.Context, m *zk.Member, down []int) error {
	if len(down) == 0 {
		return nil
	}
	list, err := m.Members(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for _, i := range down {
		if !slices.ContainsFunc(list, func(p zk.MemberInfo) bool { return p.ID == Name(i) }) {
			continue
		}
		err := fmt.Errorf("zktest: %s is down", Name(i))
		if last := c.Member(i); last != nil && last.Err() != nil {
			err = fmt.Errorf("%w: %w", err, last.Err())
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// Close stops all clients and members.
func (c *Cluster) Close() error {
	c.clients.close()
	var all sync.WaitGroup
	c.mu.Lock()
	errs := make([]error, len(c.slots))
	for i, s := range c.slots {
		s.disk.resume()
		s.disk.stall(0)
		if s.member != nil && !s.down {
			s.down = true
			all.Go(func() { errs[i] = c.close(s.member) })
		}
	}
	c.mu.Unlock()
	all.Wait()
	for i := range c.Len() {
		c.slot(i).disk.crash() // ends the slow writes that the members have given up on
	}
	c.clients.serving.Wait()
	return errors.Join(errs...)
}
