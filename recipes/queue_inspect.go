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

// Job describes one job in a queue. It is a snapshot from the moment when the
// job was read.
type Job[T any] struct {
	// Name is the name of the job's znode. It changes when the job is retried
	// with a delay. If Curator has stored several jobs in one znode, they all
	// have the same Name.
	Name  string
	Value T      // the zero value if Data cannot be decoded
	Data  []byte // the job as it is stored

	// ID, OrderKey and Priority are the EnqueueOptions that the job was added
	// with. For a dead letter, they are the options that the job had in its
	// original queue.
	ID, OrderKey string
	Priority     int

	Status JobStatus
	Result []byte // for a job that is done, the Message.Result that was stored

	Created time.Time // when the job was enqueued, last retried with a delay, or made a dead letter
	Due     time.Time // when a delayed job can be received; zero if the job has no delay
	Claimed bool      // whether a consumer has claimed the job

	// Runner identifies the consumer of a running job. It consists of the ID of
	// the consumer's member (or the host name of a client), a space, and the ID
	// of the consumer's session.
	//
	// Started is when that consumer claimed the job. With Retry.Prefetch, this
	// is earlier than the start of the handler.
	Runner  string
	Started time.Time

	// Attempts is the number of attempts so far, including one that is running.
	// For a dead letter, it is the number of attempts in the job's original
	// queue.
	Attempts int
	// Error is the reason why the job last failed or could not be decoded. It
	// is truncated to 4 KiB for a dead letter or a job with an ID, and to at
	// most 256 bytes for other jobs. In Curator's layouts, only dead letters
	// have an Error.
	//
	// Source is the path of the queue that a dead letter came from.
	Error, Source string

	// Enqueued is when the job was added to the queue, by a producer or by
	// Redrive. For a dead letter, it is when the job was added to its original
	// queue.
	//
	// In the Kazoo layout, Enqueued does not change when the job is retried or
	// snoozed. However, if RunNow ends the delay of a job that has never been
	// delivered to a worker, Enqueued becomes the time of that call.
	Enqueued time.Time
}

// Jobs returns an iterator over the queue's jobs, sorted by [Job.Name], which
// is not always the order of delivery. To list all jobs, pass "" as after. To
// resume a listing, pass a job's name, and Jobs lists only the jobs whose names
// sort later.
//
// Listing a job does not claim it, and costs a few reads. A job that is added
// or removed during the iteration may or may not be listed.
//
// If a job cannot be decoded, the iterator yields the job together with a
// [*DecodeError], and continues. It can also yield the usual read errors, which
// end the iteration.
func (q *Queue[T]) Jobs(ctx context.Context, after string) iter.Seq2[Job[T], error] {
	return q.JobsByStatus(ctx, "", after)
}

// JobsByStatus is like [Queue.Jobs], but lists only the jobs with the given
// status: [JobWaiting], [JobDelayed], [JobScheduled], [JobRetrying],
// [JobRunning], or [JobFailed] for dead letters. An empty status lists all
// jobs. For any other status, the iterator yields [zk.ErrBadArguments].
//
// # Cost
//
// The cost of listing running jobs does not depend on the size of the backlog.
// For the other statuses, JobsByStatus scans the names of all jobs. To tell
// scheduled jobs from retrying jobs, it may also read every job once, a page at
// a time.
//
// On a client, the list of retrying jobs can be incomplete if the queue has
// more than 10,000 jobs, because JobsByStatus then does not read every job. It
// may miss a job whose retry was scheduled by an earlier release of zk, or by a
// worker that had reached a quota.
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

// maxReadTogether is how many jobs a client reads concurrently, so that the
// reads share round trips.
const maxReadTogether = 64

// yieldJobs reads the entries in page, and yields their jobs if they have the
// given status. It reports whether the iteration should continue.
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

// maxListedByName is how many delayed entries the candidates method selects by
// looking only at their names. If the caller wants more, candidates reads the
// attempt counts of all remaining entries, and filters the entries by those
// counts. The value is often enough to fill a page of the console.
const maxListedByName = 4 * maxReadTogether

// candidates calls fn for each entry that may have the given status, until fn
// returns false. It visits the entries in name order, beginning with the first
// name that sorts after the argument after. The caller must still check each
// entry's actual status.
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

// maxScannedByClient is the largest queue, in entries, that a client scans
// completely to find the retrying jobs.
const maxScannedByClient = 10_000

// namesByAttempts calls fn with the names of the entries that may have the
// given status, judging by the attempts that they have used. A scheduled job
// has used none, and a retrying job has used at least one.
//
// namesByAttempts normally scans all entries. The exception is a client (rather
// than a member) that looks for retrying jobs in a very large queue, which
// lists the history znodes instead. That is less reliable, because a retried
// job may have no history.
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

// has reports whether the job matches a status filter. The empty status matches
// every job.
func (j *Job[T]) has(status JobStatus) bool {
	if status.delayed() {
		return j.Status == JobDelayed && status.allows(j.Attempts)
	}
	return status == "" || j.Status == status
}

// mayHave reports whether entry e could have the given status, judging by its
// name alone.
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

// describe reads an entry, and returns a Job with all fields that apply to the
// entry as a whole. It leaves Data and Value unset, because an entry can
// contain several jobs.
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
		claim, err := peek(ctx, s, q.store().claimPath(e)) // the claim may have been deleted by now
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

// isClaimOf reports whether a claim belongs to the entry with the same name,
// given the Stats of both. It returns false if the claim does not exist.
//
// A matching name does not prove that a claim belongs to an entry. When a
// running job is canceled, its entry is deleted before its claim. Sequence
// numbers restart in an empty queue, so a newer job with the same ID can then
// get the name of the old claim.
func isClaimOf(claim, entry zk.Stat) bool { return claim.Czxid >= entry.Czxid }

// progress returns whether entry e is claimed, and how many attempts it has
// used. loaded is the entry's Stat as the caller read it. The two results are
// consistent: both were true at the same moment, after the caller's read.
//
// progress also checks that the entry still exists, and fails with zk.ErrNoNode
// if it does not. If progress looked only at the claim, a job that has just
// finished would appear to be waiting, because a finished job has no claim
// either.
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
	case st.Cversion != loaded.Cversion: // the job was claimed between the two reads
		return true, max(attemptsOf(st), 1), nil
	case isClaimOf(claim, st): // use loaded, because st may include a refund made after the claim was read
		return true, attemptsOf(loaded), nil
	}
	return false, attemptsOf(st), nil
}

// Delete removes the job with the given [Job.Name] from the queue, without
// running it. It takes one write.
//
// Delete returns [zk.ErrNoNode] if the job is not in the queue, and
// [ErrNotAcquired] if a consumer has claimed the job. It can also return the
// usual write errors.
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

// outOfReach reports whether err means that a job cannot be changed because it
// has been removed, renamed or claimed.
func outOfReach(err error) bool { return errors.Is(err, errNoJob) || errors.Is(err, ErrNotAcquired) }

// removeEntry removes an unclaimed entry with all of its items. It reads the
// entry and calls commit with the operations that remove it, and commit must
// run them in a transaction. If the entry changed in between, removeEntry
// starts again. It fails with ErrNotAcquired if the entry is claimed.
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
