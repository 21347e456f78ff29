// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testkit"
)

// Each member writes without waiting for the answers, on far links where batches overtake each
// other. Under either kind of leader the writes apply once and in order, and none waits for a timeout.
func TestWritesOnFarLinksKeepTheirOrder(t *testing.T) {
	for _, voters := range []string{"old1 new1 new2", "new1 old1 new2"} {
		run(t, "", voters, func(e *ensemble) {
			e.net.Latency(5*time.Millisecond, 15*time.Millisecond)
			time.Sleep(time.Minute) // the members forget how near they were
			const bursts, each = 4, 50
			var writers sync.WaitGroup
			for _, id := range e.ids {
				writers.Go(func() {
					for i := range bursts * each {
						patience, last := 3*time.Millisecond, i%each == each-1
						if last {
							patience = 1500 * time.Millisecond
						}
						ctx, cancel := context.WithTimeout(e.Context(), patience)
						if err := e.m[id].Append(ctx, fmt.Sprintf("%s.%03d", id, i)); last && err != nil {
							e.Errorf("write %d on %s: %v, want an answer within %v", i, id, err, patience)
						}
						cancel()
					}
				})
			}
			writers.Wait()
			names, err := e.m["new1"].Appended(e.Context())
			testkit.Must(e, err)
			slices.Sort(names)
			for i := 1; i < len(names); i++ {
				before, at, _ := strings.Cut(names[i-1], "-")
				name, sequence, _ := strings.Cut(names[i], "-")
				if before == name || before[:4] == name[:4] && at > sequence {
					e.Errorf("got %s and %s, want each write once and in order", names[i-1], names[i])
				}
			}
			if len(names) < bursts*len(e.ids) {
				e.Errorf("%d writes are applied, want at least the %d with an answer", len(names), bursts*len(e.ids))
			}
		})
	}
}
