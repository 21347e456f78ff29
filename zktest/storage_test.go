// SPDX-License-Identifier: Apache-2.0

package zktest

import (
	"errors"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/zk/zk"
	"github.com/zk/zk/internal/raftstore"
)

func TestRealStoresMeetTheDemands(t *testing.T) {
	ours, theirs, simulated := t.TempDir(), t.TempDir(), newDisk()
	for name, open := range map[string]func() (zk.Storage, func() error, error){
		"zktest": func() (zk.Storage, func() error, error) { return simulated.open(), nil, nil },
		"default": func() (zk.Storage, func() error, error) {
			votes, err1 := raftstore.OpenBolt(ours, "raft.db", "log")
			log, err2 := raftstore.OpenSegments(filepath.Join(ours, "log"), votes)
			files, err3 := raftstore.OpenFiles(filepath.Join(ours, "snapshots"), slog.New(slog.DiscardHandler))
			closeAll := func() error { return errors.Join(log.Close(), votes.Close()) }
			return zk.Storage{Log: log, Stable: votes, Snapshots: files}, closeAll, errors.Join(err1, err2, err3)
		},
		"hashicorp": func() (zk.Storage, func() error, error) {
			db, err1 := raftboltdb.NewBoltStore(filepath.Join(theirs, "raft.db"))
			files, err2 := raft.NewFileSnapshotStore(theirs, 2, io.Discard)
			return zk.Storage{Log: db, Stable: db, Snapshots: files}, db.Close, errors.Join(err1, err2)
		},
	} {
		if err := TestStorage(open); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

type misreadLog struct {
	raft.LogStore
	change func(*raft.Log)
}

func (s misreadLog) GetLog(i uint64, l *raft.Log) error {
	defer s.change(l)
	return s.LogStore.GetLog(i, l)
}

type halfOpenRange struct{ raft.LogStore }

func (s halfOpenRange) DeleteRange(from, to uint64) error { return s.LogStore.DeleteRange(from, to-1) }

type noRows struct{ raft.StableStore }

func (noRows) Get([]byte) ([]byte, error) { return nil, errors.New("no rows") }

type mislisted struct {
	raft.SnapshotStore
	change func([]*raft.SnapshotMeta)
}

func (s mislisted) List() ([]*raft.SnapshotMeta, error) {
	list, err := s.SnapshotStore.List()
	s.change(list)
	return list, err
}

func TestBrokenStoresAreToldTheDemand(t *testing.T) {
	reading := func(change func(*raft.Log)) func(*zk.Storage) {
		return func(s *zk.Storage) { s.Log = misreadLog{s.Log, change} }
	}
	for want, spoil := range map[string]func(*zk.Storage){
		"no store":                        func(s *zk.Storage) { *s = zk.Storage{} },
		"other Extensions":                reading(func(l *raft.Log) { l.Extensions = nil }),
		"Log must keep Index, Term, Type": reading(func(l *raft.Log) { l.Type = 0 }),
		"any index and term":              reading(func(l *raft.Log) { l.Term = uint64(uint32(l.Term)) }),
		"large entries":                   reading(func(l *raft.Log) { l.Data = l.Data[:min(len(l.Data), 1<<16)] }),
		"delete its oldest":               func(s *zk.Storage) { s.Log = halfOpenRange{s.Log} },
		"Extensions, also over a restart": func(s *zk.Storage) { s.Log = raft.NewInmemStore() },
		"values, also over a restart":     func(s *zk.Storage) { s.Stable = raft.NewInmemStore() },
		"missing key":                     func(s *zk.Storage) { s.Stable = noRows{s.Stable} },
		"sink is still open":              func(s *zk.Storage) { s.Snapshots = raft.NewInmemSnapshotStore() },
		"the newest first":                func(s *zk.Storage) { s.Snapshots = mislisted{s.Snapshots, slices.Reverse[[]*raft.SnapshotMeta]} },
		"metadata": func(s *zk.Storage) {
			s.Snapshots = mislisted{s.Snapshots, func(list []*raft.SnapshotMeta) {
				for _, m := range list {
					m.Configuration.Servers = nil
				}
			}}
		},
	} {
		d, open := newDisk(), 0
		err := TestStorage(func() (zk.Storage, func() error, error) {
			s := d.open()
			spoil(&s)
			open++
			return s, func() error { open--; return nil }, nil
		})
		if err == nil || !strings.Contains(err.Error(), want) || open != 0 {
			t.Errorf("got %v with %d stores open, want %q with none", err, open, want)
		}
	}
}
