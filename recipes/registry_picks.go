// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"iter"
	"slices"
)

// Picks yields each enabled instance once, for callers that retry a failed
// request on another instance. Report the result of each attempt with
// [Provider.NoteResult], and stop the loop when an attempt succeeds.
//
// Picks first yields the instance that [Provider.Pick] would return. The
// Provider's [Strategy] then chooses each further instance from those that
// remain. Without a Strategy, the remaining instances come in random order.
//
// Picks also yields the instances that Pick skips because of their errors, but
// only after all others. Even if every instance has been failing, your retry
// loop therefore reaches the service as soon as one instance recovers.
//
// Yielding the first instance costs as much as a call to Pick. For each further
// instance, Picks copies the list of remaining instances.
//
// Picks yields the same errors as Pick, and stops after an error. Unlike Pick,
// it reports [ErrNoInstance] only if the service has no enabled instance at
// all.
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
				if !yield(p.registry.own(next), err) || err != nil {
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
	return appendInstances(fit, p.pool.fit), appendInstances(skipped, p.pool.skippedInstances())
}
