// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"encoding/binary"
	"fmt"
)

// These are keys of the stable store. Raft defines the first three. keyVote is
// our own, and combines raft's two keys for a vote into one record.
var (
	keyTerm     = []byte("CurrentTerm")
	keyVoteTerm = []byte("LastVoteTerm") // stored as a part of keyVote
	keyVoteCand = []byte("LastVoteCand") // stored as a part of keyVote
	keyVote     = []byte("Vote")         // the vote's term, followed by the candidate
)

// callFunc runs f, which reads from the underlying stable store. It is either
// Store.guarded, which applies the timeout, or Store.direct, which does not.
type callFunc func(op string, f func() error) error

func (s *Store) guarded(op string, f func() error) error { return s.call(op, stalls, f) }

// direct runs f without a time limit, and without marking the store as failed
// on an error. It is for use before raft has started, when errors can simply be
// returned to the caller.
func (s *Store) direct(_ string, f func() error) error { return <-spawn(f) }

// Get returns the value of key, or an error with the text "not found" if there
// is none. On a fatal error, it ends the calling goroutine instead of
// returning.
func (s *Store) Get(key []byte) (val []byte, err error) {
	if bytes.Equal(key, keyVoteCand) {
		_, val, err = s.vote(s.guarded)
	} else {
		val, err = s.get(key, s.guarded)
	}
	return val, s.exitOnReadError(key, err)
}

// GetUint64 returns the number that is stored under key, or an error with the
// text "not found" if there is none. On a fatal error, it ends the calling
// goroutine instead of returning.
func (s *Store) GetUint64(key []byte) (v uint64, err error) {
	if bytes.Equal(key, keyVoteTerm) {
		v, _, err = s.vote(s.guarded)
	} else {
		v, err = s.getUint64(key, s.guarded)
	}
	if err == nil && bytes.Equal(key, keyTerm) && s.currentStatus().term == 0 {
		v, err = 0, errNotFound // hide the term of an interrupted bootstrap (see GuardSnapshots)
	}
	return v, s.exitOnReadError(key, err)
}

// exitOnReadError is like exitOnError, for the result of reading key. It also
// lets errNotFound through.
func (s *Store) exitOnReadError(key []byte, err error) error {
	if err == nil || err == errNotFound || err == ErrClosed {
		return err
	}
	return s.exitOnError(fmt.Errorf("reading %s: %w", key, err))
}

// Set stores val under key.
//
// Raft stores a vote in two calls: first the term with SetUint64, and then the
// candidate with Set. Set writes both as one record, so that a crash cannot
// leave one without the other.
func (s *Store) Set(key, val []byte) error {
	if !bytes.Equal(key, keyVoteCand) {
		return s.exitOnError(s.set(key, val, func() {}))
	}
	now := s.currentStatus()
	if !now.voting {
		return s.exitOnError(fmt.Errorf("a vote for %q without a term", val))
	}
	vote := binary.BigEndian.AppendUint64(make([]byte, 0, 8+len(val)), now.voteTerm)
	return s.exitOnError(s.set(keyVote, append(vote, val...), func() { s.voting, s.voted = false, true }))
}

// SetUint64 stores v under key. The term of a vote is only kept in memory,
// until raft passes the vote's candidate to [Store.Set].
func (s *Store) SetUint64(key []byte, v uint64) error {
	after := func() {}
	switch {
	case bytes.Equal(key, keyVoteTerm):
		s.mu.Lock()
		defer s.mu.Unlock()
		s.voteTerm, s.voting = v, true
		return nil
	case bytes.Equal(key, keyTerm):
		have := s.currentStatus().term
		if v == have {
			return nil // when raft starts, it stores the term that it has just read
		}
		if v < have {
			return s.exitOnError(fmt.Errorf("the current term goes back from %d to %d", have, v))
		}
		// Flush the log before storing a new term. Entries that this member
		// appended in the old term may not be on disk yet. If it is a follower
		// in the new term, it will acknowledge those entries to the new leader,
		// and they must be on disk by then.
		if err := s.Flushed(wholeLog); err != nil {
			return s.exitOnError(err)
		}
		after = func() { s.term = v }
	}
	return s.exitOnError(s.set(key, binary.BigEndian.AppendUint64(nil, v), after))
}

// set writes val under key, with a checksum. If the write succeeds, set runs
// the given callback with s.mu held, so that the callback can update the
// store's fields.
func (s *Store) set(key, val []byte, after func()) error {
	key, summed := bytes.Clone(key), checksumValue(key, val)
	return s.write("storing "+string(key), func() error {
		if err := s.stable.Set(key, summed); err != nil {
			return err
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		after()
		return nil
	})
}

// CheckDisk tests whether the disk currently accepts writes, by storing the
// current term again.
func (s *Store) CheckDisk() error {
	return s.write("checking the disk", func() error {
		term := s.Term() // stable here, because the term changes only under the write lock
		if term == 0 {
			return nil
		}
		return s.stable.Set(bytes.Clone(keyTerm), checksumValue(keyTerm, binary.BigEndian.AppendUint64(nil, term)))
	})
}

// Voted reports whether the store contains a vote, from any term.
func (s *Store) Voted() bool { return s.currentStatus().voted }

// get reads the value of key and verifies its checksum. Implementations of
// raft.StableStore report a missing key in different ways, and get returns
// errNotFound for all of them.
func (s *Store) get(key []byte, via callFunc) ([]byte, error) {
	key = bytes.Clone(key)
	var b []byte
	err := via("reading "+string(key), func() (err error) {
		b, err = s.stable.Get(key)
		return err
	})
	switch {
	case err != nil && err.Error() == errNotFound.Error(), err == nil && len(b) == 0:
		return nil, errNotFound
	case err != nil:
		return nil, err
	}
	return verifyValue(key, b)
}

func (s *Store) getUint64(key []byte, via callFunc) (uint64, error) {
	b, err := s.get(key, via)
	if err != nil {
		return 0, err
	}
	if len(b) != 8 {
		return 0, &CorruptError{Reason: fmt.Sprintf("%s has %d bytes", key, len(b))}
	}
	return binary.BigEndian.Uint64(b), nil
}

// vote returns the term and the candidate of this member's last vote.
func (s *Store) vote(via callFunc) (term uint64, candidate []byte, err error) {
	b, err := s.get(keyVote, via)
	if err != nil {
		return 0, nil, err
	}
	if len(b) < 8 {
		return 0, nil, &CorruptError{Reason: fmt.Sprintf("%s has %d bytes", keyVote, len(b))}
	}
	return binary.BigEndian.Uint64(b), b[8:], nil
}
