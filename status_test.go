// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"math"
	"testing"

	"github.com/zk/zk/internal/testkit"
)

func TestWritesGoOnWhenTheirCountWraps(t *testing.T) {
	m, err := Open(t.Context(), Config{})
	testkit.Must(t, err)
	defer m.Close()
	s, err := m.Session(t.Context())
	testkit.Must(t, err)
	m.stats.Writes.Store(math.MaxInt64 - 1)
	for _, want := range []int64{math.MaxInt64, math.MinInt64} {
		_, err := s.Set(t.Context(), "/", nil, AnyVersion)
		if got := m.Stats().Writes; got != want || err != nil {
			t.Errorf("got %d, %v, want %d", got, err, want)
		}
	}
}
