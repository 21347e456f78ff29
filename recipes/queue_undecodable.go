// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/zk/zk"
)

// undecodable leaves a job to workers of another release. If there is a
// dead-letter queue, it fails the job after an hour, and at once if it is damaged.
func (a *attempt[T]) undecodable(ctx context.Context, cause error) error {
	m := a.m
	_, damaged := errors.AsType[*json.SyntaxError](cause)
	cause = fmt.Errorf("cannot decode the job: %w", cause)
	m.failure = errorText(cause)
	delay, over := m.postpone()
	bad := &m.queue.scanner.bad
	if !m.canDelay() || m.origin == originRaced && bad.hasRoom(m.stored.Path) {
		// A consumer that races can skip the job, so others get it without a delay.
		delay, over = 0, !bad.setAside(m.stored.Znode, m.Session().Now())
	}
	if delay > 0 && !damaged && a.passOn() {
		return nil
	}
	if a.kind == forWorkWithFailed && (over || damaged || m.stored.invalid != nil) {
		return a.fail(ctx, cause, m.attempts)
	}
	a.note(slog.LevelWarn, "job cannot be decoded and is left to other workers", m.logArgs("err", cause))
	return a.release(delay, true)
}

// passOn returns the job to the workers that are waiting, and joins them at the
// end. It reports false if the job should be postponed instead. A delay alone
// would offer the job to one worker each time, so to about a dozen in an hour.
func (a *attempt[T]) passOn() bool {
	m, s := a.m, a.m.Session()
	// Passing a job on adds a refund. So an old job with few refunds is first
	// postponed, or by estimatePostponements it would soon have had its hour.
	counted := m.stored.history != nil && m.stored.history.Undecodable.Count > 0
	old := !counted && s.Now().Sub(m.stored.Stat.Ctime) > nthPostponement(m.deliveries-m.attempts)
	if m.origin == originRaced || old || !a.passed.add(m.stored.Znode) {
		return false
	}
	m.fromBacklog = false // A loop that asked for itself would get this job again.
	if !a.prefetcher.idle() {
		a.prefetcher.coolDown() // So would the next batch.
		return a.release(0, true) == nil
	}
	if a.idlers.hasPoller() {
		return a.release(0, true) == nil
	}
	// One transaction releases the job and asks for the next. Its claim cannot
	// choose the job that it releases, so another worker gets that one.
	err := a.write(func(ctx context.Context) (err error) {
		a.ticket, err = m.finish(ctx, m.stored.refundOps(), true)
		return err
	})
	return err == nil || zk.MaybeApplied(err)
}

// passedJobs are the entries that a loop of Work has last passed on, oldest first.
// One that comes back has been offered to all idle workers.
type passedJobs [8]passedJob

type passedJob struct {
	path    string
	created zk.Zxid
	at      time.Time
}

// add records an entry. It reports false if that is known, or if all were passed
// on within a second, which bounds the writes for a flood of such jobs.
func (p *passedJobs) add(z zk.Znode) bool {
	known := slices.ContainsFunc(p[:], func(j passedJob) bool { return j.path == z.Path && j.created == z.Stat.Czxid })
	if known || time.Since(p[0].at) < time.Second {
		return false
	}
	copy(p[:], p[1:])
	p[len(p)-1] = passedJob{z.Path, z.Stat.Czxid, time.Now()}
	return true
}
