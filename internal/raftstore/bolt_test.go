// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/zk/zk/internal/test/testsize"
)

// firstRelease writes a file as the first releases did, with both the log and
// the votes. raft-boltdb has two encodings of an entry's time, and those
// releases used both.
func firstRelease(t *testing.T, path string, timeNotBuiltin bool, entries int) {
	t.Helper()
	b, err := openBolt(path, 4096)
	if err != nil {
		t.Fatal(err)
	}
	s, err := Open(Config{Log: raft.NewInmemStore(), Stable: b})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Boot("a"); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(s.SetUint64(keyTerm, 3), vote(s, 3, "b"), s.Close(), b.Close()); err != nil {
		t.Fatal(err)
	}
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	if err := db.Update(func(tx *bbolt.Tx) error {
		for i := range uint64(entries) {
			l := checksumEntry(&raft.Log{Index: 100 + i, Term: 2, Type: raft.LogType(i % 2), Data: bytes.Repeat([]byte{byte(i)}, int(i)), Extensions: []byte("stamp")})
			if i%3 > 0 {
				l.AppendedAt = time.Unix(1_700_000_000, int64(i%2))
			}
			h := codec.MsgpackHandle{}
			h.TimeNotBuiltin = timeNotBuiltin
			var val []byte
			if err := codec.NewEncoderBytes(&val, &h).Encode(&l); err != nil {
				return err
			}
			if err := tx.Bucket([]byte("logs")).Put(binary.BigEndian.AppendUint64(nil, l.Index), val); err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
}

// foundInDir opens a store as a member does, and returns its contents.
func foundInDir(t *testing.T, dir string) (c contents, err error) {
	t.Helper()
	b, err := OpenBolt(dir, "raft.db", "log")
	if err != nil {
		return c, err
	}
	defer b.Close()
	log, err := OpenSegments(filepath.Join(dir, "log"), b)
	if err != nil {
		return c, err
	}
	defer log.Close()
	s, err := Open(Config{Log: log, Stable: b})
	if err != nil {
		return c, err
	}
	return contentsOf(t, s), nil
}

// The data of the first releases is read, both after its migration into
// segments and from a copy.
func TestReadsLogOfFirstReleases(t *testing.T) {
	for _, timeNotBuiltin := range []bool{true, false} {
		dir := t.TempDir()
		path := filepath.Join(dir, "raft.db")
		firstRelease(t, path, timeNotBuiltin, 300)
		votes, log, err := CopyBolt(dir, "raft.db")
		if err != nil {
			t.Fatal(err)
		}
		s, err := Open(Config{Log: log, Stable: votes})
		if err != nil {
			t.Fatal(err)
		}
		copied := contentsOf(t, s)
		moved, err := foundInDir(t, dir)
		if !reflect.DeepEqual(copied, moved) || len(moved.Logs) != 300 || moved.Term != 3 || moved.VoteTerm != 3 || moved.Candidate != "b" || err != nil {
			t.Fatalf("%d and %d entries, term %d, a vote for %q in %d, %v; want the same 300, term 3, and a vote for b in 3", len(copied.Logs), len(moved.Logs), moved.Term, moved.Candidate, moved.VoteTerm, err)
		}
		for i, l := range moved.Logs {
			if l.Index != 100+uint64(i) || l.Term != 2 || l.Type != raft.LogType(i%2) || !bytes.Equal(l.Data, bytes.Repeat([]byte{byte(i)}, i)) || string(l.Extensions) != "stamp" {
				t.Fatalf("entry %d is %+v; want type %d in term 2, with %d bytes and the stamp", 100+i, l, i%2, i)
			}
		}
		if votes, log, err := CopyBolt(dir, "raft.db"); votes == nil || log != nil || err != nil {
			t.Errorf("the log is still in the file of votes, %v", err)
		}
	}
}

// Wherever the migration into segments is interrupted, the old file counts
// until the new one has replaced it.
func TestInterruptedMigrationIsRepeated(t *testing.T) {
	testsize.SkipByDefault(t, "it opens a store for each of many faults")
	dir := t.TempDir()
	path := filepath.Join(dir, "raft.db")
	firstRelease(t, path, false, 3000) // 4.5 MB: several groups, and two segments
	old, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	want, err := foundInDir(t, dir)
	if info, err2 := os.Stat(path); len(want.Logs) != 3000 || err != nil || err2 != nil || info.Size() > 1<<20 {
		t.Fatalf("%d entries, %v; %v, %v; want 3000, and a file of at most 1 MiB", len(want.Logs), err, info, err2)
	}
	first, second := filepath.Join(dir, "log", "1.segment"), filepath.Join(dir, "log", "2.segment")
	for _, cut := range []func() error{
		func() error { return nil },
		func() error { return os.Truncate(second, 1<<20) },
		func() error { return os.Rename(second, second+tmpSuffix) },
		func() error { return os.Remove(first) }, // while the next attempt removed them
		func() error { return os.RemoveAll(filepath.Join(dir, "log")) },
	} {
		if err := errors.Join(os.WriteFile(path, old, 0o600), os.WriteFile(path+tmpSuffix, old[:5000], 0o600), cut()); err != nil {
			t.Fatal(err)
		}
		if got, err := foundInDir(t, dir); !reflect.DeepEqual(got, want) || err != nil {
			t.Errorf("%d entries, %v; want what was stored, with %d entries", len(got.Logs), err, len(want.Logs))
		}
	}
}

// A damaged log is not migrated, nor is a log that another store keeps.
func TestDamagedOrForeignLogIsNotMigrated(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "raft.db")
	firstRelease(t, path, false, 100)
	b, err := OpenBolt(dir, "raft.db", "")
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	if _, log, err := CopyBolt(dir, "raft.db"); log == nil || err != nil {
		t.Errorf("the log is gone: %v", err)
	}
	file, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	at := bytes.Index(file, bytes.Repeat([]byte{77}, 77))
	file[at+5] ^= 1
	if err := os.WriteFile(path, file, 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if _, err := foundInDir(t, dir); !is[*CorruptError](err) {
			t.Errorf("a damaged entry: %v, want a CorruptError", err)
		}
		if now, err := os.ReadFile(path); !bytes.Equal(now, file) || err != nil {
			t.Errorf("the file has changed, %v", err)
		}
	}
}

// Earlier releases ran on a file of votes whose name was not durable. If a
// power loss brings back the file from before the migration, the newer one is
// found under its temporary name. Even without that file, the newer log is kept
// (P1).
func TestMigrationSurvivesReturnOfOldFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "raft.db")
	firstRelease(t, path, false, 10)
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	old, err := os.ReadFile(path)
	must(err)
	votes, err := OpenBolt(dir, "raft.db", "log")
	must(err)
	log, err := OpenSegments(filepath.Join(dir, "log"), votes)
	must(err)
	s, err := Open(Config{Log: log, Stable: votes})
	must(err)
	_, err = s.Boot("a")
	must(err, s.SetUint64(keyTerm, 4), s.StoreLog(entry(110, 4, "acknowledged")))
	want := contentsOf(t, s)
	must(s.Close(), log.Close(), votes.Close(), os.Rename(path, path+".new"), os.WriteFile(path, old, 0o600))

	if got, err := foundInDir(t, dir); !is[*CorruptError](err) {
		t.Errorf("with the old file alone: %d entries, %v; want a CorruptError", len(got.Logs), err)
	}
	must(os.Rename(path+".new", path+tmpSuffix))
	if got, err := foundInDir(t, dir); !reflect.DeepEqual(got, want) || err != nil {
		t.Errorf("term %d, %d entries, %v; want what was stored, with %d entries", got.Term, len(got.Logs), err, len(want.Logs))
	}
}

// A key for which the file would be refused is not stored.
func TestUnknownKeyIsNotStored(t *testing.T) {
	dir := t.TempDir()
	votes, err := OpenBolt(dir, "raft.db", "log")
	if err != nil {
		t.Fatal(err)
	}
	if votes.Set([]byte("Other"), []byte("x")) == nil {
		t.Error("Set of an unknown key succeeded, want an error")
	}
	if err := votes.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := foundInDir(t, dir); err != nil {
		t.Error(err)
	}
}
