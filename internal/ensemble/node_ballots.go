// SPDX-License-Identifier: Apache-2.0

package ensemble

import "sync"

// ballots records which voters have responded in this member's latest election,
// whether or not they granted their vote. The zero value is ready to use.
type ballots struct {
	mu   sync.Mutex // guards the fields below
	term uint64
	cast map[string]bool
}

func (b *ballots) add(term uint64, voter string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if term > b.term {
		b.term, b.cast = term, map[string]bool{}
	}
	if term == b.term {
		b.cast[voter] = true
	}
}

func (b *ballots) count(term uint64) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if term != b.term {
		return 0
	}
	return len(b.cast)
}
