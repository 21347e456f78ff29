// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/zk/zk/internal/zkpath"
)

// Picks yields each enabled instance once, for callers that retry a failed
// request on another instance. Report the result of each attempt with
// [Provider.NoteResult], and stop the loop when an attempt succeeds.
//
// The first instance is the one that [Provider.Pick] would return. The
// provider's strategy chooses each further instance from the remaining ones, or
// they come in random order if there is no strategy. Instances that Pick skips
// because of their errors come last. Even if all instances have been failing,
// you therefore reach the service as soon as one of them recovers.
//
// The first instance costs as much as a call to Pick, and each further instance
// costs a copy of the list. An error ends the sequence. The errors are the same
// as for Pick, except that Picks yields [ErrNoInstance] only if no instance is
// enabled.
func (p *Provider[T]) Picks(ctx context.Context) iter.Seq2[Instance[T], error] {
	return func(yield func(Instance[T], error) bool) {
		first, err := p.Pick(ctx)
		if !errors.Is(err, ErrNoInstance) && (!yield(first, err) || err != nil) {
			return
		}
		fit, skipped := p.enabled()
		if err != nil && len(fit)+len(skipped) == 0 {
			yield(first, err)
		}
		pick := p.pick
		if pick == nil {
			pick = Random[T]()
		}
		for _, rest := range [...][]Instance[T]{fit, skipped} {
			for rest = slices.DeleteFunc(rest, first.same); len(rest) > 0; {
				next, err := p.choose(pick, slices.Clone(rest))
				if !yield(next.own(), err) || err != nil {
					return
				}
				rest = slices.DeleteFunc(rest, next.same)
			}
		}
	}
}

// same reports whether in and other are the same registration. Comparing IDs is
// not enough, because DynamicSequential instances may share an ID.
func (in Instance[T]) same(other Instance[T]) bool {
	return incarnationOf(in) == incarnationOf(other) && in.Address == other.Address && in.Port == other.Port
}

// enabled returns the enabled instances in two lists: fit has those that Pick
// may return, and skipped has those that Pick skips because of their errors.
// Both lists are in the order of their znodes.
func (p *Provider[T]) enabled() (fit, skipped []Instance[T]) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.pool.fit {
		fit = append(fit, e.in)
	}
	var failing []*listedInstance[T]
	for i := range p.pool.skipped {
		failing = append(failing, p.pool.byIncarnation[i]...)
	}
	slices.SortFunc(failing, func(a, b *listedInstance[T]) int { return zkpath.Compare(a.path, b.path) })
	for _, e := range failing {
		skipped = append(skipped, e.in)
	}
	return fit, skipped
}
