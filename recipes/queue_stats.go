// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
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
	// It looks at the 1,000 oldest jobs, and at the next of each priority. If
	// many delayed jobs are older than those with an id, it samples the latter.
	Age time.Duration

	// Retrying counts the jobs that were delayed after an attempt, also once they are
	// due or run again. It is 0 in Curator's layouts. It is an estimate while kazoo
	// or earlier releases consume jobs, and at a quota.
	Retrying int

	// Undecodable is for how long consumers have been unable to decode a job that is
	// still postponed: from their first try to their latest. It is the longest such time
	// among the 1,000 oldest jobs that were postponed or snoozed, and the oldest retries.
	// A job that consumers skip instead, as in Curator's layouts, counts towards Age.
	Undecodable time.Duration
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

// countRetries sets Retrying, Failing and Undecodable.
func (q queueStore) countRetries(ctx context.Context, s *zk.Session, stats *QueueStats) error {
	seen, err := q.sampleDelayed(ctx, s)
	var stored [historyGroups]int
	for g := groupRetrying; g < historyGroups && err == nil; g++ {
		stored[g], err = q.countHistories(ctx, s, g)
	}
	if err == nil && seen != [historyGroups]int{} {
		stats.Undecodable, err = q.undecodableFor(ctx, s)
	}
	retrying := max(stored[groupRetrying]+stored[groupFailing], seen[groupRetrying]+seen[groupFailing])
	stats.Retrying = min(retrying, stats.Jobs)
	stats.Failing = min(max(stored[groupFailing], seen[groupFailing]), stats.Jobs)
	return err
}

// undecodableFor returns QueueStats.Undecodable. The time since the latest try does not
// count, because a deploy may have brought a worker for the job meanwhile.
func (q queueStore) undecodableFor(ctx context.Context, s *zk.Session) (time.Duration, error) {
	type postponed struct {
		entry entry
		tried time.Duration
	}
	var jobs []postponed
	for g, left := range [historyGroups]int{maxAgeScan, maxRetryScan, maxRetryScan} {
		err := forEachSequential(ctx, s, q.historyDir(historyGroup(g)), func(z zk.Znode) bool {
			if strings.Contains(z.Data, `"undecodable":`) { // much cheaper than decoding each
				h := parseHistory(z)
				if e, ok := q.names.parse(h.Entry); ok && h.Undecodable.Count > 1 {
					jobs = append(jobs, postponed{e, z.Stat.Ctime.Sub(time.UnixMilli(h.Undecodable.Since))})
				}
			}
			left--
			return left > 0
		})
		if err != nil && !noAuth(err) {
			return 0, err
		}
	}
	slices.SortFunc(jobs, func(a, b postponed) int { return cmp.Compare(b.tried, a.tried) })
	for _, job := range jobs[:min(len(jobs), maxRetryScan)] {
		switch _, waits, err := q.statUnclaimed(ctx, s, job.entry); {
		case err != nil && !noAuth(err):
			return 0, err
		case waits:
			return max(job.tried, 0), nil
		}
	}
	return 0, nil
}

// statUnclaimed returns an entry's Stat. It is false if the entry is claimed or gone.
func (q queueStore) statUnclaimed(ctx context.Context, s *zk.Session, e entry) (zk.Stat, bool, error) {
	if _, claimed, err := s.Exists(ctx, q.claimPath(e)); claimed || err != nil {
		return zk.Stat{}, false, err
	}
	return s.Exists(ctx, q.entryPath(e))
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
			if err != nil && !noAuth(err) {
				return n, err
			}
			attempts := attemptsOf(stats[i])
			if stats[i].Pzxid > stats[i].Mzxid { // The last attempt began after the delay, and was not refunded.
				attempts--
			}
			n[groupOf(max(attempts, 0))]++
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
		st, found, err := q.statUnclaimed(ctx, s, e)
		failed = errors.Join(failed, err)
		if found {
			age = max(age, min(now.Sub(st.Ctime), now.Sub(time.UnixMilli(e.due))))
		}
		return found || failed != nil
	}
	left := maxAgeScan
	if _, _, err = h.names.first(ctx, h, now, waiting); err == nil {
		err = h.numbered(ctx, func(e entry) bool {
			left--
			found := waiting(e) && e.due == 0 // a later job may have been due before a delayed one
			return !found && failed == nil && left > 0
		})
	}
	if err == nil && failed == nil && left == 0 && q.names.hasJobOptions() {
		err = h.offerOldest(ctx, now, waiting) // a job may starve behind those that were seen
	}
	return age, errors.Join(err, failed)
}

// offerOldest goes through each priority's plain entries, those with an id, and the
// delayed ones that are due. It offers the oldest of each until one is accepted.
func (h entryDir) offerOldest(ctx context.Context, now time.Time, accept func(entry) bool) error {
	for after := ""; ; {
		var head entry
		if err := h.from(ctx, after, func(e entry) bool { head = e; return false }); err != nil || head.name == "" {
			return err
		}
		plainErr := h.from(ctx, layout.BeforePlain(head.prio), func(e entry) bool {
			return e.prio == head.prio && e.id == "" && e.due == 0 && !accept(e)
		})
		_, idErr := h.sampleWithID(ctx, layout.BeforeIDs(head.prio), head.prio, entry{}, accept)
		delayedErr := h.from(ctx, layout.BeforeDelayed(head.prio), func(e entry) bool {
			return e.prio == head.prio && e.due <= now.UnixMilli() && !accept(e)
		})
		if err := cmp.Or(plainErr, idErr, delayedErr); err != nil {
			return err
		}
		after = layout.AfterPriority(head.prio)
	}
}
