// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"sync"
	"time"
)

// ballots has the voters that have responded in this member's newest election or pre-vote,
// with or without a vote. The zero value is ready to use.
type ballots struct {
	mu   sync.Mutex // guards the fields below
	term uint64
	cast map[string]ballot
}

// ballot is one voter's response. The zero value stands for none.
type ballot struct {
	granted  bool
	received time.Time
	took     time.Duration // a round trip, and the voter's writes
}

// cameWithin reports whether the voter has just responded, and needed less than limit.
func (b ballot) cameWithin(limit time.Duration) bool {
	return time.Since(b.received) < 2*pollTimeout && b.took < limit
}

func (b *ballots) add(term uint64, voter string, granted bool, asked time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if term > b.term {
		b.term, b.cast = term, map[string]ballot{}
	}
	if term == b.term {
		b.cast[voter] = ballot{granted, time.Now(), time.Since(asked)}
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

func (b *ballots) of(voter string) ballot {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.cast[voter]
}
