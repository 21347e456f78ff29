// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"
	"time"

	"github.com/zk/zk"
)

// recoverWithin is how long RecoverQuorum may take: 30 s on the member with the
// newest log, and the probe round that finds that member.
const recoverWithin = 35 * time.Second

// ledger has the acknowledged writes, and what the operator was told about them.
type ledger struct {
	writes     []ackedWrite
	calls      []*recoveryCall
	recoveries map[uint64]*recoveryCall // by the generation that has come of them
	damaged    map[string]bool          // ensembles of which the operator has destroyed a directory
}

func newLedger() ledger {
	return ledger{recoveries: map[uint64]*recoveryCall{}, damaged: map[string]bool{}}
}

type ackedWrite struct {
	name string
	zxid zk.Zxid
	in   branch
	by   *directory
	at   time.Time
}

// recoveryCall is a call of RecoverQuorum.
type recoveryCall struct {
	began     time.Time
	from      branch // that of the survivor with the newest log
	survivors []*directory
	keeps     zk.Zxid   // as the dry run has said, and then the call
	revived   time.Time // when it got a leader although it had failed; zero if never
}

func (r *referee) acknowledged(m *machine, in branch, name string, zxid zk.Zxid) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checkNotDisowned(m, in, "acknowledged a write")
	r.writes = append(r.writes, ackedWrite{name, zxid, in, m.dir, time.Now()})
}

// read checks the sorted names that a member has served, in a read that is at
// least as new as began.
func (r *referee) read(m *machine, in branch, began time.Time, names []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range r.writes {
		if _, found := slices.BinarySearch(names, w.name); !found && w.at.Before(began) && r.isOwed(w, in) {
			r.fail("lost write: %v serves %v without zxid %v, which %v acknowledged %v ago",
				m, in, w.zxid, w.in, time.Since(w.at))
		}
	}
}

// isOwed reports whether a branch must have a write. A recovery keeps what its
// source had up to the zxid that it reports, and what survivors have acknowledged.
// One that has failed is no excuse to lose what was written after it. A new
// ensemble owes nothing, but checkFounding says whether it may exist.
func (r *referee) isOwed(w ackedWrite, in branch) bool {
	if w.in == in {
		return true
	}
	call := r.recoveries[in.generation]
	if call == nil || !r.isOwed(w, call.from) {
		return false
	}
	afterFailure := w.at.After(call.began) && w.at.Before(call.revived)
	return w.zxid <= call.keeps || slices.Contains(call.survivors, w.by) || afterFailure
}

// recovering notes the plan of a recovery, and then its result.
func (r *referee) recovering(plan zk.RecoveredQuorum) (returned func(zk.RecoveredQuorum)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	call := &recoveryCall{began: time.Now(), from: r.site.named(plan.Source).dir.branch, keeps: plan.Zxid}
	for _, id := range plan.Survivors {
		call.survivors = append(call.survivors, r.site.named(id).dir)
	}
	r.calls = append(r.calls, call)
	return func(done zk.RecoveredQuorum) {
		r.mu.Lock()
		defer r.mu.Unlock()
		call.keeps = max(call.keeps, done.Zxid)
	}
}

// roleChanged traces a generation that has its first leader back to its recovery.
func (r *referee) roleChanged(m *machine, info zk.RoleInfo) {
	if info.Leader == "" {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	generation := info.Term >> 32
	leader, known := r.site.named(info.Leader), r.recoveries[generation]
	if known != nil && m == leader && m.dir.generation != generation && !slices.Contains(known.survivors, m.dir) {
		r.site.t.Log("two recoveries that knew different members have drawn the same generation, which is rare")
		r.abstains = true
	}
	m.dir.generation = generation
	if generation == 0 || known != nil {
		return
	}
	for _, call := range slices.Backward(r.calls) {
		if slices.Contains(call.survivors, leader.dir) {
			r.recoveries[generation] = call
			if leader.started.After(call.began) || time.Since(call.began) > recoverWithin {
				call.revived = time.Now()
			}
			return
		}
	}
	r.fail("nobody has asked %v for a recovery, and it leads generation %d", leader, generation)
}

func (r *referee) destroyed(m *machine) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.damaged[m.dir.ensemble] = true
}

// advisedToEmpty checks that a member does not give up the last copy of its data.
// It cannot know if the operator has destroyed the copies that it relies on.
func (r *referee) advisedToEmpty(m *machine) {
	r.mu.Lock()
	defer r.mu.Unlock()
	ensemble := m.dir.ensemble
	hasCopy := func(other *machine) bool { return other != m && other.dir.ensemble == ensemble }
	if ensemble != "" && !r.damaged[ensemble] && !slices.ContainsFunc(r.site.machines, hasCopy) {
		r.fail("bad advice: %v wants its directory emptied, which is the last one of %v", m, m.dir.branch)
	}
}
