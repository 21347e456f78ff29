// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/bits"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/timings"
	"github.com/zk/zk/internal/zkpath"
	"github.com/zk/zk/recipes"
)

// Recipes do not register anywhere, so the finder recognizes them by the names
// of their znodes. Those in use are found through their ephemerals, however
// large the tree is. The others, such as a queue without a worker, need a
// scan of the tree.

// The bounds of a search.
const (
	maxEphemerals = 100_000 // ephemerals that a search looks at
	maxVisited    = 50_000  // znodes that a scan looks at
	maxBranch     = 5_000   // children of one znode that a scan looks at
	maxSampled    = 64      // children that classify looks at
)

// place is a directory and the kind of recipe that it is.
type place struct{ path, kind string }

// finder looks for recipes in one view of the tree.
type finder struct {
	m       *zk.Member
	s       *zk.Session
	v       *zk.View
	names   map[zk.SessionID]zk.SessionInfo
	kinds   map[string]string // the results of classify
	visited int
	closed  []place // queues and schedules that search knows of, but may not read
}

// withFinder calls fn with a finder that sees what s may read.
func withFinder(ctx context.Context, m *zk.Member, s *zk.Session, fn func(*finder) error) error {
	return s.View(ctx, func(v *zk.View) error {
		list, err := m.Sessions(ctx)
		if err != nil {
			return err
		}
		f := &finder{m: m, s: s, v: v, names: map[zk.SessionID]zk.SessionInfo{}, kinds: map[string]string{}}
		for _, i := range list {
			f.names[i.ID] = i
		}
		return fn(f)
	})
}

// search returns the recipes of those kinds at or below root, sorted by path.
// caller identifies the session's rights. complete is false if a bound was
// reached.
func (f *finder) search(
	ctx context.Context, cache *recipeCache, caller, root string, kinds []string,
) (found []place, complete bool, err error) {
	dirs, all := f.occupiedDirs(ctx, kinds)
	for recipe, kind := range map[timings.Recipe]string{timings.Job: kindQueue, timings.Cron: kindSchedule} {
		for _, path := range timings.Of(f.m).Paths(recipe) { // this process's own, which a scan may miss
			dirs.add(path, kind)
		}
	}
	last, ok := cache.get(caller, root)
	if !ok {
		if last, err = f.scan(root); err != nil {
			return nil, false, err
		}
		if f.visited > cheapScan {
			cache.put(caller, root, last)
		}
	}
	for _, p := range last.places {
		if slices.Contains(kinds, p.kind) {
			dirs.add(p.path, p.kind)
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		if !zkpath.Within(dir, root) {
			continue
		}
		kind, err := f.classify(dir)
		if errors.Is(err, zk.ErrViewExpired) {
			return nil, false, err
		}
		if slices.Contains(kinds, kind) && !f.isInternal(dir) {
			found = append(found, place{dir, kind})
		} else if kind == "" && f.isClosed(dir, dirs[dir]) {
			f.closed = append(f.closed, place{dir, dirs[dir]})
		}
	}
	return found, all && last.complete, nil
}

// isClosed reports whether an ACL hides a queue or a schedule that is expected at dir.
func (f *finder) isClosed(dir, expected string) bool {
	refused := func(path string) bool {
		_, err := f.v.Get(path)
		return errors.Is(err, zk.ErrNoAuth)
	}
	return expected == kindSchedule && refused(dir) ||
		expected == kindQueue && (refused(dir) || refused(zkpath.Join(dir, layout.QueueEntries)))
}

// candidates are directories that may be recipes, each with the kind to expect, or "".
type candidates map[string]string

func (c candidates) add(dir, kind string) { c[dir] = cmp.Or(kind, c[dir]) }

// occupiedDirs returns the directories that may be recipes of those kinds,
// judging by the ephemerals of their holders, waiters and consumers. all is
// false if there are too many ephemerals.
func (f *finder) occupiedDirs(ctx context.Context, kinds []string) (dirs candidates, all bool) {
	locks := slices.ContainsFunc(kinds, func(k string) bool { return k != kindQueue && k != kindSchedule })
	dirs, left := candidates{}, maxEphemerals
	for _, id := range slices.Sorted(maps.Keys(f.names)) {
		if f.names[id].Ephemerals == 0 {
			continue
		}
		paths, _ := f.m.Ephemerals(ctx, id) // fails if the session has just ended
		for _, p := range paths {
			left--
			if left < 0 {
				return dirs, false
			}
			part, dir := recipes.PartOf(zkpath.Base(p)), zkpath.Parent(p)
			if part == recipes.PartNone && zkpath.Base(dir) != layout.QueueWaiters {
				continue
			}
			if kind := internalDirs[zkpath.Base(dir)]; kind != "" {
				dirs.add(zkpath.Parent(dir), kind)
			}
			if queue, ok := strings.CutSuffix(dir, layout.CuratorClaimsSuffix); ok && part == recipes.PartItem {
				dirs.add(queue, kindQueue)
			} else if part == recipes.PartItem || locks && part != recipes.PartNone {
				dirs.add(dir, "")
			}
		}
	}
	return dirs, true
}

// internalDirs names the directories that recipes have below their path, each
// with the kind of its recipe.
var internalDirs = map[string]string{
	layout.QueueEntries:     kindQueue,
	layout.QueueClaims:      kindQueue,
	layout.QueueWaiters:     kindQueue,
	layout.QueueKeys:        kindQueue,
	layout.QueueErrors:      kindQueue,
	layout.QueueIDs:         kindQueue,
	layout.QueueOutcomes:    kindQueue,
	layout.QueueHistory:     kindQueue,
	layout.SemaphoreLeases:  kindSemaphore,
	layout.SemaphoreWaiters: kindSemaphore,
	layout.CronRunners:      kindSchedule,
}

// isInternal reports whether a directory is a part of its parent's recipe.
func (f *finder) isInternal(dir string) bool {
	owner := internalDirs[zkpath.Base(dir)]
	if owner == "" {
		return false
	}
	kind, _ := f.classify(zkpath.Parent(dir))
	return kind == owner
}

// scanResult is where a scan has found recipes.
type scanResult struct {
	places   []place
	complete bool
	at       time.Time
}

// scan looks for recipes, in the narrow branches first. So a directory for each user
// does not use up the scan before it has reached a program's few queues.
func (f *finder) scan(root string) (scanResult, error) {
	r := scanResult{complete: true, at: time.Now()}
	// The directories still to list, by their width: the logarithm of their number of
	// children, plus their parent's width.
	var left [][]place
	visit := func(dir string, width int) error {
		if dir == "/zookeeper" || f.isInternal(dir) {
			return nil
		}
		kind, err := f.classify(dir)
		if errors.Is(err, zk.ErrViewExpired) {
			return err
		}
		if kind != "" {
			r.places = append(r.places, place{dir, kind})
		}
		for len(left) <= width {
			left = append(left, nil)
		}
		left[width] = append(left[width], place{dir, kind})
		return nil
	}
	if err := visit(root, 0); err != nil {
		return r, err
	}
	for width := 0; width < len(left); width++ {
		for _, dir := range left[width] {
			branches, all, err := f.branches(dir)
			if err != nil {
				return r, err
			}
			r.complete = r.complete && all
			for _, z := range branches {
				if f.visited >= maxVisited {
					break
				}
				if err := visit(z.Path, width+bits.Len(uint(z.Stat.NumChildren))); err != nil {
					return r, err
				}
			}
			if f.visited >= maxVisited {
				r.complete = false
				return r, nil
			}
		}
	}
	return r, nil
}

// branches returns the children of dir that have children. all is false if dir has too
// many to look at.
func (f *finder) branches(dir place) (list []zk.Znode, all bool, err error) {
	seen := 0
	for name, err := range f.v.Children(dir.path) {
		if errors.Is(err, zk.ErrViewExpired) {
			return nil, false, err
		}
		if err != nil || dir.kind != "" && recipes.PartOf(name) != recipes.PartNone { // skip its contenders or jobs
			break
		}
		if seen == maxBranch {
			return list, false, nil
		}
		seen++
		f.visited++
		if z, err := f.v.Get(zkpath.Join(dir.path, name)); err == nil && z.Stat.NumChildren > 0 {
			list = append(list, z)
		}
	}
	return list, true, nil
}

// classify returns the kind of recipe that a directory is, or "".
func (f *finder) classify(dir string) (string, error) {
	if kind, ok := f.kinds[dir]; ok {
		return kind, nil
	}
	parts, names := map[recipes.Part]string{}, map[string]bool{}
	queued := ""
	for name, err := range f.v.Children(dir) {
		if err != nil {
			return "", err
		}
		f.visited++
		parts[recipes.PartOf(name)], names[name] = name, true
		if layout.Queued(name) {
			queued = name
		}
		if len(names) == maxSampled {
			break
		}
	}
	kind := ""
	switch {
	case cmp.Or(parts[recipes.PartReader], parts[recipes.PartWriter]) != "":
		kind = kindRWLock
	case parts[recipes.PartCandidate] != "":
		kind = kindElection
	case parts[recipes.PartLocker] != "":
		kind = kindLock
	case parts[recipes.PartTimed] != "":
		kind = kindTimedLease
	case parts[recipes.PartItem] != "":
		// Claims have the names of their entries, but are ephemeral.
		if z, err := f.v.Get(zkpath.Join(dir, parts[recipes.PartItem])); err != nil || z.Stat.EphemeralOwner == 0 {
			kind = kindQueue
		}
	case f.isQueue(dir, names):
		kind = kindQueue
	case names[layout.SemaphoreLeases] && f.hasPart(zkpath.Join(dir, layout.SemaphoreLeases), recipes.PartUnit):
		kind = kindSemaphore
	case names[layout.CronStatus]:
		kind = kindSchedule
	case queued != "":
		// A plain name such as block-0000000001 may also be data.
		if z, err := f.v.Get(zkpath.Join(dir, queued)); err == nil && z.Stat.EphemeralOwner != 0 {
			kind = kindLock
		}
	}
	f.kinds[dir] = kind
	return kind, nil
}

// isQueue reports whether a directory with those children is a queue in kazoo's
// layout. One without jobs may have only its controls, its idle workers, or the
// outcomes that it keeps.
func (f *finder) isQueue(dir string, names map[string]bool) bool {
	isWaiter := func(z zk.Znode) bool {
		return z.Stat.EphemeralOwner != 0 && strings.HasPrefix(zkpath.Base(z.Path), layout.WaiterPrefix)
	}
	isOutcome := func(z zk.Znode) bool { return layout.IsOutcome(zkpath.Base(z.Path), z.Data) }
	return names[layout.QueueLimit] ||
		names[layout.QueueEntries] && names[layout.QueueClaims] ||
		names[layout.QueueEntries] && f.hasPart(zkpath.Join(dir, layout.QueueEntries), recipes.PartItem) ||
		names[layout.QueueWaiters] && isWaiter(f.firstChild(zkpath.Join(dir, layout.QueueWaiters))) ||
		names[layout.QueueOutcomes] && isOutcome(f.firstChild(zkpath.Join(dir, layout.QueueOutcomes)))
}

// firstChild returns the first child of a directory; the zero value if there is
// none that the caller may read.
func (f *finder) firstChild(dir string) (z zk.Znode) {
	for name, err := range f.v.Children(dir) {
		if err == nil {
			z, _ = f.v.Get(zkpath.Join(dir, name))
		}
		break
	}
	return z
}

// hasPart reports whether the first child of a directory is such a part.
func (f *finder) hasPart(dir string, part recipes.Part) bool {
	for name, err := range f.v.Children(dir) {
		return err == nil && recipes.PartOf(name) == part
	}
	return false
}

// recipeCache remembers where scans have found recipes. The console and
// Prometheus poll, and scanning a large tree each time would disturb writers.
// The recipes themselves are always read again, with the caller's permissions.
type recipeCache struct {
	mu    sync.Mutex
	scans map[[2]string]scanResult // by caller and root
}

const (
	cheapScan      = 2_000 // a scan of fewer znodes is not remembered
	maxCachedScans = 16
	rescanInterval = 30 * time.Second
)

func (c *recipeCache) get(caller, root string) (scanResult, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, ok := c.scans[[2]string{caller, root}]
	return r, ok && time.Since(r.at) <= rescanInterval
}

func (c *recipeCache) put(caller, root string, r scanResult) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.scans == nil || len(c.scans) >= maxCachedScans {
		c.scans = map[[2]string]scanResult{}
	}
	c.scans[[2]string{caller, root}] = r
}
