// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/raftstore"
	"github.com/zk/zk/transport/memnet"
)

// openSnapshots counts how many snapshots are open at a time.
type openSnapshots struct {
	raft.SnapshotStore
	mu        sync.Mutex
	now, most int
}

func (s *openSnapshots) add(n int) (most int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.now += n
	s.most = max(s.most, s.now)
	return s.most
}

func (s *openSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, r, err := s.SnapshotStore.Open(id)
	if err != nil {
		return nil, nil, err
	}
	s.add(1)
	return meta, countedSnapshot{r, s}, nil
}

type countedSnapshot struct {
	io.ReadCloser
	store *openSnapshots
}

func (s countedSnapshot) Close() error {
	s.store.add(-1)
	return s.ReadCloser.Close()
}

// Observers get their snapshots in turns, each the newest and only once. Those on
// slow links hold up nobody.
func TestFewSnapshotsAreSentAtOnce(t *testing.T) {
	for _, slow := range []int{0, maxSnapshotSends} {
		synctest.Test(t, func(t *testing.T) {
			ctx, network := t.Context(), memnet.New(1)
			store := &openSnapshots{SnapshotStore: raftstore.NewMemory(slog.New(slog.DiscardHandler))}
			a := open(t, plan{Config: Config{ID: "a", Transport: network.Host("a")}, snapshots: store})
			fill := func(dir string, size int) { // and drop the log
				for i := range 2 * trailingLogs {
					op := create(fmt.Sprint(dir, i))
					op.Data = strings.Repeat("x", size)
					if _, err := a.Writes.Request(ctx, "create", request(op)); err != nil {
						t.Fatal(err)
					}
				}
				if err := a.Snapshots.Take(); err != nil {
					t.Fatal(err)
				}
			}
			fill("/old", 12<<10)
			var members []*member
			for i, id := range names(8) {
				network.Narrow("a", id, 4<<20)
				if i < slow {
					network.Narrow("a", id, 10<<10)
				}
				members = append(members, openObserver(t, network, id))
				time.Sleep(50 * time.Millisecond)
			}
			fill("/new", 1)
			requireCurrent(t, members[slow:]...)
			if most := store.add(0); most != maxSnapshotSends+slow {
				t.Errorf("with %d slow links, %d snapshots were sent at a time; want %d", slow, most, maxSnapshotSends+slow)
			}
			// The first two had begun before the newer snapshot.
			if sent := int(a.stats.SnapshotsSent.Load()); sent > len(members)+maxSnapshotSends {
				t.Errorf("with %d slow links, %d snapshots were sent to %d members; want at most %d", slow, sent, len(members), len(members)+maxSnapshotSends)
			}
		})
	}
}
