// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
)

// writeOrderPart has a session write without waiting for the answers, so that its writes
// travel in batches that overlap. They take effect once at most, and in their order (P3, P4).
func (r *run) writeOrderPart() part {
	const name, dir, burst = "order of writes", "/order", 6
	writes := newWriteCheck()
	work := func(client int, random *rand.Rand) {
		for round := 0; r.idle(random, 2000); round++ {
			m := r.member(random.IntN(r.c.Len()))
			if m == nil {
				continue
			}
			ctx, cancel := context.WithTimeout(r.ctx, 2*time.Second)
			s, err := m.Session(ctx)
			for i := 0; err == nil && i < burst; i++ {
				patience := time.Duration(1 + random.Int64N(int64(r.trip+time.Millisecond)))
				if i == burst-1 {
					patience = 2 * time.Second
				}
				brief, cancel := context.WithTimeout(ctx, patience)
				writes.one(brief, s, fmt.Sprintf("%s/%d_%d", dir, client, round))
				cancel()
			}
			cancel()
			r.did(name)
		}
	}
	check := func(ctx context.Context, s *zk.Session) error {
		var paths []string
		for z, err := range s.Walk(ctx, dir) {
			if err != nil {
				return err
			}
			paths = append(paths, z.Path)
		}
		if err := writes.check(paths); err != nil {
			return err
		}
		return checkWriteOrder(paths[1:])
	}
	return part{name, 3, work, check}
}

// checkWriteOrder takes paths of writeCheck, whose prefix names a burst. Within one,
// the ensemble's sequence numbers must rise with the writer's numbers.
func checkWriteOrder(paths []string) error {
	type write struct {
		path           string
		made, sequence int
	}
	bursts := map[string][]write{}
	for _, path := range paths {
		burst, numbers, _ := strings.Cut(path, ".")
		w := write{path: path}
		if _, err := fmt.Sscanf(numbers, "%d-%d", &w.made, &w.sequence); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		for _, other := range bursts[burst] {
			if other.made < w.made != (other.sequence < w.sequence) {
				return fmt.Errorf("%s and %s took effect in the wrong order", other.path, path)
			}
		}
		bursts[burst] = append(bursts[burst], w)
	}
	return nil
}

func TestWriteOrderCheckFindsASwap(t *testing.T) {
	for paths, swapped := range map[string]bool{
		"/a.9-0000000001 /b.8-0000000002 /a.10-0000000010": false,
		"/a.9-0000000010 /a.10-0000000008":                 true,
	} {
		if err := checkWriteOrder(strings.Fields(paths)); (err != nil) != swapped {
			t.Errorf("%s: got %v, want an error: %t", paths, err, swapped)
		}
	}
}
