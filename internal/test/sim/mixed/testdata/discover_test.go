// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	today "github.com/zk/zk/internal/test/sim/mixed/testdata/member"
	released "github.com/zk/zk/internal/test/sim/mixed/testdata/released/member"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/transport/memnet"
)

// The first three bootstrap, and the first of them leads. The others join (D70).
func TestReleasesDiscoverEachOther(t *testing.T) {
	for _, ids := range []string{"old1 old2 new1 new2 old3", "new1 new2 old1 old2 new3", "old1 old2 old3 new1"} {
		t.Run(ids, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e := &ensemble{T: t, net: memnet.New(1), ids: strings.Fields(ids), m: map[string]member{}}
				e.net.Latency(100*time.Microsecond, 300*time.Microsecond)
				log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
				for i, id := range e.ids {
					var m member
					var err error
					if listed := e.ids[:max(i+1, 3)]; strings.HasPrefix(id, "old") {
						m, err = released.Discover(t.Context(), e.net.Host(id), listed, log)
					} else {
						m, err = today.Discover(t.Context(), e.net.Host(id), listed, log)
					}
					testkit.Must(t, err)
					e.m[id] = m
					t.Cleanup(func() { m.Close() })
					if i >= 2 {
						e.wantWrites(e.ids[:i+1]...)
					}
					time.Sleep(100 * time.Millisecond)
				}
			})
		})
	}
}
