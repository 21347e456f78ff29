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

// issuing is the prefix of the lock that CertMagic takes to obtain or renew a
// certificate. The rest of the lock's name is the domain.
const issuing = "issue_cert_"

// Lock blocks until this instance holds the named lock, or ctx is done. If the
// holder dies, the lock becomes available when the holder's session expires.
//
// An instance can lose a lock while holding it, for example during a network
// partition. Once it has lost the lock of a certificate, its writes of that
// certificate and of the private key fail with [recipes.ErrLost]. This keeps
// the former holder from storing a private key that does not match the next
// holder's certificate.
func (s *Storage) Lock(ctx context.Context, name string) error {
	return s.locks.Lock(ctx, lockKey(name))
}

// TryLock is like [Storage.Lock], but returns false instead of waiting if the
// lock is already held.
func (s *Storage) TryLock(ctx context.Context, name string) (bool, error) {
	return s.locks.TryLock(ctx, lockKey(name))
}

// RenewLockLease ensures that this instance still holds the named lock. If the
// lock has been lost, RenewLockLease blocks until it has acquired the lock
// again. CertMagic calls it before each background attempt to get a
// certificate. After the call, CertMagic checks whether another instance has
// obtained the certificate in the meantime.
//
// The duration is ignored, because a lock stays valid for as long as the lease
// of its zk session.
func (s *Storage) RenewLockLease(ctx context.Context, name string, _ time.Duration) error {
	_, err := s.locks.Relock(ctx, lockKey(name))
	return err
}

// Unlock releases the named lock, even if ctx is canceled. If the release takes
// longer than the zk session's timeout, Unlock returns, and the release
// continues in the background. Unlock returns [recipes.ErrReleased] if the lock
// was not acquired through this Storage.
func (s *Storage) Unlock(_ context.Context, name string) error {
	return s.locks.Unlock(lockKey(name))
}

// lockKey converts the name of a CertMagic lock to a key of s.locks. In the
// name of a certificate's lock, it normalizes the domain in the same way as
// CertMagic does for the certificate's directory. This lets Storage.write
// derive the lock from the storage key that is being written.
func lockKey(name string) string {
	domain, ok := strings.CutPrefix(name, issuing)
	if !ok {
		return name
	}
	// The error can be ignored, because CertMagic obtains no certificate for a
	// domain that cannot be converted.
	domain, _ = idna.ToASCII(domain)
	return issuing + certmagic.StorageKeys.Safe(domain)
}

// write runs fn, which writes to key. If key is in the directory
// certificates/ISSUER/SITE and this process has taken that site's lock, fn gets
// a session that is fenced by the lock, so that the write fails if the lock has
// been lost. Otherwise write is the same as s.do.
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
