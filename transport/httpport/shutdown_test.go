// SPDX-License-Identifier: Apache-2.0

package httpport

import (
	"fmt"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/zk/zk"
)

func TestTheServerAndTheLeaderShutDownInEitherOrder(t *testing.T) {
	for _, serverFirst := range []bool{true, false} {
		t.Run(fmt.Sprint("server first: ", serverFirst), func(t *testing.T) {
			t.Parallel()
			ctx := testContext(t)
			var servers []*httptest.Server
			var members []*zk.Member
			var join []string
			for range 3 {
				port := &Port{Secret: secret}
				s := httptest.NewServer(port)
				t.Cleanup(s.Close)
				addr := s.Listener.Addr().String()
				m, err := zk.Open(ctx, zk.Config{Addr: addr, Secret: port, Join: join, Voters: 3, Logger: quiet})
				must(t, err)
				t.Cleanup(func() { m.Close() })
				must(t, m.Ready(ctx))
				servers, members, join = append(servers, s), append(members, m), append(join, addr)
			}
			i := -1
			for i < 0 { // on a busy host an election may be under way
				must(t, members[0].Ready(ctx))
				i = slices.IndexFunc(members, func(m *zk.Member) bool { return m.Role() == zk.RoleLeader })
			}
			if serverFirst {
				must(t, servers[i].Config.Shutdown(ctx))
			}
			must(t, members[i].Shutdown(ctx))
			must(t, servers[i].Config.Shutdown(ctx))

			other := members[(i+1)%len(members)]
			must(t, other.Ready(ctx))
			list, err := other.Members(ctx)
			must(t, err)
			if slices.ContainsFunc(list, func(p zk.MemberInfo) bool { return p.ID == members[i].ID() }) {
				t.Errorf("the member has no Dir, and has not left: %+v", list)
			}
		})
	}
}
