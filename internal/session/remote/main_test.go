// SPDX-License-Identifier: Apache-2.0

package remote_test

import (
	"context"
	"runtime/debug"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/zktest"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // ensembles are small and make much garbage: a fifth of the time
	goleak.VerifyTestMain(m)
}

var must = testkit.Must

// offline runs fn while the client called name has no connection, and returns
// once it has one again.
func offline(t *testing.T, ctx context.Context, c *zktest.Cluster, name string, s *zk.Session, fn func()) {
	t.Helper()
	must(t, s.Sync(ctx))
	c.ClientNetwork().Isolate(name)
	c.ClientNetwork().Crash(name)
	fn()
	c.ClientNetwork().Heal()
	_, _, err := s.Exists(ctx, "/")
	must(t, err)
}
