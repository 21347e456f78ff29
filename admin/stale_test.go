// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
	"github.com/zk/zk/zktest"
)

func TestYieldingEnsembleDoesNotAnswerForTheOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c, err := zktest.Open(ctx, 0, quiet)
		must(t, err)
		defer c.Close()
		for _, join := range [][]string{nil, {zktest.Name(0)}, {zktest.Name(0)}} {
			_, err := c.Start(ctx, func(cfg *zk.Config) { cfg.Storage, cfg.Join = zk.Storage{}, join })
			must(t, err)
			time.Sleep(5 * time.Second)
		}
		must(t, recipes.NewQueue[int](c.Member(1), "/q").PutID(ctx, 1, "x"))
		must(t, c.Crash(0))
		must(t, c.Restart(ctx, 0)) // without its data
		time.Sleep(time.Minute)

		h := &Handler{Member: c.Member(0), Auth: Local(Operate)}
		for _, r := range [][3]string{
			{"DELETE", "jobs/q?id=x", ""},
			{"GET", "jobs/q?id=x", ""},
			{"POST", "purge/q", `{"status": "waiting"}`},
			{"PATCH", "queues/q", `{"paused": false}`},
			{"GET", "znodes/q?consistency=linearizable", ""},
			{"GET", "backup", ""},
		} {
			if got := ask(h, r[0], "/api/v1/"+r[1], r[2]); as[problem](t, got).Code != "ClusterMismatch" {
				t.Errorf("%s %s: status %d, want ClusterMismatch: %s", r[0], r[1], got.StatusCode, got.body)
			}
		}
		ask(h, "GET", "/api/v1/znodes/", "").wants(t, 200, "")
		w := &deadlineRecorder{ResponseRecorder: httptest.NewRecorder()}
		local := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { h.ServeHTTP(w, r) })
		ask(local, "GET", "/api/v1/backup?consistency=local", "")
		if w.Code != 200 || w.Body.Len() == 0 || !w.deadline.IsZero() {
			t.Errorf("the local copy has status %d and %d bytes, and the deadline %v, want it whole", w.Code, w.Body.Len(), w.deadline)
		}
	})
}

// deadlineRecorder also records the write deadline, by which a response is aborted.
type deadlineRecorder struct {
	*httptest.ResponseRecorder
	deadline time.Time
}

func (w *deadlineRecorder) SetWriteDeadline(t time.Time) error {
	w.deadline = t
	return nil
}

func TestBackupFailsIfLaggingMemberStops(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, leader int) {
		follower := (leader + 1) % 3
		h := &Handler{Member: c.Member(follower), Auth: Local(Operate)}
		ask(h, "GET", "/api/v1/backup", "").wants(t, 200, "")
		c.StallDisk(follower, time.Hour)
		defer c.StallDisk(follower, 0)
		must(t, recipes.NewQueue[int](c.Member(leader), "/q").Put(t.Context(), 1))
		if got := ask(h, "GET", "/api/v1/backup?consistency=local", ""); got.StatusCode == 200 {
			t.Error("a member that has always reached its quorum gave a backup without the last write")
		}
	})
}

func TestLaggingMemberEnqueuesInTheQueuesLayout(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, leader int) {
		ctx, follower := t.Context(), (leader+1)%3
		h := &Handler{Member: c.Member(follower), Auth: Local(Write)}
		ask(h, "GET", "/api/v1/znodes/", "").wants(t, 200, "")
		s, err := c.Member(leader).Session(ctx)
		must(t, err)
		c.StallDisk(follower, 3*time.Second)
		q := recipes.NewQueue[int](s, "/q")
		q.Layout = recipes.Curator
		must(t, q.Put(ctx, 1))
		ask(h, "POST", "/api/v1/queues/q", "2").wants(t, 201, "")
		names, _, err := s.Children(ctx, "/q", zk.Linearizable)
		must(t, err)
		if want := []string{"queue-0000000000", "queue-0000000001"}; !slices.Equal(names, want) {
			t.Errorf("the queue has the children %q, want %q", names, want)
		}
	})
}

// A restarted member has an empty copy of the tree, or an old one if its snapshot
// covers its whole log.
func TestTotalsAreLeftOutUntilTheMemberHasCaughtUp(t *testing.T) {
	for _, from := range []string{"log", "snapshot"} {
		t.Run(from, func(t *testing.T) {
			three(t, func(t *testing.T, c *zktest.Cluster, _ int) {
				ctx := t.Context()
				must(t, recipes.NewQueue[int](c.Member(0), "/q").Put(ctx, 1))
				znodes := c.Member(0).Stats().Znodes
				if from == "snapshot" {
					must(t, c.Member(0).Compact(ctx))
				}
				must(t, errors.Join(c.Crash(1), c.Crash(2), c.Crash(0), c.Restart(ctx, 0)))
				port := &wire.Server{Member: c.Member(0), Logger: slog.New(slog.DiscardHandler)}
				defer port.Close()
				h := &Handler{Member: c.Member(0), ZooKeeper: port, Auth: Local(Read)}
				check := func(caughtUp bool) {
					t.Helper()
					status := as[map[string]any](t, ask(h, "GET", "/api/v1/status", "").wants(t, 200, ""))
					metrics := series(t, ask(h, "GET", "/metrics", "").wants(t, 200, "").body)
					has := func(name string) bool { return status[name] != nil || metrics[name] != "" }
					const totals = `znodes ephemerals sessions dataBytes sizeBytes zk_znodes zk_ephemerals zk_sessions
						zk_data_bytes zk_size_bytes zk_members{role="voter"} zk_queue_jobs{queue="/q"}
						znode_count ephemerals_count approximate_data_size global_sessions quorum_size
						zk_recipes_search_complete`
					for name := range strings.FieldsSeq(totals) {
						if has(name) != caughtUp {
							t.Errorf("%s is reported: %t, want %t", name, has(name), caughtUp)
						}
					}
					for name := range strings.FieldsSeq("zxid ready zk_last_zxid zk_apply_lag_writes zk_up zk_ready") {
						if !has(name) {
							t.Errorf("%s is missing", name)
						}
					}
					if caughtUp && fmt.Sprint(status["znodes"]) != fmt.Sprint(znodes) {
						t.Errorf("%v znodes, want %d", status["znodes"], znodes)
					}
				}
				check(false)
				must(t, errors.Join(c.Restart(ctx, 1), c.Member(0).Ready(ctx)))
				check(true)
				must(t, c.Crash(1))
				time.Sleep(5 * time.Second)
				check(true)
			})
		})
	}
}

func TestBackupIsNamedStaleUnlessTheMemberHasSynced(t *testing.T) {
	_, m, _ := single(t, zk.Config{})
	for query, want := range map[string]bool{"": false, "?consistency=local": true} {
		got := ask(&Handler{Member: m, Auth: Local(Operate)}, "HEAD", "/api/v1/backup"+query, "").wants(t, 200, "")
		if name := got.Header.Get("Content-Disposition"); strings.HasSuffix(name, `-maybe-stale.backup"`) != want {
			t.Errorf("backup%s has the header %s, want it marked: %t", query, name, want)
		}
	}
}
