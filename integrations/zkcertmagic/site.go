// SPDX-License-Identifier: Apache-2.0

package zkcertmagic

import (
	"context"
	"errors"
	"io/fs"
	"strings"
)

// metaSuffix ends the storage key of a site's metadata.
const metaSuffix = ".json"

// loadSitePart implements Load when CertMagic is loading a site (see
// siteLoader). CertMagic asks for the private key, the certificate and the
// metadata in three separate calls, so a renewal between the calls could give
// it a key and a certificate that do not match. To prevent this, loadSitePart
// reads all three values in the first call, and answers the next two calls from
// memory.
func (s *Storage) loadSitePart(ctx context.Context, key string) ([]byte, error) {
	if stem, ok := strings.CutSuffix(key, keySuffix); ok {
		return s.loadSite(ctx, stem)
	}
	if value, ok := s.readAhead.LoadAndDelete(key); ok {
		return value.([]byte), nil
	}
	value, _, err := s.get(ctx, key)
	return value, err
}

// loadSite returns a site's private key, and saves the matching certificate and
// metadata in s.readAhead. It reads the private key both before and after the
// other two values, and starts over if the key has changed in between.
func (s *Storage) loadSite(ctx context.Context, stem string) ([]byte, error) {
	for {
		_, before, err := s.get(ctx, stem+keySuffix)
		if err != nil {
			return nil, err
		}
		rest := map[string][]byte{}
		for _, key := range [...]string{stem + certSuffix, stem + metaSuffix} {
			value, _, err := s.get(ctx, key)
			if errors.Is(err, fs.ErrNotExist) {
				break // CertMagic also stops at the first missing value
			}
			if err != nil {
				return nil, err
			}
			rest[key] = value
		}
		privateKey, after, err := s.get(ctx, stem+keySuffix)
		if err != nil {
			return nil, err
		}
		if after.Mzxid == before.Mzxid {
			s.readAhead.Delete(stem + certSuffix)
			s.readAhead.Delete(stem + metaSuffix)
			for key, value := range rest {
				s.readAhead.Store(key, value)
			}
			return privateKey, nil
		}
	}
}
