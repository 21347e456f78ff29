// SPDX-License-Identifier: Apache-2.0

package testsize

import (
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestPick(t *testing.T) {
	for value, want := range map[string]string{"": "usual", "0": "usual", "1": "long"} {
		t.Setenv("ZK_TEST_LONG", value)
		if testing.Short() {
			want = "short"
		}
		if got := Pick("short", "usual", "long"); got != want {
			t.Errorf("ZK_TEST_LONG=%s: got %s, want %s", value, got, want)
		}
	}
}
