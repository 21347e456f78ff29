// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/transport/memnet"
)

// A peer whose protocol is two versions away cannot join. If it is a member
// already, the leader logs why it counts as unreachable.
func TestDistantProtocolIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log lines
		var version atomic.Uint64
		var cutShort atomic.Uint32 // the kind of call whose answer lacks its last fields
		ctx, network := t.Context(), memnet.New(1)
		m := alone(t, Config{Transport: network.Host("m"), Log: log.logger()})
		other := raftnet.New(raftnet.Config{
			Transport: network.Host("x"),
			Local: func() raftnet.Identity {
				return raftnet.Identity{ID: "x", Storage: "x", Incarnation: 7 << 32, Addr: "x"}
			},
			Handle: func(_ context.Context, _ raftnet.Identity, kind byte, _ []byte) []byte {
				answer := probeResponse(bootstrap.Status{})
				if kind == kindHealth {
					answer = response(nil, appendStats(nil, serverStats{format: state.NewestFormat, protocol: version.Load()}))
				}
				if uint32(kind) == cutShort.Load() {
					return answer[:len(answer)/2]
				}
				return answer
			},
		})
		defer other.Close()

		version.Store(protocolVersion + 2)
		for _, kind := range []byte{kindBootstrap, kindHealth, 0} {
			cutShort.Store(uint32(kind))
			err := m.Membership.Add(ctx, "op", Peer{ID: "x", Addr: "x"})
			if !errors.Is(err, state.ErrUnimplemented) || !strings.Contains(err.Error(), "one release at a time") || m.isServer("x") {
				t.Fatalf("got %v, want ErrUnimplemented with the remedy, and no new member", err)
			}
		}
		for _, v := range []uint64{protocolVersion - 1, protocolVersion + 1} {
			version.Store(v)
			testkit.Must(t, m.Membership.Add(ctx, "op", Peer{ID: "x", Addr: "x"}))
			_, err := m.health.pollOne(ctx, "x")
			testkit.Must(t, err)
		}
		version.Store(protocolVersion + 2)
		time.Sleep(5 * pollEvery)
		if n := log.count("one release at a time"); n != 1 || !m.health.roster.get("x").absent {
			t.Errorf("the remedy is logged %d times; want once, and the member to be absent", n)
		}
		if got := m.health.own().protocol; got != protocolVersion {
			t.Errorf("it reports version %d, want %d", got, protocolVersion)
		}
	})
}
