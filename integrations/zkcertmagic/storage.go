// SPDX-License-Identifier: Apache-2.0

// Package zkcertmagic is a storage backend for
// github.com/caddyserver/certmagic. It keeps CertMagic's certificates, accounts
// and locks in zk, so that all instances of a service share them. Give every
// instance the same identity, and set the storage:
//
//	auth := []zk.Auth{{Scheme: "digest", Cred: []byte("certs:" + password)}}
//	m, err := zk.Open(ctx, zk.Config{Auth: auth})
//	...
//	certmagic.Default.Storage = zkcertmagic.New(m, "/app/certs")
//
// If an instance dies while it holds one of CertMagic's locks, another instance
// takes over when the dead instance's session expires. An instance that has
// lost a certificate's lock cannot store that certificate.
//
// The package is a separate module, so that programs that do not use it do not
// depend on CertMagic.
//
// # Protecting private keys
//
// The private keys are protected by an ACL, so only a super user and sessions
// with the instances' identity can read them. However, the keys are not
// encrypted. They are in every member's memory and data directory, and in every
// backup. A backup or export made with zkctl contains the keys if zkctl logged
// in with the instances' identity. A deleted key remains in older logs,
// snapshots and backups.
//
// To change the password, add the new identity to every instance, run "zkctl
// setAcl -R" to update the stored ACLs, and then remove the old identity.
package zkcertmagic

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/caddyserver/certmagic"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// Storage implements certmagic.Storage on top of zk. Create one with [New]. It
// is safe for concurrent use, and does not need to be closed.
//
// Reads are linearizable. If the session expires during a call, the call
// continues on the next session.
//
// # Without a quorum
//
// While the ensemble has no quorum, a call normally blocks until its context is
// done. To keep TLS handshakes from blocking, some calls have a time limit:
//
//   - Exists waits for at most 2 s when it is called during a handshake.
//   - Calls that load, store or delete an OCSP staple during a handshake wait
//     for at most 2 s.
//   - Load waits for at most 2 s when it is called by CertMagic's periodic
//     check for renewals, because that check can block handshakes while it
//     runs.
//
// # Znodes
//
// With PATH as the path given to New, each value is stored in the znode
// PATH/key-KEY. KEY is CertMagic's key, escaped with url.PathEscape, so any key
// is valid as long as the resulting path is not too long. The locks are a
// [recipes.KeyedLock] at PATH/locks.
//
// All of these znodes get [zk.CreatorACL]. So does PATH itself, unless it
// already exists.
type Storage struct {
	tree  *recipes.Tree
	locks *recipes.KeyedLock
	path  string

	// newKeys maps a storage key to a *newKey, which is a private key that has
	// not been written yet. It has at most one entry for each site.
	newKeys sync.Map

	// readAhead maps a storage key to a []byte value that loadSite has read in
	// advance. It has at most two entries for each site.
	readAhead sync.Map

	outage outage
}

var _ interface {
	certmagic.Storage
	certmagic.TryLocker
	certmagic.LockLeaseRenewer
} = (*Storage)(nil)

// New returns a Storage that keeps its data below path. Nothing else should use
// that path.
//
// The sessions of all instances must have an identity in common, which you set
// in zk.Config.Auth or wire.ClientConfig.Auth. If a session has no identity,
// calls fail with [zk.ErrInvalidACL] or [zk.ErrNoAuth]. If it has a different
// identity, they fail with [zk.ErrNoAuth].
func New(src zk.SessionSource, path string) *Storage {
	tree := recipes.NewTree(src, path).WithACL(zk.CreatorACL()...)
	return &Storage{tree: tree, locks: recipes.NewKeyedLock(tree, "/locks"), path: path}
}

// String returns the name under which the storage appears in CertMagic's logs.
func (s *Storage) String() string { return "zk:" + s.path }

// Store writes a value, which may have at most zk.Config.MaxValueSize bytes.
//
// During a renewal, CertMagic stores a site's new private key first, and the
// new certificate afterwards. To keep the stored pair consistent, Store delays
// the write of a private key that does not match the site's stored certificate.
// It keeps the key in memory until the site's next certificate is stored, and
// then writes both in one transaction. An interrupted renewal therefore leaves
// the old key and certificate in place.
func (s *Storage) Store(ctx context.Context, key string, value []byte) error {
	_, ofSite := siteOf(key)
	if stem, ok := strings.CutSuffix(key, keySuffix); ok && ofSite {
		return s.storePrivateKey(ctx, stem, value)
	}
	if stem, ok := strings.CutSuffix(key, certSuffix); ok && ofSite {
		return s.storeCertificate(ctx, stem, value)
	}
	return s.outage.boundStaple(ctx, key, func(ctx context.Context) error { return s.store(ctx, key, value) })
}

func (s *Storage) store(ctx context.Context, key string, value []byte) error {
	return s.write(ctx, key, func(session *zk.Session) error {
		at := keyPath(key)
		// Set the ACL along with the value, because someone else may have
		// created the znode with a different ACL.
		protect := zk.OpSetACL(at, zk.CreatorACL(), zk.AnyVersion)
		for {
			_, err := session.Txn(ctx, zk.OpSet(at, value, zk.AnyVersion), protect)
			if errors.Is(err, zk.ErrNoNode) {
				_, err = session.Create(ctx, at, value, zk.Parents)
			}
			if !errors.Is(err, zk.ErrNodeExists) {
				return err
			}
		}
	})
}

// Load returns the value of key. If the key does not exist, the error matches
// fs.ErrNotExist.
//
// CertMagic loads a site's private key and certificate with separate calls.
// Load ensures that these match: it returns the certificate that was stored
// with the private key it has just returned, even if a renewal has replaced
// both between the calls.
func (s *Storage) Load(ctx context.Context, key string) (value []byte, err error) {
	load := func(ctx context.Context) (err error) {
		if calledBy(siteLoader) {
			value, err = s.loadSitePart(ctx, key)
		} else {
			value, _, err = s.get(ctx, key)
		}
		return err
	}
	if calledBy(renewalCheck) {
		err = s.outage.limit(ctx, load)
	} else {
		err = s.outage.boundStaple(ctx, key, load)
	}
	return value, err
}

func (s *Storage) get(ctx context.Context, key string) (value []byte, st zk.Stat, err error) {
	err = s.do(ctx, func(session *zk.Session) (err error) {
		value, st, err = session.Get(ctx, keyPath(key), zk.Linearizable)
		return err
	})
	if err == nil || errors.Is(err, zk.ErrNoNode) {
		s.outage.end()
	}
	return value, st, err
}

// Delete deletes key and all keys below it, one at a time. It is not an error
// if they do not exist.
func (s *Storage) Delete(ctx context.Context, key string) error {
	if s.takeBack(key) {
		return nil
	}
	return s.outage.boundStaple(ctx, key, func(ctx context.Context) error { return s.deleteAll(ctx, key) })
}

func (s *Storage) deleteAll(ctx context.Context, key string) error {
	below, err := s.below(ctx, key)
	if err != nil {
		return err
	}
	for _, key := range append(below, key) {
		err := s.write(ctx, key, func(session *zk.Session) error {
			return session.Delete(ctx, keyPath(key), zk.AnyVersion)
		})
		if err != nil && !errors.Is(err, zk.ErrNoNode) {
			return err
		}
	}
	return nil
}

// Exists reports whether key exists, meaning that [Storage.Stat] succeeds for
// it.
//
// If Exists is called during a TLS handshake and the ensemble does not answer,
// Exists assumes that the key exists and returns true. CertMagic then serves
// the certificate that it already has, instead of waiting for a new one.
func (s *Storage) Exists(ctx context.Context, key string) bool {
	err := s.outage.bound(ctx, func(ctx context.Context) error {
		_, err := s.Stat(ctx, key)
		return err
	})
	return err == nil || errors.Is(err, errNoAnswer)
}

// Stat returns information about a key or a directory. A directory exists as
// long as it contains keys. If there is no such key or directory, the error
// matches fs.ErrNotExist.
func (s *Storage) Stat(ctx context.Context, key string) (certmagic.KeyInfo, error) {
	var st zk.Stat
	var found bool
	err := s.do(ctx, func(session *zk.Session) (err error) {
		st, found, err = session.Exists(ctx, keyPath(key), zk.Linearizable)
		return err
	})
	if err == nil && !found {
		_, err = s.List(ctx, key, false)
		return certmagic.KeyInfo{Key: key}, err
	}
	return certmagic.KeyInfo{Key: key, Modified: st.Mtime, Size: int64(st.DataLength), IsTerminal: found}, err
}

// List returns the keys and directories in dir, in sorted order. An empty dir
// means the top level. If dir contains nothing, the error matches
// fs.ErrNotExist.
func (s *Storage) List(ctx context.Context, dir string, recursive bool) ([]string, error) {
	below, err := s.below(ctx, dir)
	if err == nil && len(below) == 0 {
		err = &fs.PathError{Op: "list", Path: dir, Err: fs.ErrNotExist}
	}
	var list []string
	for _, key := range below {
		end := len(prefixOf(dir))
		for name := range strings.SplitSeq(key[end:], "/") {
			list, end = append(list, key[:end+len(name)]), end+len(name)+1
			if !recursive {
				break
			}
		}
	}
	slices.Sort(list)
	return slices.Compact(list), err
}

// below returns all keys in dir, at any depth. The znodes of all keys are
// siblings, and the names of those in dir share a prefix, so they form one
// contiguous range of the sorted children.
func (s *Storage) below(ctx context.Context, dir string) (keys []string, err error) {
	prefix := keyName(prefixOf(dir))
	err = s.do(ctx, func(session *zk.Session) error {
		keys = nil
		for name, err := range session.ChildrenSeq(ctx, "/", prefix, zk.Linearizable) {
			if err != nil || !strings.HasPrefix(name, prefix) {
				return err
			}
			key, err := url.PathUnescape(strings.TrimPrefix(name, keyName("")))
			if err != nil {
				return &recipes.DecodeError{Path: path.Join(s.path, name), Err: err}
			}
			keys = append(keys, key)
		}
		return nil
	})
	if errors.Is(err, zk.ErrNoNode) {
		return nil, nil
	}
	return keys, err
}

// do calls fn with the current session. If that session expires, do calls fn
// again with the next session, so fn must be idempotent.
func (s *Storage) do(ctx context.Context, fn func(*zk.Session) error) error {
	err := recipes.Again(ctx, func(ctx context.Context) error {
		session, err := s.tree.Session(ctx)
		if err != nil {
			return err
		}
		return fn(session)
	})
	if errors.Is(err, zk.ErrInvalidACL) {
		return fmt.Errorf("%w: private keys need an identity: set Auth in zk.Config or wire.ClientConfig", err)
	}
	return err
}

func prefixOf(dir string) string {
	if dir == "" {
		return ""
	}
	return dir + "/"
}

func keyName(key string) string { return "key-" + url.PathEscape(key) }

func keyPath(key string) string { return "/" + keyName(key) }
