// SPDX-License-Identifier: Apache-2.0

package zkcertmagic

import (
	"context"
	"strings"
	"time"

	"github.com/caddyserver/certmagic"
	"golang.org/x/net/idna"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// issuing and a domain are the name of the lock that CertMagic takes to obtain or
// renew a certificate.
const issuing = "issue_cert_"

// Lock waits for a lock. If its holder dies, it is free when that session expires.
// If the holder of a certificate's lock loses it, its writes to that certificate
// fail with recipes.ErrLost. So its private key cannot end up beside the
// certificate of the next holder.
func (s *Storage) Lock(ctx context.Context, name string) error {
	return s.locks.Lock(ctx, lockKey(name))
}

// TryLock is Lock without waiting for a holder.
func (s *Storage) TryLock(ctx context.Context, name string) (bool, error) {
	return s.locks.TryLock(ctx, lockKey(name))
}

// RenewLockLease waits for a lock again if it was lost. CertMagic calls it before
// each background attempt, and then checks whether another instance has done the
// work. The duration is ignored: a lock lasts as long as its session's lease.
func (s *Storage) RenewLockLease(ctx context.Context, name string, _ time.Duration) error {
	_, err := s.locks.Relock(ctx, lockKey(name))
	return err
}

// Unlock releases a lock, even if ctx is canceled. It waits for at most the
// session's timeout, and the release then continues in the background. The error
// for a name that is not locked is recipes.ErrReleased.
func (s *Storage) Unlock(_ context.Context, name string) error {
	return s.locks.Unlock(lockKey(name))
}

// lockKey spells the domain in a lock's name as the directory of its certificate
// does, so that write finds the lock.
func lockKey(name string) string {
	domain, ok := strings.CutPrefix(name, issuing)
	if !ok {
		return name
	}
	domain, _ = idna.ToASCII(domain) // CertMagic obtains nothing for a name that fails
	return issuing + certmagic.StorageKeys.Safe(domain)
}

// write is do for a write to key. If key is in certificates/ISSUER/SITE and this
// process has taken the lock of that site, the write is fenced by it.
func (s *Storage) write(ctx context.Context, key string, fn func(*zk.Session) error) error {
	if held, locked := s.lockOf(key); locked {
		return fn(held.Fenced())
	}
	return s.do(ctx, fn)
}

// lockOf returns the lock of the site that key belongs to, if this process has
// taken it.
func (s *Storage) lockOf(key string) (*recipes.Held, bool) {
	site, ok := siteOf(key)
	if !ok {
		return nil, false
	}
	return s.locks.Held(issuing + site)
}
