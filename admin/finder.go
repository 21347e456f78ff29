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
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/bridge/timings"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes"
)

// This file finds the locks, queues and other recipes in the tree, for the
// console, the REST API and the metrics. Recipes do not register anywhere, so
// the finder recognizes them by the names of their znodes.
//
// A recipe that is in use is found through its ephemeral znodes, which works
// however large the tree is. Finding an idle recipe, such as a queue without a
// worker, takes a scan of the tree.

// These constants limit how much work one search for recipes does.
const (
	maxEphemerals = 100_000 // ephemerals that a search looks at
	maxVisited    = 50_000  // znodes that a scan looks at
	maxBranch     = 5_000   // children of one znode that a scan looks at
	maxSampled    = 64      // children that classify looks at
)

// place is the path of a recipe's directory, together with the kind of that
// recipe.
type place struct{ path, kind string }

// finder looks for recipes in one consistent view of the tree.
type finder struct {
	m       *zk.Member
	s       *zk.Session
	v       *zk.View
	names   map[zk.SessionID]zk.SessionInfo
	kinds   map[string]string // caches the results of classify, by path
	visited int
	closed  []place // queues and schedules that search has found, but that an ACL hides
}

// withFinder calls fn with a finder that sees only the znodes that s may read.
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

// search returns the recipes of the given kinds at or below root, sorted by
// path. complete is false if the search reached one of its limits, and so may
// have missed some recipes.
//
// caller must identify the permissions of the finder's session. It is part of
// the key under which the result of a scan is cached.
func (f *finder) search(
	ctx context.Context, cache *recipeCache, caller, root string, kinds []string,
) (found []place, complete bool, err error) {
	dirs, all := f.occupiedDirs(ctx, kinds)
	for recipe, kind := range map[timings.Recipe]string{timings.Job: kindQueue, timings.Cron: kindSchedule} {
		for _, path := range timings.Of(f.m).Paths(recipe) { // used by this process; a scan may miss them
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
	for dir, kind := range maps.Clone(dirs) {
		if kind == kindQueue { // its dead letters from ErrGiveUp are in a queue that has no workers to find it by
			dirs.add(zkpath.Join(dir, layout.QueueGivenUp), "")
			dirs.add(dir+"-"+layout.QueueGivenUp, "")
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		if !zkpath.Within(dir, root) || f.isInsideRecipe(dir, root) {
			continue
		}
		kind, err := f.classify(dir)
		if errors.Is(err, zk.ErrViewExpired) {
			return nil, false, err
		}
		if slices.Contains(kinds, kind) {
			found = append(found, place{dir, kind})
		} else if kind == "" && f.isClosed(dir, dirs[dir]) {
			f.closed = append(f.closed, place{dir, dirs[dir]})
		}
	}
	return found, all && last.complete, nil
}

// isClosed reports whether an ACL keeps the finder from reading the queue,
// schedule or Partitioner at dir. The argument expected says which kind of recipe
// the caller expects at dir. For all other kinds, the result is false.
func (f *finder) isClosed(dir, expected string) bool {
	refused := func(path string) bool {
		_, err := f.v.Get(path)
		return errors.Is(err, zk.ErrNoAuth)
	}
	return expected == kindSchedule && refused(dir) ||
		expected == kindPartitioner && refused(zkpath.Join(dir, layout.ShardPlan)) ||
		expected == kindQueue && (refused(dir) || refused(zkpath.Join(dir, layout.QueueEntries)))
}

// candidates maps the path of each directory that may be a recipe to the kind
// of recipe that is expected there, or to "" if the kind is unknown.
type candidates map[string]string

func (c candidates) add(dir, kind string) { c[dir] = cmp.Or(kind, c[dir]) }

// occupiedDirs returns the directories that may be recipes of the given kinds.
// It finds them through the ephemeral znodes of holders, waiters and consumers.
// If there are more than maxEphemerals ephemeral znodes, it stops early, and
// its second result is false.
func (f *finder) occupiedDirs(ctx context.Context, kinds []string) (dirs candidates, all bool) {
	locks := slices.ContainsFunc(kinds, hasHolders)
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
			base := zkpath.Base(dir)
			if part == recipes.PartNone && base != layout.QueueWaiters && base != layout.ShardParty {
				continue
			}
			if kind := internalDirs[base]; kind != "" {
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

// internalDirs maps the name of each subdirectory that a recipe creates below
// its own path to the kind of that recipe.
var internalDirs = map[string]string{
	layout.QueueEntries:     kindQueue,
	layout.QueueClaims:      kindQueue,
	layout.QueueWaiters:     kindQueue,
	layout.QueueKeys:        kindQueue,
	layout.QueueErrors:      kindQueue,
	layout.QueueIDs:         kindQueue,
	layout.QueueOutcomes:    kindQueue,
	layout.QueueHistory:     kindQueue,
	layout.QueueTenants:     kindQueue,
	layout.SemaphoreLeases:  kindSemaphore,
	layout.SemaphoreWaiters: kindSemaphore,
	layout.CronRunners:      kindSchedule,
	layout.ShardParty:       kindPartitioner,
	layout.ShardPlan:        kindPartitioner,
}

// isInternal reports whether dir is a subdirectory of the recipe at its
// parent's path, and therefore not a recipe of its own.
func (f *finder) isInternal(dir string) bool {
	owner := internalDirs[zkpath.Base(dir)]
	if owner == "" {
		return false
	}
	kind, _ := f.classify(zkpath.Parent(dir))
	// internalDirs cannot list ShardLocks, because a semaphore uses the same name.
	return kind == owner || kind == kindPartitioner && zkpath.Base(dir) == layout.ShardLocks
}

// isInsideRecipe reports whether dir belongs to another recipe, as the lock of a
// shard does. It looks no further up than to root, so that a search that begins
// inside a recipe still lists what is there.
func (f *finder) isInsideRecipe(dir, root string) bool {
	for !f.isInternal(dir) {
		if dir = zkpath.Parent(dir); len(dir) <= len(root) {
			return false
		}
	}
	return true
}

// scanResult lists the recipes that one scan of the tree has found.
type scanResult struct {
	places   []place
	complete bool
	at       time.Time
}

// scan walks the tree below root and looks for recipes. It visits a limited
// number of znodes, and takes the branches with few children first. Otherwise a
// wide branch, such as one with a directory for each user, could exhaust the
// limit before the scan has reached the program's few queues.
func (f *finder) scan(root string) (scanResult, error) {
	r := scanResult{complete: true, at: time.Now()}
	// Directories that remain to be listed wait in left[width], and lower
	// widths are listed first. The width measures how much the tree fans out on
	// the way to a directory. It is the parent's width plus the logarithm of
	// the directory's own number of children.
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

// branches returns those children of dir that have children of their own. all
// is false if it stopped early because dir has more than maxBranch children.
func (f *finder) branches(dir place) (list []zk.Znode, all bool, err error) {
	seen := 0
	for name, err := range f.v.Children(dir.path) {
		if errors.Is(err, zk.ErrViewExpired) {
			return nil, false, err
		}
		if err != nil || dir.kind != "" && recipes.PartOf(name) != recipes.PartNone { // skip contenders and jobs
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

// classify returns the kind of the recipe at dir, or "" if dir is not a recipe.
// It decides by the names of the first maxSampled children.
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
		// Both a queue's entries and the claims on its running jobs have such
		// names. Claims are ephemeral and entries are not, so look at one child
		// to tell which of the two dir holds.
		if z, err := f.v.Get(zkpath.Join(dir, parts[recipes.PartItem])); err != nil || z.Stat.EphemeralOwner == 0 {
			kind = kindQueue
		}
	case f.isQueue(dir, names):
		kind = kindQueue
	case names[layout.SemaphoreLeases] && f.hasPart(zkpath.Join(dir, layout.SemaphoreLeases), recipes.PartUnit):
		kind = kindSemaphore
	case names[layout.CronStatus]:
		kind = kindSchedule
	case f.isPartitioner(dir, names):
		kind = kindPartitioner
	case queued != "":
		// A name such as block-0000000001 may belong to ordinary data as well
		// as to a lock's contender, so require the znode to be ephemeral.
		if z, err := f.v.Get(zkpath.Join(dir, queued)); err == nil && z.Stat.EphemeralOwner != 0 {
			kind = kindLock
		}
	}
	f.kinds[dir] = kind
	return kind, nil
}

// isQueue reports whether dir, whose children have the given names, is a queue
// in kazoo's layout. A queue without jobs may consist only of the znode with
// its limit and pause settings, the settings of its tenants, the znodes of its
// idle workers, or the stored outcomes of finished jobs.
func (f *finder) isQueue(dir string, names map[string]bool) bool {
	isWaiter := func(z zk.Znode) bool {
		return z.Stat.EphemeralOwner != 0 && strings.HasPrefix(zkpath.Base(z.Path), layout.WaiterPrefix)
	}
	isOutcome := func(z zk.Znode) bool { return layout.IsOutcome(zkpath.Base(z.Path), z.Data) }
	isTenantControl := func(z zk.Znode) bool {
		name := zkpath.Base(z.Path)
		return strings.HasPrefix(name, layout.TenantLimit) || strings.HasPrefix(name, layout.TenantHold)
	}
	return names[layout.QueueLimit] ||
		names[layout.QueueTenants] && isTenantControl(f.firstChild(zkpath.Join(dir, layout.QueueTenants))) ||
		names[layout.QueueEntries] && names[layout.QueueClaims] ||
		names[layout.QueueEntries] && f.hasPart(zkpath.Join(dir, layout.QueueEntries), recipes.PartItem) ||
		names[layout.QueueWaiters] && isWaiter(f.firstChild(zkpath.Join(dir, layout.QueueWaiters))) ||
		names[layout.QueueOutcomes] && isOutcome(f.firstChild(zkpath.Join(dir, layout.QueueOutcomes)))
}

// firstChild returns the first child of dir. It returns the zero value if dir
// has no children, or if the finder's session may not read that child.
func (f *finder) firstChild(dir string) (z zk.Znode) {
	for name, err := range f.v.Children(dir) {
		if err == nil {
			z, _ = f.v.Get(zkpath.Join(dir, name))
		}
		break
	}
	return z
}

// hasPart reports whether the name of the first child of dir identifies that
// child as the given part of a recipe.
func (f *finder) hasPart(dir string, part recipes.Part) bool {
	for name, err := range f.v.Children(dir) {
		return err == nil && recipes.PartOf(name) == part
	}
	return false
}

// recipeCache remembers the paths at which recent scans have found recipes. The
// console and Prometheus poll the handler, and scanning a large tree for each
// request would slow down writes. Only the paths and kinds are cached: the
// state of each recipe is always read again, with the caller's permissions.
type recipeCache struct {
	mu    sync.Mutex
	scans map[[2]string]scanResult // by caller and root
}

const (
	cheapScan      = 2_000 // a scan is cached only if it visited more znodes than this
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
