// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"slices"
	"testing"

	"github.com/zk/zk/transport/memnet"
)

func TestServersAreIndexedOnceForEachConfiguration(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, _ *memnet.Network, a, _, _ *member) {
		before := a.indexServers()
		if err := a.write(ctx, "/x"); err != nil {
			t.Fatal(err)
		}
		if a.indexServers() != before {
			t.Error("the same configuration was indexed again")
		}
		if err := a.Membership.Demote(ctx, "op", "c"); err != nil { // the list keeps its length
			t.Fatal(err)
		}
		if got, want := a.voters(), []string{"a", "b"}; !slices.Equal(got, want) || !a.isServer("c") {
			t.Errorf("the voters are %v, and c is listed: %t; want %v and true", got, a.isServer("c"), want)
		}
	})
}
