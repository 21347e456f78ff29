// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

const (
	// meetWithin is how long two sides of a recovery may both grant the lock once
	// they can reach each other. A leader looks for others every 10 s, for up to
	// 5 s, and then the holder's lease has to end.
	meetWithin = 15*time.Second + siteTimeout

	// rivalWithin is the same for two ensembles. The one that has to yield may hear
	// of the other only through that one's look, and must then look itself.
	rivalWithin = meetWithin + 15*time.Second

	// noticeWithin is how long a new member may take to see a running ensemble.
	noticeWithin = 4 * time.Second
)

// branch is one line of history. A bootstrap begins one with a new ensemble, and
// a recovery with a new generation.
type branch struct {
	ensemble   string
	generation uint64
}

func branchOf(m *zk.Member) branch { return branch{m.ClusterID(), m.RoleInfo().Term >> 32} }

func (b branch) String() string { return fmt.Sprintf("%.6s/%d", b.ensemble, b.generation) }

// directory is what a member has had the chance to learn since it was last emptied.
type directory struct {
	branch                        // in which it last had a leader
	disowned  branch              // of which it has said that a recovery left it behind
	met       map[*directory]bool // those with data that it saw while it had none
	hasLog    bool
	firstList []*machine // with which it has got its log; empty if that named no other member
}

func newDirectory() *directory { return &directory{met: map[*directory]bool{}} }

// sighting is what a running member says of itself.
type sighting struct {
	*machine
	process         *zk.Member
	in              branch
	role            zk.RoleInfo
	servers, voters []*machine // only from a leader, or a member of no ensemble
}

type lockHolder struct {
	*machine
	in   branch
	held *recipes.Held
}

// referee watches a site, and fails the test if zk breaks a promise of its manual.
// This file has the checks of the ensembles and their lock, and ledger those of the
// writes.
type referee struct {
	site *site
	stop func()

	mu sync.Mutex // guards the fields below, and the directories
	ledger
	abstains   bool // it can no longer tell the branches apart
	holders    []lockHolder
	branches   map[branch]bool       // that have had a leader
	lastLook   map[*machine]sighting // of the members that ran
	since, was map[any]time.Time     // when the facts of this look began, and those of the last
}

func newReferee(s *site) *referee {
	r := &referee{site: s, ledger: newLedger(), branches: map[branch]bool{}}
	ctx, cancel := context.WithCancel(s.t.Context())
	var watching sync.WaitGroup
	watching.Go(func() {
		for sleep(ctx, 200*time.Millisecond) {
			r.judge(s.look())
		}
	})
	r.stop = func() {
		cancel()
		watching.Wait()
	}
	return r
}

// fail reports only the first fault, because the others follow from it.
func (r *referee) fail(format string, args ...any) {
	if !r.abstains && !r.site.t.Failed() {
		r.site.note("FAULT: "+format, args...)
		r.site.t.Errorf(format, args...)
	}
}

// look asks the members without the referee's lock, which their hooks take.
func (s *site) look() (seen []sighting) {
	listOnly, cancel := context.WithCancel(context.Background())
	cancel() // the list is enough, without the members' answers
	for _, m := range s.machines {
		member := s.c.Member(m.slot)
		if !s.c.Up(m.slot) {
			continue
		}
		v := sighting{machine: m, process: member, in: branchOf(member), role: member.RoleInfo()}
		if v.in.ensemble == "" || v.leads() {
			servers, _ := member.Members(listOnly)
			if v.leads() && len(servers) == 0 { // it is stopping
				continue
			}
			for _, server := range servers {
				v.servers = append(v.servers, s.named(server.ID))
				if server.Voter {
					v.voters = append(v.voters, s.named(server.ID))
				}
			}
		}
		seen = append(seen, v)
	}
	return seen
}

func (v sighting) leads() bool { return v.role.Role == zk.RoleLeader && v.in.ensemble != "" }

// lasted returns for how long every look has found a fact, including this one.
func (r *referee) lasted(fact any) time.Duration {
	began, ok := r.was[fact]
	if !ok {
		began = time.Now()
	}
	r.since[fact] = began
	return time.Since(began)
}

func (r *referee) judge(seen []sighting) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.was, r.since = r.since, map[any]time.Time{}
	seen = slices.DeleteFunc(seen, func(v sighting) bool { return v.process != v.member }) // killed meanwhile
	for _, v := range seen {
		if v.in.ensemble != "" {
			v.dir.ensemble = v.in.ensemble
		}
		v.dir.hasLog = v.dir.hasLog || v.in.ensemble != "" || len(v.servers) > 0
	}
	r.holders = slices.DeleteFunc(r.holders, func(h lockHolder) bool { return !h.held.Valid() })
	before := r.lastLook
	r.lastLook = map[*machine]sighting{}
	for _, v := range seen {
		r.lastLook[v.machine] = v
		if v.in.ensemble != "" && v.role.Leader != "" && !r.branches[v.in] {
			r.branches[v.in] = true
			r.site.note("%s leads %v", v.role.Leader, v.in)
			r.checkFounding(r.site.named(v.role.Leader), v.in)
		}
		if v.leads() {
			r.checkVotes(before[v.machine], v)
		}
		for _, other := range seen {
			if v.cutOff == other.cutOff && other.in.ensemble != "" && other.in != v.in {
				r.checkEncounter(v, other)
			}
		}
	}
}

// checkEncounter takes a member that could reach one of another branch.
func (r *referee) checkEncounter(v, other sighting) {
	pair := [2]*zk.Member{v.process, other.process}
	listed := slices.Contains(r.site.addressesOf(v.machine), other.machine)
	if !v.dir.hasLog && listed && r.branches[other.in] && r.lasted(pair) > noticeWithin {
		v.dir.met[other.dir] = true
	}

	// An ensemble cannot reach another whose address it was never told.
	knows := listed || slices.Contains(v.servers, other.machine) || v.in.ensemble == other.in.ensemble
	if r.site.style == discovered && v.in.ensemble != other.in.ensemble { // they must discover each other
		knows = listed && slices.Contains(other.list, v.machine)
	}
	if !v.leads() || other.role.Leader == "" || !knows {
		return
	}
	d, limit := r.lasted(pair), meetWithin
	if v.in.ensemble != other.in.ensemble {
		limit = rivalWithin
	}
	if a, b := r.holderIn(v.in), r.holderIn(other.in); a != nil && b != nil && d > limit {
		r.fail("two holders: %v in %v and %v in %v have the lock, although %v has been able to reach %v for %v",
			a, v.in, b, other.in, v.machine, other.machine, d)
	}
}

func (r *referee) holderIn(b branch) *machine {
	for _, h := range r.holders {
		if h.in == b && h.held.Valid() {
			return h.machine
		}
	}
	return nil
}

func (r *referee) hasTwoHolders() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.holders) > 1
}

// granted checks a new holder of the lock. One in another branch is excused until
// the two can meet, unless it has taken part in the recovery.
func (r *referee) granted(m *machine, in branch, held *recipes.Held) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checkNotDisowned(m, in, "granted the lock")
	call := r.recoveries[in.generation]
	for _, h := range r.holders {
		survived := call != nil && h.in == call.from && slices.Contains(call.survivors, h.dir)
		if (h.in == in || survived) && h.held.Valid() && held.Valid() {
			r.fail("two holders: %v in %v and %v in %v have the lock", h.machine, h.in, m, in)
		}
	}
	r.holders = append(r.holders, lockHolder{m, in, held})
}

// starting notes the list of a member that may be about to bootstrap.
func (r *referee) starting(m *machine) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m.started = time.Now()
	switch {
	case m.dir.hasLog:
	case len(except(r.site.addressesOf(m), m)) == 0:
		m.dir.hasLog, m.dir.firstList = true, nil
	default:
		m.dir.firstList = m.list
	}
}

// checkFounding checks a new ensemble, whose tree is empty. The manual warns that a
// majority of Peers founds one if it has no data and has never found any. Discover
// needs all of its list for that. A member whose file names no other runs alone.
func (r *referee) checkFounding(leader *machine, b branch) {
	list := leader.dir.firstList
	if b.generation > 0 || len(list) == 0 {
		return
	}
	unaware := slices.DeleteFunc(slices.Clone(list), func(m *machine) bool {
		hasMet := slices.ContainsFunc(r.site.machines, func(other *machine) bool { return m.dir.met[other.dir] })
		return hasMet || m.dir.ensemble != "" && m.dir.ensemble != b.ensemble
	})
	needed := map[listStyle]int{fixedPeers: len(list)/2 + 1, followedPeers: len(list)/2 + 1, discovered: len(list)}
	if r.site.style == joined || len(unaware) < needed[r.site.style] {
		r.fail("empty tree: %v leads a new ensemble, although of %v only %v knew of no other", leader, list, unaware)
	}
}

// checkVotes checks that FollowPeers takes a vote only if most voters have been
// told so. A member that has lost its directory loses its vote in any case.
func (r *referee) checkVotes(before, now sighting) {
	if r.site.style != followedPeers || before.process != now.process || before.role != now.role {
		return
	}
	for _, loser := range except(before.voters, now.voters...) {
		told := slices.DeleteFunc(append(except(now.voters, before.voters...), before.voters...),
			func(m *machine) bool { return !slices.Contains(m.omitted, loser) })
		if len(told) <= len(before.voters)/2 && !loser.wasEmptied {
			r.fail("taken vote: of the voters %v only %v have had a list without %v, want a majority",
				before.voters, told, loser)
		}
	}
}

func (r *referee) leftBehind(m *machine, in branch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m.dir.disowned = in
}

// checkNotDisowned holds a member to its word, also after a restart.
func (r *referee) checkNotDisowned(m *machine, in branch, did string) {
	if m.dir.disowned == in {
		r.fail("left behind: %v has %s in %v, after it said that a recovery had left it behind", m, did, in)
	}
}
