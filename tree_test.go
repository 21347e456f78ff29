// SPDX-License-Identifier: Apache-2.0

package zk

import "testing"

// A member's GetString and Exists allocate nothing, although they pass through
// the backend's interface.
func TestReadsDoNotAllocate(t *testing.T) {
	ctx, _, s := alone(t, Config{})
	if _, err := s.Create(ctx, "/a", []byte("data"), Persistent); err != nil {
		t.Fatal(err)
	}
	for name, read := range map[string]func(){
		"GetString":          func() { s.GetString(ctx, "/a") },
		"Exists":             func() { s.Exists(ctx, "/a") },
		"Exists, of nothing": func() { s.Exists(ctx, "/missing") },
	} {
		if n := testing.AllocsPerRun(1000, read); n != 0 {
			t.Errorf("%s allocates %v times, want 0", name, n)
		}
	}
}
