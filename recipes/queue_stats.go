// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
)

// QueueStats are the depth and the age of a queue. An entry in which Curator
// has put several jobs counts once.
type QueueStats struct {
	Jobs        int // all, including claimed and delayed ones
	Claimed     int
	DeadLetters int // jobs that were moved into this queue with an error
	StrayClaims int // claims that no session owns: they hold their jobs until you delete them

	// Failing counts those of Retrying that have had three attempts or more.
	Failing int

	Limit  int // of SetLimit; 0: none
	Paused bool

	// Age is how long the oldest waiting job has been due, or 0 if none waits.
	// It looks at the next job to be received and at the 1,000 oldest. If
	// many delayed jobs are older than those with an id, it samples the latter.
	Age time.Duration

	// Retrying counts the jobs that were delayed after an attempt, also once they are
	// due or run again. It is 0 in Curator's layouts. It is an estimate while kazoo
	// or earlier releases consume jobs, and at a quota.
	Retrying int
}

// maxAgeScan bounds the entries that Stats looks at for the oldest waiting one.
const maxAgeScan = 1000

// maxRetryScan bounds the delayed entries of a priority that Stats looks at.
const maxRetryScan = 20

// Stats returns the depth and the age of the queue, as far as this member
// knows. Its cost grows with the claimed jobs and the priorities in use, not with
// the backlog. The numbers are not from one instant. DeadLetters can be too high for a while if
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
	if err == nil && store.keepsHistory() && stats.Jobs > 0 {
		err = store.countRetries(ctx, s, &stats)
	}
	if err == nil && store.names.hasClaims() {
		var z zk.Znode
		z, err = peek(ctx, s, store.limitPath())
		c, _ := parseControls(z) // invalid data counts as a pause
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

// countRetries sets Retrying and Failing.
func (q queueStore) countRetries(ctx context.Context, s *zk.Session, stats *QueueStats) error {
	seen, err := q.sampleDelayed(ctx, s)
	var stored [historyGroups]int
	for g := groupRetrying; g < historyGroups && err == nil; g++ {
		stored[g], err = q.countHistories(ctx, s, g)
	}
	retrying := max(stored[groupRetrying]+stored[groupFailing], seen[groupRetrying]+seen[groupFailing])
	stats.Retrying = min(retrying, stats.Jobs)
	stats.Failing = min(max(stored[groupFailing], seen[groupFailing]), stats.Jobs)
	return err
}

// sampleDelayed counts the delayed entries that are due first, by their attempts. It
// finds retries that have no history.
func (q queueStore) sampleDelayed(ctx context.Context, s *zk.Session) (n [historyGroups]int, err error) {
	h := q.dir(s)
	for after := ""; ; {
		var head entry
		if err := h.from(ctx, after, func(e entry) bool { head = e; return false }); err != nil || head.name == "" {
			return n, err
		}
		var delayed []entry
		err := h.from(ctx, layout.BeforeDelayed(head.prio), func(e entry) bool {
			if e.prio == head.prio {
				delayed = append(delayed, e)
			}
			return e.prio == head.prio && len(delayed) < maxRetryScan
		})
		if err != nil {
			return n, err
		}
		stats, errs := make([]zk.Stat, len(delayed)), make([]error, len(delayed))
		readEach(s, delayed, func(i int, e entry) { stats[i], _, errs[i] = s.Exists(ctx, q.entryPath(e)) })
		for i, err := range errs {
			if err != nil && !errors.Is(err, zk.ErrNoAuth) {
				return n, err
			}
			n[groupOf(attemptsOf(stats[i]))]++
		}
		after = layout.AfterPriority(head.prio)
	}
}

func (q queueStore) age(ctx context.Context, s *zk.Session) (age time.Duration, err error) {
	h, now := q.dir(s), s.Now()
	h.maxScan = maxAgeScan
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
