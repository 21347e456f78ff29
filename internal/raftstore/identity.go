// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"crypto/rand"
	"encoding/binary"
	"math"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/util/codec"
)

// A member's identity is stored under keyIdentity in the same stable store as
// its term and vote, so a member that loses its votes loses its identity too.
// Its peers then see an unknown data directory, instead of trusting a known
// voter that has forgotten how it voted (D18).
var (
	keyIdentity = []byte("Identity")
	keyEnsemble = []byte("Ensemble")
)

// Identity identifies the member that a store belongs to, the store itself, and
// the member's current start.
type Identity struct {
	ID          string // the member's ID
	Storage     string // a random ID that is generated when the store is created
	Incarnation uint64 // increases with each start of the member, and never repeats
}

// nextIncarnation returns the incarnation for the start that follows last. The
// upper 32 bits count the starts, and the lower 32 bits are random. A store
// that is restored from an old copy repeats the count, but the random bits
// still distinguish the new start from the earlier one with the same count.
//
// The first release used a plain counter that began at 1, so last may have
// nothing in its upper bits.
func nextIncarnation(last uint64) uint64 {
	var random [4]byte
	rand.Read(random[:])
	return (last>>32+1)<<32 | uint64(binary.BigEndian.Uint32(random[:]))
}

// Boot loads the member's identity, or creates one if the store is empty, and
// stores it with a new incarnation. Call Boot once, before raft starts.
//
// If id is empty, the member keeps its stored ID, or gets a generated ID if the
// store is new. If id differs from the stored ID, Boot returns an
// *IdentityError, unless the member can be renamed (see Config.Rename).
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
	// The count must not wrap around, because the state machine ignores writes
	// from a lower incarnation.
	case ident.Incarnation>>32 == math.MaxUint32:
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

// Renew gives the store a new storage ID if its member has restarted before the
// ensemble finished bootstrapping. Such a store has at most the first log
// entry, and Renew deletes that entry. In all other cases, Renew returns ident
// unchanged. Call Renew after [Store.Boot], with Boot's result.
//
// The new storage ID is needed because a member keeps what it has agreed with
// its peers during bootstrap only in memory, and forgets it in a restart. With
// a new storage ID, the peers treat the restarted member as a different
// replica, and do not rely on its earlier agreement.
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

// Ensemble returns the ID of the ensemble that the log belongs to, or "" if
// that is unknown.
func (s *Store) Ensemble() string { return s.currentStatus().ensemble }

// SetEnsemble stores the ID of the ensemble that the log belongs to. On a fatal
// error, it ends the calling goroutine instead of returning.
func (s *Store) SetEnsemble(id string) error {
	if id == s.Ensemble() {
		return nil
	}
	return s.exitOnError(s.set(keyEnsemble, []byte(id), func() { s.ensemble = id }))
}

// HasIdentity reports whether votes contains a member's identity, which means
// that a member has started on this stable store before.
func HasIdentity(votes raft.StableStore) (bool, error) {
	var val []byte
	err := Protect(func() (err error) { val, err = votes.Get(keyIdentity); return err })
	if err != nil && err.Error() != errNotFound.Error() {
		return false, err
	}
	return len(val) > 0, nil
}

// StoredTerm returns the current raft term that is recorded in votes, or 0 if
// there is none. Bootstrapping stores term 1, so 2 is the first term that can
// have a leader.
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
