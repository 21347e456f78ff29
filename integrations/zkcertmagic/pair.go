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

// These suffixes end the storage keys of a site's private key and certificate.
// CertMagic stores the private key first and the certificate second. No
// instance can start while the two stored values do not match, so the code in
// this file combines the two writes into one transaction.
const (
	keySuffix  = ".key"
	certSuffix = ".crt"
)

// newKey is a private key that is kept in memory until CertMagic stores the
// matching certificate.
type newKey struct {
	pem []byte

	// failed is set if the transaction that stores the key and its certificate
	// has failed. CertMagic then calls Delete for the key.
	failed atomic.Bool
}

// storePrivateKey stores a site's private key. If the key does not match the
// certificate that is currently stored, the key is only kept in s.newKeys, and
// storeCertificate writes it later. stem is the storage key without keySuffix.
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

// replacesPair reports whether privateKey belongs to a new certificate that
// CertMagic has yet to store, and not to the stored certificate cert.
//
// If a wrapper around the Storage has encrypted both, replacesPair cannot check
// whether the key matches the certificate. It then assumes that the key belongs
// to a new certificate if this process has taken the site's lock.
func (s *Storage) replacesPair(stem string, cert, privateKey []byte) bool {
	if block, _ := pem.Decode(cert); block == nil {
		_, locked := s.lockOf(stem)
		return locked
	}
	_, err := tls.X509KeyPair(cert, privateKey)
	return err != nil
}

// storeCertificate stores a site's certificate. If storePrivateKey has kept a
// new private key for the site in memory, the key and the certificate are
// written in one transaction.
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

// takeBack discards an in-memory private key whose certificate could not be
// stored, and reports whether there was such a key. CertMagic calls Delete to
// undo its write of the new key. That call must not delete the key that is in
// the tree, which is still the old one and matches the stored certificate.
func (s *Storage) takeBack(key string) bool {
	waiting, ok := s.newKeys.Load(key)
	return ok && waiting.(*newKey).failed.Load() && s.newKeys.CompareAndDelete(key, waiting)
}

// storePair creates or replaces a site's private key and certificate in one
// transaction.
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

// putOps returns the operations that create or update the znode of key,
// depending on whether the znode exists now. The operations fail if someone
// else creates or deletes the znode before they are committed.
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
