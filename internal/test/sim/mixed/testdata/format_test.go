// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/state"
	released "github.com/zk/zk/internal/test/sim/mixed/testdata/released/member"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/transport/memnet"
)

// An ensemble stays in format 11 while it lists a dead member. It works in that format
// throughout the upgrade, and switches to the newest one when that member is removed (D35).
func TestOldFormatWorksThroughAnUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const voters, observers = "a b c", "dead"
		e := &ensemble{T: t, net: memnet.New(1), ids: strings.Fields(voters), m: map[string]member{}}
		e.net.Latency(100*time.Microsecond, 300*time.Microsecond)
		log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
		began := time.Now()
		for _, id := range e.ids { // for a minute, each takes the others for members that lack format 12
			host := rig.OlderPeers(e.net.Host(id), func(string) bool { return time.Since(began) < time.Minute })
			m, err := released.Listed(t.Context(), host, e.ids, []string{observers}, log)
			testkit.Must(t, err)
			e.m[id] = m
			t.Cleanup(func() { m.Close() })
		}
		e.wantWrites(e.ids...)
		time.Sleep(2 * time.Minute)
		for _, id := range e.ids {
			e.crash(id)
			e.start("new", id, voters, observers)
			e.within(time.Minute, "the start of "+id, e.m[id].Ready)
			time.Sleep(time.Minute) // until it has its vote again
			e.transfer(id)
			e.wantFormat(state.OldestLiveFormat)
			e.useTenants()
		}
		e.within(time.Minute, "the removal", func(ctx context.Context) error { return e.m["a"].Remove(ctx, observers) })
		e.wantFormat(state.NewestFormat)
		e.useTenants()
	})
}

// useTenants makes each call that needs tenants, on every member and on its clients.
func (e *ensemble) useTenants() {
	e.Helper()
	for _, id := range e.ids {
		stop := e.m[id].Serve(e.net.Host(id + ":2181"))
		err := errors.Join(e.m[id].UseTenants(e.Context(), e.net.Host("client"), id+":2181")...)
		stop()
		testkit.Must(e, err)
	}
}

// wantFormat allows time for the leader's next poll. It also checks that the members agree.
func (e *ensemble) wantFormat(want uint64) {
	e.Helper()
	for _, id := range e.ids {
		e.within(time.Minute, "the format of "+id, func(ctx context.Context) error {
			got, err := e.m[id].Format(ctx)
			if err == nil && got != want {
				err = fmt.Errorf("got format %d, want %d", got, want)
			}
			return err
		})
	}
	e.wantEqualDigests()
}

func (e *ensemble) wantEqualDigests() {
	e.Helper()
	testkit.Poll(10*time.Millisecond, time.Minute)(e.T, "want equal digests", func() bool {
		return !slices.ContainsFunc(e.ids, func(id string) bool { return e.m[id].Digest() != e.m[e.ids[0]].Digest() })
	})
}
