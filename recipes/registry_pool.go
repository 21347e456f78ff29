// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"container/list"
	"slices"
	"time"

	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/subtree"
)

// instancePool tracks the enabled instances of a service and their recent
// errors, to determine which instances a Provider may pick. It is updated
// incrementally, so a changed znode or a new error touches only the instance
// concerned. The zero value is an empty pool.
type instancePool struct {
	fit     []*listedInstance // the instances that Pick may return, sorted by path
	version uint64            // incremented whenever fit changes

	tree          *subtree.Tree // the version of the service's znodes that was last decoded
	byPath        map[string]*listedInstance
	byIncarnation map[incarnation][]*listedInstance // several znodes may share an incarnation
	undecodable   map[string]bool                   // the paths of znodes that failed to decode

	results map[incarnation]results // only for incarnations in byIncarnation

	errors  list.List                       // all recent errors as instanceError, oldest first
	recent  map[incarnation][]*list.Element // each incarnation's entries in the errors list, up to the threshold
	skipped map[incarnation]bool            // the failing incarnations that have reached the threshold
}

// incarnation identifies one registration of an instance, by its ID and its
// registration time. Errors are counted by incarnation, so that a restarted
// instance begins with none.
type incarnation struct {
	id         string
	registered int64
}

func incarnationOf[T any](in Instance[T]) incarnation {
	return incarnation{in.ID, in.Registered.UnixMilli()}
}

type instanceError struct {
	of incarnation
	at time.Time
}

// advance updates the pool to tree, a newer version of the service's directory
// dir, and decodes only the znodes that have changed. It returns an error for
// each znode that has newly become undecodable.
func (p *instancePool) advance(decode instanceDecoder, dir string, tree *subtree.Tree) (bad []error) {
	if p.byPath == nil {
		p.byPath, p.byIncarnation = map[string]*listedInstance{}, map[incarnation][]*listedInstance{}
		p.undecodable, p.results = map[string]bool{}, map[incarnation]results{}
	}
	for _, c := range changes(p.tree, tree) {
		if c.Path == dir {
			continue
		}
		old, reported := p.byPath[c.Path], p.undecodable[c.Path]
		delete(p.undecodable, c.Path)
		if old != nil {
			p.remove(old)
		}
		if c.Kind != Removed {
			switch e, err := decode(c.New); {
			case err != nil:
				p.undecodable[c.Path] = true
				if !reported {
					bad = append(bad, err)
				}
			case e.enabled:
				p.add(e)
			}
		}
		// Drop the instance's call results only if it has left the pool, so that they
		// survive an update of its znode.
		if old != nil && p.byIncarnation[old.of] == nil {
			delete(p.results, old.of)
		}
	}
	p.tree = tree
	return bad
}

func (p *instancePool) add(e *listedInstance) {
	i := e.of
	p.byPath[e.path], p.byIncarnation[i] = e, append(p.byIncarnation[i], e)
	p.setFit(e, !p.skipped[i])
}

func (p *instancePool) remove(e *listedInstance) {
	delete(p.byPath, e.path)
	i := e.of
	p.byIncarnation[i] = slices.DeleteFunc(p.byIncarnation[i], func(o *listedInstance) bool { return o == e })
	if len(p.byIncarnation[i]) == 0 {
		delete(p.byIncarnation, i)
	}
	p.setFit(e, false)
}

func (p *instancePool) setFit(e *listedInstance, fit bool) {
	switch at, found := findInstance(p.fit, e.path); {
	case found == fit:
		return
	case fit:
		p.fit = slices.Insert(p.fit, at, e)
	default:
		p.fit = slices.Delete(p.fit, at, at+1)
	}
	p.version++
}

// skippedInstances returns the instances that are being skipped, sorted by path.
func (p *instancePool) skippedInstances() (skipped []*listedInstance) {
	for i := range p.skipped {
		skipped = append(skipped, p.byIncarnation[i]...)
	}
	slices.SortFunc(skipped, func(a, b *listedInstance) int { return zkpath.Compare(a.path, b.path) })
	return skipped
}

// noteResult records the result of a call to the instance i, and reports
// whether i now counts as failing (see results.noteError).
func (p *instancePool) noteResult(i incarnation, err error) (failing bool) {
	r := p.results[i]
	if err == nil {
		r.noteSuccess()
	} else {
		failing = r.noteError(p.amongFew(i))
	}
	if p.byIncarnation[i] != nil {
		p.results[i] = r
		if err == nil && len(p.fit) == 0 {
			p.endOutage()
		}
	}
	return failing
}

// amongFew reports whether i is one of only a few instances with recent errors,
// meaning that it is the only one, or that at most a fifth of all instances
// have recent errors. It is false unless at least two instances can be picked.
//
// If only a few instances have errors, each of them is skipped after fewer
// errors than usual. The limit is a fifth of the instances because the other
// four fifths can absorb the calls of the skipped ones. Skipping a third of the
// instances might overload the rest.
//
// The drawback is that if all instances have occasional errors, it takes longer
// to skip an instance that fails a tenth of its calls.
func (p *instancePool) amongFew(i incarnation) bool {
	return len(p.fit) > 1 && p.recent[i] != nil && len(p.recent) <= max(1, len(p.byIncarnation)/5)
}

// endOutage is called when a call succeeds while all instances are being
// skipped. It makes all instances eligible again, and forgets their failed
// calls.
//
// If all instances stayed skipped, Provider.Do would fall back on them, and a
// dead instance would keep getting its share of the calls. If only the first
// instance to answer became eligible, it would get all of the calls.
func (p *instancePool) endOutage() {
	for i := range p.skipped {
		p.skip(i, false)
	}
	for i, r := range p.results {
		p.results[i] = results{succeeded: r.succeeded}
	}
}

// noteError records an error of the instance i, and reports whether this error
// has caused i to be skipped. Skipping has two conditions: the failing argument
// must be true, and i must have had at least threshold recent errors. The
// instance is then skipped until its number of recent errors drops again.
//
// There is no limit on how many instances are skipped, because a limit would
// keep dead instances in use.
func (p *instancePool) noteError(i incarnation, threshold int, failing bool) (ejected bool) {
	if p.recent == nil {
		p.recent, p.skipped = map[incarnation][]*list.Element{}, map[incarnation]bool{}
	}
	if p.skipped[i] && !failing { // i has recovered, so an isolated error must not prolong the skipping
		return false
	}
	if len(p.recent[i]) >= threshold {
		p.dropOldestError(i)
	}
	p.recent[i] = append(p.recent[i], p.errors.PushBack(instanceError{i, time.Now()}))
	ejected = failing && !p.skipped[i] && len(p.recent[i]) >= threshold
	if ejected {
		p.skip(i, true)
	}
	return ejected
}

// expireErrors drops the errors that are older than window, and stops skipping
// the instances that they belonged to.
func (p *instancePool) expireErrors(window time.Duration) {
	for p.errors.Len() > 0 {
		oldest := p.errors.Front().Value.(instanceError)
		if time.Since(oldest.at) < window {
			return
		}
		p.dropOldestError(oldest.of)
		p.skip(oldest.of, false)
	}
}

func (p *instancePool) dropOldestError(i incarnation) {
	p.errors.Remove(p.recent[i][0])
	p.recent[i] = p.recent[i][1:]
	if len(p.recent[i]) == 0 {
		delete(p.recent, i)
	}
}

func (p *instancePool) skip(i incarnation, skip bool) {
	if p.skipped[i] == skip {
		return
	}
	if skip {
		p.skipped[i] = true
	} else {
		delete(p.skipped, i)
	}
	for _, e := range p.byIncarnation[i] {
		p.setFit(e, !skip)
	}
}
