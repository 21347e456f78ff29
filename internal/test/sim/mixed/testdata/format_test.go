// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	released "github.com/zk/zk/internal/test/sim/mixed/testdata/released/member"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/transport/memnet"
)

// A leader of the previous release stays in format 10 while it lists a dead member, and current
// members then reject tenants. A current leader raises the format immediately, and the previous
// release can still lead afterwards (D35, DM-141).
func TestTenantsArriveWithACurrentLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const voters, observers = "old1 old2 new1", "dead"
		e := &ensemble{T: t, net: memnet.New(1), ids: strings.Fields(voters), m: map[string]member{}}
		e.net.Latency(100*time.Microsecond, 300*time.Microsecond)
		log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
		began := time.Now()
		for _, id := range e.ids { // all three bootstrap with the previous release, in format 10
			host := rig.OlderPeers(e.net.Host(id), func(string) bool { return time.Since(began) < time.Minute })
			m, err := released.Listed(t.Context(), host, e.ids, []string{observers}, log)
			testkit.Must(t, err)
			e.m[id] = m
			t.Cleanup(func() { m.Close() })
		}
		e.wantWrites(e.ids...)
		e.crash("new1")
		time.Sleep(2 * time.Minute)
		e.start("new", "new1", voters, observers)
		e.wantWrites("new1")
		time.Sleep(time.Minute)
		for _, id := range e.ids {
			defer e.m[id].Serve(e.net.Host(id + ":2181"))()
		}
		for i, err := range e.useTenants("new1") {
			if !strings.Contains(fmt.Sprint(err), "finish upgrading all members") {
				t.Errorf("call %d: got %v, want ErrUnimplemented with its reason", i, err)
			}
		}

		for _, leader := range []string{"new1", "old1"} {
			e.transfer(leader)
			for _, id := range e.ids {
				testkit.Must(t, errors.Join(e.useTenants(id)...))
			}
		}
	})
}

func (e *ensemble) useTenants(id string) []error {
	return e.m[id].UseTenants(e.Context(), e.net.Host("client"), id+":2181")
}
