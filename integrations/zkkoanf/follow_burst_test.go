// SPDX-License-Identifier: Apache-2.0

package zkkoanf_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkkoanf"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/zktest"
)

func TestProviderOnClientReadsOnlyTheChangesOfABurst(t *testing.T) {
	zktest.Run(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const keys, burst = 3000, 500
		must, m := testkit.Must, c.Member(0)
		s, err := m.Session(ctx)
		must(t, err)
		var creates, sets []zk.Op
		for i := range keys {
			creates = append(creates, zk.OpCreate(fmt.Sprint("/config/", i), []byte("old"), zk.Parents))
			sets = append(sets, zk.OpSet(fmt.Sprint("/config/", i), []byte("new"), zk.AnyVersion))
		}
		for some := range slices.Chunk(creates, 200) {
			_, err = s.Txn(ctx, some...)
			must(t, err)
		}
		client, err := c.Client(ctx, "client")
		must(t, err)
		p, err := zkkoanf.Subtree(ctx, client, "/config")
		must(t, err)
		defer p.Close()
		synctest.Wait()
		before := m.Stats()
		_, err = s.Txn(ctx, sets[:burst]...)
		must(t, err)
		synctest.Wait()
		after := m.Stats()
		if n := after.Reads - before.Reads + after.Scanned - before.Scanned; n > 3*burst {
			t.Errorf("%d changes took %d reads, want at most %d", burst, n, 3*burst)
		}
		values, err := p.Read()
		must(t, err)
		if last, next := values[fmt.Sprint(burst-1)], values[fmt.Sprint(burst)]; last != "new" || next != "old" {
			t.Errorf("got %v and %v, want new and old", last, next)
		}
	})
}
