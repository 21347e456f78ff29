// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"slices"
	"testing"
)

func TestRotationTriesAllOthersBeforeItRepeatsAServer(t *testing.T) {
	servers := []string{"a", "b", "c", "d", "e", "f"}
	discover := func(context.Context) ([]string, error) { return servers, nil }
	r := rotation{Dialer: Dialer{Servers: discover}, home: new(Home)}
	var tried []string
	for range 10 * len(servers) {
		if err := r.advance(t.Context()); err != nil {
			t.Fatal(err)
		}
		if recent := tried[max(len(tried)-len(servers)+1, 0):]; slices.Contains(recent, r.last) {
			t.Fatalf("tried %q after %q, want each other server first", r.last, recent)
		}
		tried = append(tried, r.last)
	}
}
