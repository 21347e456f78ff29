// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/zk/zk/internal/zkpath"
)

// Picks yields each enabled instance once, for a call that may try several.
// Stop when one has succeeded, and report each with [Provider.NoteResult]. The first
// is the one that Pick would return. The strategy chooses each further one among
// the rest; without a strategy, chance does. Instances that Pick skips come last,
// so a service whose instances have all failed is reached as soon as one is back.
//
// The first instance costs what Pick does, and each further one a copy of the
// list. An error ends the sequence. Errors: those of [Provider.Pick], but [ErrNoInstance]
// only if none is enabled.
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

// same reports whether both are one registration. An ID alone does not say so,
// because DynamicSequential instances may share theirs.
func (in Instance[T]) same(other Instance[T]) bool {
	return incarnationOf(in) == incarnationOf(other) && in.Address == other.Address && in.Port == other.Port
}

// enabled returns the instances that Pick may return, and those that it skips.
// Both are in the order of their znodes.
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
