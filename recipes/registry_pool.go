// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"container/list"
	"slices"
	"time"

	"github.com/zk/zk/recipes/internal/subtree"
)

// instancePool has the enabled instances of a service and their recent errors,
// and so knows which a Provider may pick. A change or an error touches only its
// own instance. The zero value is empty.
type instancePool[T any] struct {
	fit     []*listedInstance[T] // the instances that Pick may return, sorted by path
	version uint64               // counts the changes of fit

	tree          *subtree.Tree // the version that the instances were decoded from
	byPath        map[string]*listedInstance[T]
	byIncarnation map[incarnation][]*listedInstance[T] // several znodes may have one
	undecodable   map[string]bool                      // by path

	results map[incarnation]results // only of those in byIncarnation

	errors  list.List                       // of instanceError, oldest first
	recent  map[incarnation][]*list.Element // in errors; at most the threshold
	skipped map[incarnation]bool            // the failing incarnations that have reached the threshold
}

// incarnation names an instance since it was registered: one that was restarted
// has no errors yet.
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

// advance moves to another version of dir, and decodes only what differs. bad has
// an error for each znode that has become undecodable.
func (p *instancePool[T]) advance(r *Registry[T], dir string, tree *subtree.Tree) (bad []error) {
	if p.byPath == nil {
		p.byPath, p.byIncarnation = map[string]*listedInstance[T]{}, map[incarnation][]*listedInstance[T]{}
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
			switch in, err := r.decode(c.New); {
			case err != nil:
				p.undecodable[c.Path] = true
				if !reported {
					bad = append(bad, err)
				}
			case in.Enabled:
				p.add(&listedInstance[T]{c.Path, in})
			}
		}
		if old != nil && p.byIncarnation[incarnationOf(old.in)] == nil { // an update keeps them
			delete(p.results, incarnationOf(old.in))
		}
	}
	p.tree = tree
	return bad
}

func (p *instancePool[T]) add(e *listedInstance[T]) {
	i := incarnationOf(e.in)
	p.byPath[e.path], p.byIncarnation[i] = e, append(p.byIncarnation[i], e)
	p.setFit(e, !p.skipped[i])
}

func (p *instancePool[T]) remove(e *listedInstance[T]) {
	delete(p.byPath, e.path)
	i := incarnationOf(e.in)
	p.byIncarnation[i] = slices.DeleteFunc(p.byIncarnation[i], func(o *listedInstance[T]) bool { return o == e })
	if len(p.byIncarnation[i]) == 0 {
		delete(p.byIncarnation, i)
	}
	p.setFit(e, false)
}

func (p *instancePool[T]) setFit(e *listedInstance[T], fit bool) {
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

// noteResult records how a call of i has ended, and reports whether i is failing.
func (p *instancePool[T]) noteResult(i incarnation, err error) (failing bool) {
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

// amongFew reports whether i has recent errors while at most a fifth of the instances have, or
// i alone. The others can take the calls of a fifth, but those of a third may overload them.
func (p *instancePool[T]) amongFew(i incarnation) bool {
	return len(p.fit) > 1 && p.recent[i] != nil && len(p.recent) <= max(1, len(p.byIncarnation)/5)
}

// endOutage gives all instances a new chance. Otherwise a dead one would keep its share
// of the calls, or the first to answer would get them all.
func (p *instancePool[T]) endOutage() {
	for i := range p.skipped {
		p.skip(i, false)
	}
	for i, r := range p.results {
		p.results[i] = results{succeeded: r.succeeded}
	}
}

// noteError counts an error of i. If i is failing, it is skipped while it has threshold
// of them. noteError reports whether that begins now.
func (p *instancePool[T]) noteError(i incarnation, threshold int, failing bool) (ejected bool) {
	if p.recent == nil {
		p.recent, p.skipped = map[incarnation][]*list.Element{}, map[incarnation]bool{}
	}
	if p.skipped[i] && !failing { // it has recovered, and a stray error must not keep it out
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

// expireErrors forgets the errors that are no longer within window.
func (p *instancePool[T]) expireErrors(window time.Duration) {
	for p.errors.Len() > 0 {
		oldest := p.errors.Front().Value.(instanceError)
		if time.Since(oldest.at) < window {
			return
		}
		p.dropOldestError(oldest.of)
		p.skip(oldest.of, false)
	}
}

func (p *instancePool[T]) dropOldestError(i incarnation) {
	p.errors.Remove(p.recent[i][0])
	p.recent[i] = p.recent[i][1:]
	if len(p.recent[i]) == 0 {
		delete(p.recent, i)
	}
}

func (p *instancePool[T]) skip(i incarnation, skip bool) {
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
