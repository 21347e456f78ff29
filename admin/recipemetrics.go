// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/bridge/timings"
	"github.com/zk/zk/recipes"
)

// maxLabeled is the maximum number of queues for which metrics are read from
// the tree. The same limit applies separately to schedules and Partitioners.
const maxLabeled = 100

// readTimeout is how long a scrape may read queues and schedules. It may then
// read shards for as long again, so that slow queues do not hide an outage.
const readTimeout = time.Second

// timingMetrics has the metric names, the label name and the help text for the
// durations that each kind of recipe records.
var timingMetrics = map[timings.Recipe]struct{ summary, histogram, oldest, label, help string }{
	timings.Lock: {"zk_lock_wait_seconds", "zk_lock_acquire_seconds", "zk_lock_oldest_wait_seconds", "dir",
		"Waits of this member for a lock or semaphore, by its parent znode."},
	timings.Job: {"zk_job_duration_seconds", "zk_job_run_seconds", "zk_job_oldest_run_seconds", "queue",
		"Runs of queue jobs on this member."},
	timings.Cron: {"zk_cron_duration_seconds", "zk_cron_run_seconds", "zk_cron_oldest_run_seconds", "schedule",
		"Runs of scheduled jobs on this member."},
}

// recipeMetrics returns the metrics of locks, queues, schedules and shards,
// sorted by name.
func (h *Handler) recipeMetrics(ctx context.Context) (list []metric, err error) {
	complete, unserved := false, timings.Of(h.Member).UnservedShards()
	caughtUp := h.Member.Stats().CaughtUp
	s, err := h.Member.ReadOnlySession(zk.SessionConfig{Name: "metrics", Auth: h.MetricsAuth}) // needs no quorum
	if err == nil {
		defer s.Close()
		if caughtUp {
			list, complete = h.storedRecipeMetrics(ctx, s, unserved)
		}
	} else if errors.Is(err, zk.ErrAuthFailed) || errors.Is(err, zk.ErrBadArguments) {
		return nil, reject(http.StatusInternalServerError, "AuthFailed", "invalid Handler.MetricsAuth: "+err.Error())
	}
	if caughtUp {
		list = append(list, metric{
			name: "zk_recipes_search_complete", kind: gauged, value: oneIf(complete),
			help: "0 if the tree is too large to search all of it for queues and schedules, or cannot be read.",
		})
	}
	list = append(list, shardMetrics(unserved)...)
	table := timings.Of(h.Member)
	for _, r := range table.Read() {
		list = append(list, runMetrics(r)...)
	}
	stuck := map[string]int{}
	for q, n := range table.Stuck() {
		stuck[q.Path] += n
	}
	for _, path := range slices.Sorted(maps.Keys(stuck)) {
		list = append(list, metric{
			name: "zk_stuck_jobs", help: "Jobs on this member that ignore their timeout, a cancellation or a shutdown.",
			kind: gauged, labels: []label{{"queue", path}}, value: float64(stuck[path]),
		})
	}
	slices.SortStableFunc(list, func(a, b metric) int { return strings.Compare(a.name, b.name) })
	return list, nil
}

// runMetrics returns the metrics for the job runs or lock waits that this
// member has recorded at one path. The histograms are not split by the label
// "outcome". They already have many time series, and that label would multiply
// the number of series by three.
func runMetrics(r timings.Reading) []metric {
	about := timingMetrics[r.Recipe]
	path := label{about.label, r.Path}
	list := []metric{{
		name: about.oldest, help: about.help + " The age of the oldest that has not ended.",
		kind: gauged, labels: []label{path}, value: r.Oldest.Seconds(),
	}}
	for o := range timings.Outcomes {
		m := metric{name: about.summary, help: about.help, labels: []label{path, {"outcome", o.String()}}}
		list = append(list, summarize(m, r.ByOutcome[o], float64(time.Second)))
	}
	for _, k := range r.ByKind {
		m := metric{name: about.histogram, help: about.help, labels: []label{path}}
		if r.Recipe == timings.Job {
			kind := label{"kind", k.Kind}
			m.labels = append(m.labels, kind)
			for o := range timings.Outcomes {
				list = append(list, metric{
					name: "zk_job_runs_total", help: about.help, kind: counted,
					labels: []label{path, kind, {"outcome", o.String()}}, value: float64(k.Runs[o]),
				})
			}
		}
		list = append(list, histogram(m, k.Durations, runBounds))
	}
	return list
}

// storedRecipeMetrics returns the metrics of queues and schedules that are read
// from the tree, through the session s. Known recipes that get no metrics, for
// example because s may not read them, are counted in the metric
// zk_recipes_omitted. If the member cannot serve reads, storedRecipeMetrics
// returns nothing. It adds the Partitioners that it finds to unserved.
func (h *Handler) storedRecipeMetrics(
	scrape context.Context, s *zk.Session, unserved map[string]int,
) (list []metric, complete bool) {
	ctx, cancel := context.WithTimeout(scrape, readTimeout)
	defer cancel()
	kinds := []string{kindQueue, kindSchedule}
	var found, known []place
	err := withFinder(ctx, h.Member, s, func(f *finder) (err error) {
		caller := Caller{Auth: h.MetricsAuth}.identity()
		found, complete, err = f.search(ctx, &h.recipeCache, caller, "/", append(kinds, kindPartitioner))
		known = slices.Concat(found, f.closed)
		return err
	})
	if err != nil {
		return nil, false
	}
	for _, kind := range kinds {
		paths, read := pathsOf(found, kind), scheduleMetrics
		reported := map[string]bool{}
		// Sort the dead-letter queues for ErrGiveUp last, so that they cannot
		// push the program's own queues beyond maxLabeled.
		givenUp := func(path string) float64 { return oneIf(strings.HasSuffix(path, layout.QueueGivenUp)) }
		slices.SortStableFunc(paths, func(a, b string) int { return cmp.Compare(givenUp(a), givenUp(b)) })
		paths = paths[:min(len(paths), maxLabeled)]
		if kind == kindQueue {
			paths, read = h.queuesSeen.update(paths), queueMetrics
		}
		for _, path := range paths {
			if some := read(ctx, s, path); some != nil {
				list = append(list, some...)
				reported[path] = true
			}
		}
		list = append(list, omittedMetric(kind, known, reported))
	}
	h.shardOutages.count(scrape, s, pathsOf(found, kindPartitioner), unserved)
	return append(list, omittedMetric(kindPartitioner, known, unserved)), complete
}

// omittedMetric counts the known recipes of one kind whose paths are not among
// the keys of reported.
func omittedMetric[V any](kind string, known []place, reported map[string]V) metric {
	m := metric{
		name: "zk_recipes_omitted", kind: gauged, labels: []label{{"kind", kind}},
		help: "Known queues, schedules or Partitioners without gauges: beyond the first 100, or not readable.",
	}
	for _, path := range pathsOf(known, kind) {
		if _, ok := reported[path]; !ok {
			m.value++
		}
	}
	return m
}

func pathsOf(places []place, kind string) (paths []string) {
	for _, p := range places {
		if p.kind == kind {
			paths = append(paths, p.path)
		}
	}
	return paths
}

// queuesSeen remembers the queues that earlier scrapes have reported. An empty
// queue may have no znodes at all, so a search no longer finds it, but its
// depth should be reported as 0 instead of disappearing.
type queuesSeen struct {
	mu    sync.Mutex
	paths []string
}

// update returns the paths of the queues that this scrape should report, and
// remembers them for the next scrape. The result begins with the given paths,
// which this scrape has found. Paths that only earlier scrapes have found
// follow, as long as the result has fewer than maxLabeled entries.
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
		gauge("zk_queue_undecodable_seconds", "For how long no worker could decode a job.", st.Undecodable.Seconds()),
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
