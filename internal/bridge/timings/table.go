// SPDX-License-Identifier: Apache-2.0

package timings

import (
	"cmp"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"
	"weak"

	"github.com/zk/zk"
)

// Recipe says which kind of activity is measured. The constants are in the
// alphabetical order of their strings.
type Recipe int

const (
	Cron Recipe = iota // the runs of a schedule
	Job                // the runs of a queue's jobs
	Lock               // the waits for the locks in one directory
	recipes
)

func (r Recipe) String() string { return [...]string{"cron", "job", "lock"}[r] }

// Outcome says how a run has ended. The constants are in the alphabetical order
// of their strings.
type Outcome int

const (
	Canceled Outcome = iota
	Failed
	OK
	Outcomes
)

func (o Outcome) String() string { return [...]string{"canceled", "error", "ok"}[o] }

// These constants limit the cardinality of the metrics' labels. Paths and job
// kinds beyond the limits are counted together under the label "other".
const (
	maxPaths = 64  // for each Recipe
	maxKinds = 200 // for all queues together
	other    = "other"
)

// Place identifies a queue, a schedule or a directory of locks.
type Place struct {
	Recipe Recipe
	Path   string
}

// Table holds the measurements of one member.
type Table struct {
	mu     sync.Mutex // guards the fields below, and everything that they point to
	byPath [recipes]map[string]*series
	kinds  int           // the number of kinds that count toward maxKinds, in all series
	inUse  map[Place]int // the number of running calls that use each place
	stuck  map[Queue]int
	shards map[*shardGauge]int

	inSession [recipes]map[string]*durations // the same runs as in byPath, keyed by the path in the session
}

type durations [Outcomes]zk.Recorder[time.Duration]

func (d *durations) read() (all [Outcomes]zk.Summary[time.Duration]) {
	for o := range Outcomes {
		all[o] = d[o].Summary()
	}
	return all
}

// series holds the measurements of one Place.
type series struct {
	byOutcome durations
	byKind    map[string]*kindSeries
	begun     bool // whether any run has begun
	running   Run  // the sentinel of a circular list of the unfinished runs, oldest first
}

type kindSeries struct {
	durations zk.Recorder[time.Duration]
	runs      [Outcomes]int64
}

// tables maps a weak.Pointer[zk.Member] to the member's *Table. An entry is
// deleted when its member is garbage collected.
var tables sync.Map

// Of returns the table of member m, and creates it on first use. If m is nil,
// Of returns a table that all clients in the process share.
func Of(m *zk.Member) *Table {
	key := weak.Make(m)
	t, found := tables.Load(key)
	if !found {
		t, found = tables.LoadOrStore(key, newTable())
		if !found && m != nil {
			runtime.AddCleanup(m, tables.Delete, any(key))
		}
	}
	return t.(*Table)
}

func newTable() *Table {
	return &Table{
		byPath: [recipes]map[string]*series{{}, {}, {}}, inUse: map[Place]int{}, stuck: map[Queue]int{},
		inSession: [recipes]map[string]*durations{{}, {}, {}}, shards: map[*shardGauge]int{},
	}
}

// Use records that the program is using the queue, schedule or lock directory
// at path, until the returned function is called.
//
// Use also creates counters at 0 for the given job kinds. Without them, the
// first runs would be invisible, because Prometheus does not count the first
// value of a series as an increase. The kind "" stands for runs that have no
// kind.
func (t *Table) Use(r Recipe, path string, kinds ...string) (done func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, kind := range kinds {
		t.kindOf(t.seriesOf(r, path), kind)
	}
	return countWhile(&t.mu, t.inUse, Place{r, path})
}

// countWhile increments counts[key], and returns a function that decrements it
// again. The caller must hold mu, which guards counts. The returned function
// locks mu itself.
func countWhile[K comparable](mu *sync.Mutex, counts map[K]int, key K) (done func()) {
	counts[key]++
	return func() {
		mu.Lock()
		defer mu.Unlock()
		counts[key]--
		if counts[key] == 0 {
			delete(counts, key)
		}
	}
}

// Paths returns the paths of recipe r that are in use or have measurements. The
// result may contain duplicates.
func (t *Table) Paths(r Recipe) (paths []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for p := range t.inUse {
		if p.Recipe == r {
			paths = append(paths, p.Path)
		}
	}
	for path := range t.byPath[r] {
		if path != other {
			paths = append(paths, path)
		}
	}
	return paths
}

// fits reports whether path already has a series of its own, or can get one
// without exceeding maxPaths.
func (t *Table) fits(r Recipe, path string) bool {
	all := t.byPath[r]
	return len(all) < maxPaths || all[path] != nil || len(all) == maxPaths && all[other] != nil
}

func (t *Table) seriesOf(r Recipe, path string) *series {
	if !t.fits(r, path) {
		path = other
	}
	s := t.byPath[r][path]
	if s == nil {
		s = &series{byKind: map[string]*kindSeries{}}
		s.running.prev, s.running.next = &s.running, &s.running
		t.byPath[r][path] = s
	}
	return s
}

// evictIdle makes room for a new path among the series of recipe r. It deletes
// one series in which no run has ever begun, if there is one. A recipe's paths
// are limited by maxPaths, so without eviction, idle queues could use up the
// limit and leave no series for the busy queues.
func (t *Table) evictIdle(r Recipe) {
	for path, s := range t.byPath[r] {
		if !s.begun && path != other {
			delete(t.byPath[r], path)
			delete(s.byKind, "")
			delete(s.byKind, other)
			t.kinds -= len(s.byKind)
			return
		}
	}
}

func (t *Table) kindOf(s *series, kind string) *kindSeries {
	if k := s.byKind[kind]; k != nil {
		return k
	}
	// Label values must be valid UTF-8. Sanitize the job kind before using it
	// as a map key, so that two kinds that yield the same label also share one
	// series. Prometheus rejects two series with the same labels.
	kind = strings.ToValidUTF8(kind, "\uFFFD")
	switch {
	case kind == "" || kind == other || s.byKind[kind] != nil:
	case t.kinds < maxKinds:
		t.kinds++
	default:
		kind = other
	}
	if s.byKind[kind] == nil {
		s.byKind[strings.Clone(kind)] = new(kindSeries) // cloned, because kind may be a substring of a large job
	}
	return s.byKind[kind]
}

func (t *Table) durationsOf(r Recipe, inSession string) *durations {
	all := t.inSession[r]
	if all[inSession] == nil && len(all) >= maxPaths {
		inSession = other
	}
	if all[inSession] == nil {
		all[inSession] = new(durations)
	}
	return all[inSession]
}

// Run is a measurement in progress, of either a lock wait or a run of a job.
// Call [Run.End] exactly once.
type Run struct {
	table      *Table
	series     *series
	kind       *kindSeries
	inSession  *durations
	began      time.Time
	prev, next *Run
}

// Begin starts a measurement. [Table.Read] reports it under path, and
// [Table.ReadInSession] reports it under inSession. kind is the job's kind, or
// "" if it has none.
//
// For a queue or a schedule, the path argument is the full path in the tree.
// For a lock wait, pass the same value as path and as inSession: the lock's
// directory, without any prefix that was set with Session.Sub.
func (t *Table) Begin(r Recipe, path, inSession, kind string) *Run {
	run := &Run{table: t, began: time.Now()}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.fits(r, path) {
		t.evictIdle(r)
	}
	s := t.seriesOf(r, path)
	s.begun = true
	run.series, run.kind, run.inSession = s, t.kindOf(s, kind), t.durationsOf(r, inSession)
	run.prev, run.next = s.running.prev, &s.running
	run.prev.next, run.next.prev = run, run
	return run
}

// End finishes the measurement, and records its duration under the outcome o.
func (r *Run) End(o Outcome) {
	took := time.Since(r.began)
	r.table.mu.Lock()
	defer r.table.mu.Unlock()
	r.prev.next, r.next.prev = r.next, r.prev
	r.series.byOutcome[o].Add(took)
	r.inSession[o].Add(took)
	r.kind.durations.Add(took)
	r.kind.runs[o]++
}

// Reading holds a copy of the measurements of one [Place].
type Reading struct {
	Place
	ByOutcome [Outcomes]zk.Summary[time.Duration]
	ByKind    []KindReading // sorted by kind
	Oldest    time.Duration // the age of the oldest unfinished run, or 0
}

// KindReading holds a copy of the measurements of one kind of job.
type KindReading struct {
	Kind      string
	Durations zk.Histogram[time.Duration]
	Runs      [Outcomes]int64
}

// Read returns all measurements, sorted by recipe and path.
func (t *Table) Read() (list []Reading) {
	t.mu.Lock()
	for r := range recipes {
		for path, s := range t.byPath[r] {
			list = append(list, s.read(Place{r, path}))
		}
	}
	t.mu.Unlock()
	slices.SortFunc(list, func(a, b Reading) int {
		return cmp.Or(cmp.Compare(a.Recipe, b.Recipe), cmp.Compare(a.Path, b.Path))
	})
	return list
}

// ReadInSession is like [Table.Read], but groups the measurements by the paths
// that the program passed to the recipes, without any prefix that was set with
// Session.Sub. Only Place and ByOutcome are set in each Reading.
func (t *Table) ReadInSession() (list []Reading) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for r := range recipes {
		for _, path := range slices.Sorted(maps.Keys(t.inSession[r])) {
			list = append(list, Reading{Place: Place{r, path}, ByOutcome: t.inSession[r][path].read()})
		}
	}
	return list
}

func (s *series) read(p Place) Reading {
	r := Reading{Place: p, ByOutcome: s.byOutcome.read()}
	for _, kind := range slices.Sorted(maps.Keys(s.byKind)) {
		k := s.byKind[kind]
		r.ByKind = append(r.ByKind, KindReading{kind, k.durations.Histogram(), k.runs})
	}
	if oldest := s.running.next; oldest != &s.running {
		r.Oldest = time.Since(oldest.began)
	}
	return r
}

// Queue identifies a queue both by its full path in the tree, and by the path
// that the worker's session uses for it.
type Queue struct{ Path, InSession string }

// AddStuck counts one job of q as stuck until the returned function is called.
// Package recipes calls it if a job's handler is still running several seconds
// after the handler's context is done.
func (t *Table) AddStuck(q Queue) (done func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return countWhile(&t.mu, t.stuck, q)
}

// Stuck returns the number of stuck jobs for each queue that has any.
func (t *Table) Stuck() map[Queue]int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.stuck)
}
