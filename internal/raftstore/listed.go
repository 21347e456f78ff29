// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/zk/zk/internal/codec"
)

// The ids that have been on a member's list of peers are a value in Config.Stable,
// or a file in Config.Dir. Earlier releases refuse a file of votes with a new key.
const listedName = "listed"

// Listed returns the ids that SetListed has stored, or nil.
func (s *Store) Listed() (ids []string, err error) {
	key := []byte(listedName)
	var b []byte
	if s.dir == nil {
		b, err = s.get(key, s.direct)
	} else if b, err = os.ReadFile(s.dir.path(listedName)); err == nil {
		b, err = verifyValue(key, b)
	}
	if err == errNotFound || errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	r := codec.NewReader(b)
	for r.Len() > 0 && r.Err() == nil {
		ids = append(ids, r.String())
	}
	if err = cmp.Or(err, r.Err()); err != nil {
		return nil, fmt.Errorf("reading %q, which you may delete: %w", listedName, err)
	}
	return ids, nil
}

// SetListed stores the ids that have been on this member's list of peers.
func (s *Store) SetListed(ids []string) error {
	key := []byte(listedName)
	var b []byte
	for _, id := range ids {
		b = codec.AppendString(b, id)
	}
	if s.dir == nil {
		return s.set(key, b, func() {})
	}
	const tmp = listedName + ".tmp"
	if err := os.WriteFile(s.dir.path(tmp), checksumValue(key, b), 0o600); err != nil {
		return err
	}
	return adopt(s.dir, tmp, listedName)
}
