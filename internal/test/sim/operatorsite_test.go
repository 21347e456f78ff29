// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// listStyle is how the members of a site are given their list of servers.
type listStyle string

const (
	fixedPeers    listStyle = "Peers"
	followedPeers listStyle = "FollowPeers"
	joined        listStyle = "Join" // the first on the list starts alone, and the others join it
	discovered    listStyle = "Discover"
)

// siteTimeout is the timeout of all sessions at a site.
const siteTimeout = 4 * time.Second

// machine runs one member, and a program that writes and wants a lock.
type machine struct {
	slot      int
	emptyDisk func() error
	stop      func() // ends the program
	openErr   error  // of its last start

	// The operator changes these with the referee's lock held.
	list       []*machine // as its configuration file has it
	omitted    []*machine // those that one of its lists so far has left out
	wasEmptied bool
	dir        *directory
	member     *zk.Member // nil after a kill
	started    time.Time
	cutOff     bool // it is on the far side of the partition
}

func (m *machine) String() string { return zktest.Name(m.slot) }

// site is the machines of one service, and all that an operator can do to them.
type site struct {
	t        *testing.T
	seed     uint64
	style    listStyle
	diskTime time.Duration // of one write; the slower, the more kills land between two
	c        *zktest.Cluster
	machines []*machine
	referee  *referee

	schedule *history // the operator's steps
	record   *history // those, and the members' logs
}

func newSite(t *testing.T, seed uint64) *site {
	s := &site{t: t, seed: seed, schedule: newHistory(), record: newHistory()}
	s.style = []listStyle{fixedPeers, followedPeers, joined, discovered}[seed%4]
	s.diskTime = 5 * time.Millisecond << (seed / 4 % 3)
	var err error
	s.c, err = zktest.Open(t.Context(), 0, zktest.Config{Seed: seed, Base: zk.Config{
		SessionTimeout: siteTimeout, MaxTimeout: siteTimeout, SnapshotBytes: 16 << 10,
		Logger: slog.New(slog.NewTextHandler(recordWriter{s.record}, nil)),
	}})
	s.must(err)
	s.c.Network().Latency(200*time.Microsecond, 2*time.Millisecond)
	for i := range 5 {
		m := &machine{slot: i, dir: newDirectory()}
		s.machines = append(s.machines, m)
		// Without a list this fails, and so leaves an empty disk to copy.
		s.c.Start(t.Context(), func(cfg *zk.Config) { s.fillIn(m, cfg) })
		m.emptyDisk, err = s.c.CopyDisk(i)
		s.must(err)
		s.c.SlowDisk(i, s.diskTime)
	}
	s.referee = newReferee(s)
	s.note("the members use %s", s.style)
	return s
}

// addressesOf returns the machines that the file of one names.
func (s *site) addressesOf(m *machine) []*machine {
	if s.style == joined {
		return m.list[:max(slices.Index(m.list, m), 0)]
	}
	return m.list
}

// fillIn reads a machine's configuration file.
func (s *site) fillIn(m *machine, cfg *zk.Config) {
	var names []string
	for _, listed := range s.addressesOf(m) {
		names = append(names, listed.String())
	}
	switch {
	case m.list == nil:
		cfg.ID = "no configuration file" // Open refuses an id with spaces
	case s.style == discovered:
		cfg.Discover = discover.Func(func(context.Context) ([]string, error) { return slices.Clone(names), nil })
	case s.style == joined:
		cfg.Join = names
	default:
		cfg.FollowPeers = s.style == followedPeers
		for _, name := range names {
			cfg.Peers = append(cfg.Peers, zk.Peer{ID: name, Addr: name, Voter: true})
		}
	}
	cfg.Hooks.RoleChanged = func(info zk.RoleInfo) { s.referee.roleChanged(m, info) }
}

func (s *site) close() {
	s.referee.stop()
	for _, m := range s.machines {
		s.crash(m)
	}
	s.must(s.c.Close())
	time.Sleep(time.Second) // for the writes that the disks still hold
	if s.t.Failed() {
		path := filepath.Join(artifactDir(s.t, s.seed), "record.txt")
		s.must(os.WriteFile(path, []byte(s.record.text()), 0o644))
		s.t.Logf("the schedule was\n%sthe members' logs are in %s\nrepeat it with: ZK_TEST_LONG=1 go test ./internal/test/sim "+
			"-run TestOperatorMistakes -sim.first %d -sim.operators 1 -count 10", s.schedule.text(), path, s.seed)
	}
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) note(format string, args ...any) {
	s.schedule.note(format, args...)
	s.record.note(format, args...)
}

func (s *site) named(id string) *machine {
	return s.machines[slices.IndexFunc(s.machines, func(m *machine) bool { return m.String() == id })]
}

// change makes a change to the machines while the referee does not look.
func (s *site) change(fn func()) {
	s.referee.mu.Lock()
	defer s.referee.mu.Unlock()
	fn()
}

// configure stops a machine and edits its file, unless the list leaves it out.
func (s *site) configure(m *machine, list []*machine) {
	if !slices.Contains(list, m) || slices.Equal(list, m.list) {
		return
	}
	s.shutDown(m)
	s.note("give %v the list %v", m, list)
	s.change(func() { m.list, m.omitted = list, append(m.omitted, except(s.machines, list...)...) })
}

// start starts a machine that has a list, and does not run.
func (s *site) start(m *machine) {
	if m.list == nil || s.c.Up(m.slot) {
		return
	}
	s.crash(m) // it may have stopped by itself
	s.note("start %v", m)
	s.referee.starting(m)
	m.openErr = s.c.Restart(s.t.Context(), m.slot)
	if m.openErr != nil {
		s.note("%v does not start: %v", m, m.openErr)
		return
	}
	member := s.c.Member(m.slot)
	s.change(func() { m.member = member })
	ctx, cancel := context.WithCancel(s.t.Context())
	var program sync.WaitGroup
	program.Go(func() { s.keepWriting(ctx, m, member) })
	program.Go(func() { s.keepLocking(ctx, m, member) })
	m.stop = func() {
		cancel()
		program.Wait()
	}
}

func (s *site) startAll(machines []*machine) {
	for _, m := range machines {
		s.start(m)
	}
}

func (s *site) keepWriting(ctx context.Context, m *machine, member *zk.Member) {
	for sleep(ctx, time.Second) {
		if isLeftBehind(member.Health(ctx).Ready) {
			s.referee.leftBehind(m, branchOf(member))
		}
		attempt, cancel := context.WithTimeout(ctx, time.Second)
		s.writeAndRead(attempt, m, member)
		cancel()
	}
}

// writeAndRead reads after its write, and so sees all that was acknowledged before.
func (s *site) writeAndRead(ctx context.Context, m *machine, member *zk.Member) {
	session, err := member.Session(ctx)
	if err != nil {
		return
	}
	began, name := time.Now(), fmt.Sprint(s.record.now())
	znode, err := session.Create(ctx, "/set/"+name, nil, zk.Parents)
	if err != nil {
		return
	}
	in := branchOf(member)
	s.referee.acknowledged(m, in, name, znode.Stat.Czxid)
	if names, _, err := session.Children(ctx, "/set"); err == nil {
		s.referee.read(m, in, began, names)
	}
}

// keepLocking never releases the lock, so a second holder cannot go unnoticed.
func (s *site) keepLocking(ctx context.Context, m *machine, member *zk.Member) {
	for sleep(ctx, 500*time.Millisecond) {
		recipes.NewLock(member, "/job").Do(ctx, func(holding context.Context, held *recipes.Held) error {
			s.referee.granted(m, branchOf(member), held)
			<-holding.Done()
			return nil
		})
	}
}

func (s *site) crash(m *machine) {
	if m.member == nil {
		return
	}
	s.change(func() { m.member = nil })
	s.c.Crash(m.slot)
	m.stop()
}

func (s *site) kill(m *machine) {
	if m.member != nil {
		s.note("kill %v", m)
		s.crash(m)
	}
}

func (s *site) shutDown(m *machine) {
	if m.member == nil {
		return
	}
	s.note("shut down %v", m)
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Second)
	defer cancel()
	m.member.Shutdown(ctx) // a tired operator does not look at the result
	s.crash(m)
}

// retire stops a machine, and has another remove it unless the ensemble does that.
func (s *site) retire(m, by *machine) {
	s.shutDown(m)
	if by.member != nil && (s.style == fixedPeers || s.style == joined) {
		ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Second)
		defer cancel()
		s.note("remove %v at %v: %.80v", m, by, by.member.RemoveMember(ctx, m.String()))
	}
}

// emptyByMistake empties a directory that no member has asked to have emptied.
func (s *site) emptyByMistake(m *machine) {
	s.kill(m)
	s.referee.destroyed(m)
	s.empty(m)
}

func (s *site) empty(m *machine) {
	s.note("empty the directory of %v", m)
	s.must(m.emptyDisk())
	s.change(func() { m.dir, m.wasEmptied, m.openErr = newDirectory(), true, nil })
}

// split replaces the partition with one that cuts these machines off from the rest.
func (s *site) split(side []*machine) {
	s.note("partition %v", side)
	s.setPartition(side)
}

func (s *site) isolate(m *machine) { s.split([]*machine{m}) }

func (s *site) heal() {
	s.note("heal")
	s.setPartition(nil)
}

func (s *site) setPartition(side []*machine) {
	var slots []int
	s.change(func() {
		for _, m := range s.machines {
			m.cutOff = slices.Contains(side, m)
			if m.cutOff {
				slots = append(slots, m.slot)
			}
		}
	})
	s.c.Partition(slots)
}

// complaint returns why a machine does not serve, as far as it says.
func (s *site) complaint(m *machine) error {
	if m.member == nil {
		return m.openErr
	}
	if err := m.member.Err(); err != nil {
		return err
	}
	return m.member.Health(s.t.Context()).Ready
}

func isLeftBehind(err error) bool {
	return errors.Is(err, zk.ErrClusterMismatch) && strings.Contains(err.Error(), "recovered without")
}

// successorRuns reports whether a member runs that a recovery has put in m's place.
func (s *site) successorRuns(m *machine) bool {
	own := branchOf(m.member)
	return slices.ContainsFunc(s.look(), func(v sighting) bool {
		return v.in.ensemble == own.ensemble && v.in.generation > own.generation && v.role.Leader != ""
	})
}

// awaitAppend returns once a machine's log has grown, or ctx ends.
func (s *site) awaitAppend(ctx context.Context, m *machine) {
	for used := s.c.DiskUsage(m.slot); s.c.DiskUsage(m.slot) == used; {
		if !sleep(ctx, s.diskTime/2) {
			return
		}
	}
}

// planRecovery makes a dry run.
func (s *site) planRecovery(m *machine) (plan zk.RecoveredQuorum, ok bool) {
	if m.member == nil {
		return plan, false
	}
	plan, err := m.member.RecoverQuorum(s.t.Context(), zk.QuorumOptions{DryRun: true})
	if err != nil {
		s.note("no recovery at %v: %.100v", m, err)
	}
	return plan, err == nil
}

func (s *site) recoverQuorum(member *zk.Member, plan zk.RecoveredQuorum) {
	s.note("recover the quorum at %s, from %s and without %v", member.ID(), plan.Source, plan.Lost)
	returned := s.referee.recovering(plan)
	done, err := member.RecoverQuorum(s.t.Context(), zk.QuorumOptions{Lost: plan.Lost})
	returned(done)
	s.note("the recovery keeps zxid %v, or fails: %.100v", done.Zxid, err)
}
