// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// recipe describes a directory that a recipe uses.
type recipe struct {
	Path    string      `json:"path"`
	Kind    string      `json:"kind"` // lock, readWriteLock, election, semaphore, queue or timedLease
	Holders []contender `json:"holders"`
	Waiting []contender `json:"waiting"` // the head of the wait queue
	Line    int         `json:"line"`    // how many wait in all
	Limit   int         `json:"limit,omitempty"`
	Items   int         `json:"items,omitempty"` // of a queue
	Taken   int         `json:"taken,omitempty"` // of them, those that a consumer has taken
}

// contender is a holder or a waiter.
type contender struct {
	Path    string    `json:"path"`
	Session string    `json:"session"`
	Name    string    `json:"name,omitempty"` // of the session
	Member  string    `json:"member,omitempty"`
	Data    string    `json:"data"` // what it says of itself
	Since   time.Time `json:"since"`
	Token   string    `json:"token"`
	Writes  bool      `json:"writes,omitempty"` // has or wants the write lock
	Until   string    `json:"until,omitempty"`  // when a timed lease ends
}

// The bounds of what is looked at and shown at a time.
const (
	maxShown         = 50     // contenders of one recipe
	maxFound         = 500    // recipes
	maxVisited       = 20_000 // znodes that are looked at for them
	maxBranch        = 5_000  // children of one znode that are
	maxContenderData = 400    // bytes of what a contender says
)

// finder looks for recipes in one view of the tree.
type finder struct {
	v       *zk.View
	names   map[zk.SessionID]zk.SessionInfo
	visited int
}

func newFinder(ctx context.Context, m *zk.Member, v *zk.View) (*finder, error) {
	list, err := m.Sessions(ctx)
	f := &finder{v: v, names: map[zk.SessionID]zk.SessionInfo{}}
	for _, i := range list {
		f.names[i.ID] = i
	}
	return f, err
}

// recipeAt returns the recipe that a directory is, nil if it is none.
func recipeAt(ctx context.Context, m *zk.Member, s *zk.Session, path string) (r *recipe, err error) {
	err = s.View(ctx, func(v *zk.View) error {
		f, err := newFinder(ctx, m, v)
		if err == nil {
			r, err = f.readRecipe(path)
		}
		return err
	})
	return r, err
}

// getRecipes finds the recipes below a path; with ?here it looks at the path alone.
func getRecipes(c *call) error {
	at, s, err := c.pathAndSession()
	if err != nil {
		return err
	}
	answer := struct {
		Recipes  []*recipe `json:"recipes"`
		Complete bool      `json:"complete"` // false: there is more than is looked at, so look further down
		Now      time.Time `json:"now"`
	}{Recipes: []*recipe{}, Complete: true, Now: s.Now().UTC()}
	err = s.View(c.r.Context(), func(v *zk.View) error {
		f, err := newFinder(c.r.Context(), c.h.Member, v)
		if err != nil {
			return err
		}
		if c.has("here") {
			r, err := f.readRecipe(at)
			if r != nil {
				answer.Recipes = append(answer.Recipes, r)
			}
			return err
		}
		key := c.caller.identity() + at
		places, complete, fresh := c.h.recipeCache.get(key)
		dirs := slices.Concat(f.findOccupiedDirs(c.r.Context(), c.h.Member, at), places, []string{at})
		answer.Recipes, answer.Complete, err = f.findBelow(dirs, !fresh)
		if fresh {
			answer.Complete = complete
		} else if err == nil {
			c.h.recipeCache.put(key, answer.Recipes, answer.Complete)
		}
		return err
	})
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, answer)
}

// findOccupiedDirs returns the directories below a path that have ephemerals of
// recipes: every holder and waiter has one, so this finds them however large
// the tree is.
func (f *finder) findOccupiedDirs(ctx context.Context, m *zk.Member, below string) (dirs []string) {
	below = strings.TrimSuffix(below, "/") + "/"
	seen := map[string]bool{}
	for id, info := range f.names {
		if info.Ephemerals == 0 || f.visited >= maxVisited/2 {
			continue
		}
		paths, _ := m.Ephemerals(ctx, id)
		for _, p := range paths {
			f.visited++
			dir := path.Dir(p)
			part := recipes.PartOf(nameOf(p))
			if part == recipes.PartNone || part == recipes.PartItem || seen[dir] || !strings.HasPrefix(p, below) {
				continue
			}
			seen[dir] = true
			if name := nameOf(dir); name == "leases" || name == "locks" { // it may be part of a semaphore
				dirs = append(dirs, path.Dir(dir))
			}
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// recipeCache remembers where the last scan found recipes. The console polls,
// and scanning a large tree each time would disturb writers. What is there is
// always read anew, as the caller may see it.
type recipeCache struct {
	mu       sync.Mutex
	key      string // the caller and the path of the scan
	at       time.Time
	paths    []string
	complete bool
}

// rescanInterval is how long a scan is reused. Only new queues wait for the
// next one, because holders and waiters are found by their ephemerals.
const rescanInterval = 30 * time.Second

func (p *recipeCache) get(key string) (paths []string, complete, fresh bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.key != key || time.Since(p.at) > rescanInterval {
		return nil, false, false
	}
	return p.paths, p.complete, true
}

func (p *recipeCache) put(key string, list []*recipe, complete bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.key, p.at, p.paths, p.complete = key, time.Now(), nil, complete
	for _, r := range list {
		p.paths = append(p.paths, r.Path)
	}
}

// findBelow looks at directories, and, if it is to go deep, at what is below
// those that are no recipes, the nearest ones first.
func (f *finder) findBelow(left []string, deep bool) (found []*recipe, complete bool, err error) {
	found, complete = []*recipe{}, true
	seen, is := map[string]bool{}, map[string]bool{}
	for ; len(left) > 0; left = left[1:] {
		dir := left[0]
		if f.visited >= maxVisited || len(found) >= maxFound {
			return found, false, nil
		}
		if seen[dir] || is[path.Dir(dir)] { // or a part of a recipe
			continue
		}
		seen[dir] = true
		r, err := f.readRecipe(dir)
		switch {
		case errors.Is(err, zk.ErrViewExpired):
			return nil, false, err
		case r != nil:
			found, is[dir] = append(found, r), true
			continue
		case err != nil || !deep || dir == "/zookeeper":
			continue
		}
		branch := 0
		for name, err := range f.v.Children(dir) {
			if branch++; err != nil || branch > maxBranch {
				complete = complete && err != nil
				break
			}
			f.visited++
			if z, err := f.v.Get(join(dir, name)); err == nil && z.Stat.NumChildren > 0 {
				left = append(left, z.Path)
			}
		}
	}
	return found, complete, nil
}

// getHolders lists the holders and waiters of a lock or an election.
func getHolders(c *call) error {
	path, s, err := c.pathAndSession()
	if err != nil {
		return err
	}
	r, err := recipeAt(c.r.Context(), c.h.Member, s, path)
	if err != nil && !errors.Is(err, zk.ErrNoNode) {
		return err
	}
	if r == nil { // it has no contenders
		r = &recipe{Path: path, Kind: "lock", Holders: []contender{}, Waiting: []contender{}}
		if strings.HasPrefix(c.route.path, "api/v1/elections/") {
			r.Kind = "election"
		}
	}
	return c.writeJSON(http.StatusOK, r)
}

// readRecipe says what recipe a directory is by the names in it.
func (f *finder) readRecipe(path string) (*recipe, error) {
	parts, all, entries, leases := map[recipes.Part]int{}, 0, false, false
	for name, err := range f.v.Children(path) {
		if err != nil {
			return nil, err
		}
		f.visited++
		parts[recipes.PartOf(name)]++
		entries, leases = entries || name == "entries", leases || name == "leases"
		if all++; all == 64 {
			break
		}
	}
	r := &recipe{Path: path, Holders: []contender{}, Waiting: []contender{}}
	switch {
	case parts[recipes.PartReader]+parts[recipes.PartWriter] > 0:
		r.Kind = "readWriteLock"
	case parts[recipes.PartCandidate] > 0:
		r.Kind = "election"
	case parts[recipes.PartLocker] > 0:
		r.Kind = "lock"
	case parts[recipes.PartTimed] > 0:
		return f.readTimedLease(r)
	case parts[recipes.PartItem] > 0:
		return f.readQueue(r, path, path+"-locks")
	case entries && f.hasPart(join(path, "entries"), recipes.PartItem):
		return f.readQueue(r, join(path, "entries"), join(path, "taken"))
	case leases && f.hasPart(join(path, "leases"), recipes.PartUnit):
		return f.readSemaphore(r)
	default:
		return nil, nil
	}
	return r, f.readWaitQueue(r)
}

// hasPart reports whether the first children of a directory are such parts.
func (f *finder) hasPart(path string, part recipes.Part) bool {
	for name, err := range f.v.Children(path) {
		return err == nil && recipes.PartOf(name) == part
	}
	return false
}

// contenders lists those of a directory in the order of their numbers.
func (f *finder) contenders(path string) (names []string, err error) {
	for name, err := range f.v.Children(path) {
		if err != nil {
			return nil, err
		}
		if f.visited++; recipes.PartOf(name) != recipes.PartNone {
			names = append(names, name)
		}
	}
	slices.SortStableFunc(names, func(a, b string) int {
		i, _ := zk.Sequence(a)
		j, _ := zk.Sequence(b)
		return int(min(max(i-j, -1), 1))
	})
	return names, nil
}

func (f *finder) readContender(path string) (p contender, ok bool) {
	z, err := f.v.Get(path)
	if err != nil {
		return p, false
	}
	info := f.names[z.Stat.EphemeralOwner]
	data := strings.ToValidUTF8(z.Data[:min(len(z.Data), maxContenderData)], "\uFFFD")
	return contender{
		Path: path, Session: z.Stat.EphemeralOwner.String(), Name: info.Name, Member: info.Member, Data: data,
		Since: z.Stat.Ctime.UTC(),
		Token: z.Stat.Czxid.String(), Writes: recipes.PartOf(nameOf(path)) == recipes.PartWriter,
	}, true
}

// readWaitQueue fills in holders and waiters for a recipe with one wait queue.
func (f *finder) readWaitQueue(r *recipe) error {
	names, err := f.contenders(r.Path)
	if err != nil {
		return err
	}
	shared := 0 // the readers that hold together
	for shared < len(names) && recipes.PartOf(names[shared]) == recipes.PartReader {
		shared++
	}
	holding := min(max(shared, 1), len(names))
	r.Line = len(names) - holding
	for i, name := range names {
		p, ok := f.readContender(join(r.Path, name))
		switch {
		case !ok: // the caller may not read it
		case i < holding && len(r.Holders) < maxShown:
			r.Holders = append(r.Holders, p)
		case i >= holding && len(r.Waiting) < maxShown:
			r.Waiting = append(r.Waiting, p)
		}
		if len(r.Waiting) == maxShown {
			break
		}
	}
	return nil
}

func (f *finder) readSemaphore(r *recipe) (*recipe, error) {
	r.Kind = "semaphore"
	if z, err := f.v.Get(r.Path); err == nil {
		r.Limit, _ = strconv.Atoi(z.Data)
	}
	for _, dir := range [...]string{"leases", "locks"} {
		names, _ := f.contenders(join(r.Path, dir))
		for _, name := range names[:min(len(names), maxShown)] {
			if p, ok := f.readContender(join(join(r.Path, dir), name)); ok && dir == "leases" {
				r.Holders = append(r.Holders, p)
			} else if ok {
				r.Waiting = append(r.Waiting, p)
			}
		}
		if dir == "locks" {
			r.Line = len(names)
		}
	}
	return r, nil
}

func (f *finder) readQueue(r *recipe, entries, taken string) (*recipe, error) {
	r.Kind = "queue"
	z, err := f.v.Get(entries)
	if err != nil {
		return nil, err
	}
	r.Items = z.Stat.NumChildren
	if z, err := f.v.Get(taken); err == nil {
		r.Taken = z.Stat.NumChildren
	}
	return r, nil
}

// readTimedLease reads the holder of a timed lease, in kazoo's format.
func (f *finder) readTimedLease(r *recipe) (*recipe, error) {
	r.Kind = "timedLease"
	p, ok := f.readContender(join(r.Path, "lease_holder"))
	if !ok {
		return r, nil
	}
	var record struct{ Holder, End string }
	if json.Unmarshal([]byte(p.Data), &record) == nil {
		p.Data, p.Until = record.Holder, record.End
	}
	r.Holders = append(r.Holders, p)
	return r, nil
}
