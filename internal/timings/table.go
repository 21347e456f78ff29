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

// Recipe says what is measured. The constants are in the order of their names.
type Recipe int

const (
	Cron Recipe = iota // the runs of a schedule
	Job                // the runs of a queue's jobs
	Lock               // the waits for the locks of a directory
	recipes
)

func (r Recipe) String() string { return [...]string{"cron", "job", "lock"}[r] }

// Outcome says how a run has ended. The constants are in the order of their names.
type Outcome int

const (
	Canceled Outcome = iota
	Failed
	OK
	Outcomes
)

func (o Outcome) String() string { return [...]string{"canceled", "error", "ok"}[o] }

// These bound the cardinality of the labels. Further paths and kinds count as other.
const (
	maxPaths = 64  // of one Recipe
	maxKinds = 200 // of all queues together
	other    = "other"
)

// Place is a queue, a schedule or a directory of locks.
type Place struct {
	Recipe Recipe
	Path   string
}

// Table has the measurements of one member.
type Table struct {
	mu     sync.Mutex // guards the fields below, and all that they point to
	byPath [recipes]map[string]*series
	kinds  int           // those with a name, of all series
	inUse  map[Place]int // by so many running calls
	stuck  map[Queue]int

	inSession [recipes]map[string]*durations // the same runs, by the paths that the program has given
}

type durations [Outcomes]zk.Recorder[time.Duration]

func (d *durations) read() (all [Outcomes]zk.Summary[time.Duration]) {
	for o := range Outcomes {
		all[o] = d[o].Summary()
	}
	return all
}

// series has the measurements of one Place.
type series struct {
	byOutcome durations
	byKind    map[string]*kindSeries
	begun     bool // whether any run has
	running   Run  // the head of a ring of the unfinished runs, oldest first
}

type kindSeries struct {
	durations zk.Recorder[time.Duration]
	runs      [Outcomes]int64
}

// tables maps a weak.Pointer[zk.Member] to its *Table. An entry goes when its member is
// garbage collected.
var tables sync.Map

// Of returns a member's table. A nil m stands for all clients of the process.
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
		inSession: [recipes]map[string]*durations{{}, {}, {}},
	}
}

// Use notes that the program uses a place, until done is called. The counts of those
// kinds begin at 0, because Prometheus sees no increase in a series' first value. The
// kind "" is for runs that have none.
func (t *Table) Use(r Recipe, path string, kinds ...string) (done func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, kind := range kinds {
		t.kindOf(t.seriesOf(r, path), kind)
	}
	return countWhile(&t.mu, t.inUse, Place{r, path})
}

// countWhile counts a key until done is called. The caller holds mu, which guards counts.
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

// Paths returns the paths that are in use or have measurements, some of them twice.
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

// fits reports whether a path has a series of its own, or can get one.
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

// evictIdle deletes one series that has never had a run. Otherwise idle queues could
// take all the labels from the busy ones.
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
	// A label is UTF-8, and Prometheus refuses two series with the same labels.
	kind = strings.ToValidUTF8(kind, "\uFFFD")
	switch {
	case kind == "" || kind == other || s.byKind[kind] != nil:
	case t.kinds < maxKinds:
		t.kinds++
	default:
		kind = other
	}
	if s.byKind[kind] == nil {
		s.byKind[strings.Clone(kind)] = new(kindSeries) // kind may be a part of a large job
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

// Run is a wait or a run that has begun. Call End once.
type Run struct {
	table      *Table
	series     *series
	kind       *kindSeries
	inSession  *durations
	began      time.Time
	prev, next *Run
}

// Begin starts a measurement. Read has it under path, and ReadInSession under inSession.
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

// End records the run's duration.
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

// Reading has the measurements of one place.
type Reading struct {
	Place
	ByOutcome [Outcomes]zk.Summary[time.Duration]
	ByKind    []KindReading // sorted by kind
	Oldest    time.Duration // the age of the oldest unfinished run, or 0
}

// KindReading has the measurements of one kind of job.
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

// ReadInSession is like Read, by the paths that the program has given. It has only ByOutcome.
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

// Queue has a queue's path in the whole tree, and in the session of its worker.
type Queue struct{ Path, InSession string }

// AddStuck counts a stuck job until done is called.
func (t *Table) AddStuck(q Queue) (done func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return countWhile(&t.mu, t.stuck, q)
}

// Stuck returns the numbers of stuck jobs that are not 0.
func (t *Table) Stuck() map[Queue]int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.stuck)
}
