// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/state"
)

// Replica is a member's copy of the replicated state. It is safe for concurrent
// use.
//
// The copy is empty or partly replayed after the member has started, and can be
// arbitrarily old while the member lags or is cut off. A Replica cannot tell.
// Code that acts on what it reads therefore goes through [Manager.Read], and
// states its [Need].
//
// The lock that guards the state also guards the table of live sessions. The
// state machine can therefore end a live session atomically with applying the
// request that closes the session or moves it to another owner.
//
// Replica is a concrete type rather than an interface, so that reads do not
// allocate.
type Replica struct {
	clock          clock
	reads, scanned atomic.Int64
	detaching      sync.Mutex // serializes detachChildren; taken only while mu is held

	mu       sync.RWMutex // guards the fields below
	st       *state.State
	sessions map[state.SessionID]*Session
	checks   checkpoints
	turns    turns
	moved    chan struct{} // closed at the next change of the state; nil if nobody waits
}

// NewReplica returns a Replica with an empty state.
func NewReplica() *Replica {
	return &Replica{
		st: state.New(), sessions: map[state.SessionID]*Session{},
		turns: turns{queues: map[string]*waitQueue{}, origin: time.Now()},
	}
}

// ReadAny calls fn under the read lock, with whatever state the member has. It
// is for callers that describe this member's copy, or that already know the
// copy to be recent enough, for example because they have just written to it.
func (r *Replica) ReadAny(fn func(*state.State)) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	fn(r.st)
}

// serveRead is like ReadAny, but for a read that a session makes. It counts the
// read in the metrics, and returns fn's code.
func (r *Replica) serveRead(fn func(*state.State) state.Code) state.Code {
	r.countRead()
	r.mu.RLock()
	defer r.mu.RUnlock()
	return fn(r.st)
}

// Update calls fn under the write lock. A panic in fn releases the lock.
func (r *Replica) Update(fn func(Locked)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fn(Locked{r})
}

// Wait blocks until the state meets a condition, which the reached callback
// tests. The callback runs with the lock held, first immediately and then after
// every change of the state. Wait returns ErrClosed if the stop channel is
// closed, and the context's cause if ctx is done.
func (r *Replica) Wait(ctx context.Context, stop <-chan struct{}, reached func(*state.State) bool) error {
	for {
		moved := r.nextChange(reached)
		if moved == nil {
			return nil
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-stop:
			return state.ErrClosed
		}
	}
}

// nextChange returns nil if reached returns true for the current state.
// Otherwise it returns a channel that is closed when reached should be checked
// again.
func (r *Replica) nextChange(reached func(*state.State) bool) <-chan struct{} {
	r.mu.RLock()
	ok := reached(r.st)
	r.mu.RUnlock()
	if ok {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if reached(r.st) {
		return nil
	}
	if r.moved == nil {
		r.moved = make(chan struct{})
	}
	return r.moved
}

// Wake makes every pending call to Wait check its condition again.
func (r *Replica) Wake() { r.Update(Locked.Wake) }

// Freeze captures the current state for writing a snapshot. When done, the
// caller must pass the View of the result to Release.
func (r *Replica) Freeze() *state.Frozen {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.st.Freeze()
}

// Release releases a view in steps, so that it does not block readers for long.
func (r *Replica) Release(v *state.View) {
	for more := true; more; {
		r.mu.Lock()
		more = v.Close(stepSize)
		r.mu.Unlock()
	}
}

// stepSize is the maximum number of znodes that a reader visits in one step,
// during which it holds the lock and blocks writes.
const stepSize = 16 * state.Chunk

// admitWriter lets a writer that waits for the lock run. The caller holds the
// read lock, and holds it again afterwards.
func (r *Replica) admitWriter() {
	r.mu.RUnlock()
	r.mu.RLock()
}

// Applied returns the zxid of the last request that was applied.
func (r *Replica) Applied() state.Zxid {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.st.Zxid
}

// ClusterID returns the ensemble's ID. It is known once the member has applied a
// snapshot or the first leader's first entry.
func (r *Replica) ClusterID() (id string, known bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.st.Cluster, r.st.Cluster != ""
}

// Format returns the data format that this member's state has reached.
func (r *Replica) Format() uint64 {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.st.Format
}

// Skipped reports whether the ensemble has moved past zxid z without ever
// assigning it, which means that z belongs to another history.
func (r *Replica) Skipped(z state.Zxid) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.st.Skipped(z)
}

// Checkpoint returns the digest of the state after the last batch.
func (r *Replica) Checkpoint() state.Checkpoint {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.checks.newest()
}

// Checkpoints returns the digests that are kept for operators, oldest first.
func (r *Replica) Checkpoints() []state.Checkpoint {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.Clone(r.checks.list())
}

// ReadCounts returns the number of reads that were served, and the number of
// znodes that listings and walks have visited.
func (r *Replica) ReadCounts() (reads, scanned int64) { return r.reads.Load(), r.scanned.Load() }

func (r *Replica) countRead()         { r.reads.Add(1) }
func (r *Replica) countScanned(n int) { r.scanned.Add(int64(n)) }

// detachChildren returns a snapshot of n's children that later writes do not
// affect, so that the caller can read them in steps. The caller holds the read
// lock.
func (r *Replica) detachChildren(n *state.Znode) *state.Content {
	r.detaching.Lock()
	defer r.detaching.Unlock()
	return n.Detached()
}

// record returns a session's record in the replicated state, or nil if there is
// none. A record is immutable, so the caller may read it without the lock.
func (r *Replica) record(id state.SessionID) *state.Session {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.st.Session(id)
}

// live returns the session that this member hosts under id, or nil.
func (r *Replica) live(id state.SessionID) *Session {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.sessions[id]
}

// liveSessions returns the sessions that this member hosts, in no particular
// order.
func (r *Replica) liveSessions() []*Session {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.AppendSeq(make([]*Session, 0, len(r.sessions)), maps.Values(r.sessions))
}

// orphans returns the records of the sessions with the given name that belong
// to member but are not in its table of live sessions. It leaves out the
// sessions of external clients, because a client survives the restart of its
// member.
func (r *Replica) orphans(member, name string) (list []*state.Session) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	r.st.EachSession(func(rec *state.Session) bool {
		if rec.Member == member && rec.Name == name && rec.Holder != state.HolderClient && r.sessions[rec.ID] == nil {
			list = append(list, rec)
		}
		return true
	})
	return list
}

// LocalSessions counts the sessions that only this member knows.
func (r *Replica) LocalSessions() (n int) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, s := range r.sessions {
		if !s.replicated() {
			n++
		}
	}
	return n
}

// Locked gives access to a Replica while its write lock is held. It is valid
// only inside the function that is passed to Update.
type Locked struct{ r *Replica }

// State returns the state, which the caller may change.
func (l Locked) State() *state.State { return l.r.st }

// Stamped records that the state's timestamp was updated at the local time at.
func (l Locked) Stamped(at time.Time) {
	l.r.clock.stamp(l.r.st.Now, at)
	l.r.turns.stamped(l.r.st.Now, at)
}

// StampIsRecent records that the state's timestamp was issued after this member
// started, so that it tells the ensemble's present time.
func (l Locked) StampIsRecent() { l.r.clock.confirm() }

// Replace installs the state that was loaded from a snapshot, and returns the
// previous state.
func (l Locked) Replace(st *state.State) (old *state.State) {
	old = l.r.st
	l.r.st, l.r.checks = st, checkpoints{}
	l.r.clock.stamp(st.Now, time.Now())
	return old
}

// AddCheckpoint records the state's digest after a batch that used a zxid.
func (l Locked) AddCheckpoint() { l.r.checks.add(l.r.st.Checkpoint()) }

// CompareCheckpoint fails with ErrInconsistent if the leader's digest shows that
// this member's state differs.
func (l Locked) CompareCheckpoint(leader state.Checkpoint) error {
	return l.r.checks.compare(leader, l.r.st.Zxid)
}

// Wake wakes the callers of Replica.Wait, and those callers of AwaitTurn whose
// turn has come.
func (l Locked) Wake() {
	l.callDirty()
	if l.r.moved != nil {
		close(l.r.moved)
		l.r.moved = nil
	}
}

// SyncSession ends the live session with this ID if, according to the
// replicated state, the session has ended or has been attached by a new owner.
func (l Locked) SyncSession(id state.SessionID) {
	if s := l.r.sessions[id]; s != nil {
		l.endUnlessCurrent(s, l.r.st.Session(id))
	}
}

// SyncSessions calls SyncSession for every replicated session, and rechecks the
// callers of AwaitTurn. Call it after the state has been replaced.
func (l Locked) SyncSessions() {
	l.recheckWaiters()
	for id, s := range l.r.sessions {
		if s.replicated() {
			l.SyncSession(id)
		}
	}
}

// endUnlessCurrent ends the live session s unless rec, the session's record in
// the replicated state, shows that s is still the current owner. rec may be
// nil.
func (l Locked) endUnlessCurrent(s *Session, rec *state.Session) {
	if why := s.endedBy(rec); why != 0 {
		l.drop(s, why)
		s.reportEnded()
	}
}

// hosts reports whether s is the Session that this member currently hosts under
// s.ID.
func (l Locked) hosts(s *Session) bool { return l.r.sessions[s.ID] == s }

// inUse reports whether a live session or a session in the replicated state has
// this ID.
func (l Locked) inUse(id state.SessionID) bool {
	return l.r.sessions[id] != nil || l.r.st.Session(id) != nil
}

func (l Locked) add(s *Session) { l.r.sessions[s.ID] = s }

func (l Locked) drop(s *Session, why state.Code) {
	delete(l.r.sessions, s.ID)
	s.end(why)
	s.releaseOwnLease(l.r.st)
}
