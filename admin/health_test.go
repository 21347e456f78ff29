// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/wire"
	"github.com/zk/zk/zktest"
)

// A partitioned member is not ready, so it gets no requests. It stays live, or
// an outage would restart every member.
func TestPartitionedMemberIsLiveButNotReady(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, leader int) {
		ctx := t.Context()
		for i := range 3 {
			for _, probe := range []string{"livez", "readyz", "startupz", "joinedz", "healthz", "readyz?linearizable=true"} {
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
		ask(h, "GET", "/joinedz", "").wants(t, 200, "")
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

// A kubelet gives a probe a second. A member that restarts without a quorum may have the
// last copy, and must not be replaced. A new one joins without any call of the program.
func TestMemberThatWaitsForPeersAnswersProbesAtOnce(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, _ int) {
		time.Sleep(2 * time.Second) // the members store their ensemble's id
		for i := range 3 {
			c.Crash(i)
		}
		must(t, c.Restart(t.Context(), 0))
		i, err := c.Start(t.Context(), func(cfg *zk.Config) { cfg.Peers, cfg.Join = nil, []string{"m0"} })
		must(t, err)
		restarted, fresh, began := &Handler{Member: c.Member(0)}, &Handler{Member: c.Member(i)}, time.Now()
		ask(restarted, "GET", "/livez", "").wants(t, 200, "")
		ask(restarted, "GET", "/joinedz", "").wants(t, 200, "")
		ask(fresh, "GET", "/livez", "").wants(t, 200, "")
		ask(fresh, "GET", "/joinedz", "").wants(t, 503, "")
		if took := time.Since(began); took > 0 {
			t.Errorf("the probes took %v, want no wait", took)
		}
		must(t, c.Restart(t.Context(), 1))
		time.Sleep(10 * time.Second)
		ask(fresh, "GET", "/joinedz", "").wants(t, 200, "")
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
	ask(&Handler{Member: m}, "GET", "/joinedz", "").wants(t, 503, "")

	_, m, _ = single(t, zk.Config{})
	m.Close()
	ask(&Handler{Member: m}, "GET", "/livez", "").wants(t, 200, "")
	ask(&Handler{Member: m}, "GET", "/readyz", "").wants(t, 503, "")
	ask(&Handler{}, "GET", "/livez", "").wants(t, 200, "")
	ask(&Handler{}, "GET", "/startupz", "").wants(t, 503, "")
	ask(&Handler{}, "GET", "/joinedz", "").wants(t, 503, "")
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

// Every member says which one is slow, and whether it is its disk or its link.
func TestSlowMemberIsNamed(t *testing.T) {
	for name, row := range map[string]struct {
		part  string
		fault func(c *zktest.Cluster, leader, slow int)
	}{
		"slow disk":    {"disk", func(c *zktest.Cluster, _, slow int) { c.SlowDisk(slow, 3*time.Second) }},
		"stalled disk": {"disk", func(c *zktest.Cluster, _, slow int) { c.StallDisk(slow, time.Minute) }},
		"cut link":     {"link", func(c *zktest.Cluster, leader, slow int) { c.CutLink(leader, slow) }},
	} {
		t.Run(name, func(t *testing.T) {
			three(t, func(t *testing.T, c *zktest.Cluster, leader int) {
				slow, h := (leader+1)%3, &Handler{Member: c.Member((leader + 2) % 3), Auth: Local(Read)}
				id := zktest.Name(slow)
				must(t, c.Quiesce(t.Context()))
				row.fault(c, leader, slow)
				_, err := h.Member.Session(t.Context())
				must(t, err)
				time.Sleep(6 * time.Second) // simulated

				if got := ask(h, "GET", "/readyz", "").wants(t, 200, "").body; got != "ok\n" {
					t.Errorf("readyz says %q, want ok", got)
				}
				got := ask(h, "GET", "/readyz?verbose", "").wants(t, 200, "").body
				if _, line, _ := strings.Cut(got, "[!]slow "+row.part+": "); !strings.Contains(line, id) {
					t.Errorf("readyz?verbose says %q, want the %s of %s", got, row.part, id)
				}
				for _, path := range []string{"/readyz", "/api/v1/status"} {
					list := as[struct{ Slow []slowJSON }](t, ask(h, "GET", path, "", "Accept", "application/json").wants(t, 200, "")).Slow
					if len(list) != 1 || list[0].Member != id || list[0].Part != row.part {
						t.Errorf("%s has %+v, want only the %s of %s", path, list, row.part, id)
					}
				}
				metric := fmt.Sprintf("zk_member_slow{peer=%q,part=%q}", id, row.part)
				if got := series(t, ask(h, "GET", "/metrics", "").body)[metric]; got != "1" {
					t.Errorf("%s is %q, want 1", metric, got)
				}
			})
		})
	}
}

// An observer that has shut down is not unreachable, also for the next leader. One
// that has crashed is, even if it has shut down before.
func TestScaleDownRaisesNoAlert(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	for _, voters := range []int{0, 3} {
		cfg := quiet
		cfg.Base.Voters = voters
		zktest.Run(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			want := func(unreachable, shutDown []string) {
				t.Helper()
				time.Sleep(6 * time.Second) // simulated
				l, err := c.Leader(ctx)
				must(t, err)
				var alerts, stopped []string
				for name, value := range series(t, ask(&Handler{Member: c.Member(l)}, "GET", "/metrics", "").body) {
					if id, ok := strings.CutPrefix(name, `zk_member_reachable{peer="`); ok && value == "0" {
						alerts = append(alerts, strings.TrimSuffix(id, `"}`))
					}
				}
				shown := ask(&Handler{Member: c.Member((l + 1) % 3), Auth: Local(Read)}, "GET", "/api/v1/members", "")
				for _, m := range as[struct{ Members []memberJSON }](t, shown).Members {
					if m.ShutDown {
						stopped = append(stopped, m.ID)
					}
				}
				slices.Sort(alerts)
				slices.Sort(stopped)
				if !slices.Equal(alerts, unreachable) || !slices.Equal(stopped, shutDown) {
					t.Errorf("%v are unreachable and %v shut down, want %v and %v", alerts, stopped, unreachable, shutDown)
				}
			}
			for range 2 {
				i, err := c.Add(ctx, false)
				must(t, err)
				must(t, c.Member(i).Ready(ctx))
			}
			must(t, c.Member(4).Shutdown(ctx))
			must(t, c.Member(3).Shutdown(ctx))
			must(t, c.Member(0).TransferLeadership(ctx, ""))
			want(nil, []string{"m3", "m4"})

			must(t, c.Crash(3))
			must(t, c.Restart(ctx, 3))
			want(nil, []string{"m4"})
			must(t, c.Crash(3))
			want([]string{"m3"}, []string{"m4"})

			must(t, c.Crash(4))
			must(t, c.Restart(ctx, 4))
			must(t, c.Member(4).Ready(ctx))
			must(t, c.Crash(4))
			want([]string{"m3", "m4"}, nil)
		})
	}
}

func TestStalledMemberIsLiveButNotReady(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, leader int) {
		stalled := (leader + 1) % 3
		h := &Handler{Member: c.Member(stalled)}
		must(t, c.Quiesce(t.Context()))
		c.StallDisk(stalled, 8*time.Second)
		_, err := c.Member(leader).NewSession(t.Context(), zk.SessionConfig{})
		must(t, err)
		time.Sleep(6 * time.Second) // simulated
		ask(h, "GET", "/livez", "").wants(t, 200, "")
		want := fmt.Sprintf("the disk of %q is stalled", zktest.Name(stalled))
		if got := ask(h, "GET", "/readyz", "").wants(t, 503, "").body; !strings.Contains(got, want) {
			t.Errorf("readyz says %q, want %q", got, want)
		}
		time.Sleep(3 * time.Second)
		ask(h, "GET", "/readyz", "").wants(t, 200, "")
	})
}

// publicListener claims to listen on all interfaces.
type publicListener struct{ pipeListener }

func (publicListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4zero, Port: 2181} }

func TestHealthBlamesTheClosedClientPort(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	server := &wire.Server{Member: m, Logger: quiet.Base.Logger}
	defer server.Close()
	if err := server.Serve(publicListener{make(pipeListener)}); !errors.Is(err, zk.ErrBadArguments) {
		t.Fatalf("got %v, want a refusal", err)
	}
	for _, path := range []string{"/readyz", "/joinedz"} {
		got := ask(&Handler{Member: m}, "GET", path, "").wants(t, 503, "").body
		if !strings.Contains(got, "failed: health: the client port is closed: ") || strings.Contains(got, "leader") {
			t.Errorf("%s: got %q, want only the client port as the reason", path, got)
		}
	}
	got := ask(&Handler{Member: m, Auth: Local(Read)}, "GET", "/api/v1/status", "").wants(t, 200, "").body
	if !strings.Contains(got, `"health: the client port is closed: `) {
		t.Errorf("got the status %s, want the client port as the reason", got)
	}
}
