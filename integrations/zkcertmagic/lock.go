// SPDX-License-Identifier: Apache-2.0

package zkcertmagic

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/caddyserver/certmagic"
	"golang.org/x/net/idna"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// lock is a name that a caller has locked. Others in this process wait for its
// Unlock even if it is lost, because Unlock only has the name.
type lock struct {
	held     *recipes.Held
	site     string // the directory of the certificate that it is for, if any
	unlocked chan struct{}
}

// Lock waits for a lock. If its holder dies, it is free when that session expires.
// If the holder of a certificate's lock loses it, its writes to that certificate
// fail with recipes.ErrLost. So its private key cannot end up beside the
// certificate of the next holder.
func (s *Storage) Lock(ctx context.Context, name string) error {
	for {
		earlier, err := s.take(ctx, name, (*recipes.Lock).Acquire)
		if earlier == nil {
			return err
		}
		select {
		case <-earlier.unlocked:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// TryLock is Lock without waiting for a holder.
func (s *Storage) TryLock(ctx context.Context, name string) (bool, error) {
	earlier, err := s.take(ctx, name, (*recipes.Lock).TryAcquire)
	if errors.Is(err, recipes.ErrNotAcquired) {
		return false, nil
	}
	return earlier == nil && err == nil, err
}

type acquirer func(*recipes.Lock, context.Context) (*recipes.Held, error)

// take acquires a lock and records it, unless an earlier holder in this process
// has lost it and not unlocked yet. It then returns that one.
func (s *Storage) take(ctx context.Context, name string, how acquirer) (earlier *lock, err error) {
	held, err := s.acquire(ctx, name, how)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	if earlier = s.locks[name]; earlier == nil {
		s.locks[name] = &lock{held, siteOf(name), make(chan struct{})}
	}
	s.mu.Unlock()
	if earlier != nil {
		held.Close() // if this fails, the release continues in the background
	}
	return earlier, nil
}

func (s *Storage) acquire(ctx context.Context, name string, how acquirer) (held *recipes.Held, err error) {
	dir := path.Join(s.path, "lock-"+url.PathEscape(name)+".lock")
	err = s.do(ctx, func(session *zk.Session) error {
		// The lock would create its parents without an ACL.
		err := s.create(ctx, session, zk.OpCreate(dir, nil, zk.Container))
		if err == nil || errors.Is(err, zk.ErrNodeExists) {
			held, err = how(recipes.NewLock(session, dir), ctx)
		}
		return err
	})
	return held, err
}

// RenewLockLease waits for a lock again if it was lost. CertMagic calls it before
// each background attempt, and then checks whether another instance has done the
// work. The duration is ignored: a lock lasts as long as its session's lease.
func (s *Storage) RenewLockLease(ctx context.Context, name string, _ time.Duration) error {
	s.mu.Lock()
	l := s.locks[name]
	valid := l != nil && l.held.Valid()
	s.mu.Unlock()
	if l == nil {
		return notLocked(name)
	}
	if valid {
		return nil
	}
	held, err := s.acquire(ctx, name, (*recipes.Lock).Acquire)
	if err != nil {
		return err
	}
	s.mu.Lock()
	l.held, valid = held, s.locks[name] == l
	s.mu.Unlock()
	if !valid {
		return errors.Join(notLocked(name), held.Close())
	}
	return nil
}

// Unlock releases a lock, even if ctx is canceled. It waits for at most the
// session's timeout, and the release then continues in the background. The error
// for a name that is not locked is recipes.ErrReleased.
func (s *Storage) Unlock(_ context.Context, name string) error {
	s.mu.Lock()
	l := s.locks[name]
	if l == nil {
		s.mu.Unlock()
		return notLocked(name)
	}
	held := l.held
	delete(s.locks, name)
	close(l.unlocked)
	s.mu.Unlock()
	return held.Close()
}

func notLocked(name string) error { return fmt.Errorf("lock %q: %w", name, recipes.ErrReleased) }

// siteOf returns the directory of the certificate that CertMagic takes a lock
// for, or "".
func siteOf(lockName string) string {
	domain, ok := strings.CutPrefix(lockName, "issue_cert_")
	if !ok {
		return ""
	}
	domain, _ = idna.ToASCII(domain) // CertMagic obtains nothing for a name that fails
	return certmagic.StorageKeys.Safe(domain)
}

// write is do for a write to key. If key is in certificates/ISSUER/SITE and this
// process has taken the lock of that site, the write is fenced by it.
func (s *Storage) write(ctx context.Context, key string, fn func(*zk.Session) error) error {
	var fenced *zk.Session
	if parts := strings.Split(key, "/"); len(parts) > 3 && parts[0] == "certificates" && parts[2] != "" {
		s.mu.Lock()
		for _, l := range s.locks {
			if l.site == parts[2] {
				fenced = l.held.Fenced()
			}
		}
		s.mu.Unlock()
	}
	if fenced != nil {
		return fn(fenced)
	}
	return s.do(ctx, fn)
}
