// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// A partitioned member is not ready, so it gets no requests. It stays live, or
// an outage would restart every member.
func TestPartitionedMemberIsLiveButNotReady(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, leader int) {
		ctx := t.Context()
		for i := range 3 {
			for _, probe := range []string{"livez", "readyz", "startupz", "healthz", "readyz?linearizable=true"} {
				if got := ask(&Handler{Member: c.Member(i)}, "GET", "/"+probe, "").wants(t, 200, "").body; got != "ok\n" {
					t.Errorf("%s: got %q, want ok", probe, got)
				}
			}
		}
		c.Isolate(leader)
		m := c.Member(leader)
		for info := range m.Roles(ctx) {
			if info.Leader == "" {
				break
			}
		}
		h := &Handler{Member: m}
		ask(h, "GET", "/livez", "").wants(t, 200, "")
		ask(h, "GET", "/startupz", "").wants(t, 200, "")
		got := ask(h, "GET", "/readyz?verbose", "").wants(t, 503, "").body
		if want := "[+]started ok\n[+]live ok\n[-]ready failed: health: no leader reachable: no leader is known\n"; got != want {
			t.Errorf("%q, want %q", got, want)
		}
		about := as[struct {
			Status, Role string
			HasLeader    bool
			Checks       []check
		}](t, ask(h, "GET", "/readyz", "", "Accept", "application/json").wants(t, 503, ""))
		if about.Status != "failed" || about.HasLeader || len(about.Checks) != 3 || about.Checks[2].Status != "failed" {
			t.Errorf("got %+v, want failed, no leader, and the third of three checks failed", about)
		}
		c.Heal()
		must(t, m.Ready(ctx))
		ask(h, "GET", "/readyz", "").wants(t, 200, "")
	})
}

// brokenDisk stores the log until it is told to fail.
type brokenDisk struct {
	*raft.InmemStore
	broken atomic.Bool
}

func (d *brokenDisk) StoreLogs(l []*raft.Log) error {
	if d.broken.Load() {
		return errors.New("input/output error")
	}
	return d.InmemStore.StoreLogs(l)
}

// A member that has stopped by itself needs a restart. One that was closed or
// removed does not.
func TestOnlyFailedMemberIsNotLive(t *testing.T) {
	disk := &brokenDisk{InmemStore: raft.NewInmemStore()}
	ctx, m, s := single(t, zk.Config{Storage: zk.Storage{Log: disk, Stable: disk, Snapshots: raft.NewInmemSnapshotStore()}})
	ask(&Handler{Member: m}, "GET", "/livez", "").wants(t, 200, "")
	disk.broken.Store(true)
	if _, err := s.Create(ctx, "/a", nil, zk.Persistent); err == nil {
		t.Error("the write succeeded, want an error")
	}
	<-m.Done()
	got := ask(&Handler{Member: m}, "GET", "/livez", "").wants(t, 503, "").body
	if !strings.HasPrefix(got, "[-]live failed: ") || !strings.Contains(got, "input/output error") || m.Health(ctx).Live == nil {
		t.Errorf("got %q, want a failed check that names the I/O error", got)
	}
	ask(&Handler{Member: m}, "GET", "/readyz", "").wants(t, 503, "")

	_, m, _ = single(t, zk.Config{})
	m.Close()
	ask(&Handler{Member: m}, "GET", "/livez", "").wants(t, 200, "")
	ask(&Handler{Member: m}, "GET", "/readyz", "").wants(t, 503, "")
	ask(&Handler{}, "GET", "/livez", "").wants(t, 200, "")
	ask(&Handler{}, "GET", "/startupz", "").wants(t, 503, "")
	ask(&Handler{}, "GET", "/readyz", "").wants(t, 503, "")

	three(t, func(t *testing.T, c *zktest.Cluster, _ int) {
		ctx := t.Context()
		m := c.Member(2)
		must(t, m.RemoveMember(ctx, m.ID()))
		<-m.Done()
		ask(&Handler{Member: m}, "GET", "/livez", "").wants(t, 200, "")
		ask(&Handler{Member: m}, "GET", "/readyz", "").wants(t, 503, "")
	})
}

func TestWarningsShowWithoutFailingAnyCheck(t *testing.T) {
	var wrong atomic.Int64
	_, m, _ := single(t, zk.Config{Now: func() time.Time { return time.Now().Add(time.Duration(wrong.Load())) }})
	h := &Handler{Member: m, Auth: Local(Write)}
	for _, by := range []time.Duration{0, -time.Hour} {
		wrong.Store(int64(by))
		for path, text := range map[string]string{
			"/readyz?verbose": "[!]the ensemble's time is", "/api/v1/status": "time is", "/metrics": `zk_warning{about="clock"} 1`,
		} {
			if body := ask(h, "GET", path, "").wants(t, 200, "").body; strings.Contains(body, text) != (by != 0) {
				t.Errorf("%s with a clock that is off by %v: got %s, want %q only for a wrong one", path, by, body, text)
			}
		}
	}
}
