// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// maxLabeled bounds the queues, and the schedules, that have metrics.
const maxLabeled = 100

// timingMetrics describes the summary for each kind of recipes.Timing.
var timingMetrics = map[string]struct{ name, label, help string }{
	"lock": {"zk_lock_wait_seconds", "dir", "Waits of this member for a lock or semaphore, by its parent znode."},
	"job":  {"zk_job_duration_seconds", "queue", "Runs of queue jobs on this member."},
	"cron": {"zk_cron_duration_seconds", "schedule", "Runs of scheduled jobs on this member."},
}

// recipeMetrics returns the metrics of locks, queues and schedules, sorted by
// name.
func (h *Handler) recipeMetrics(ctx context.Context) []metric {
	list := h.storedRecipeMetrics(ctx)
	for _, t := range recipes.Timings(h.Member) {
		about := timingMetrics[t.Kind]
		labels := []label{{about.label, t.Path}, {"outcome", t.Outcome}}
		m := metric{name: about.name, help: about.help, labels: labels}
		list = append(list, summarize(m, t.Durations, float64(time.Second)))
	}
	stuck := recipes.StuckJobs(h.Member)
	for _, path := range slices.Sorted(maps.Keys(stuck)) {
		list = append(list, metric{
			name: "zk_stuck_jobs", help: "Jobs on this member that ignore their timeout, a cancellation or a shutdown.",
			kind: gauged, labels: []label{{"queue", path}}, value: float64(stuck[path]),
		})
	}
	slices.SortStableFunc(list, func(a, b metric) int { return strings.Compare(a.name, b.name) })
	return list
}

// storedRecipeMetrics describes the queues and schedules in the tree. Metrics
// need no login, so it reads only what everybody may. It returns nothing while
// the member cannot be read.
func (h *Handler) storedRecipeMetrics(ctx context.Context) (list []metric) {
	s, err := h.Member.ReadOnlySession(zk.SessionConfig{Name: "metrics"}) // needs no quorum
	if err != nil {
		return nil
	}
	defer s.Close()
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var found []place
	err = withFinder(ctx, h.Member, s, func(f *finder) (err error) {
		found, _, err = f.search(ctx, &h.recipeCache, Caller{}.identity(), "/", []string{kindQueue, kindSchedule})
		return err
	})
	if err != nil {
		return nil
	}
	paths := map[string][]string{}
	for _, p := range found {
		paths[p.kind] = append(paths[p.kind], p.path)
	}
	for _, kind := range [...]string{kindQueue, kindSchedule} {
		n := min(len(paths[kind]), maxLabeled)
		list = append(list, metric{
			name: "zk_recipes_omitted", help: "Queues or schedules beyond the first 100, which have no metrics.",
			kind: gauged, labels: []label{{"kind", kind}}, value: float64(len(paths[kind]) - n),
		})
		paths[kind] = paths[kind][:n]
	}
	for _, path := range h.queuesSeen.update(paths[kindQueue]) {
		list = append(list, queueMetrics(ctx, s, path)...)
	}
	for _, path := range paths[kindSchedule] {
		list = append(list, scheduleMetrics(ctx, s, path)...)
	}
	return list
}

// queuesSeen remembers the queues of earlier scrapes. An empty queue may have no
// znodes, and its depth should then be 0 rather than missing.
type queuesSeen struct {
	mu    sync.Mutex
	paths []string
}

// update returns the current queues, and earlier ones while there is room.
func (q *queuesSeen) update(current []string) []string {
	q.mu.Lock()
	defer q.mu.Unlock()
	paths := slices.Clone(current)
	for _, path := range q.paths {
		if len(paths) < maxLabeled && !slices.Contains(current, path) {
			paths = append(paths, path)
		}
	}
	q.paths = paths
	return paths
}

func queueMetrics(ctx context.Context, s *zk.Session, path string) []metric {
	q, err := recipes.OpenQueue(ctx, s, path, 0)
	if err != nil {
		return nil
	}
	st, err := q.Stats(ctx)
	if err != nil {
		return nil
	}
	gauge := func(name, help string, value float64) metric {
		return metric{name: name, help: help, kind: gauged, labels: []label{{"queue", path}}, value: value}
	}
	return []metric{
		gauge("zk_queue_jobs", "Jobs in a queue, including running and delayed ones.", float64(st.Jobs)),
		gauge("zk_queue_claimed_jobs", "Jobs that are running.", float64(st.Claimed)),
		gauge("zk_queue_dead_letters", "Jobs that were moved into a queue with an error.", float64(st.DeadLetters)),
		gauge("zk_queue_failing_jobs", "Jobs that are retried after three attempts or more.", float64(st.Failing)),
		gauge("zk_queue_age_seconds", "How long the oldest waiting job has been due.", st.Age.Seconds()),
		gauge("zk_queue_limit", "How many jobs of a queue may run at a time; 0 for no limit.", float64(st.Limit)),
		gauge("zk_queue_paused", "1 while a queue is paused.", oneIf(st.Paused)),
	}
}

func scheduleMetrics(ctx context.Context, s *zk.Session, path string) (list []metric) {
	st, err := recipes.NewCron(s, path, nil).Status(ctx)
	if err != nil {
		return nil
	}
	labels := []label{{"schedule", path}}
	timestamp := func(name, help string, at time.Time) {
		if !at.IsZero() {
			seconds := float64(at.UnixMilli()) / 1000
			list = append(list, metric{name: name, help: help, kind: gauged, labels: labels, value: seconds})
		}
	}
	timestamp("zk_cron_next_run_timestamp_seconds", "The next tick of a schedule; in the past while overdue.", st.Next)
	timestamp("zk_cron_last_success_timestamp_seconds", "When a scheduled job last succeeded.", st.Succeeded)
	return append(list, metric{
		name: "zk_cron_skipped_ticks_total", help: "Ticks that a schedule's policy has dropped.", kind: counted,
		labels: labels, value: float64(st.Skipped),
	}, metric{
		name: "zk_cron_consecutive_failures", help: "Runs that have failed since the last success.", kind: gauged,
		labels: labels, value: float64(st.Failures),
	}, metric{
		name: "zk_cron_paused", help: "1 while a schedule is paused.", kind: gauged,
		labels: labels, value: oneIf(st.Paused),
	})
}
