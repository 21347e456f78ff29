// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"crypto/rand"
	"encoding/binary"
	"math"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/codec"
)

// keyIdentity is stored with the term and the vote. A member that loses those
// loses its identity too, so its peers see an unknown data directory, and not a known
// voter that has forgotten its votes (D18).
var (
	keyIdentity = []byte("Identity")
	keyEnsemble = []byte("Ensemble")
)

// Identity says whose store this is.
type Identity struct {
	ID          string // of the member
	Storage     string // random, made with the store
	Incarnation uint64 // grows with each boot and never repeats
}

// nextIncarnation counts boots in the upper half and is random in the lower
// half. A store restored from an old copy repeats the count, but still differs
// from its earlier incarnation. The first release counted from 1.
func nextIncarnation(last uint64) uint64 {
	var random [4]byte
	rand.Read(random[:])
	return (last>>32+1)<<32 | uint64(binary.BigEndian.Uint32(random[:]))
}

// Boot reads the identity, or makes one in an empty store, and counts one more
// start. It is called once, before raft begins. An empty id means the one that
// is stored, or a generated one. Another one than is stored is an
// *IdentityError, unless the member can be renamed.
func (s *Store) Boot(id string) (Identity, error) {
	ident, err := s.identity()
	switch {
	case err == errNotFound && (s.last > 0 || s.term > 0):
		return Identity{}, &CorruptError{Reason: "the directory has a log or a term, but no member identity"}
	case err == errNotFound:
		ident = Identity{ID: id, Storage: randomName()}
		if id == "" {
			ident.ID = randomName()
		}
	case err != nil:
		return Identity{}, err
	case ident.Incarnation>>32 == math.MaxUint32: // the state would ignore the writes of a lower one
		return Identity{}, &CorruptError{Reason: "the member has used up its 2^32 starts"}
	case id != "" && id != ident.ID:
		if err := s.rename(ident, id); err != nil {
			return Identity{}, err
		}
		ident.ID = id
	}
	if s.ensemble, err = s.readEnsemble(); err != nil {
		return Identity{}, err
	}
	ident.Incarnation = nextIncarnation(ident.Incarnation)
	summed := checksumValue(keyIdentity, appendIdentity(nil, ident))
	return ident, s.direct("", func() error { return s.stable.Set(keyIdentity, summed) })
}

// Renew gives a new storage id to a restarted store that has at most the first
// log entry. Its member kept the promises that it made during bootstrap in
// memory, and has forgotten them, so it must not pass for the same peer. Call
// Renew after Boot, with Boot's result.
func (s *Store) Renew(ident Identity) (Identity, error) {
	if ident.Incarnation>>32 == 1 || s.last > 1 || s.covered.index > 0 || s.ensemble != "" {
		return ident, nil
	}
	ident.Storage = randomName()
	summed := checksumValue(keyIdentity, appendIdentity(nil, ident))
	return ident, s.direct("", func() error {
		if err := s.delete(1, 1, position{}); err != nil {
			return err
		}
		return s.stable.Set(keyIdentity, summed)
	})
}

func (s *Store) readEnsemble() (string, error) {
	b, err := s.get(keyEnsemble, s.direct)
	if err == errNotFound {
		return "", nil
	}
	return string(b), err
}

// Ensemble returns the id of the ensemble that the log belongs to, or "" if
// that is unknown.
func (s *Store) Ensemble() string { return s.currentStatus().ensemble }

// SetEnsemble stores the id of the ensemble that the log belongs to. After a
// fatal error it does not return.
func (s *Store) SetEnsemble(id string) error {
	if id == s.Ensemble() {
		return nil
	}
	return s.exitOnError(s.set(keyEnsemble, []byte(id), func() { s.ensemble = id }))
}

// HasIdentity reports whether a member has started on a stable store.
func HasIdentity(votes raft.StableStore) (bool, error) {
	var val []byte
	err := Protect(func() (err error) { val, err = votes.Get(keyIdentity); return err })
	if err != nil && err.Error() != errNotFound.Error() {
		return false, err
	}
	return len(val) > 0, nil
}

// StoredTerm returns the term in a stable store, or 0. The first term with a leader is 2.
func StoredTerm(votes raft.StableStore) (uint64, error) {
	s := &Store{stable: votes}
	term, err := s.getUint64(keyTerm, s.direct)
	if err == errNotFound {
		return 0, nil
	}
	return term, err
}

func (s *Store) identity() (Identity, error) {
	b, err := s.get(keyIdentity, s.direct)
	if err != nil {
		return Identity{}, err
	}
	return readIdentity(b)
}

func appendIdentity(b []byte, ident Identity) []byte {
	b = codec.AppendString(b, ident.ID)
	b = codec.AppendString(b, ident.Storage)
	return codec.AppendUvarint(b, ident.Incarnation)
}

func readIdentity(b []byte) (Identity, error) {
	r := codec.NewReader(b)
	ident := Identity{ID: r.String(), Storage: r.String(), Incarnation: r.Uvarint()}
	if err := r.Done(); err != nil {
		return Identity{}, &CorruptError{Reason: "identity: " + err.Error()}
	}
	if ident.ID == "" || ident.Storage == "" || ident.Incarnation == 0 {
		return Identity{}, &CorruptError{Reason: "identity: it is incomplete"}
	}
	return ident, nil
}

func randomName() string { return strings.ToLower(rand.Text()) }
