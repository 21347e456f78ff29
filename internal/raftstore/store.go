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

	"github.com/zk/zk/internal/util/wait"
)

const (
	// defaultCache is the default size in bytes of the entry cache. It has room
	// for 128 entries of 256 KiB, which is the size of a full batch of
	// requests. While all members keep up, that is enough to replicate and
	// apply every entry without reading it from disk.
	defaultCache = 32 << 20

	// deleteChunk is how many entries a compaction deletes with one call to the
	// log. The write lock is released between the calls, so that appends can
	// proceed.
	deleteChunk = 4096
)

// Config holds the underlying stores and the callbacks of a Store.
type Config struct {
	Log    raft.LogStore
	Stable raft.StableStore
	Dir    string // the member's directory, or "" if it has none
	Rename bool   // whether Boot may replace a generated member ID with a given one

	// CustomLog says that Log is supplied by the user, which enables two
	// checks. First, such a log may not preserve all fields of an entry, so the
	// first entry of each type is read back and verified before it counts as
	// stored. Second, the log may be lost while Dir survives, so a marker in
	// Dir records whether the log has entries (see [HadEntries]).
	CustomLog bool

	// Fail is called once, with the first fatal error after Open, on the
	// goroutine that encountered the error. It must not block. It may be called
	// while the code that starts raft is still running.
	Fail func(error)

	// Wrote, if not nil, is called with the duration of each successful write
	// to Log or Stable. It must not block.
	Wrote func(time.Duration)

	// Read, if not nil, is called with each entry that Open finds in the log,
	// in order. It must not retain the entry.
	Read func(*raft.Log)

	// Timeout limits how long one call to Log, to Stable or to a snapshot's
	// sink may take. A call that takes longer is an error. Zero means
	// [DefaultTimeout], and a negative value means no limit.
	Timeout time.Duration

	// Release, if not nil, is called once after Close, when no call to Log or
	// Stable is running any more.
	Release func() error

	// CacheBytes limits the size of the recent entries that are kept in memory.
	// Zero means 32 MiB, and a negative value disables the cache.
	CacheBytes int

	Logger *slog.Logger
}

// Store is a raft.LogStore and raft.StableStore that wraps the stores in a
// [Config], and verifies that everything it reads from them is what was
// written. The package comment explains what happens when a Store fails.
type Store struct {
	// Rounds groups the entries that this member appends as the leader, so that
	// they are flushed and replicated together.
	Rounds Rounds

	log     raft.LogStore
	stable  raft.StableStore
	dir     *directory // nil without Config.Dir
	files   folder     // the snapshots' folder, if GuardSnapshots was given a *Files
	renames bool
	onFail  func(error)
	timeout time.Duration
	logger  *slog.Logger
	release func() error
	writes  writeLock
	dead    chan struct{}              // closed when the store fails
	idle    chan struct{}              // closed after Close, once no call is running
	applied atomic.Uint64              // the last index that the state machine has applied
	overdue [timesOut + 1]atomic.Int32 // the number of calls that have been running for 5 s, by patience
	closing atomic.Bool                // set by BeginClose
	ended   chan struct{}              // closed once Close has set closeErr
	appends chan struct{}              // capacity 1; signaled when the log has grown
	grown   chan struct{}              // likewise, but only once per growthStep bytes

	released atomic.Bool // see Released

	snapshots *snapshots // set by GuardSnapshots
	keepsLog  bool       // set by KeepLog
	closeErr  error

	marksEntries bool   // whether to maintain the marker that HadEntries reads
	marked       bool   // that marker is known to say true; guarded by writes
	unproven     uint64 // one bit for each entry type that put has yet to read back; guarded by writes

	ahead atomic.Pointer[storedRun] // the entries that readStored has read last

	mu          sync.RWMutex // guards the fields below; never held during a call to log or stable
	progress    sync.Cond    // uses mu; signaled by a flush, a failure or Close
	storeStatus              // use currentStatus to get a consistent copy
	async       asyncAppend
	closed      bool
	calls       int         // the number of running calls to log, stable and snapshots
	metas       []entryMeta // one for each entry, starting at first
	cache       cache

	watched map[<-chan struct{}]bool // the Done channels of the contexts that watchLocked watches
}

// SetLogger replaces Config.Logger. It exists because the member's ID, which
// the logger should include, is known only after the store has been opened.
// Call it before raft starts.
func (s *Store) SetLogger(logger *slog.Logger) { s.logger, s.writes.logger = logger, logger }

// storeStatus summarizes a Store's state and contents.
type storeStatus struct {
	err      error  // the error with which the store first failed
	first    uint64 // the first index of the log, or 0 if the log is empty
	last     uint64
	bytes    int64  // the total payload of the entries in the log
	appended int64  // the total payload appended since Open
	deletes  int    // the number of deletions from the log so far
	term     uint64 // the stored current term, or 0 if there is none
	voted    bool   // whether a vote is stored
	voteTerm uint64 // the term of a vote whose candidate raft has yet to set
	voting   bool
	covered  position // the last entry that the newest complete snapshot includes
	before   position // the entry just before the first entry of the log, if known
	ensemble string   // the ensemble's ID, or "" if unknown
}

// currentStatus returns a consistent copy of the store's status.
func (s *Store) currentStatus() storeStatus {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.storeStatus
}

// Term returns the stored current term. Raft stores a term before it uses it,
// so this may be a term that raft is just about to enter.
func (s *Store) Term() uint64 { return s.currentStatus().term }

// position identifies a log entry by its index and term. Raft guarantees that
// no two different entries have the same position.
type position struct{ index, term uint64 }

// entryMeta is what the store remembers in memory about every entry in the log:
// the size of the entry's payload, combined with the notCommand bit, which is
// set if the entry's type is not raft.LogCommand.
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

// Open returns a Store on top of the stores in cfg. It reads and verifies the
// whole log, the term and the vote, and reports damage as a *CorruptError.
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

// scanStable loads the current term and the vote from the stable store, and
// checks that the stable store has not been rolled back to an older state. The
// lastTerm argument is the term of the last log entry.
//
// Raft always stores a term before it stores any entry or vote of that term. In
// an intact store, the current term is therefore at least lastTerm, and at
// least the term of the vote.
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

// extend updates the store's in-memory state for an entry that has been
// appended to the log.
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

// FirstIndex returns the index of the oldest entry, or 0 if the log is empty.
func (s *Store) FirstIndex() (uint64, error) { return s.currentStatus().first, nil }

// LastIndex returns the index of the newest entry, or 0 if the log is empty.
func (s *Store) LastIndex() (uint64, error) { return s.currentStatus().last, nil }

// Last returns the index and term of the newest entry. If the log is empty, it
// returns those of the last entry that the newest snapshot includes. Both
// results are 0 if there is neither an entry nor a snapshot, or if the entry
// cannot be read.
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

// Oldest returns the index and term of the oldest entry that [Store.GetLog] can
// return. This may be the stand-in that GetLog makes up for the entry just
// before the log. Anything older is available only in a snapshot.
//
// Oldest returns two zeros if there are no older entries, or if the oldest
// entry cannot be read.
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

// IsMonotonic returns true, which tells raft that the log must have no gaps.
// After installing a snapshot, raft then asks to delete the whole log. Without
// this, raft would leave the old entries in place and send them to followers,
// although they may never have been committed. [Store.DeleteRange] still keeps
// the entries that come after the snapshot.
func (s *Store) IsMonotonic() bool { return true }

// GetLog reads the entry at index for raft. On a fatal error, it ends the
// calling goroutine instead of returning.
//
// GetLog can also answer for the index just before the first entry of the log.
// That entry is not stored, so GetLog makes up a stand-in, which has only the
// index and the term. A follower needs the stand-in when the leader resends the
// entries that follow a snapshot. The follower's raft looks up the entry that
// precedes them, and would reject them if the lookup failed.
//
// A stand-in lacks the real entry's data, but there is no risk that a leader
// sends one to a follower. Before raft sends an entry, it must also read the
// preceding entry, and the entry before a stand-in cannot be read. Only index 1
// is sent without that read, so GetLog never returns a stand-in for index 1.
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

// hasStandIn reports whether GetLog can return a stand-in for the entry just
// before the log, which requires that entry's term to be known.
func (s storeStatus) hasStandIn() bool {
	return (s.last == 0 || s.first == s.before.index+1) && s.before.index > 1
}

// ReadLog reads the entry at index. Unlike [Store.GetLog], it returns all
// errors to the caller, and never returns a stand-in. A fatal error also marks
// the store as failed, and is reported to Config.Fail.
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
				continue // entries were deleted during the read, so check the bounds again
			}
			err = &CorruptError{index, "missing"}
		}
		if err == ErrClosed {
			return err
		}
		return s.fail(fmt.Errorf("reading log entry %d: %w", index, err))
	}
}

// StoreLog appends a single entry, like [Store.StoreLogs].
func (s *Store) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs appends entries to the log. It returns once they are on disk,
// unless [Store.Lead] has enabled asynchronous appends. The store keeps
// references to the entries' data, so the caller must not modify the data
// afterwards.
//
// One special case lets the member tell raft that the log now ends where the
// newest snapshot ends. To do so, the member makes raft append the snapshot's
// last entry. If logs[0] is that entry, StoreLogs does not store it. Instead,
// StoreLogs deletes the existing log, and the new log begins right after the
// snapshot.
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
		default: // the new entries leave a gap, so a snapshot covers the gap and the whole old log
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

// put writes entries, which already have their checksums, to the underlying
// log. For a custom log, it reads back the first entry of each type to check
// that the log preserves all fields. The caller must hold the write lock.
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
// Applied entries are committed, so if raft later asks to truncate one of them,
// this member has diverged from the others, and the store fails.
func (s *Store) Applied(index uint64) {
	s.applied.Store(index)
	s.Rounds.applied(index)
}

// DeleteRange deletes the entries in the range from..to, inclusive, which must
// be at the beginning of the log (a compaction) or at its end (a truncation).
// Truncating an entry that has been applied is a fatal error.
//
// After installing a snapshot, raft asks to delete the whole log, but
// DeleteRange keeps the entries that come after the snapshot. The reason
// depends on the log's entry at the snapshot's last index:
//
//   - If that entry agrees with the snapshot, this member may already have
//     acknowledged the later entries, so it must not lose them.
//   - If that entry conflicts with the snapshot, raft still remembers the old
//     log's last index, and must be able to read the old log until
//     [Store.StoreLogs] replaces it. In this case DeleteRange keeps the
//     conflicting entry too.
//
// On a fatal error, DeleteRange normally ends the calling goroutine. If a
// compaction fails, it returns the error instead, because whoever requested the
// snapshot would otherwise wait forever for raft's answer. The error is still
// fatal for the member.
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

// delete deletes those entries in the range from..to that are still in the log.
// It fails if that would leave a hole in the middle of the log. The caller must
// hold the write lock.
//
// The before argument is used if the range is at the beginning of the log. It
// gives the index and term of the entry that will precede the remaining log,
// which the store remembers.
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

// evict removes entries from the store's in-memory state, before they are
// deleted on disk. It also increments s.deletes, so that a concurrent reader
// that fails to find one of the entries knows to retry instead of reporting
// corruption.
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

// LastCommand returns the index of the last entry of type raft.LogCommand at or
// before index, or 0 if the log has no such entry. If the result is 0, a caller
// that waits for commands to be applied has nothing to wait for. Any commands
// that are no longer in the log are covered by a snapshot, which the state
// machine already reflects.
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

// LogBytes returns the total payload of the entries in the log, in bytes.
func (s *Store) LogBytes() int64 { return s.currentStatus().bytes }

// AppendedBytes returns the total payload, in bytes, of the entries that have
// been appended since Open.
func (s *Store) AppendedBytes() int64 { return s.currentStatus().appended }
