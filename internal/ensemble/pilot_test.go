// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

// An ensemble stays at the format that all its members know. It refuses a new
// member that does not know that format (D35).
func TestFormatIsAgreedOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		m := alone(t, Config{Transport: network.Host("m")})
		if err := m.write(t.Context(), "/x"); err != nil {
			t.Fatal(err)
		}
		format := func() (f uint64) {
			m.plainMachine.Read(func(st *state.State) { f = st.Format })
			return f
		}
		if format() != state.NewestFormat {
			t.Errorf("alone it is at format %d, want %d", format(), state.NewestFormat)
		}
		// A peer that responds like this knows only the first format.
		old := raftnet.New(raftnet.Config{
			Transport: network.Host("old"),
			Local:     func() raftnet.Identity { return raftnet.Identity{ID: "old", Storage: "x", Incarnation: 7, Addr: "old"} },
			Handle: func(_ context.Context, _ raftnet.Identity, kind byte, _ []byte) []byte {
				if kind == kindBootstrap || kind == kindHealth {
					return response(state.ErrUnimplemented, nil)
				}
				return response(nil, nil)
			},
		})
		defer old.Close()
		if err := m.Membership.Add(t.Context(), "op", Peer{ID: "old", Addr: "old"}); !errors.Is(err, state.ErrUnimplemented) || !strings.Contains(err.Error(), `"old" supports 1`) {
			t.Errorf("got %v, want ErrUnimplemented that names the member's format", err)
		}

		// With one member of the first release, the others stay at its format,
		// and accept another such member.
		firstRelease(t, network, "x", false)
		firstRelease(t, network, "y", false)
		for _, id := range []string{"a", "b"} {
			m = open(t, plan{Config: Config{ID: id, Peers: peersOf("a b x"), Transport: network.Host(id)}})
		}
		time.Sleep(3 * pollEvery)
		if err := m.Membership.Add(t.Context(), "op", Peer{ID: "y", Addr: "y"}); err != nil || format() != 1 {
			t.Errorf("in format %d: %v, want success in format 1", format(), err)
		}
	})
}
