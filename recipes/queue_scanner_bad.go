// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"hash/crc32"
	"sync"
	"time"

	"github.com/zk/zk"
)

// maxBad bounds the znodes that a Queue remembers as bad; beyond it they are
// reported again.
const maxBad = 4096

// badZnodes are the entries that a Queue could not decode, and the claims that no
// session owns. The zero value is ready for use.
type badZnodes struct {
	mu     sync.Mutex // guards the fields below
	byPath map[string]badZnode
	review time.Time // the earliest asideUntil; zero if there is none
}

// badZnode identifies the incarnation and the data that were found bad. created
// is 0 until the znode has been reported.
type badZnode struct {
	created    zk.Zxid
	sum        uint32 // the checksum of its data; the version would not do, because a refund changes it
	asideUntil time.Time
}

func (b badZnode) is(z zk.Znode) bool {
	return b.created == z.Stat.Czxid && b.sum == crc32.ChecksumIEEE([]byte(z.Data))
}

// note records that a znode is bad, and reports whether it was not known yet.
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

// setAside hides an entry from Work for an hour. With a dead-letter queue, Work
// skips only such entries. It reports false once that hour is over.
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

// nextReview returns when an entry is next due that was set aside, or zero. due
// reports whether one has become due since the last call.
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

// hasRoom reports whether a znode can be noted without forgetting others.
func (b *badZnodes) hasRoom(path string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, known := b.byPath[path]
	return known || len(b.byPath) < maxBad
}

// skips reports whether a scan should pass over an entry, because it is known to
// be bad.
func (b *badZnodes) skips(ctx context.Context, s *zk.Session, path string, kind consumerKind) bool {
	b.mu.Lock()
	bad, ok := b.byPath[path]
	b.mu.Unlock()
	if !ok || kind == forWorkWithFailed && !s.Now().Before(bad.asideUntil) {
		return false
	}
	z, err := peek(ctx, s, path)
	return err == nil && bad.is(z)
}

// remain reports whether any bad znode may still exist. It forgets those that it
// finds gone.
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

// isStray reports whether a claim that could be read has no session.
func isStray(claim zk.Znode) bool { return claim.Stat.Czxid != 0 && claim.Stat.EphemeralOwner == 0 }
