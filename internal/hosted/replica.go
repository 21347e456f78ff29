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

// Replica is a member's copy of the state. Its lock also guards the table of
// live sessions, so the state machine ends a session in the same step as the
// request that closes or moves it. It is a concrete type, so that reads do not
// allocate. It is safe for concurrent use.
type Replica struct {
	shown          atomic.Int64 // the newest time that Time has returned, or would have
	heard          atomic.Pointer[knownTime]
	reads, scanned atomic.Int64
	detaching      sync.Mutex // one reader at a time takes a directory's listing; only under mu

	mu       sync.RWMutex // guards the fields below
	st       *state.State
	stamped  knownTime // st.Now, as of the last entry or snapshot
	sessions map[state.SessionID]*Session
	checks   checkpoints
	turns    turns
	moved    chan struct{} // closed when the state has moved on; nil without waiters
}

// NewReplica returns the replica of an empty state.
func NewReplica() *Replica {
	return &Replica{
		st: state.New(), sessions: map[state.SessionID]*Session{},
		turns: turns{queues: map[string]*waitQueue{}, origin: time.Now()},
	}
}

// Read calls fn under the read lock.
func (r *Replica) Read(fn func(*state.State)) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	fn(r.st)
}

// serveRead is Read for a session's read, which is counted and has a code.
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

// Wait returns once reached is true. It calls reached under the lock after
// every change. Closing stop ends it with ErrClosed.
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

// nextChange returns nil if reached is true, and otherwise a channel that is
// closed when that may have changed.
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

// Wake makes every Wait check its condition again.
func (r *Replica) Wake() { r.Update(Locked.Wake) }

// Freeze begins a snapshot. Release its View afterwards.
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

// stepSize is how many znodes a reader goes over while it holds up writes.
const stepSize = 16 * state.Chunk

// Applied returns the zxid of the last request that was applied.
func (r *Replica) Applied() state.Zxid {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.st.Zxid
}

// Ensemble returns the ensemble's id, or "" until its first leader has fixed it,
// and the format of its state.
func (r *Replica) Ensemble() (id string, format uint64) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.st.Cluster, r.st.Format
}

// Skipped reports whether the ensemble has gone past z without using it.
func (r *Replica) Skipped(z state.Zxid) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.st.Skipped(z)
}

// Now returns the newest timestamp in milliseconds, advanced by the local clock.
func (r *Replica) Now() int64 {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.st.Now + time.Since(r.stamped.at).Milliseconds()
}

// knownTime is a time of the ensemble in milliseconds, and when this member learned it.
// The time is 0 if there was none to learn.
type knownTime struct {
	now int64
	at  time.Time
}

// continued advances the time by the local clock. It is 0 if k is nil or has no time.
func (k *knownTime) continued() int64 {
	if k == nil || k.now == 0 {
		return 0
	}
	return k.now + time.Since(k.at).Milliseconds()
}

// HeardTime implements ensemble.Machine.
func (r *Replica) HeardTime(now int64) {
	r.show(r.heard.Load().continued())
	r.heard.Store(&knownTime{now, time.Now()})
}

// Time is Now for programs. It does not lag by the time that an entry takes to be
// applied. It never goes back, even from a time that nobody has asked for: after an
// outage, the next poll may tell no time, and the next entry may be from before it.
// So a knownTime is shown before it is replaced.
func (r *Replica) Time() time.Time {
	return time.UnixMilli(r.show(max(r.Now(), r.heard.Load().continued())))
}

// show raises the time for programs to now, and returns that time.
func (r *Replica) show(now int64) int64 {
	shown := r.shown.Load()
	for now > shown && !r.shown.CompareAndSwap(shown, now) {
		shown = r.shown.Load()
	}
	return max(now, shown)
}

// Checkpoint returns the digest after the last batch.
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

// ReadCounts returns the number of reads, and of the znodes that lists and
// walks went over.
func (r *Replica) ReadCounts() (reads, scanned int64) { return r.reads.Load(), r.scanned.Load() }

func (r *Replica) countRead()         { r.reads.Add(1) }
func (r *Replica) countScanned(n int) { r.scanned.Add(int64(n)) }

// detachChildren returns n's children as they are now, for reading in steps.
// The caller holds the read lock.
func (r *Replica) detachChildren(n *state.Znode) *state.Content {
	r.detaching.Lock()
	defer r.detaching.Unlock()
	return n.Detached()
}

// record returns what the state has of a session, or nil. A record never
// changes, so it may be read without the lock.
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

// liveSessions returns the sessions that this member hosts, in no order.
func (r *Replica) liveSessions() []*Session {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.AppendSeq(make([]*Session, 0, len(r.sessions)), maps.Values(r.sessions))
}

// orphans returns the records of a member's sessions with a name, which it does
// not host any more. A listener's client lives on, so its session is no orphan.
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

// Locked is a Replica whose write lock is held. It is valid inside Update.
type Locked struct{ r *Replica }

// State returns the state, which the caller may change.
func (l Locked) State() *state.State { return l.r.st }

// Stamped notes that the state got a timestamp at the local time at.
func (l Locked) Stamped(at time.Time) {
	l.restamp(at)
	l.r.turns.stamped(l.r.st.Now, at)
}

func (l Locked) restamp(at time.Time) {
	l.r.show(l.r.stamped.continued())
	l.r.stamped = knownTime{l.r.st.Now, at}
}

// Replace installs the state of a snapshot, and returns the one before.
func (l Locked) Replace(st *state.State) (old *state.State) {
	old = l.r.st
	l.r.st, l.r.checks = st, checkpoints{}
	l.restamp(time.Now())
	return old
}

// AddCheckpoint remembers the digest after a batch that took a zxid.
func (l Locked) AddCheckpoint() { l.r.checks.add(l.r.st.Checkpoint()) }

// CompareCheckpoint fails with ErrInconsistent if the leader's digest shows that
// this member's state differs.
func (l Locked) CompareCheckpoint(leader state.Checkpoint) error {
	return l.r.checks.compare(leader, l.r.st.Zxid)
}

// Wake wakes the callers of Wait, and the waiters whose turn has come.
func (l Locked) Wake() {
	l.callDirty()
	if l.r.moved != nil {
		close(l.r.moved)
		l.r.moved = nil
	}
}

// SyncSession ends the live session with this id, if the state says that it is
// over or was attached again.
func (l Locked) SyncSession(id state.SessionID) {
	if s := l.r.sessions[id]; s != nil {
		l.endUnlessCurrent(s, l.r.st.Session(id))
	}
}

// SyncSessions is SyncSession for all, after the state was replaced.
func (l Locked) SyncSessions() {
	l.recheckWaiters()
	for id, s := range l.r.sessions {
		if s.replicated() {
			l.SyncSession(id)
		}
	}
}

// endUnlessCurrent ends a live session unless rec, which may be nil, says that
// it is the present owner.
func (l Locked) endUnlessCurrent(s *Session, rec *state.Session) {
	if why := s.endedBy(rec); why != 0 {
		l.drop(s, why)
		s.reportEnded()
	}
}

// hosts reports whether s is the live session of its id.
func (l Locked) hosts(s *Session) bool { return l.r.sessions[s.ID] == s }

// inUse reports whether this member or the state has a session with this id.
func (l Locked) inUse(id state.SessionID) bool {
	return l.r.sessions[id] != nil || l.r.st.Session(id) != nil
}

func (l Locked) add(s *Session) { l.r.sessions[s.ID] = s }

func (l Locked) drop(s *Session, why state.Code) {
	delete(l.r.sessions, s.ID)
	s.end(why)
	s.releaseOwnLease(l.r.st)
}
