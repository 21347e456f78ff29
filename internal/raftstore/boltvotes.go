// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"errors"
	"fmt"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/zk/zk/internal/busyfile"
)

const (
	// boltWait is how long opening waits for a lock on the file itself, which only
	// a foreign tool can hold.
	boltWait = time.Second

	// votesBucket is where raft-boltdb keeps the values of a stable store.
	votesBucket = "conf"
)

// bolt opens a file that is checked. Every fsync is on. The list of free pages
// is not stored, which would be one more write for each change, but found at
// open.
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

// boltVotes stores no key for which CheckBolt would refuse the file.
type boltVotes struct{ *raftboltdb.BoltStore }

func (v boltVotes) Set(key, val []byte) error {
	if !isBoltKey(key) {
		return fmt.Errorf("the file of votes has no key %q", key)
	}
	return v.BoltStore.Set(key, val)
}

func (osFiles) probe(path string) error { return probeBolt(path) }

// probeBolt returns a *LockedError if a program has a checked file open for writing.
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
