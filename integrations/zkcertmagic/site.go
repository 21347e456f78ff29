// SPDX-License-Identifier: Apache-2.0

package zkcertmagic

import (
	"context"
	"errors"
	"io/fs"
	"strings"
)

// metaSuffix is the suffix of a site's metadata.
const metaSuffix = ".json"

// loadSitePart is Load for siteLoader. The certificate and the metadata are read
// together with the private key, and wait in memory for the next two calls. So a
// renewal between those calls cannot give CertMagic a pair that does not fit.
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

// loadSite returns a site's private key, and puts what belongs to it into readAhead.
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
				break // so will CertMagic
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
