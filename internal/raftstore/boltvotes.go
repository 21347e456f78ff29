// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"errors"
	"fmt"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/zk/zk/internal/platform/busyfile"
)

const (
	// boltWait is how long opening the votes file waits for bbolt's lock on
	// that file. Only a tool other than zk can be holding the lock, because
	// members exclude each other with the directory's lock.
	boltWait = time.Second

	// votesBucket is the bucket in which raft-boltdb keeps the values of a
	// stable store.
	votesBucket = "conf"
)

// bolt opens a votes file, which the caller must have checked, with all of
// bbolt's fsyncs enabled. bbolt is told to rebuild its list of free pages when
// it opens the file, because storing the list would cost one more write for
// each change.
func (osFiles) bolt(path string) (votes Votes, err error) {
	err = Protect(func() (err error) {
		votes, err = openBoltVotes(path, &bbolt.Options{
			Timeout: boltWait, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType, OpenFile: busyfile.OpenFile,
		})
		return err
	})
	if errors.Is(err, bolterrors.ErrTimeout) {
		err = &LockedError{Path: path}
	}
	return votes, err
}

func openBoltVotes(path string, options *bbolt.Options) (Votes, error) {
	db, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: options, NoSync: options.NoSync})
	if err != nil {
		return nil, explainUnsupported("memory-mapped files (mmap)", err)
	}
	return boltVotes{db}, nil
}

// boltVotes wraps a raft-boltdb store, and rejects keys that are not in
// boltKeys. Storing such a key would make CheckBolt reject the file at the next
// start.
type boltVotes struct{ *raftboltdb.BoltStore }

func (v boltVotes) Set(key, val []byte) error {
	if !isBoltKey(key) {
		return fmt.Errorf("the file of votes has no key %q", key)
	}
	return v.BoltStore.Set(key, val)
}

func (osFiles) probe(path string) error { return probeBolt(path) }

// probeBolt returns a *LockedError if some program has the votes file at path
// open for writing. The caller must have checked the file with CheckBolt.
func probeBolt(path string) error {
	db, err := bbolt.Open(path, 0, &bbolt.Options{Timeout: boltWait, ReadOnly: true, OpenFile: busyfile.OpenFile})
	if errors.Is(err, bolterrors.ErrTimeout) {
		return &LockedError{Path: path}
	}
	if err != nil {
		return err
	}
	return db.Close()
}
