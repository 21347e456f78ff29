// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// OpenQueue returns the queue at path for a tool that does not know the type of
// its jobs. Jobs are the stored bytes. path may also be a shard of a
// ShardedQueue.
//
// A layout of 0 means the one that the queue's znodes show, or Kazoo if there
// are none. Znodes do not tell Curator from CuratorDelay, so name the latter.
// The queue has no MaxItems, because that is not stored.
//
// It only reads. Errors: ErrMismatch if the znodes show another layout, or if
// path is a ShardedQueue or the entries directory of a queue; and those of
// every read.
func OpenQueue(ctx context.Context, src zk.SessionSource, path string, layout Layout) (*Queue[[]byte], error) {
	q := &Queue[[]byte]{Session: src, Path: path, Codec: Raw{}, Layout: layout}
	s, err := q.session(ctx, "open queue")
	if err != nil {
		return nil, err
	}
	stored, err := storedLayout(ctx, s, path)
	switch {
	case err != nil:
		return nil, preferContextError(ctx, err)
	case layout == 0 && stored == 0:
		q.Layout = Kazoo
	case layout == 0:
		q.Layout = stored
	case stored != 0 && (stored == Kazoo) != (layout == Kazoo):
		return nil, fmt.Errorf("%w: queue %s has layout %v, not %v", ErrMismatch, path, stored, layout)
	}
	if root, name := zkpath.Split(path); isShardName(name) {
		q.shard = &shard{root: root}
	}
	return q, nil
}

// storedLayout returns Kazoo or Curator, or 0 if no znode shows which.
func storedLayout(ctx context.Context, s *zk.Session, queue string) (Layout, error) {
	if isShardName(zkpath.Base(queue)) {
		return Curator, nil
	}
	for _, prefix := range [...]string{curatorPrefix, layout.EntryPrefix} {
		for name, err := range s.ChildrenSeq(ctx, queue, prefix) {
			if err != nil && !noNode(err) {
				return 0, err
			}
			if _, ok := (curatorNames{}).parse(name); ok {
				return Curator, nil
			}
			if isShardName(name) {
				return 0, fmt.Errorf("%w: %s is a sharded queue: name a shard, such as %s",
					ErrMismatch, queue, zkpath.Join(queue, name))
			}
			if _, ok := (kazooNames{}).parse(name); ok {
				return 0, fmt.Errorf("%w: %s is a directory inside a queue, or kazoo's plain Queue", ErrMismatch, queue)
			}
			break
		}
	}
	entries, _ := kazooNames{}.dirs(queue)
	if _, found, err := s.Exists(ctx, entries); found || err != nil {
		return Kazoo, err
	}
	_, claims := curatorNames{}.dirs(queue)
	if _, found, err := s.Exists(ctx, claims); found || err != nil {
		return Curator, err
	}
	return 0, nil
}

// Job describes a job of a queue, as of the moment when it was listed.
type Job[T any] struct {
	// Name is the name of the job's znode. It changes when the job is retried
	// with a delay. Items that Curator has put into one entry share it.
	Name  string
	Value T      // the zero value if Data cannot be decoded
	Data  []byte // as stored

	// These are the job's EnqueueOptions.
	ID, OrderKey string
	Priority     int

	Status JobStatus
	Result []byte // Message.Result of a job that is done

	Created time.Time // when it was enqueued, last retried with a delay, or dead-lettered
	Due     time.Time // when a delayed job can be received; zero without a delay
	Claimed bool      // a consumer has it

	// Attempts counts the attempts so far, including a running one. For a dead
	// letter it counts those in its source queue.
	Attempts int
	// Error is the last error of a dead letter or of a job with an ID, cut to
	// 4 KiB. Source is the path of the queue that a dead letter came from.
	Error, Source string
}

// Jobs yields the jobs whose names sort after after, in that order; "" starts
// with the first. That is not always the order of delivery. It claims nothing,
// and takes up to five reads a job. Jobs that come or go meanwhile may or may
// not be listed.
//
// A job that cannot be decoded is yielded together with a *DecodeError, and the
// listing continues. Any other error ends it: those of every read.
func (q *Queue[T]) Jobs(ctx context.Context, after string) iter.Seq2[Job[T], error] {
	return func(yield func(Job[T], error) bool) {
		s, err := q.session(ctx, "list jobs")
		if err != nil {
			yield(Job[T]{}, err)
			return
		}
		var failed error
		err = q.store().dir(s).from(ctx, after, func(e entry) bool {
			job, z, err := q.describe(ctx, s, e)
			if noNode(err) {
				return true
			}
			failed = err
			if err != nil {
				return false
			}
			for i, item := range z.items {
				job.Data = []byte(item)
				job.Value, err = q.decode(z, i, pickPeek)
				if !yield(job, err) {
					return false
				}
			}
			return true
		})
		if failed != nil {
			err = failed
		}
		if err != nil {
			yield(Job[T]{}, preferContextError(ctx, err))
		}
	}
}

// describe returns what the jobs of an entry have in common.
func (q *Queue[T]) describe(ctx context.Context, s *zk.Session, e entry) (job Job[T], z storedEntry, err error) {
	if z, err = q.store().load(ctx, s, e); err != nil {
		return job, z, err
	}
	job = Job[T]{Name: e.name, Status: JobWaiting, Created: z.Stat.Ctime, Attempts: attemptsOf(z.Stat)}
	key, id := e.keyAndID()
	job.OrderKey, job.ID = unescape(key), unescape(id)
	if q.names().hasJobOptions() {
		job.Priority = e.prio - defaultPriority
	}
	if z.record != nil {
		job.Error = z.record.Error
	}
	if e.due != 0 {
		job.Due = time.UnixMilli(e.due)
	}
	if _, job.Claimed, err = s.Exists(ctx, q.store().claimPath(e)); err != nil {
		return job, z, err
	}
	r, err := q.store().readFailure(ctx, s, e, z)
	if r != nil {
		job.Status, job.Attempts, job.Error, job.Source = JobFailed, r.Attempts, r.Error, r.sourcePath(q.Path)
	}
	switch {
	case job.Claimed:
		job.Status = JobRunning
	case r == nil && job.Due.After(s.Now()):
		job.Status = JobDelayed
	}
	return job, z, err
}

// QueueStats are the depth and the age of a queue. An entry in which Curator
// has put several jobs counts once.
type QueueStats struct {
	Jobs        int // all, including claimed and delayed ones
	Claimed     int
	DeadLetters int // jobs that were moved into this queue with an error
	StrayClaims int // claims that no session owns: they hold their jobs until you delete them

	Limit  int // of SetLimit; 0: none
	Paused bool

	// Age is how long the oldest waiting job has been due, or 0 if none waits.
	// It looks at the next job to be received and at the 1,000 oldest.
	Age time.Duration
}

// maxAgeScan bounds the entries that Stats looks at for the oldest waiting one.
const maxAgeScan = 1000

// Stats returns the depth and the age of the queue, as far as this member
// knows. Its cost grows with the claimed jobs, not with the backlog. The
// numbers are not from one instant. DeadLetters can be too high for a while if
// kazoo or Curator consume dead letters. Errors: those of every read.
func (q *Queue[T]) Stats(ctx context.Context) (QueueStats, error) {
	s, err := q.session(ctx, "queue stats")
	if err != nil {
		return QueueStats{}, err
	}
	store := q.store()
	var counts [3]int
	for i, dir := range [...]string{store.entries(), store.claims(), store.sideDir(layout.QueueErrors)} {
		st, _, err := s.Exists(ctx, dir)
		if err != nil {
			return QueueStats{}, preferContextError(ctx, err)
		}
		counts[i] = st.NumChildren
	}
	stats := QueueStats{Jobs: counts[0], Claimed: min(counts[1], counts[0]), DeadLetters: min(counts[2], counts[0])}
	if stats.Age, err = store.age(ctx, s); err == nil && counts[1] > 0 {
		stats.StrayClaims, err = store.strayClaims(ctx, s)
	}
	if err == nil && store.names.hasClaims() {
		var z zk.Znode
		z, err = peek(ctx, s, store.limitPath())
		c, _ := parseControls(z) // what is not understood is a pause
		stats.Limit, stats.Paused = c.limit, c.paused
	}
	if err != nil {
		return QueueStats{}, preferContextError(ctx, err)
	}
	return stats, nil
}

func (q queueStore) strayClaims(ctx context.Context, s *zk.Session) (n int, err error) {
	err = forEachSequential(ctx, s, q.claims(), func(z zk.Znode) bool {
		if isStray(z) {
			n++
		}
		return true
	})
	return n, err
}

func (q queueStore) age(ctx context.Context, s *zk.Session) (age time.Duration, err error) {
	h, now := q.dir(s), s.Now()
	var failed error
	// waiting raises age to e's if e is due and unclaimed. After an error it
	// reports true, which ends the scan.
	waiting := func(e entry) bool {
		if e.due > now.UnixMilli() {
			return false
		}
		_, claimed, err := s.Exists(ctx, q.claimPath(e))
		if claimed {
			return false
		}
		st, found, readErr := s.Exists(ctx, q.entryPath(e))
		failed = errors.Join(failed, err, readErr)
		if found {
			age = max(age, min(now.Sub(st.Ctime), now.Sub(time.UnixMilli(e.due))))
		}
		return found || failed != nil
	}
	if _, _, err = h.names.first(ctx, h, now, waiting); err == nil {
		left := maxAgeScan
		err = h.numbered(ctx, func(e entry) bool {
			left--
			found := waiting(e) && e.due == 0 // a later job may have been due before a delayed one
			return !found && failed == nil && left > 0
		})
	}
	return age, errors.Join(err, failed)
}

// Delete removes the job with that Job.Name without running it. It is one
// write. Errors: zk.ErrNoNode if the job is not in the queue; ErrNotAcquired if
// it is claimed; and those of every write.
func (q *Queue[T]) Delete(ctx context.Context, name string) error {
	return q.onSession(ctx, "delete job", func(s *zk.Session) error {
		named, err := parseJobNames(q.names(), "delete job", q.Path, []string{name})
		if err != nil {
			return err
		}
		if err := s.Sync(ctx); err != nil {
			return preferContextError(ctx, err)
		}
		return q.store().deleteEntry(ctx, s, "delete job", named[0])
	})
}

func (q queueStore) deleteEntry(ctx context.Context, s *zk.Session, op string, e entry) error {
	return q.removeEntry(ctx, s, op, e, func(_ storedEntry, removal []zk.Op) error {
		_, err := s.Txn(ctx, removal...)
		return err
	})
}

func parseJobNames(names queueLayout, op, queue string, jobs []string) (entries []entry, err error) {
	for _, name := range jobs {
		e, ok := names.parse(name)
		if !ok || strings.Contains(name, "/") {
			return nil, badArgument(op, queue, fmt.Sprintf("%q is not the name of a job", name))
		}
		entries = append(entries, e)
	}
	return entries, nil
}

var errNoJob = errors.New("no such job")

func noJob(op, path string) error {
	return &zk.Error{Op: op, Path: path, Code: zk.ErrNoNode, Err: errNoJob}
}

// removeEntry calls commit with the operations that remove a whole entry unless
// it is claimed, and again if the entry has changed meanwhile.
func (q queueStore) removeEntry(
	ctx context.Context, s *zk.Session, op string, e entry, commit func(z storedEntry, removal []zk.Op) error,
) error {
	for {
		z, err := q.load(ctx, s, e)
		if noNode(err) {
			return noJob(op, z.Path)
		}
		if err != nil {
			return err
		}
		if _, claimed, err := s.Exists(ctx, q.claimPath(e)); err != nil {
			return preferContextError(ctx, err)
		} else if claimed {
			return fmt.Errorf("%w: job %s is claimed", ErrNotAcquired, z.Path)
		}
		z.rest = nil
		removal := append([]zk.Op{zk.OpCheckAbsent(q.claimPath(e))}, z.cancelOps(z.Stat.Version)...)
		err = commit(z, removal)
		txn, ok := errors.AsType[*zk.TxnError](err)
		if !ok || txn.Index >= len(removal) || !isConflict(err) && !noNode(err) {
			return err
		}
	}
}
