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

	errors  list.List                       // of instanceError, oldest first
	recent  map[incarnation][]*list.Element // in errors; at most the threshold
	skipped map[incarnation]bool            // the incarnations that have reached the threshold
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

// advance moves to another version of dir, and decodes only what differs.
func (p *instancePool[T]) advance(r *Registry[T], dir string, tree *subtree.Tree) {
	for _, c := range changes(p.tree, tree) {
		if c.Path == dir {
			continue
		}
		if old := p.byPath[c.Path]; old != nil {
			p.remove(old)
		}
		if c.Kind == Removed {
			continue
		}
		if in, err := r.decode(c.New); err == nil && in.Enabled {
			p.add(&listedInstance[T]{c.Path, in})
		}
	}
	p.tree = tree
}

func (p *instancePool[T]) add(e *listedInstance[T]) {
	if p.byPath == nil {
		p.byPath, p.byIncarnation = map[string]*listedInstance[T]{}, map[incarnation][]*listedInstance[T]{}
	}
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

// noteError counts an error of i, which is skipped while it has threshold of them.
func (p *instancePool[T]) noteError(i incarnation, threshold int) {
	if p.recent == nil {
		p.recent, p.skipped = map[incarnation][]*list.Element{}, map[incarnation]bool{}
	}
	if p.skipped[i] {
		p.dropOldestError(i)
	}
	p.recent[i] = append(p.recent[i], p.errors.PushBack(instanceError{i, time.Now()}))
	p.skip(i, len(p.recent[i]) >= threshold)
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
