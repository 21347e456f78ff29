// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"testing"
	"testing/synctest"

	"github.com/zk/zk/internal/test/testkit"
)

func TestNearlyFullTreeIsAmongTheWarnings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, m, s := alone(t, Config{MaxDataBytes: 100_000})
		early := m.Warnings()
		_, err := s.Set(ctx, "/", make([]byte, 90_000), AnyVersion)
		testkit.Must(t, err)
		want := Warning{"space", m.Stats().SpaceWarning}
		if got := m.Warnings(); len(early) > 0 || len(got) != 1 || got[0] != want {
			t.Errorf("got %v and then %v, want nothing and then %v", early, got, want)
		}
	})
}
