// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/zk/zk"
)

// JobStatus says where a job is in its life.
type JobStatus string

// The last three are final. Only a job with EnqueueOptions.Keep is seen in them,
// and a dead letter as JobFailed.
const (
	JobWaiting  JobStatus = "waiting" // for a worker, for its order key, or for the end of a pause
	JobDelayed  JobStatus = "delayed" // until Job.Due
	JobRunning  JobStatus = "running"
	JobDone     JobStatus = "done"
	JobFailed   JobStatus = "failed"   // it has given up, or has no attempts left
	JobCanceled JobStatus = "canceled" // by Cancel, Delete or Purge
)

// These select among the jobs whose Job.Status is JobDelayed, in JobsByStatus,
// RunNow and Purge.
const (
	JobScheduled JobStatus = "scheduled" // it has had no attempt
	JobRetrying  JobStatus = "retrying"  // it has had one or more
)

// delayed reports whether s selects only delayed jobs.
func (s JobStatus) delayed() bool { return s == JobDelayed || s == JobScheduled || s == JobRetrying }

// allows reports false if s selects no job with that many attempts.
func (s JobStatus) allows(attempts int) bool {
	return (s != JobScheduled || attempts == 0) && (s != JobRetrying || attempts > 0)
}

// onJob is onSession for a call about the job with an id. It escapes the id.
func (q *Queue[T]) onJob(ctx context.Context, op, id string, fn func(s *zk.Session, id string) error) error {
	return q.onSession(ctx, op, func(s *zk.Session) error {
		switch {
		case !q.names().hasJobOptions():
			return badArgument(op, q.Path, "only layout Kazoo has jobs with an ID")
		case id == "" || len(id) > maxIDBytes:
			return badArgument(op, q.Path, fmt.Sprintf("an id has 1 to %d bytes", maxIDBytes))
		}
		return fn(s, q.names().id(id))
	})
}

// Job returns the job that was enqueued with [EnqueueOptions.ID]. Of a job that
// has ended it returns only ID, Status, Attempts, Error and Result, and only for
// [EnqueueOptions.Keep]. The answer is current on every member. Its cost does not
// grow with the backlog.
//
// In a dead-letter queue it finds the newest dead letter that had this id, whose
// Name is for Redrive and Delete. That reads the errors of all dead letters.
//
// Errors: [zk.ErrNoNode] if there is no such job; [*DecodeError], together with the
// job, if it cannot be decoded; and those of a linearizable read.
func (q *Queue[T]) Job(ctx context.Context, id string) (job Job[T], err error) {
	err = q.onJob(ctx, "get job", id, func(s *zk.Session, id string) error {
		for {
			job, err = q.lookUp(ctx, s, id)
			if !errors.Is(err, errChanged) {
				return err
			}
		}
	})
	return job, err
}

// lookUp is one try of Job.
func (q *Queue[T]) lookUp(ctx context.Context, s *zk.Session, id string) (job Job[T], err error) {
	orphan, e, err := q.store().findJob(ctx, s, id, zk.Linearizable)
	if err != nil {
		return job, err
	}
	if e.name == "" {
		job, missing := q.endedJob(ctx, s, id, orphan)
		if !noNode(missing) {
			return job, missing
		}
		e, err = q.store().findDeadLetter(ctx, s, unescape(id))
		if err != nil || e.name == "" {
			return job, cmp.Or(err, missing)
		}
	}
	job, z, err := q.describe(ctx, s, e)
	switch {
	case noNode(err):
		return job, errChanged
	case err != nil:
		return job, preferContextError(ctx, err)
	}
	job.Data = z.item
	job.Value, err = q.decode(z, 0, forPeek)
	return job, err
}

// errChanged means that a job has come, gone or moved between two reads.
var errChanged = errors.New("the job has changed")

// readOutcome returns the outcome's znode, which has no Stat if there is none.
// orphan is the id's record if that has no job, or else nil. A new job replaces
// the outcome by a record, so both are read from one state.
func (q queueStore) readOutcome(
	ctx context.Context, s *zk.Session, id string, orphan *jobRecord,
) (z zk.Znode, err error) {
	paths := q.newRecord(id)
	err = inView(ctx, s, func(v *zk.View) (err error) {
		z, err = v.Get(paths.outcomePath)
		if !noNode(err) {
			return err
		}
		record, err := v.Get(paths.path)
		switch {
		case noNode(err):
			return nil
		case err == nil && (orphan == nil || orphan.stat.Mzxid != record.Stat.Mzxid):
			return errChanged
		}
		return err
	})
	return z, err
}

func (q *Queue[T]) endedJob(ctx context.Context, s *zk.Session, id string, orphan *jobRecord) (job Job[T], err error) {
	z, err := q.store().readOutcome(ctx, s, id, orphan)
	if err != nil {
		return job, preferContextError(ctx, err)
	}
	var end outcome
	if z.Stat.Czxid != 0 {
		if err := json.Unmarshal([]byte(z.Data), &end); err != nil {
			return job, &DecodeError{z.Path, z.Stat.Mzxid, err}
		}
	}
	if z.Stat.Czxid == 0 || !s.Now().Before(z.Stat.Ctime.Add(end.Keep)) {
		return job, noJob("get job", q.store().newRecord(id).path)
	}
	job = Job[T]{ID: unescape(id), Status: end.Status, Attempts: end.Attempts, Error: end.Error, Result: end.Result}
	return job, nil
}

// Cancel ends the job that was enqueued with [EnqueueOptions.ID], and reports false
// if there is none. It does not find an id of Queue.PutID: use [Queue.Remove] for
// that.
//
// The job is not retried. If it is running, Work cancels its function's context
// with the cause [ErrBroken], and an Ack fails with ErrBroken.
// Cancel does not wait for the function. Until that returns, or calls Ack or Nack,
// the job still holds its order key and counts towards the limit.
//
// It is one write. Errors: those of every write.
func (q *Queue[T]) Cancel(ctx context.Context, id string) (canceled bool, err error) {
	err = q.onJob(ctx, "cancel job", id, func(s *zk.Session, id string) error {
		for {
			_, e, err := q.store().findJob(ctx, s, id, zk.Linearizable)
			if err != nil || e.name == "" {
				return err
			}
			z, err := q.store().load(ctx, s, e)
			if err == nil {
				err = z.cancel(zk.AnyVersion, func(ops []zk.Op) error {
					_, err := s.Txn(ctx, ops...)
					return err
				})
			}
			canceled = err == nil
			if !errors.Is(err, zk.ErrGuard) && !errors.Is(err, zk.ErrBadVersion) && !noNode(err) {
				return err
			}
		}
	})
	return canceled, err
}
