// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"cmp"
	"context"
	"hash/crc32"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes/internal/cas"
)

// maxBad limits how many bad znodes a Queue remembers. When the limit is
// exceeded, the Queue forgets all of them, and so reports them again.
const maxBad = 4096

// badZnodes remembers the znodes that a Queue's consumers cannot use, so that
// each is reported once and then skipped. These are entries that could not be
// decoded, and claims that no session owns. The zero value is ready for use.
type badZnodes struct {
	mu     sync.Mutex // guards the fields below
	byPath map[string]badZnode
	review time.Time // the earliest asideUntil; zero if there is none
}

// badZnode identifies a bad znode by its creation zxid and its data, so that
// the znode is tried again if it is recreated or its data changes. created is 0
// until the znode has been reported.
type badZnode struct {
	created    zk.Zxid
	sum        uint32 // a checksum of the data; the version is unsuitable, because a refund changes it
	asideUntil time.Time
}

func (b badZnode) is(z zk.Znode) bool {
	return b.created == z.Stat.Czxid && b.sum == crc32.ChecksumIEEE([]byte(z.Data))
}

// note records that a znode is bad. It returns true if this was not already
// known.
func (b *badZnodes) note(z zk.Znode) (news bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if bad, ok := b.byPath[z.Path]; ok && bad.is(z) {
		return false
	}
	if b.byPath == nil || len(b.byPath) >= maxBad {
		b.byPath = map[string]badZnode{}
	}
	b.byPath[z.Path] = badZnode{created: z.Stat.Czxid, sum: crc32.ChecksumIEEE([]byte(z.Data))}
	return true
}

// setAside makes Work skip an undecodable entry for an hour, counted from the
// first call for that entry. It returns false once the hour has passed.
//
// If Work has a dead-letter queue, it skips an undecodable entry for only one
// hour. It then claims the entry again, so that the job can become a dead
// letter.
func (b *badZnodes) setAside(z zk.Znode, now time.Time) bool {
	b.note(z)
	b.mu.Lock()
	defer b.mu.Unlock()
	bad := b.byPath[z.Path]
	if bad.asideUntil.IsZero() {
		bad.asideUntil = now.Add(maxPostponement)
		b.byPath[z.Path], b.review = bad, cmp.Or(b.review, bad.asideUntil)
	}
	return now.Before(bad.asideUntil)
}

// nextReview returns when Work should next look at an undecodable entry again.
// Work skips each such entry until a deadline, which setAside puts an hour
// ahead. The result next is the earliest deadline that is still to come, or
// zero if there is none. The result due reports whether a deadline has passed
// since the last call.
func (b *badZnodes) nextReview(now time.Time) (next time.Time, due bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.review.IsZero() || now.Before(b.review) {
		return b.review, false
	}
	for _, bad := range b.byPath {
		if bad.asideUntil.After(now) && (next.IsZero() || bad.asideUntil.Before(next)) {
			next = bad.asideUntil
		}
	}
	b.review = next
	return next, true
}

// hasRoom reports whether the znode at path can be recorded as bad without
// exceeding maxBad, which would make b forget the others.
func (b *badZnodes) hasRoom(path string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, known := b.byPath[path]
	return known || len(b.byPath) < maxBad
}

// skips reports whether a scan should skip the entry at path, because the entry
// is known to be bad and has not changed since.
func (b *badZnodes) skips(ctx context.Context, s *zk.Session, path string, kind consumerKind) bool {
	b.mu.Lock()
	bad, ok := b.byPath[path]
	b.mu.Unlock()
	if !ok || kind == forWorkWithFailed && !s.Now().Before(bad.asideUntil) {
		return false
	}
	z, err := cas.Peek(ctx, s, path)
	return err == nil && bad.is(z)
}

// remain reports whether any of the recorded bad znodes may still exist. While
// checking, it forgets the znodes that turn out to have been deleted.
func (b *badZnodes) remain(ctx context.Context, s *zk.Session) bool {
	for path := b.one(); path != ""; path = b.one() {
		if _, there, err := s.Exists(ctx, path); there || err != nil {
			return true
		}
		b.mu.Lock()
		delete(b.byPath, path)
		b.mu.Unlock()
	}
	return false
}

func (b *badZnodes) one() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	for path := range b.byPath {
		return path
	}
	return ""
}

// isStray reports whether a claim exists but is not ephemeral. No session owns
// such a claim, so it blocks its job until someone deletes it.
func isStray(claim zk.Znode) bool { return claim.Stat.Czxid != 0 && claim.Stat.EphemeralOwner == 0 }
