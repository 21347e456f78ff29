// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/wait"
)

const (
	// defaultCache holds every entry that replication and apply still read
	// while members keep up: 128 entries of the largest common size.
	defaultCache = 32 << 20

	// deleteChunk is how many entries compaction deletes at once. In between,
	// appends can go ahead.
	deleteChunk = 4096
)

// Config holds the underlying stores and the callbacks of a Store.
type Config struct {
	Log    raft.LogStore
	Stable raft.StableStore
	Dir    string // the member's directory, or ""
	Rename bool   // Boot may replace a generated id

	// CustomLog is for a Log of the user's. It may not keep all fields, so the first entry
	// of each type counts as stored only once it has been read back. And it may get lost
	// apart from Dir: see HadEntries.
	CustomLog bool

	// Fail is called once, with the first error after Open, from whatever
	// goroutine finds it. It must not block. It may be called before the code
	// that starts raft has gone on.
	Fail func(error)

	// Wrote, if not nil, is called with the duration of each successful write
	// to Log or Stable. It must not block.
	Wrote func(time.Duration)

	// Read, if not nil, is called with each entry that Open finds in the log,
	// in order. It must not keep the entry.
	Read func(*raft.Log)

	// Timeout is how long one call of Log or Stable, or of a snapshot's sink, may
	// take; longer is an error. Zero means DefaultTimeout, less than zero no limit.
	Timeout time.Duration

	// Release is called once, after Close, when nothing uses Log and Stable any
	// more. Nil means that there is nothing to release.
	Release func() error

	// CacheBytes bounds the recent entries kept in memory. Zero means 32 MiB,
	// less than zero none.
	CacheBytes int

	Logger *slog.Logger
}

// Store is a raft.LogStore and raft.StableStore whose answers can be trusted.
// See the package comment for how it fails.
type Store struct {
	// Rounds groups the entries that this member appends as the leader.
	Rounds Rounds

	log     raft.LogStore
	stable  raft.StableStore
	dir     *directory // nil without Config.Dir
	files   folder     // of the snapshots, if GuardSnapshots got Files
	renames bool
	onFail  func(error)
	timeout time.Duration
	logger  *slog.Logger
	release func() error
	writes  writeLock
	dead    chan struct{}              // closed by the first failure
	idle    chan struct{}              // closed after Close, once no call runs
	applied atomic.Uint64              // index up to which the state machine has the log
	overdue [timesOut + 1]atomic.Int32 // calls that have run for 5 s and not returned, by patience
	closing atomic.Bool                // see BeginClose
	ended   chan struct{}              // closed when Close has closeErr
	appends chan struct{}              // capacity 1: the log has grown
	grown   chan struct{}              // the same, by growthStep

	snapshots *snapshots // set by GuardSnapshots
	keepsLog  bool       // set by KeepLog
	closeErr  error

	marksEntries bool   // see HadEntries
	marked       bool   // the marker is known to be set; guarded by writes
	unproven     uint64 // a bit for each type of entry that is yet to be read back; guarded by writes

	ahead atomic.Pointer[storedRun] // what readStored has read last

	mu          sync.RWMutex // guards the fields below; never held across a call of log or stable
	progress    sync.Cond    // on mu: signals a flush, a failure or Close
	storeStatus              // read it with currentStatus
	async       asyncAppend
	closed      bool
	calls       int         // running in log, stable and snapshots
	metas       []entryMeta // one per entry
	cache       cache

	watched map[<-chan struct{}]bool // the contexts whose end signals progress
}

// SetLogger replaces Config.Logger, once the member's id is known. Call it before
// raft starts.
func (s *Store) SetLogger(logger *slog.Logger) { s.logger, s.writes.logger = logger, logger }

// storeStatus summarizes a Store's state and contents.
type storeStatus struct {
	err      error  // the first failure
	first    uint64 // of the log; 0 if it is empty
	last     uint64
	bytes    int64  // payload in the log
	appended int64  // payload stored since Open
	deletes  int    // from the log so far
	term     uint64 // as stored; 0 if there is none
	voted    bool   // there is a vote
	voteTerm uint64 // the term of a vote whose candidate raft has yet to set
	voting   bool
	covered  position // where the newest complete snapshot ends
	before   position // the entry just before the log, if known
	ensemble string   // "" if not known
}

// currentStatus returns what the store knows now.
func (s *Store) currentStatus() storeStatus {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.storeStatus
}

// Term returns the newest term that raft knows of, or is about to.
func (s *Store) Term() uint64 { return s.currentStatus().term }

// position is an entry's place in the log, which no two entries share.
type position struct{ index, term uint64 }

// entryMeta is the size of an entry's payload, and a bit that is set unless it
// is a command.
type entryMeta uint32

const notCommand entryMeta = 1 << 31

func metaOf(l *raft.Log) entryMeta {
	m := entryMeta(len(l.Data)+len(l.Extensions)) &^ notCommand
	if l.Type != raft.LogCommand {
		m |= notCommand
	}
	return m
}

func (m entryMeta) size() int64 { return int64(m &^ notCommand) }

var (
	_ raft.LogStore          = (*Store)(nil)
	_ raft.StableStore       = (*Store)(nil)
	_ raft.MonotonicLogStore = (*Store)(nil)
)

// Open reads the whole log and the votes and checks them. What it finds wrong
// with them is a *CorruptError.
func Open(cfg Config) (*Store, error) {
	s := &Store{
		log:     cfg.Log,
		stable:  cfg.Stable,
		onFail:  cfg.Fail,
		timeout: cmp.Or(cfg.Timeout, DefaultTimeout),
		logger:  cfg.Logger,
		release: cfg.Release,
		dead:    make(chan struct{}),
		idle:    make(chan struct{}),
		ended:   make(chan struct{}),
		cache:   cache{limit: cfg.CacheBytes},
		appends: make(chan struct{}, 1),
		grown:   make(chan struct{}, 1),
		renames: cfg.Rename,
	}
	s.progress.L = &s.mu
	if cfg.CustomLog {
		s.unproven, s.marksEntries = math.MaxUint64, cfg.Dir != ""
	}
	if cfg.Dir != "" {
		s.dir = &directory{dir: cfg.Dir}
		beginService(s.dir)
	}
	if s.cache.limit == 0 {
		s.cache.limit = defaultCache
	}
	if cfg.Wrote == nil {
		cfg.Wrote = func(time.Duration) {}
	}
	if s.logger == nil {
		s.logger = slog.New(slog.DiscardHandler)
	}
	s.writes = writeLock{
		dead: s.dead, failure: s.failure, wrote: cfg.Wrote, logger: s.logger, token: make(chan struct{}, 1),
		opened: time.Now(),
	}
	if err := s.direct("", func() error { return s.scan(cfg.Read) }); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *Store) scan(read func(*raft.Log)) error {
	var first, last uint64
	if err := Protect(func() (err error) { first, err = s.log.FirstIndex(); return err }); err != nil {
		return fmt.Errorf("reading the log's first index: %w", err)
	}
	if err := Protect(func() (err error) { last, err = s.log.LastIndex(); return err }); err != nil {
		return fmt.Errorf("reading the log's last index: %w", err)
	}
	if (first == 0) != (last == 0) || first > last {
		return &CorruptError{Reason: fmt.Sprintf("the log reaches from %d to %d", first, last)}
	}
	var term uint64
	if last > 0 {
		for i := first; i <= last; i++ {
			stored, err := s.readStored(i, last, 0, Protect)
			if errors.Is(err, raft.ErrLogNotFound) {
				return &CorruptError{i, "missing"}
			}
			if err != nil {
				return &CorruptError{i, err.Error()}
			}
			l, err := verifyEntry(i, stored)
			if err != nil {
				return err
			}
			if l.Term < term {
				return &CorruptError{i, fmt.Sprintf("its term %d is older than %d, the one before", l.Term, term)}
			}
			term = l.Term
			s.extend(&l)
			if read != nil {
				read(&l)
			}
		}
	}
	s.appended = 0
	s.ahead.Store(nil)
	return s.scanStable(term)
}

// scanStable checks the term and the vote. Raft stores a term before anything
// of that term, so one that is behind means that an older state is back.
func (s *Store) scanStable(lastTerm uint64) error {
	term, err := s.getUint64(keyTerm, s.direct)
	if err != nil && err != errNotFound {
		return err
	}
	vote, _, err := s.vote(s.direct)
	if err != nil && err != errNotFound {
		return err
	}
	if term < max(lastTerm, vote) {
		return &CorruptError{Reason: fmt.Sprintf("the current term %d is older than the log's, %d, or the vote's, %d",
			term, lastTerm, vote)}
	}
	s.term, s.voted = term, err == nil
	return nil
}

// extend notes one more entry at the end of the log.
func (s *Store) extend(l *raft.Log) {
	m := metaOf(l)
	if s.first == 0 {
		s.first = l.Index
	}
	s.last = l.Index
	s.metas = append(s.metas, m)
	s.bytes += m.size()
	s.appended += m.size()
	s.cache.push(bareEntry(l))
	wait.Signal(s.appends)
	if s.appended%growthStep < m.size() {
		wait.Signal(s.grown)
	}
}

// FirstIndex returns the index of the oldest entry, 0 if there is none.
func (s *Store) FirstIndex() (uint64, error) { return s.currentStatus().first, nil }

// LastIndex returns the index of the newest entry, 0 if there is none.
func (s *Store) LastIndex() (uint64, error) { return s.currentStatus().last, nil }

// Last returns the index and term of the newest entry, or of the newest
// snapshot's end if the log is empty. Both are 0 if there is neither, or if the
// entry cannot be read.
func (s *Store) Last() (index, term uint64) {
	now := s.currentStatus()
	if now.last == 0 {
		return now.before.index, now.before.term
	}
	var l raft.Log
	if s.ReadLog(now.last, &l) != nil {
		return 0, 0
	}
	return l.Index, l.Term
}

// Oldest returns the index and term of the oldest entry that GetLog knows. A snapshot covers
// all entries before it. Both are 0 if there are none of those, or if the entry cannot be read.
func (s *Store) Oldest() (index, term uint64) {
	now := s.currentStatus()
	if now.hasStandIn() {
		return now.before.index, now.before.term
	}
	var l raft.Log
	if now.first <= 1 || s.ReadLog(now.first, &l) != nil {
		return 0, 0
	}
	return l.Index, l.Term
}

// IsMonotonic makes raft delete the whole log when it has installed a snapshot,
// instead of leaving entries below a gap. Those may never have been committed,
// and raft would send them to followers. DeleteRange keeps those that follow
// the snapshot.
func (s *Store) IsMonotonic() bool { return true }

// GetLog reads an entry for raft. Where an error is fatal it does not return.
//
// For the index just before the log, it returns a stand-in with only the index
// and term. Raft asks for that when a leader resends the entries after a
// snapshot, and would otherwise reject them. The stand-in is never replicated:
// a leader also reads the entry before the first that it sends, and that one is
// missing. Index 1 has no entry before it, so it gets no stand-in.
func (s *Store) GetLog(index uint64, out *raft.Log) error {
	now := s.currentStatus()
	if index == now.before.index && now.hasStandIn() {
		*out = raft.Log{Index: index, Term: now.before.term, Type: raft.LogNoop}
		return nil
	}
	err := s.ReadLog(index, out)
	if err == nil || err == raft.ErrLogNotFound || err == ErrClosed {
		return err
	}
	runtime.Goexit()
	return nil
}

// hasStandIn reports whether the term of the entry just before the log is known.
func (s storeStatus) hasStandIn() bool {
	return (s.last == 0 || s.first == s.before.index+1) && s.before.index > 1
}

// ReadLog reads an entry and returns every error. A fatal one is reported to
// Config.Fail as well.
func (s *Store) ReadLog(index uint64, out *raft.Log) error {
	for {
		s.mu.RLock()
		outside := s.last == 0 || index < s.first || index > s.last
		cached, hit := s.cache.get(index)
		if late := s.async.pending; !hit && len(late) > 0 && index >= late[0].Index && !outside {
			cached, hit = late[index-late[0].Index], true
		}
		last, deletes := s.last, s.deletes
		s.mu.RUnlock()
		if outside {
			return raft.ErrLogNotFound
		}
		if hit {
			*out = cached
			return nil
		}
		stored, err := s.readStored(index, last, deletes, func(read func() error) error {
			return s.call("reading the log", stalls, read)
		})
		var l raft.Log
		if err == nil {
			l, err = verifyEntry(index, stored)
		}
		if err == nil {
			*out = l
			return nil
		}
		if errors.Is(err, raft.ErrLogNotFound) {
			if s.currentStatus().deletes != deletes {
				continue // a concurrent deletion: check the bounds again
			}
			err = &CorruptError{index, "missing"}
		}
		if err == ErrClosed {
			return err
		}
		return s.fail(fmt.Errorf("reading log entry %d: %w", index, err))
	}
}

// StoreLog is StoreLogs for one entry.
func (s *Store) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs appends entries. It returns once they are on disk, unless Lead has
// made appends asynchronous. The data of the entries is kept in memory and must
// not be changed afterwards.
//
// The last entry of the newest snapshot is not stored: it makes the log begin
// anew after the snapshot. That way raft can be told where its log ends.
func (s *Store) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	if end := s.currentStatus().covered; end.index > 0 && end == (position{logs[0].Index, logs[0].Term}) {
		if err := s.clear(); err != nil || len(logs) == 1 {
			return s.exitOnError(err)
		}
		logs = logs[1:]
	}
	if s.appendAsync(logs) {
		return nil
	}
	return s.exitOnError(s.append(logs))
}

// clear deletes the whole log.
func (s *Store) clear() error {
	if err := s.Flushed(wholeLog); err != nil {
		return err
	}
	first, last := s.bounds()
	if last == 0 {
		return nil
	}
	return s.write("deleting the log", func() error { return s.delete(first, last, s.currentStatus().covered) })
}

func (s *Store) append(logs []*raft.Log) error {
	summed := make([]raft.Log, len(logs))
	stored := make([]*raft.Log, len(logs))
	for i, l := range logs {
		if l.Index == 0 || l.Index != logs[0].Index+uint64(i) {
			return fmt.Errorf("entry %d is out of sequence after %d", l.Index, logs[0].Index)
		}
		summed[i] = checksumEntry(l)
		stored[i] = &summed[i]
	}
	if err := s.Flushed(wholeLog); err != nil {
		return err
	}
	return s.write("appending to the log", func() error {
		first, last := s.bounds()
		switch from := logs[0].Index; {
		case last == 0 || from == last+1:
		case from <= last:
			return fmt.Errorf("entry %d already exists", from)
		default: // a snapshot covers the gap, and all that is before it
			if err := s.delete(first, last, s.currentStatus().covered); err != nil {
				return err
			}
		}
		if err := s.put(stored); err != nil {
			return err
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, l := range logs {
			s.extend(l)
		}
		return nil
	})
}

// put writes entries that have their checksums. The caller holds the write lock.
func (s *Store) put(stored []*raft.Log) error {
	var samples []uint64
	for _, l := range stored {
		if bit := uint64(1) << l.Type; s.unproven&bit != 0 {
			s.unproven &^= bit
			samples = append(samples, l.Index)
		}
	}
	if err := s.log.StoreLogs(stored); err != nil {
		return err
	}
	for _, index := range samples {
		var l raft.Log
		if err := s.log.GetLog(index, &l); err != nil {
			return fmt.Errorf("reading entry %d back: %w", index, err)
		}
		if _, err := verifyEntry(index, &l); err != nil {
			return fmt.Errorf("the log store must keep an entry's Index, Term, Type, Data and Extensions: %w", err)
		}
	}
	return s.markEntries(true)
}

func (s *Store) bounds() (first, last uint64) {
	now := s.currentStatus()
	return now.first, now.last
}

// Applied records that the state machine has applied the log up to index.
// Applied entries are committed, so if raft ever truncates them, this member
// has diverged from the others.
func (s *Store) Applied(index uint64) {
	s.applied.Store(index)
	s.Rounds.applied(index)
}

// DeleteRange deletes entries at the beginning or at the end of the log.
// Truncating an applied entry is fatal.
//
// After it has installed a snapshot, raft asks to delete the whole log. The
// entries after the snapshot stay, because this member may have acknowledged
// them if its log has the snapshot's last entry. A conflicting entry at that
// index stays too: raft still believes in its old last index, and must find
// that log until StoreLogs resets it.
//
// A failed compaction is returned as an error, because raft passes it to the
// caller that asked for the snapshot, which would otherwise wait for ever. It
// is still fatal for the member.
func (s *Store) DeleteRange(from, to uint64) error {
	now := s.currentStatus()
	first, last, end, before := now.first, now.last, now.covered, now.before
	from, to = max(from, first), min(to, last)
	if last == 0 || from > to {
		return nil
	}
	compacting := from == first
	if (!compacting || from > end.index) && from <= s.applied.Load() {
		return s.exitOnError(&CorruptError{from, "an applied entry would be overwritten"})
	}
	if compacting && from <= end.index {
		if s.keepsLog && s.has(end) {
			return nil
		}
		to = min(to, end.index)
		var l raft.Log
		if err := s.ReadLog(to, &l); err != nil {
			return err
		}
		before = (position{to, l.Term})
		switch {
		case to == end.index && l.Term != end.term:
			to--
		case to == last:
			before = end
		}
	}
	err := s.Flushed(to)
	for from <= to && err == nil {
		chunk := to
		if to < last {
			chunk = min(to, from+deleteChunk-1)
		}
		lo := from
		err = s.write("deleting from the log", func() error { return s.delete(lo, chunk, before) })
		from = chunk + 1
	}
	if compacting {
		return err
	}
	return s.exitOnError(err)
}

// delete deletes what is left of a range, and never leaves a hole. If the range
// is at the log's beginning, before becomes the entry before the log. The
// caller holds the write lock.
func (s *Store) delete(from, to uint64, before position) error {
	first, last := s.bounds()
	from, to = max(from, first), min(to, last)
	switch {
	case last == 0 || from > to:
		return nil
	case from > first && to < last:
		return fmt.Errorf("%d to %d would be a hole in the log, %d to %d", from, to, first, last)
	}
	if from == first && to == last {
		if err := s.markEntries(false); err != nil {
			return err
		}
	}
	s.evict(from, to, before)
	return s.log.DeleteRange(from, to)
}

// evict drops entries from memory before they are deleted on disk. It counts
// the deletion, so a reader that misses an entry knows to retry.
func (s *Store) evict(from, to uint64, before position) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.deletes++
	for _, m := range s.metas[from-s.first : to-s.first+1] {
		s.bytes -= m.size()
	}
	if from == s.first {
		s.before = before
	}
	switch {
	case from == s.first && to == s.last:
		s.first, s.last, s.metas = 0, 0, nil
		s.cache.clear()
	case from == s.first:
		s.first, s.metas = to+1, s.metas[to-from+1:]
		s.cache.dropTo(to)
	default:
		s.last, s.metas = from-1, s.metas[:from-s.first]
		s.cache.dropFrom(from)
	}
}

// LastCommand returns the index of the last command in the log at or before
// index, 0 if there is none: a snapshot covers what is no longer in the log, so
// the state has had it ever since it was restored.
func (s *Store) LastCommand(index uint64) uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for i := min(index, s.last); i >= s.first && i > 0; i-- {
		if s.metas[i-s.first]&notCommand == 0 {
			return i
		}
	}
	return 0
}

// LogBytes returns the payload in the log.
func (s *Store) LogBytes() int64 { return s.currentStatus().bytes }

// AppendedBytes returns the payload that was appended since Open.
func (s *Store) AppendedBytes() int64 { return s.currentStatus().appended }
