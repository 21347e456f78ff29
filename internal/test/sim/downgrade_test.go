// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// downgrade has a newer release write a follower's snapshot, and then starts
// this release on it. It must refuse and ask for a newer release. It must not
// report damage, or people would delete good data. The newer release then finds
// all the data.
func (e *memberRun) downgrade() error {
	return e.follower(func(i int) error {
		ctx, cancel := context.WithTimeout(e.whole, 20*time.Second)
		defer cancel()
		if err := e.c.Member(i).Compact(ctx); err != nil {
			return err
		}
		if err := e.c.Crash(i); err != nil {
			return err
		}
		e.h.note("start %s, where a newer release has written", zktest.Name(i))
		e.newer = func(snapshots raft.SnapshotStore) raft.SnapshotStore { return newerSnapshots{snapshots} }
		err := e.c.Restart(ctx, i)
		e.newer = nil
		e.h.note("it says: %v", err)
		if !errors.Is(err, zk.ErrUnimplemented) || errors.Is(err, zk.ErrDataInconsistency) {
			return fmt.Errorf("%s starts where a newer release has written: %w", zktest.Name(i), err)
		}
		return e.up(i)
	})
}

// newerSnapshots are in a format that no release has yet.
type newerSnapshots struct{ raft.SnapshotStore }

func (s newerSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, r, err := s.SnapshotStore.Open(id)
	if err != nil {
		return nil, nil, fmt.Errorf("newer: %w", err)
	}
	const magic = "zk snapshot\n"
	head := make([]byte, len(magic)+1) // and the number of the format
	if _, err := io.ReadFull(r, head); err != nil {
		return nil, nil, errors.Join(err, r.Close())
	}
	return meta, newerSnapshot{io.MultiReader(strings.NewReader(magic+"\xff"), r), r}, nil
}

type newerSnapshot struct {
	io.Reader
	io.Closer
}
