// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"context"
	"path/filepath"
	"testing"
	"testing/synctest"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// This file has the storage section of docs/plugging.md.

func createInBolt(ctx context.Context, dir, path string) error {
	db, err := raftboltdb.NewBoltStore(filepath.Join(dir, "raft.db"))
	if err != nil {
		return err
	}
	defer db.Close() // after the member
	m, err := zk.Open(ctx, zk.Config{Dir: dir, Storage: zk.Storage{Log: db, Stable: db}})
	if err != nil {
		return err
	}
	defer m.Close()
	s, err := m.Session(ctx)
	if err == nil {
		_, err = s.Create(ctx, path, nil, zk.Persistent)
	}
	return err
}

func TestLogInBoltSurvivesARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		must(t, createInBolt(t.Context(), dir, "/parent"))
		must(t, createInBolt(t.Context(), dir, "/parent/child"))
	})
}

func TestBoltPassesTheCheck(t *testing.T) {
	path := filepath.Join(t.TempDir(), "raft.db")
	err := zktest.TestStorage(func() (zk.Storage, func() error, error) {
		db, err := raftboltdb.NewBoltStore(path)
		return zk.Storage{Log: db, Stable: db}, db.Close, err
	})
	must(t, err)
}
