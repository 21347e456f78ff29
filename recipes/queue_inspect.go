// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
)

// Job describes a job of a queue, as of the moment when it was listed.
type Job[T any] struct {
	// Name is the name of the job's znode. It changes when the job is retried
	// with a delay. Items that Curator has put into one entry share it.
	Name  string
	Value T      // the zero value if Data cannot be decoded
	Data  []byte // as stored

	// These are the job's EnqueueOptions, for a dead letter those in its source.
	ID, OrderKey string
	Priority     int

	Status JobStatus
	Result []byte // Message.Result of a job that is done

	Created time.Time // when it was enqueued, last retried with a delay, or dead-lettered
	Due     time.Time // when a delayed job can be received; zero without a delay
	Claimed bool      // a consumer has it

	// Runner names the consumer of a running job: the id of its member, or a
	// client's host name, then a space and the id of its session. Started is when
	// it claimed the job, which with Retry.Prefetch is before the function starts.
	Runner  string
	Started time.Time

	// Attempts counts the attempts so far, including a running one. For a dead
	// letter it counts those in its source queue.
	Attempts int
	// Error says why the job has last failed or could not be decoded. It is cut to
	// 4 KiB for a dead letter or a job with an ID, and otherwise to at most 256 bytes.
	// In Curator's layouts only a dead letter has one. Source is the path of the
	// queue that a dead letter came from.
	Error, Source string

	// Enqueued is when the job was enqueued or redriven, for a dead letter into its
	// source. In layout Kazoo it stays the same through retries and snoozes. RunNow
	// resets it for a job that no worker has had yet.
	Enqueued time.Time
}

// Jobs yields the jobs whose names sort after after, in that order; "" starts
// with the first. That is not always the order of delivery. It claims nothing,
// and takes a few reads a job. Jobs that come or go meanwhile may or may
// not be listed.
//
// A job that cannot be decoded is yielded together with a [*DecodeError], and the
// listing continues. Any other error ends it: those of every read.
func (q *Queue[T]) Jobs(ctx context.Context, after string) iter.Seq2[Job[T], error] {
	return q.JobsByStatus(ctx, "", after)
}

// JobsByStatus is [Queue.Jobs] for those that are [JobWaiting], [JobDelayed], [JobScheduled],
// [JobRetrying], [JobRunning] or, as dead letters, [JobFailed]; "" is for all. Finding
// the running jobs costs the same behind any backlog. For the others it passes
// over the names of all jobs, and to tell scheduled from retrying ones it may read
// all jobs once, by pages. A client finds the retries among over 10,000 jobs without
// that, but may then miss those that an earlier release has delayed, or a worker at a
// quota. Error: [zk.ErrBadArguments] for another status.
func (q *Queue[T]) JobsByStatus(ctx context.Context, status JobStatus, after string) iter.Seq2[Job[T], error] {
	return func(yield func(Job[T], error) bool) {
		s, err := q.session(ctx, "list jobs")
		known := status.delayed() || slices.Contains([]JobStatus{"", JobWaiting, JobRunning, JobFailed}, status)
		if err == nil && !known {
			err = badArgument("list jobs", q.Path,
				"the status is waiting, delayed, scheduled, retrying, running or failed")
		}
		if err != nil {
			yield(Job[T]{}, err)
			return
		}
		size := 1
		if s.Member() == nil {
			size = maxReadTogether
		}
		var page []entry
		more := true
		err = q.store().candidates(ctx, s, status, after, func(e entry) bool {
			page = append(page, e)
			if len(page) == size {
				more, page = q.yieldJobs(ctx, s, page, status, yield), page[:0]
			}
			return more
		})
		if more && q.yieldJobs(ctx, s, page, status, yield) && err != nil {
			yield(Job[T]{}, preferContextError(ctx, err))
		}
	}
}

// maxReadTogether is how many jobs share a client's round trips.
const maxReadTogether = 64

// yieldJobs yields the jobs of some entries, if they have the status. It reports
// whether the listing goes on.
func (q *Queue[T]) yieldJobs(
	ctx context.Context, s *zk.Session, page []entry, status JobStatus, yield func(Job[T], error) bool,
) bool {
	read := make([]struct {
		job Job[T]
		z   storedEntry
		err error
	}, len(page))
	readEach(s, page, func(i int, e entry) { read[i].job, read[i].z, read[i].err = q.describe(ctx, s, e) })
	for _, r := range read {
		if noNode(r.err) || r.err == nil && !r.job.has(status) {
			continue
		}
		if r.err != nil {
			yield(Job[T]{}, preferContextError(ctx, r.err))
			return false
		}
		for i, item := range r.z.items {
			r.job.Data = []byte(item)
			r.job.Value, r.err = q.decode(r.z, i, forPeek)
			if !yield(r.job, r.err) {
				return false
			}
		}
	}
	return true
}

// maxListedByName is how many delayed entries candidates yields without a look at
// their attempts. That is often enough for a page of the console.
const maxListedByName = 4 * maxReadTogether

// candidates calls fn with the entries after after that may have a status, by name,
// until it returns false.
func (q queueStore) candidates(
	ctx context.Context, s *zk.Session, status JobStatus, after string, fn func(entry) bool,
) error {
	h := q.dir(s)
	if status == JobRunning {
		h.path = q.claims() // a claim has the name of its entry
	}
	listed, many := 0, false
	err := h.from(ctx, after, func(e entry) bool {
		if !q.mayHave(e, status, s.Now()) {
			return true
		}
		many = listed == maxListedByName && (status == JobScheduled || status == JobRetrying)
		if many {
			return false
		}
		listed, after = listed+1, e.name
		return fn(e)
	})
	if !many {
		return err
	}
	var rest []entry
	now := s.Now()
	err = q.namesByAttempts(ctx, s, status, func(name string) {
		if e, ok := q.names.parse(name); ok && name > after && q.mayHave(e, status, now) {
			rest = append(rest, e)
		}
	})
	slices.SortFunc(rest, func(a, b entry) int { return cmp.Compare(a.name, b.name) })
	for _, e := range slices.CompactFunc(rest, func(a, b entry) bool { return a.name == b.name }) {
		if err != nil || !fn(e) {
			break
		}
	}
	return err
}

// maxScannedByClient is how many entries a client reads to find the retries among them.
const maxScannedByClient = 10_000

// namesByAttempts calls fn with the entries whose attempts allow a status. It prefers
// a scan to the histories, which a retry may lack.
func (q queueStore) namesByAttempts(ctx context.Context, s *zk.Session, status JobStatus, fn func(string)) error {
	dir, _, err := s.Exists(ctx, q.entries())
	if status != JobRetrying || !q.keepsHistory() || s.Member() != nil || dir.NumChildren <= maxScannedByClient {
		return forEachSequential(ctx, s, q.entries(), func(z zk.Znode) bool {
			if status.allows(attemptsOf(z.Stat)) {
				fn(zkpath.Base(z.Path))
			}
			return true
		})
	}
	for g := groupRetrying; g < historyGroups && err == nil; g++ {
		err = forEachSequential(ctx, s, q.historyDir(g), func(z zk.Znode) bool {
			fn(parseHistory(z).Entry)
			return true
		})
	}
	return err
}

// has reports whether status selects the job.
func (j *Job[T]) has(status JobStatus) bool {
	if status.delayed() {
		return j.Status == JobDelayed && status.allows(j.Attempts)
	}
	return status == "" || j.Status == status
}

// mayHave reports false if an entry's name shows that it does not have a status.
func (q queueStore) mayHave(e entry, status JobStatus, now time.Time) bool {
	switch status {
	case JobWaiting:
		return e.due <= now.UnixMilli()
	case JobDelayed, JobScheduled, JobRetrying:
		return e.due > now.UnixMilli()
	case JobFailed:
		return q.failurePath(e) != ""
	}
	return true
}

// describe returns what the jobs of an entry have in common.
func (q *Queue[T]) describe(ctx context.Context, s *zk.Session, e entry) (job Job[T], z storedEntry, err error) {
	if z, err = q.store().load(ctx, s, e); err != nil {
		return job, z, err
	}
	job = Job[T]{Name: e.name, Status: JobWaiting, Created: z.Stat.Ctime, Enqueued: z.enqueued(), Error: z.lastError()}
	key, id := e.keyAndID()
	job.OrderKey, job.ID = unescape(key), unescape(id)
	if q.names().hasJobOptions() {
		job.Priority = e.prio - defaultPriority
	}
	if e.due != 0 {
		job.Due = time.UnixMilli(e.due)
	}
	if job.Claimed, job.Attempts, err = q.store().progress(ctx, s, e, z.Stat); err != nil {
		return job, z, err
	}
	if job.Claimed {
		claim, err := peek(ctx, s, q.store().claimPath(e)) // it may be gone by now
		if err != nil && !noAuth(err) {
			return job, z, err
		}
		job.Runner, job.Started = claim.Data, claim.Stat.Ctime
	}
	r, err := q.store().readFailure(ctx, s, e, z)
	if r != nil {
		job.Status, job.Attempts, job.Error, job.Source = JobFailed, r.Attempts, r.Error, r.sourcePath(q.Path)
		job.ID, job.OrderKey, job.Priority = r.options()
		if r.Enqueued != 0 {
			job.Enqueued = time.UnixMilli(r.Enqueued)
		}
	}
	switch {
	case job.Claimed:
		job.Status = JobRunning
	case r == nil && job.Due.After(s.Now()):
		job.Status = JobDelayed
	}
	return job, z, err
}

// isClaimOf reports whether a claim, which may be missing, is for that entry.
// The claim of a canceled job outlives its entry. The numbers of an empty queue
// begin anew, so a later job with that id can get the same name.
func isClaimOf(claim, entry zk.Stat) bool { return claim.Czxid >= entry.Czxid }

// progress reports whether an entry is claimed, and its attempts. Both were
// true at one moment after the caller read loaded, the entry's Stat. The error
// is zk.ErrNoNode if the entry is gone. Its claim is then gone too, so the job
// would otherwise seem to be waiting.
func (q queueStore) progress(
	ctx context.Context, s *zk.Session, e entry, loaded zk.Stat,
) (claimed bool, attempts int, err error) {
	claim, _, err := s.Exists(ctx, q.claimPath(e))
	if err != nil {
		return false, 0, err
	}
	st, _, err := s.Exists(ctx, q.entryPath(e))
	switch {
	case err != nil:
		return false, 0, err
	case st.Czxid != loaded.Czxid:
		return false, 0, noJob("get job", q.entryPath(e))
	case st.Cversion != loaded.Cversion: // it was claimed between the reads
		return true, max(attemptsOf(st), 1), nil
	case isClaimOf(claim, st): // st may include a refund that came after the claim was read
		return true, attemptsOf(loaded), nil
	}
	return false, attemptsOf(st), nil
}

// Delete removes the job with that [Job.Name] without running it. It is one
// write. Errors: [zk.ErrNoNode] if the job is not in the queue; [ErrNotAcquired] if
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

// outOfReach reports whether err says that a job is gone, renamed or claimed.
func outOfReach(err error) bool { return errors.Is(err, errNoJob) || errors.Is(err, ErrNotAcquired) }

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
		claim, found, err := s.Exists(ctx, q.claimPath(e))
		unclaimed := zk.OpCheckAbsent(q.claimPath(e))
		switch {
		case err != nil:
			return preferContextError(ctx, err)
		case isClaimOf(claim, z.Stat):
			return fmt.Errorf("%w: job %s is running", ErrNotAcquired, z.Path)
		case found:
			unclaimed = zk.OpCheckCreated(q.claimPath(e), zk.Token(claim.Czxid))
		}
		z.rest = nil
		var removal []zk.Op
		err = z.cancel(z.Stat.Version, func(ops []zk.Op) error {
			removal = append([]zk.Op{unclaimed}, ops...)
			return commit(z, removal)
		})
		txn, ok := errors.AsType[*zk.TxnError](err)
		if !ok || txn.Index >= len(removal) || !isConflict(err) && !noNode(err) {
			return err
		}
	}
}
