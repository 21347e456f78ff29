// SPDX-License-Identifier: Apache-2.0

// Package zkcertmagic stores the certificates, accounts and locks of
// github.com/caddyserver/certmagic in zk, so that instances share them.
//
//	auth := []zk.Auth{{Scheme: "digest", Cred: []byte("certs:" + password)}}
//	m, err := zk.Open(ctx, zk.Config{Auth: auth})
//	...
//	certmagic.Default.Storage = zkcertmagic.New(m, "/app/certs")
//
// An ACL closes private keys to other sessions. It does not encrypt them: they
// are in the memory and Dir of every member, and in every backup. zkctl's backups and
// exports have them if it has the identity. A deleted key stays in older logs,
// snapshots and backups. To change the password, add the new identity everywhere, run
// "zkctl setAcl -R", and then remove the old one.
//
// If the instance that holds a lock dies, another takes over when its session
// expires. A holder that has lost its lock cannot store its certificate.
//
// It is a module of its own, so that other programs do not depend on CertMagic.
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

// Storage is a certmagic.Storage. It is safe for concurrent use, and has nothing
// to close.
//
// Layout: PATH/key-KEY, with the key escaped as by url.PathEscape, so that any
// key is valid up to the length of a path. PATH/locks is a recipes.KeyedLock.
// These znodes, and PATH unless it exists already, get zk.CreatorACL.
//
// Reads are linearizable. A call waits for a quorum until its context is
// canceled, and continues on the next session after an expiry. Only a TLS
// handshake waits for at most 2 s, in Exists and for an OCSP staple. So do the
// loads of CertMagic's periodic check for renewals, which can block handshakes.
type Storage struct {
	tree  *recipes.Tree
	locks *recipes.KeyedLock
	path  string

	newKeys   sync.Map // *newKey by key; at most one for each site
	readAhead sync.Map // []byte by key; at most two for each site
	outage    outage
}

var _ interface {
	certmagic.Storage
	certmagic.TryLocker
	certmagic.LockLeaseRenewer
} = (*Storage)(nil)

// New returns the storage at path, which nothing else should use. The sessions of
// all instances need a common identity, from zk.Config.Auth or
// wire.ClientConfig.Auth. Without any, calls fail with zk.ErrInvalidACL or
// zk.ErrNoAuth. With another one, they fail with zk.ErrNoAuth.
func New(src zk.SessionSource, path string) *Storage {
	tree := recipes.NewTree(src, path).WithACL(zk.CreatorACL()...)
	return &Storage{tree: tree, locks: recipes.NewKeyedLock(tree, "/locks"), path: path}
}

// String names the storage in CertMagic's logs.
func (s *Storage) String() string { return "zk:" + s.path }

// Store writes a value of at most zk.Config.MaxValueSize bytes.
//
// A site's private key that does not fit its stored certificate stays in memory
// until the site's next certificate is stored. One transaction then writes both,
// so a renewal that is interrupted leaves the old pair.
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
		protect := zk.OpSetACL(at, zk.CreatorACL(), zk.AnyVersion) // someone else may have made the znode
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

// Load returns a value. The error for a missing key matches fs.ErrNotExist.
//
// When CertMagic loads a site, it gets the certificate that was stored beside the
// private key that it has just loaded, even if a renewal has replaced both since.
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

// Delete deletes a key and those below it, one by one. They need not exist.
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

// Exists reports whether Stat succeeds. During a TLS handshake it is also true if
// the ensemble does not answer, so that CertMagic serves the certificate that it
// has, and does not wait for a new one.
func (s *Storage) Exists(ctx context.Context, key string) bool {
	err := s.outage.bound(ctx, func(ctx context.Context) error {
		_, err := s.Stat(ctx, key)
		return err
	})
	return err == nil || errors.Is(err, errNoAnswer)
}

// Stat describes a key, or a directory, which exists while it has keys. The error
// for neither matches fs.ErrNotExist.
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

// List returns the keys and directories in dir, sorted. "" is the top. If there
// are none, the error matches fs.ErrNotExist.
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

// below returns the keys at any depth in dir. Their znodes are neighbours.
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

// do calls fn, which is idempotent, and again if its session expires.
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
