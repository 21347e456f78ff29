// SPDX-License-Identifier: Apache-2.0

package recipes

import (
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
	JobCanceled JobStatus = "canceled" // by Cancel or Delete
)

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

// Job returns the job that was enqueued with EnqueueOptions.ID. Of a job that
// has ended it returns only ID, Status, Attempts, Error and Result, and only for
// EnqueueOptions.Keep. The answer is current on every member. Its cost does not
// grow with the backlog.
//
// Errors: zk.ErrNoNode if there is no such job; *DecodeError, together with the
// job, if it cannot be decoded; and those of a linearizable read.
func (q *Queue[T]) Job(ctx context.Context, id string) (job Job[T], err error) {
	err = q.onJob(ctx, "get job", id, func(s *zk.Session, id string) error {
		for {
			orphan, e, err := q.store().findJob(ctx, s, id, zk.Linearizable)
			if err != nil {
				return err
			}
			if e.name == "" {
				job, err = q.endedJob(ctx, s, id, orphan)
				if errors.Is(err, errEnqueued) {
					continue
				}
				return err
			}
			var z storedEntry
			if job, z, err = q.describe(ctx, s, e); err == nil {
				job.Data = z.item
				job.Value, err = q.decode(z, 0, pickPeek)
				return err
			} else if !noNode(err) {
				return preferContextError(ctx, err)
			}
		}
	})
	return job, err
}

// errEnqueued means that an id has got a new job since it was found free.
var errEnqueued = errors.New("the id has a new job")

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
			return errEnqueued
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

// Cancel ends the job that was enqueued with EnqueueOptions.ID, and reports false
// if there is none. The job is not retried. If it is running, Work cancels its
// function's context with the cause ErrBroken, and an Ack fails with ErrBroken.
// Cancel does not wait for the function. Until that returns, the job still holds
// its order key and counts towards the limit.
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
				_, err = s.Txn(ctx, z.cancelOps(zk.AnyVersion)...)
			}
			canceled = err == nil
			if !errors.Is(err, zk.ErrGuard) && !errors.Is(err, zk.ErrBadVersion) && !noNode(err) {
				return err
			}
		}
	})
	return canceled, err
}
