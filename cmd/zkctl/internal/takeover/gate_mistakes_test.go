// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/zoocfg"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

var seeds = flag.Int("takeover.seeds", 0, "how many random takeovers to run; by default a few")

// An operator replaces ZooKeeper, makes mistakes, gives up and tries again. No
// acknowledged write disappears unless the operator was told that it could, and
// only one side at a time grants a lock (OP-80, OP-81, OP-83 to OP-90).
//
// A seed fixes the operator's choices, but not the timing of raft. So repeat a seed
// that has failed, with -count.
func TestOperatorsMistakesLoseNoWrite(t *testing.T) {
	testsize.SkipByDefault(t, "each seed simulates a whole takeover")
	testsize.Search(t, testsize.Seeds{Count: 2, Asked: *seeds}, func(t *testing.T, seed uint64) {
		cfg := zktest.Config{Seed: seed, Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}
		zktest.Run(t, 0, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			s := newSchedule(t, ctx, c, seed)
			defer s.forAll(func(i int) { s.hosts[i].kill() })
			if s.old.isWeighted() && seed%2 == 0 {
				s.swapWeightless()
			}
			for range 5 + s.random.IntN(6) {
				s.act()
				s.wait()
				s.check()
			}
			s.finish()
		})
	})
}

// schedule is one operator's day.
type schedule struct {
	t       *testing.T
	ctx     context.Context
	random  *rand.Rand
	cluster *zktest.Cluster
	began   time.Time

	old      *oldEnsemble
	hosts    []*host
	majority zoocfg.Quorum // that of a zoo.cfg without weights
	outdated int           // the host that also has last year's zoo.cfg
	mixedUp  bool          // a member has had the files of another server
	promised bool          // a member has let the others serve on its word
	wentBack bool          // and ZooKeeper has run again after that

	writes   int      // the members were asked for so many
	required []string // the znodes whose creation they have acknowledged

	mu    sync.Mutex // guards story
	story []string   // what the operator has done and seen
}

func newSchedule(t *testing.T, ctx context.Context, c *zktest.Cluster, seed uint64) *schedule {
	s := &schedule{t: t, ctx: ctx, random: rand.New(rand.NewPCG(seed, 0)), cluster: c, began: time.Now()}
	n := pick(s, 1, 3, 3, 3, 3, 3, 3, 3)
	s.majority = zoocfg.Quorum{{}}
	for i := range n {
		s.hosts = append(s.hosts, newHost(t, ctx, c, s.tell))
		s.majority[0][fmt.Sprint(i)] = 1
	}
	quorum := pick(s, s.majority, s.majority, s.majority, zoocfg.Quorum{{fmt.Sprint(s.anyHost()): 1}})
	s.old = newOldEnsemble(t, s.random, n, quorum, pick(s, 0, 3*time.Second, 3*time.Second))
	s.outdated = s.anyHost()
	s.tell(fmt.Sprintf("ZooKeeper has the quorum %v, and a lock for %v", quorum, s.old.timeout))
	return s
}

func pick[T any](s *schedule, choices ...T) T { return choices[s.random.IntN(len(choices))] }

func (s *schedule) anyHost() int { return s.random.IntN(len(s.hosts)) }

func (s *schedule) forAll(fn func(i int)) {
	for i := range s.hosts {
		fn(i)
	}
}

// forSome calls fn for one host, for all but one, or for all.
func (s *schedule) forSome(fn func(i int)) {
	n := len(s.hosts)
	for _, i := range s.random.Perm(n)[:pick(s, 1, max(n-1, 1), max(n-1, 1), n)] {
		fn(i)
	}
}

func (s *schedule) tell(line string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.story = append(s.story, line)
	fmt.Fprintf(s.t.Output(), "%7.2fs %s\n", time.Since(s.began).Seconds(), line)
}

// lines returns the length of the story.
func (s *schedule) lines() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.story)
}

// told reports whether a line from since on has the text.
func (s *schedule) told(since int, text string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.story[since:], func(line string) bool { return strings.Contains(line, text) })
}

// act does one thing that an operator may do. While ZooKeeper has a quorum that is
// mostly another attempt, and while members wait it is often giving up.
func (s *schedule) act() {
	swap := func() { s.forSome(s.swap) } // also a repeat
	kill := func() { s.forSome(s.stop) }
	empty := func() { s.forSome(func(i int) { s.changeDir(i, nil) }) }
	remount := func() { s.forSome(func(i int) { s.changeDir(i, s.hosts[i].unmounted) }) }
	swapRest := func() {
		s.forAll(func(i int) {
			if !s.cluster.Up(i) {
				s.swap(i)
			}
		})
	}
	switch {
	case s.old.led:
		pick(s, swap, swap, swapRest, swapRest, swapRest, kill, empty, s.mixUp, s.lag)()
	case slices.ContainsFunc(s.hosts, s.isHeld):
		pick(s, s.goBack, s.goBack, s.goBack, swap, swapRest, kill, empty, remount, s.mixUp, s.isolate)()
	default:
		pick(s, s.goBack, s.goBack, swap, swapRest, kill, empty, empty, remount, s.mixUp, s.isolate)()
	}
}

// swapWeightless begins with the servers that ZooKeeper can do without, and gives
// their members time to bootstrap and to copy.
func (s *schedule) swapWeightless() {
	s.forAll(func(i int) {
		if s.old.quorum[0][fmt.Sprint(i)] == 0 {
			s.swap(i)
		}
	})
	time.Sleep(18 * time.Second)
	s.check()
}

// lag lets a server of ZooKeeper miss a write, and catch up.
func (s *schedule) lag() {
	i := s.anyHost()
	if s.old.servers[i].running {
		s.tell("restart ZooKeeper on " + zktest.Name(i))
		s.old.setRunning(i, false)
		s.writeToZooKeeper()
		s.old.setRunning(i, true)
	}
}

func (s *schedule) isolate() {
	i := s.anyHost()
	s.tell("isolate " + zktest.Name(i))
	s.cluster.Isolate(i)
	s.wait()
	s.cluster.Heal()
}

// wait lets time pass: for a moment, for a while, or until a copy has come to a step.
func (s *schedule) wait() {
	since, step := s.lines(), pick(s, "", "", "copying", "copied and verified", "copied and verified", "never")
	for end := time.Now().Add(pick(s, 3*time.Second, 14*time.Second, 14*time.Second)); step != "" && time.Now().Before(end); {
		if s.told(since, step) || !slices.ContainsFunc(s.hosts, s.isHeld) {
			break
		}
		time.Sleep(10 * time.Millisecond)
	}
	time.Sleep(time.Duration(s.random.IntN(pick(s, 50, 400, 4000))) * time.Millisecond)
}

func (s *schedule) isHeld(h *host) bool { return s.cluster.Up(h.index) && !h.serving.Load() }

// stop kills whatever runs on a host. ZooKeeper's clients may just have written.
func (s *schedule) stop(i int) {
	if s.old.servers[i].running && s.random.IntN(2) == 0 {
		s.writeToZooKeeper()
	}
	s.tell("stop " + zktest.Name(i))
	s.old.setRunning(i, false)
	s.hosts[i].kill()
	s.promised = s.promised || slices.ContainsFunc(s.hosts, (*host).hasPromised)
}

func (s *schedule) writeToZooKeeper() {
	if s.old.led {
		s.old.write()
		s.tell(fmt.Sprint("ZooKeeper acknowledges the invoice ", s.old.invoice))
	}
}

// swap starts a member in place of whatever runs on its host.
func (s *schedule) swap(i int) {
	s.stop(i)
	s.start(i, i, i == s.outdated && s.random.IntN(4) == 0)
}

// start starts member i with the files of a server, and maybe with last year's zoo.cfg.
func (s *schedule) start(i, server int, outdated bool) {
	h, quorum := s.hosts[i], s.old.quorum
	h.peers = nil
	s.forAll(func(j int) {
		h.peers = append(h.peers, zk.Peer{ID: zktest.Name(j), Addr: zktest.Name(j), Voter: true})
	})
	if outdated { // it has no weights, and may lack a server
		quorum = s.majority
		if absent := s.anyHost(); absent != i {
			h.peers = slices.Delete(h.peers, absent, absent+1)
		}
	}
	s.tell(fmt.Sprintf("start m%d with the files of m%d, %d peers and the quorum %v", i, server, len(h.peers), quorum))
	h.serve(s.ctx, s.old.servers[server].zooKeeper, quorum)
}

func (s *schedule) changeDir(i int, to *directory) {
	s.stop(i)
	s.tell(fmt.Sprintf("change the --dir of m%d; empty: %v", i, to == nil))
	s.hosts[i].changeDir(to)
	s.start(i, i, false)
}

// mixUp starts two members with the files of one server. One of them then knows
// nothing of its own, so it could not notice that ZooKeeper has run there again.
func (s *schedule) mixUp() {
	i, server := s.anyHost(), s.anyHost()
	s.swap(server)
	if i != server && !s.wentBack {
		s.mixedUp = true
		s.stop(i)
		s.start(i, server, false)
	}
}

// goBack gives up, and starts ZooKeeper on some hosts. The other members keep running.
func (s *schedule) goBack() {
	var back []int
	s.forSome(func(i int) { back = append(back, i) })
	for _, i := range back {
		s.stop(i)
	}
	if s.promised && (s.old.isWeighted() || s.mixedUp) {
		// Members notice only what their own files show, so the manual says to use every host.
		back = s.random.Perm(len(s.hosts))
	}
	for _, i := range back {
		s.stop(i)
		s.tell("start ZooKeeper on " + zktest.Name(i))
		s.old.setRunning(i, true)
	}
	if s.old.led {
		s.required = nil // the manual says to copy them back first
		s.wentBack = s.promised
	}
	// Without a write, members cannot tell that a session has lived on. The manual says so.
	if s.wentBack && s.old.timeout > 0 || s.random.IntN(4) > 0 {
		s.writeToZooKeeper()
	}
}

// check lets clients use every member that serves, and reports whether one has
// answered. They all ask for the same lock.
func (s *schedule) check() (served bool) {
	for _, h := range s.hosts {
		if !h.serving.Load() {
			continue
		}
		since := s.lines()
		problem, session := s.use(h)
		if session != nil {
			defer session.Close()
			if served {
				problem = "has granted a lock that another member has granted too"
			}
			served = true
		}
		if problem == "" || s.told(0, "may lack writes") {
			continue
		}
		// A member that has missed the takeover votes until it has seen the record.
		time.Sleep(time.Second)
		if !s.told(since, "exits: ZooKeeper has written") {
			s.t.Fatalf("%s %s, want it to exit because ZooKeeper has written", zktest.Name(h.index), problem)
		}
	}
	return served
}

// use reads, writes and tries to lock. It returns what is wrong, and the session if
// it has got the lock.
func (s *schedule) use(h *host) (problem string, holder *zk.Session) {
	ctx, cancel := context.WithTimeout(s.ctx, time.Second)
	defer cancel()
	session, err := s.cluster.Member(h.index).NewSession(ctx, zk.SessionConfig{Timeout: 2 * time.Second})
	if err != nil {
		return "", nil
	}
	problem = s.missingWrite(ctx, session)
	s.writes++
	path := fmt.Sprint("/write-", s.writes)
	if _, err := session.Create(ctx, path, nil, zk.Persistent); err == nil && problem == "" {
		s.required = append(s.required, path)
		s.tell(zktest.Name(h.index) + " acknowledges " + path)
	}
	if _, err := session.Create(ctx, "/lock", nil, zk.Ephemeral); err != nil {
		session.Close()
		return problem, nil
	}
	if problem == "" && s.old.grantsLock() {
		problem = "has granted a lock that a client of ZooKeeper may hold"
	}
	return problem, session
}

// missingWrite describes an acknowledged write that the session does not see, or
// returns "". Reads that fail for lack of a quorum show nothing wrong.
func (s *schedule) missingWrite(ctx context.Context, session *zk.Session) string {
	data, st, err := session.Get(ctx, "/invoice", zk.Linearizable)
	if code := zk.CodeOf(err); code != 0 && code != zk.ErrNoNode {
		return ""
	}
	if want := s.old.invoice; string(data) != fmt.Sprint(want) || int(st.Version) != want {
		return fmt.Sprintf("serves the invoice %q with the version %d, want %d for both", data, st.Version, want)
	}
	for _, path := range s.required {
		if _, found, err := session.Exists(ctx, path); !found && err == nil {
			return "lacks " + path + ", which the members have acknowledged"
		}
	}
	return ""
}

// finish stops making mistakes. If the members do not serve, it follows their advice.
func (s *schedule) finish() {
	serves := func(prepare func(i int)) bool {
		s.forAll(s.stop)
		s.forAll(prepare)
		s.forAll(func(i int) { s.start(i, i, false) })
		for end := time.Now().Add(20 * time.Second); time.Now().Before(end); time.Sleep(time.Second) {
			if !slices.ContainsFunc(s.hosts, s.isHeld) && s.check() {
				return !slices.ContainsFunc(s.hosts, func(h *host) bool { return !h.serving.Load() })
			}
		}
		return false
	}
	if serves(func(int) {}) {
		return
	}
	anew := func(i int) { s.hosts[i].changeDir(nil) }
	s.tell("give all members a new --dir")
	since := s.lines()
	if serves(anew) {
		return
	}
	if !s.told(since, "Only if that data is lost or unwanted, delete") {
		s.t.Fatalf("not all members serve with a new --dir, and none says to delete the markers")
	}
	s.tell("delete the markers")
	s.required = nil
	if !serves(func(i int) {
		anew(i)
		must(s.t, os.RemoveAll(filepath.Join(s.old.servers[i].dir, markerFile)))
	}) {
		s.t.Fatalf("not all members serve, although the operator has followed their advice")
	}
}
