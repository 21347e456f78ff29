// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// newerValue returns a value with the checksum of the next format version.
func newerValue(key, val []byte) []byte {
	return binary.BigEndian.AppendUint32(append(bytes.Clone(val), checksumVersion+1), valueSum(checksumVersion+1, key, val))
}

// Data from a newer release is never reported as damaged, wherever it is.
func TestNewerFormatIsNotReportedAsDamage(t *testing.T) {
	newer := func(what string, err error) {
		t.Helper()
		if !is[*NewerError](err) || is[*CorruptError](err) || !strings.Contains(err.Error(), "newer release") {
			t.Errorf("%s: got %v, want a NewerError that asks for a newer release", what, err)
		}
	}
	for _, key := range [][]byte{keyTerm, keyVote, keyIdentity} {
		d := filled(t)
		d.InmemStore.Set(key, newerValue(key, make([]byte, 20)))
		s, err := Open(Config{Log: d, Stable: d})
		if err == nil {
			_, err = s.Boot("a")
		}
		newer(string(key), err)
	}
	d := filled(t)
	l := raft.Log{Index: 3, Term: 1, Data: []byte("x")}
	l.Extensions = binary.BigEndian.AppendUint32([]byte{checksumVersion + 1}, entrySum(checksumVersion+1, &l, nil))
	d.InmemStore.StoreLog(&l)
	_, err := Open(Config{Log: d, Stable: d})
	newer("an entry", err)

	file := boltFileOf(t, 4096, func(s *Store) {
		fillStore(s)
		s.Set([]byte("More"), []byte("what only a newer release knows"))
	})
	newer("a value that is new", check(bytes.NewReader(file), len(file)))

	// Releases from before segments do not know where the log is now.
	dir := t.TempDir()
	open := func() error {
		b, err := OpenBolt(dir, "raft.db", "log")
		if err == nil {
			err = b.Close()
		}
		return err
	}
	set := func(val []byte) {
		t.Helper()
		b, err := OpenBolt(dir, "raft.db", "")
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(b.Set(keyLog, val), b.Close()); err != nil {
			t.Fatal(err)
		}
	}
	if err := open(); err != nil {
		t.Fatal(err)
	}
	set(newerValue(keyLog, segmented))
	newer("another seal", open())
	set(checksumValue(keyLog, []byte{2}))
	newer("another kind of log", open())
	set(checksumValue(keyLog, segmented))
	if err := open(); err != nil {
		t.Error(err)
	}
	defer func(keys [][]byte) { boltKeys = keys }(boltKeys)
	boltKeys = boltKeys[:4]
	newer("a log in segments", open())
}

// An older snapshot never takes the place of one of a newer format.
func TestNewerSnapshotIsNotSkipped(t *testing.T) {
	s, told := logged(t, 1, 30, 2)
	files := NewMemory(quiet)
	older, newest := mustSave(t, files, 10, 2, "older"), mustSave(t, files, 20, 2, "newest")
	all := files.folder.(*memory).files
	b := bytes.Clone(all[newest])
	tail := b[len(b)-tailSize:]
	n := int(binary.BigEndian.Uint32(tail))
	tail[tailSize-1]++
	meta := b[len(b)-tailSize-n : len(b)-tailSize]
	binary.BigEndian.PutUint32(tail[4:], crc32.Update(crc32.Checksum(meta, castagnoli), castagnoli, tail[tailSize-1:]))
	all[newest] = b
	snaps := guarded(t, s, files)
	if got := ids(t, snaps); !slices.Equal(got, []string{newest, older}) {
		t.Errorf("got %v, want %v and %v", got, newest, older)
	}
	if _, _, err := snaps.Open(newest); !is[*NewerError](err) {
		t.Error(err)
	}
	if !is[*NewerError](told.only(t)) {
		t.Errorf("got %v, want a NewerError", told.errs)
	}
	if _, _, err := snaps.Open(older); !is[*NewerError](err) {
		t.Errorf("the older one: %v, want a NewerError", err)
	}
}
