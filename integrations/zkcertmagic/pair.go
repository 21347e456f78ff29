// SPDX-License-Identifier: Apache-2.0

package zkcertmagic

import (
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/zk/zk"
)

// The suffixes of a site's private key and certificate. CertMagic stores them in
// this order, and no instance can start while they do not fit each other.
const (
	keySuffix  = ".key"
	certSuffix = ".crt"
)

// newKey is a private key that waits for its certificate.
type newKey struct {
	pem    []byte
	failed atomic.Bool // storing both has failed, so CertMagic will delete the key
}

// storePrivateKey holds a key back if it does not fit the stored certificate.
// stem is its name without the suffix.
func (s *Storage) storePrivateKey(ctx context.Context, stem string, value []byte) error {
	cert, err := s.Load(ctx, stem+certSuffix)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err == nil && s.replacesPair(stem, cert, value) {
		s.newKeys.Store(stem+keySuffix, &newKey{pem: slices.Clone(value)})
		return nil
	}
	s.newKeys.Delete(stem + keySuffix)
	return s.store(ctx, stem+keySuffix, value)
}

// replacesPair reports whether another certificate must follow privateKey. If a
// wrapper has encrypted both, only the site's lock shows that this is a renewal.
func (s *Storage) replacesPair(stem string, cert, privateKey []byte) bool {
	if block, _ := pem.Decode(cert); block == nil {
		_, locked := s.lockOf(stem)
		return locked
	}
	_, err := tls.X509KeyPair(cert, privateKey)
	return err != nil
}

// storeCertificate writes a certificate, and the key that waits for it in the
// same transaction.
func (s *Storage) storeCertificate(ctx context.Context, stem string, value []byte) error {
	waiting, ok := s.newKeys.Load(stem + keySuffix)
	if !ok {
		return s.store(ctx, stem+certSuffix, value)
	}
	key := waiting.(*newKey)
	if err := s.storePair(ctx, stem, key.pem, value); err != nil {
		key.failed.Store(true)
		return err
	}
	s.newKeys.CompareAndDelete(stem+keySuffix, key)
	return nil
}

// takeBack forgets a private key whose certificate could not be stored, and
// reports whether there was one. The stored key fits the stored certificate, so
// it must stay.
func (s *Storage) takeBack(key string) bool {
	waiting, ok := s.newKeys.Load(key)
	return ok && waiting.(*newKey).failed.Load() && s.newKeys.CompareAndDelete(key, waiting)
}

// storePair creates or replaces both in one transaction.
func (s *Storage) storePair(ctx context.Context, stem string, privateKey, cert []byte) error {
	for {
		putKey, err := s.putOps(ctx, stem+keySuffix, privateKey)
		if err != nil {
			return err
		}
		putCert, err := s.putOps(ctx, stem+certSuffix, cert)
		if err != nil {
			return err
		}
		err = s.write(ctx, stem, func(session *zk.Session) error {
			_, err := session.Txn(ctx, slices.Concat(putKey, putCert)...)
			return err
		})
		if !errors.Is(err, zk.ErrNoNode) && !errors.Is(err, zk.ErrNodeExists) {
			return err
		}
	}
}

// putOps returns the operations that store a value, unless its znode comes or goes
// first.
func (s *Storage) putOps(ctx context.Context, key string, value []byte) ([]zk.Op, error) {
	at := keyPath(key)
	_, err := s.Load(ctx, key)
	if errors.Is(err, fs.ErrNotExist) {
		return []zk.Op{zk.OpCreate(at, value, zk.Parents).WithACL(zk.CreatorACL()...)}, nil
	}
	return []zk.Op{zk.OpSet(at, value, zk.AnyVersion), zk.OpSetACL(at, zk.CreatorACL(), zk.AnyVersion)}, err
}

// siteOf returns SITE if key is in certificates/ISSUER/SITE.
func siteOf(key string) (string, bool) {
	parts := strings.Split(key, "/")
	if len(parts) < 4 || parts[0] != "certificates" {
		return "", false
	}
	return parts[2], true
}
