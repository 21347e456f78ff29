// SPDX-License-Identifier: Apache-2.0

package zktest_test

import (
	"context"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// Run gives one test an ensemble in simulated time, and closes it afterwards.
func TestRunOpensAndClosesEnsemble(t *testing.T) {
	began, wait := time.Now(), testsize.Pick(time.Minute, 30*time.Minute)
	var m *zk.Member
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m = c.Member(0)
		s, err := m.Session(ctx)
		if err == nil {
			err = c.Expire(ctx, s)
		}
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(wait)
		if s.State() != zk.StateExpired || ctx.Err() != nil || c.Len() != 3 {
			t.Errorf("the session is %v, ctx: %v, %d members; want expired, no error and 3", s.State(), ctx.Err(), c.Len())
		}
	})
	if m.Role() != zk.RoleStopped {
		t.Error("a member still runs")
	}
	if took := time.Since(began); took > 5*time.Minute {
		t.Errorf("it took %v, want at most 5m", took)
	}
}
